//! Validates the job options other than inputs and outputs.

use super::{Check, VARIABLE_NAME, is_variable_name};
use crate::task::TaskSpec;
use crate::task::job::{JobOptions, Sweep};
use std::collections::BTreeSet;

/// Maximum `grace_period`: one hour.
pub const GRACE_PERIOD_MS_MAX: u64 = 3_600_000;
/// Maximum size of `args`.
const ARGS_BYTES_MAX: usize = 32 << 10;
/// Maximum number of secrets per task.
const SECRETS_MAX: usize = 64;
/// Maximum length of a secret's name.
const SECRET_NAME_BYTES_MAX: usize = 128;
/// Maximum number of entries in `after`.
const AFTER_MAX: usize = 100;

impl Check<'_> {
    pub(super) fn options(&mut self, task: &TaskSpec, job: &JobOptions) {
        if let Some(workdir) = &job.workdir {
            let is_local = !workdir.is_empty() && !workdir.contains("://") && !workdir.contains(char::is_control);
            self.unless(is_local, "workdir", "a folder on your machine, such as `.`; URLs belong in `inputs`");
        }
        self.unless(job.grace_period.is_none_or(|time| time.ms <= GRACE_PERIOD_MS_MAX), "grace_period", "at most 1h");
        if let Some(timeout) = job.stall_timeout {
            let is_valid = (1000..=super::DURATION_MS_MAX).contains(&timeout.ms);
            self.unless(is_valid, "stall_timeout", "1s to 90d");
        }
        self.unless(matches!(job.copies, None | Some(1 | 2)), "copies", "2, or 1 for no automatic second copy");
        self.secrets(task, job);
        self.unless(job.user.is_none() || task.image.is_some(), "user", "this needs an `image`");
        if let Some(args) = &job.args {
            let has_command = !task.command.is_empty() || task.variants.iter().any(|way| !way.command.is_empty());
            let message = "this is for an image's ENTRYPOINT, which `command` and `run` replace; put the \
                arguments in `command` or `run`";
            self.unless(!has_command, "args", message);
            let bytes: usize = args.iter().map(|part| part.len() + 1).sum();
            self.unless(bytes <= ARGS_BYTES_MAX, "args", "at most 32 KiB of arguments");
            self.unless(args.iter().all(|part| !part.contains('\0')), "args", "no NUL characters");
        }
        self.checkpoint_paths(job);
        if let Some(checkpoint) = &job.checkpoint {
            self.unless(
                (1000..=super::DURATION_MS_MAX).contains(&checkpoint.every.ms),
                "checkpoint.every",
                "1s to 90d",
            );
        }
        if let Some(name) = &job.booking {
            let message = "a name from `causeway booking list`: lower-case letters, digits and hyphens";
            self.unless(crate::task::job::is_booking_name(name), "booking", message);
            self.unless(task.budget.is_none(), "budget", "none, because runs on a `booking` are not charged");
        }
        if let Some(array) = &job.array {
            if let Err(message) = array.indices() {
                self.wrong("array.indices", message);
            }
            self.unless(array.concurrency != Some(0), "array.concurrency", "at least 1");
        }
        self.sweep(task, job);
        self.each(task, job);
        self.unless(job.max_failures != Some(0), "max_failures", "at least 1, which stops at the first failure");
        let message = "this is for arrays; `retry.max_attempts` limits the runs of one task";
        self.unless(job.max_failures.is_none() || job.array.is_some() || job.each.is_some(), "max_failures", message);
        if let Some(folder) = &job.element_inputs {
            self.path("element_inputs", folder);
            self.unless(job.array.is_some(), "element_inputs", "this is for arrays");
        }
        if let Some(notify) = &job.notify {
            self.unless((1..=8).contains(&notify.to.len()), "notify", "1 to 8 recipients");
            let is_address = |to: &str| to.contains('@') && !to.contains([':', '/']);
            let is_valid = notify.to.iter().all(|to| to.len() <= 254 && (is_address(to) || is_variable_name(to)));
            let message = "mail addresses or names of secrets; store a webhook's URL with `causeway secret set NAME`";
            self.unless(is_valid, "notify", message);
        }
        for (field, tasks) in [("after", &job.after), ("after_any", &job.after_any)] {
            self.unless(tasks.len() <= AFTER_MAX, field, "at most 100 tasks");
            for (index, earlier) in tasks.iter().enumerate() {
                self.task_reference(&format!("{field}[{index}]"), earlier);
            }
        }
    }

    fn sweep(&mut self, task: &TaskSpec, job: &JobOptions) {
        let sweep = match Sweep::parse(&job.sweep) {
            Ok(_) if job.sweep.is_empty() => return,
            Ok(sweep) => sweep,
            Err(error) => return self.wrong("sweep", error.to_string()),
        };

        let is_taken = |name: &&str| task.env.contains_key(*name) || job.secrets.iter().any(|secret| secret == name);
        if let Some(name) = sweep.names().find(is_taken) {
            self.wrong("sweep", format!("`env` or `secrets` sets {name} too; remove one of them"));
        }

        let count = sweep.combinations();
        let last = job.array.as_ref().and_then(|array| array.indices().ok()?.pop());
        if last.is_some_and(|index| index as usize >= count) {
            self.wrong("array.indices", format!("0 to {}, because the sweep has {count} combinations", count - 1));
        }
    }

    pub(super) fn task_reference(&mut self, field: &str, task: &str) {
        let is_valid = (1..=64).contains(&task.chars().count()) && !task.contains(char::is_control);
        self.unless(is_valid, field, "the id, short id or name of a task, of 1 to 64 characters");
    }

    fn secrets(&mut self, task: &TaskSpec, job: &JobOptions) {
        self.unless(job.secrets.len() <= SECRETS_MAX, "secrets", "at most 64 secrets");
        let mut names = BTreeSet::new();
        for (index, name) in job.secrets.iter().enumerate() {
            let at = format!("secrets[{index}]");
            self.secret_name(&at, name);
            self.unless(names.insert(name), &at, "the secret is listed twice");
            self.unless(
                !task.env.contains_key(name),
                &at,
                "`env` sets a variable of the same name; remove one of them",
            );
        }
        if let Some(name) = &job.image_pull_secret {
            self.secret_name("image_pull_secret", name);
            let has_image = task.image.is_some() || task.variants.iter().any(|variant| variant.image.is_some());
            self.unless(has_image, "image_pull_secret", "the task has no `image`");
        }
    }

    /// The messages do not repeat the text, which may be the secret's value.
    pub(super) fn secret_name(&mut self, field: &str, name: &str) {
        if name.contains(['=', ':']) {
            self.wrong(field, "only the secret's name belongs here; store its value with `causeway secret set`");
        } else {
            self.unless(is_variable_name(name), field, VARIABLE_NAME);
            self.unless(name.len() <= SECRET_NAME_BYTES_MAX, field, "at most 128 characters");
            self.unless(!name.starts_with("CAUSEWAY_"), field, "names beginning with CAUSEWAY_ are set by the region");
        }
    }
}
