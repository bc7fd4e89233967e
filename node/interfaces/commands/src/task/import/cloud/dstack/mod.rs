//! Reads a task, service or dev environment of dstack.

mod commands;
mod resources;
mod serving;

use super::files::{Folder, Source};
use super::job::{self, Job, Tool};
use super::{is_true, one_or_more};
use crate::task::import::container::quote;
use crate::task::import::draft::Draft;
use crate::task::import::kubernetes::{Dropped, Object};
use commands::Piece;
use cpi::task::{GRACE_PERIOD_MS_MAX, is_variable_name};
use cpi::text::Node;
use cpi::units::DurationText;

#[rustfmt::skip]
const DROPPED: &Dropped = &[
    (&["backends", "regions", "availability_zones", "fleets", "instances", "instance_types"], "choose regions and pools under placement"),
    (&["reservation"], "name a booking"),
    (&["max_price"], "`objective: cost` prefers the cheapest offer, and budget limits a task's total"),
    (&["ports"], "`causeway port-forward` reaches a task's ports"),
    (&["privileged"], "a run gets its pool's accelerators and network devices; some pools allow `user: root`"),
    (&["user"], "a run has one user, who owns the image's files; some pools allow `user: root`"),
    (&["retry"], "a task waits for capacity, and an interrupted run starts again"),
    (&["priority"], "set priority, from 0 to 100; the default is 50"),
    (&["compute_capability", "total_memory"], "name the models or the memory of each GPU under resources.gpus"),
    (&["ide", "version"], "connect an editor through `causeway ssh-config`"),
    (&["inactivity_duration", "idle_duration", "utilization_policy"], "`causeway workspace` stops when idle"),
    (&["metric", "target"], "services scale by requests in flight; set service.concurrency"),
    (&["auth", "rate_limits"], "every request needs a key, which can have limits: see `causeway service key`"),
    (&["gateway", "https", "strip_prefix"], "the origin's node is the gateway"),
    (&["ready_after", "until_ready"], "a replica is ready after one probe, and replaced if later ones keep failing"),
];

/// The fields that a job cannot do without, and that have no counterpart.
const UNSUPPORTED: [(&str, &str); 4] = [
    ("docker", "a run cannot start containers: name the container under image"),
    ("dstack", "dstack's server is not available here"),
    ("schedule", "a task starts when it is submitted, and runs once: submit it from cron"),
    ("router", "the gateway routes requests itself, and only among equal replicas"),
];

pub(super) fn convert(mut run: Object<'_>, arguments: &[String], draft: &mut Draft) -> Result<Job, String> {
    let kind = run.text("type")?.unwrap_or_default();
    if !["task", "service", "dev-environment"].contains(&kind) {
        let kind: String = kind.chars().take(40).collect();
        return Err(format!("dstack's type {kind:?} is not a task, service or dev-environment"));
    }
    if kind == "service" {
        serving::merge_only_group(&mut run)?;
    }

    let mut job = Job { tool: Tool::Dstack, is_interactive: kind == "dev-environment", ..Job::default() };
    draft.name = run.text("name")?.unwrap_or_default().to_owned();
    draft.is_relative_to_source = true;
    draft.capacity = match run.text("spot_policy")? {
        Some("spot") => Some("spot"),
        Some("auto") => Some("auto"),
        _ => None,
    };
    job.exports.push(("DSTACK_RUN_NAME".to_owned(), quote(if draft.name.is_empty() { "run" } else { &draft.name })));

    convert_software(&mut run, &mut job, draft)?;
    convert_variables(&mut run, &mut job, draft);
    convert_limits(&mut run, kind == "service", draft)?;
    commands::convert(&mut run, arguments, &mut job, draft)?;
    if kind == "service" {
        job.probe = Some(serving::convert(&mut run, draft)?);
    }
    convert_files(&mut run, &mut job, draft)?;
    convert_volumes(&mut run, &mut job, draft)?;

    for (key, why) in UNSUPPORTED {
        if let Some(node) = run.take(key).filter(|node| node.text().is_none() || is_true(node)) {
            draft.block(Some(node.at.line), key, why);
        }
    }
    run.finish_with(draft, DROPPED);
    Ok(job)
}

fn convert_software(run: &mut Object<'_>, job: &mut Job, draft: &mut Draft) -> Result<(), String> {
    draft.image = run.text("image")?.map(str::to_owned);
    job.python = run.text("python")?.map(|version| if version == "3.1" { "3.10" } else { version }.to_owned());
    job.needs_nvcc = run.take("nvcc").is_some_and(is_true);

    if let Some(node) = run.take("registry_auth") {
        job::registry_login(draft, node.at.line, "registry_auth");
    }
    let is_root = |user: &str| matches!(user.split(':').next(), Some("root" | "0"));
    if let Some(entry) = run.take_if(|entry| entry.key == "user" && entry.value.text().is_some_and(is_root)) {
        draft.is_root = true;
        draft.note(entry.at.line, "user", "only pools with allow_root offer root");
    }

    let default = if draft.image.is_some() { "sh" } else { "bash" };
    job.shell = match run.text("shell")?.unwrap_or(default) {
        "bash" | "/bin/bash" | "/usr/bin/bash" => None,
        "sh" => Some("/bin/sh".to_owned()),
        other => Some(other.to_owned()),
    };
    Ok(())
}

fn convert_variables(run: &mut Object<'_>, job: &mut Job, draft: &mut Draft) {
    let Some(env) = run.take("env") else { return };
    let mapped = env.entries().iter().map(|entry| (entry.at.line, entry.key.as_str(), entry.value.text()));
    let listed = one_or_more(env).iter().filter_map(|item| {
        let text = item.text()?;
        let (name, value) = text.split_once('=').map_or((text, None), |(name, value)| (name, Some(value)));
        Some((item.at.line, name, value))
    });

    for (line, name, value) in mapped.chain(listed) {
        let Some(value) = value.filter(|value| value.contains("${{") && is_variable_name(name)) else {
            job::variable(draft, line, name, value);
            continue;
        };

        let mut word = String::new();
        for piece in commands::pieces(value) {
            match piece {
                Piece::Text(text) => word.extend((!text.is_empty()).then(|| quote(text))),
                Piece::Reference(reference) => match reference.strip_prefix("secrets.") {
                    Some(secret) => {
                        let secret = secret.replace(|c| !super::is_name_character(c), "_");
                        job::variable(draft, line, &secret, None);
                        word.extend(["\"$", secret.as_str(), "\""]);
                    }
                    None => draft.block(Some(line), reference, "is not known here: write its value"),
                },
            }
        }
        if word != format!("\"${name}\"") {
            job.exports.push((name.to_owned(), word));
        }
    }
}

fn convert_limits(run: &mut Object<'_>, is_service: bool, draft: &mut Draft) -> Result<(), String> {
    match duration(run, "max_duration")? {
        // A service's `max_runtime` only renews its replicas.
        Some((time, _)) if is_service => {
            draft.service.extend((time.ms > 0).then(|| ("max_duration", time.to_string())))
        }
        Some((time, line)) => draft.limit_runtime(line, "max_duration", time),
        None => {}
    }

    let grace = duration(run, "stop_duration")?.filter(|(time, _)| time.ms > 0);
    draft.grace_period = grace.map(|(time, _)| DurationText { ms: time.ms.min(GRACE_PERIOD_MS_MAX) });

    let retries_errors = |retry: &&Node| match retry.get("on_events") {
        Some(events) => one_or_more(events).iter().any(|event| event.text() == Some("error")),
        None => is_true(retry) || !retry.entries().is_empty(),
    };
    if let Some(node) = run.peek("retry").filter(retries_errors).filter(|_| !is_service) {
        run.take("retry");
        draft.retry = Some("{ max_attempts: 20, on_exit: any }".to_owned());
        draft.note(node.at.line, "retry", "a failure is retried up to 19 times, instead of for a duration");
    }
    Ok(())
}

/// A duration and its line. `off` is zero.
fn duration(object: &mut Object<'_>, key: &str) -> Result<Option<(DurationText, u64)>, String> {
    let Some(node) = object.take(key) else { return Ok(None) };
    let text = node.text().unwrap_or_default().trim();

    let time = match text.strip_suffix('w').and_then(|weeks| weeks.parse::<u32>().ok()) {
        Some(weeks) => Some(DurationText::from_secs(u64::from(weeks) * 7 * 86_400)),
        None if ["off", "false"].contains(&text) => Some(DurationText { ms: 0 }),
        None => text.parse().ok(),
    };
    time.map(|time| Some((time, node.at.line))).ok_or_else(|| object.invalid(node, key, "a duration such as 2h"))
}

fn convert_files(run: &mut Object<'_>, job: &mut Job, draft: &mut Draft) -> Result<(), String> {
    job.files.folder = match run.text("working_dir")? {
        Some(path) if path.starts_with('/') => Folder::Absolute(path.to_owned()),
        Some(path) if path.starts_with('~') => Folder::Home(path.trim_start_matches(['~', '/']).to_owned()),
        // Before dstack 0.20, it was relative to the repository.
        Some(path) => {
            job.scripts.iter_mut().for_each(|script| script.text.insert_str(0, &format!("cd {} &&\n", quote(path))));
            job.command.clear();
            Folder::default()
        }
        None if draft.image.is_some() => Folder::Image,
        None => Folder::default(),
    };

    for file in run.list("files")? {
        let short = file.text().map(|text| text.split_once(':').unwrap_or((text, text)));
        let long = file.get("local_path").and_then(Node::text).zip(file.get("path").and_then(Node::text));
        let (source, target) = short.or(long).ok_or_else(|| run.invalid(file, "files", "paths, or LOCAL:PATH"))?;
        job.files.add_copy(file.at.line, target, source, draft);
    }

    let repositories = run.list("repos")?;
    for node in repositories {
        let (target, source) = repository(node).ok_or_else(|| run.invalid(node, "repos", "paths or URLs"))?;
        let why = match source {
            Source::Code(_) => "sent as it is now, without .git, and without what .dstackignore or Git ignores",
            _ => "cloned in every run, without your Git credentials",
        };
        draft.note(node.at.line, "repos", why);

        let path = if target.starts_with('/') { quote(target) } else { format!(r#""$_folder"/{}"#, quote(target)) };
        job.exports.push((
            "DSTACK_REPO_DIR".to_owned(),
            target.strip_prefix("~/").map_or(path, |rest| format!("~/{}", quote(rest))),
        ));
        job.files.add(node.at.line, target, source);
    }
    if repositories.is_empty() {
        draft.remark("your repository is not sent unless you add `workdir: .`");
    }
    Ok(())
}

/// The path and source of `..`, `..:/code`, `git@host:name.git:/code` or a map.
fn repository(node: &Node) -> Option<(&str, Source)> {
    let field = |key: &str| node.get(key).and_then(Node::text);
    let is_url = |text: &str| text.contains("://") || text.starts_with("git@");

    let (source, target) = match node.text() {
        Some(text) => {
            let start = if is_url(text) { text.find(':')? + 1 } else { 0 };
            let split = text[start..].rfind(':').map(|at| (&text[..start + at], &text[start + at + 1..]));
            let is_port = |path: &str| is_url(text) && path.starts_with(|c: char| c.is_ascii_digit());
            split.filter(|(_, path)| !is_port(path)).unwrap_or((text, "."))
        }
        None => (field("local_path").or(field("url"))?, field("path").unwrap_or(".")),
    };

    if !is_url(source) {
        return Some((target, Source::Code(source.to_owned())));
    }
    let reference = field("hash").or(field("branch")).map(str::to_owned);
    Some((target, Source::Repository { url: source.to_owned(), reference }))
}

fn convert_volumes(run: &mut Object<'_>, job: &mut Job, draft: &mut Draft) -> Result<(), String> {
    for node in run.list("volumes")? {
        let name = node.get("instance_path").or(node.get("name")).and_then(|names| one_or_more(names).first()?.text());
        let long = name.zip(node.get("path").and_then(Node::text));
        let Some((source, target)) = node.text().and_then(|text| text.split_once(':')).or(long) else {
            return Err(run.invalid(node, "volumes", "NAME:PATH, or maps with `path`"));
        };

        let line = node.at.line;
        if source.contains("${{") {
            draft.block(Some(line), source, "all ranks get the same volumes: use one, with a folder for each rank");
        } else if source.starts_with('/') {
            job.files.add_machine_folder(line, target, source, node.get("optional").is_some_and(is_true), draft);
        } else {
            job.files.add_volume(line, target, source, draft);
        }
    }
    Ok(())
}
