//! Validates `environment`.

use super::{Check, DURATION_MS_MAX, MEMORY_BYTES_MIN, VARIABLE_NAME, is_variable_name};
use crate::task::TaskSpec;
use crate::task::job::{Environment, EnvironmentFile};

/// Maximum size of what the build's command carries: `setup` and `packages`.
const TEXT_BYTES_MAX: usize = 24 << 10;
const INPUTS_MAX: usize = 100;
const SELECTED_MAX: usize = 50;

/// Whether `text` is like `3.12` or `3.12.4`.
fn is_python_version(text: &str) -> bool {
    let parts: Vec<&str> = text.split('.').collect();
    let is_number = |part: &&str| (1..=3).contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_digit());
    matches!(parts[..], ["3", _] | ["3", _, _]) && parts.iter().all(is_number)
}

impl Check<'_> {
    pub(super) fn environment(&mut self, task: &TaskSpec, environment: &Environment) {
        let Environment { file, packages, python, setup, inputs, .. } = environment;

        let has_content = file.is_some() || !packages.is_empty() || python.is_some() || setup.is_some();
        let is_build = environment.resolved.is_some();
        self.unless(has_content || is_build, "environment", "name a `file`, `packages`, `python` or `setup`");
        let kinds = "a requirements.txt, a pyproject.toml, a uv.lock, a poetry.lock, a setup.py or an environment.yml";
        self.unless(file.is_none() || environment.file_kind().is_some(), "environment.file", kinds);
        self.unless(python.as_deref().is_none_or(is_python_version), "environment.python", "a version such as 3.12");

        let is_requirement = |text: &String| !text.trim().is_empty() && !text.starts_with('-');
        let is_line = |text: &String| !text.contains(char::is_control);
        let message = "requirements such as numpy==2.1; options belong in the `file` or in `setup`";
        self.unless(packages.iter().all(|it| is_requirement(it) && is_line(it)), "environment.packages", message);

        let bytes: usize = packages.iter().chain(setup).map(|text| text.len() + 1).sum();
        self.unless(bytes <= TEXT_BYTES_MAX, "environment", "at most 24 KiB of `setup` and `packages`");
        self.unless(setup.iter().all(|text| !text.contains('\0')), "environment.setup", "no NUL characters");

        let is_local = |path: &String| !path.is_empty() && !path.contains("://") && is_line(path);
        self.unless(file.iter().all(is_local), "environment.file", "a file on your machine");
        let are_local = inputs.len() <= INPUTS_MAX && inputs.iter().all(is_local);
        self.unless(are_local, "environment.inputs", "at most 100 files and folders on your machine");

        let has_one_image = task.variants.iter().all(|variant| variant.image.is_none() || variant.image == task.image);
        self.unless(has_one_image, "environment", "it is built for one image, so `variants` cannot name others");

        self.selection("environment.extras", &environment.extras, environment);
        self.selection("environment.groups", &environment.groups, environment);
        self.build_settings(environment);
    }

    fn selection(&mut self, field: &str, names: &[String], environment: &Environment) {
        let is_project = environment.file_kind() == Some(EnvironmentFile::Project);
        let message = "needs a project as the `file`: a pyproject.toml, its lock, or a setup.py";
        self.unless(names.is_empty() || is_project, field, message);

        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        let is_name = |name: &String| (1..=64).contains(&name.len()) && name.chars().all(is_allowed);
        let are_names = names.len() <= SELECTED_MAX && names.iter().all(is_name);
        self.unless(are_names, field, "at most 50 names of letters, digits, `-`, `_` and `.`");
    }

    fn build_settings(&mut self, environment: &Environment) {
        for (name, value) in &environment.env {
            let field = format!("environment.env.{name}");
            self.unless(is_variable_name(name), &field, VARIABLE_NAME);
            self.unless(!name.starts_with("CAUSEWAY_"), &field, "names beginning with CAUSEWAY_ are set by the region");
            self.unless(!value.contains('\0'), &field, "no NUL characters");
        }
        for (index, name) in environment.secrets.iter().enumerate() {
            self.secret_name(&format!("environment.secrets[{index}]"), name);
        }

        if let Some(chips) = &environment.gpus {
            self.chips("environment.gpus", chips);
        }
        if let Some(memory) = environment.memory {
            self.at_least("environment.memory", memory, MEMORY_BYTES_MIN);
        }
        let has_cores = environment.cpu.is_none_or(|cpu| (1..=100_000_000).contains(&cpu.milli));
        self.unless(has_cores, "environment.cpu", "1m to 100000 cores");
        let has_time = environment.max_runtime.is_none_or(|time| (1000..=DURATION_MS_MAX).contains(&time.ms));
        self.unless(has_time, "environment.max_runtime", "1s to 90d");
    }
}
