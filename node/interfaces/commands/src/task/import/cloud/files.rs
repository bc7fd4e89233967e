//! Gives a job's files, repositories and volumes the paths that its commands expect.
//!
//! A task's files are all in the run's folder, which is also `HOME`. What the job has elsewhere is kept below
//! [`MOUNTS`], and linked to its own path when the run starts.

use super::needs::{Needs, is_below, is_temporary};
use crate::task::import::container::quote;
use crate::task::import::draft::{Draft, Input, scalar};
use cpi::units::ByteSize;
use std::path::Path;

/// Packaging tools skip a folder whose name begins with an underscore.
const MOUNTS: &str = "_mounts";
/// Where a machine has its programs, drivers and devices.
const SYSTEM_FOLDERS: [&str; 10] =
    ["/opt", "/usr", "/etc", "/lib", "/lib64", "/var/lib", "/var/run", "/run", "/dev", "/sys"];

/// Where the commands start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Folder {
    /// Relative to `HOME`.
    Home(String),
    Absolute(String),
    /// The image's `WORKDIR`.
    Image,
}

impl Default for Folder {
    fn default() -> Self {
        Self::Home(String::new())
    }
}

pub(super) enum Source {
    /// A file or folder on the user's machine, or a URL.
    Input(String),
    /// A folder on the user's machine that holds the job's code.
    Code(String),
    Repository {
        url: String,
        reference: Option<String>,
    },
    /// The name of a lasting volume.
    Volume(String),
    Scratch(ByteSize),
    /// An empty folder that is returned.
    Results,
    Empty,
}

struct Mount {
    line: u64,
    target: String,
    source: Source,
}

#[derive(Default)]
pub(super) struct Files {
    pub folder: Folder,
    mounts: Vec<Mount>,
}

/// The calls of `shell/prepare.sh` that put the files into their places.
pub(super) struct Steps {
    pub commands: Vec<String>,
    /// Whether a file would be missing without them.
    pub are_required: bool,
}

/// Where a mount is in the run's folder, and the link to it that the commands use, as a shell word.
struct Place {
    path: String,
    link: Option<String>,
}

impl Files {
    pub fn add(&mut self, line: u64, target: &str, source: Source) {
        self.mounts.push(Mount { line, target: target.to_owned(), source });
    }

    /// Adds a copy of a file, a folder or a bucket.
    pub fn add_copy(&mut self, line: u64, target: &str, source: &str, draft: &mut Draft) {
        if source.contains("://") && !cpi::task::job::is_url(source) {
            let why = "an input's URL begins with s3://, https:// or http://; use the store's S3 address, or a dataset";
            return draft.block(Some(line), target, why);
        }
        if source.starts_with("~/.") {
            draft.note(line, source, "is sent to the region that runs the task; keep credentials in secrets");
        }

        let is_prefix = source.strip_prefix("s3://").is_some_and(|key| {
            !key.ends_with('/') && key.split_once('/').is_none_or(|(_, key)| Path::new(key).extension().is_none())
        });
        self.add(line, target, Source::Input(format!("{source}{}", if is_prefix { "/" } else { "" })));
    }

    pub fn add_volume(&mut self, line: u64, target: &str, name: &str, draft: &mut Draft) {
        let name = volume_name(name);
        let why = format!("now a lasting volume, which you must create and fill: `causeway volume create {name}`");
        draft.note(line, target, &why);
        self.add(line, target, Source::Volume(name));
    }

    /// Adds a folder of the machine itself. Its name is the only sign of what the job keeps there.
    pub fn add_machine_folder(&mut self, line: u64, target: &str, source: &str, is_optional: bool, draft: &mut Draft) {
        let has = |parts: &[&str]| parts.iter().any(|part| source.contains(part) || target.contains(part));

        if is_optional || has(&["cache"]) {
            draft.note(line, target, "starts empty in every run; a lasting volume would keep its files");
            self.add(line, target, Source::Empty);
        } else if SYSTEM_FOLDERS.iter().any(|folder| is_below(source, folder)) {
            draft.block(Some(line), source, "a run cannot mount its machine's software: put it into the image");
            self.add(line, target, Source::Empty);
        } else if has(&["checkpoint", "ckpt", "output", "result"]) && draft.service.is_empty() {
            draft.note(line, target, "starts empty, and is returned as an output");
            self.add(line, target, Source::Results);
        } else {
            self.add_volume(line, target, source.trim_end_matches('/').rsplit('/').next().unwrap_or_default(), draft);
        }
    }

    /// A folder in `/mnt` that the job does not declare is a file system that its cloud's settings attach. What the job
    /// wrote to an ordinary folder of that name would be lost.
    pub fn add_shared_folders(&mut self, needs: &Needs, draft: &mut Draft) {
        for path in &needs.own_folders {
            let Some(name) = path.strip_prefix("/mnt/").and_then(|rest| rest.split('/').next()) else { continue };
            let target = format!("/mnt/{name}");

            let is_declared =
                self.mounts.iter().any(|mount| is_below(&mount.target, &target) || mount.target == "/mnt")
                    || needs.ram_disks().any(|folder| is_below(folder, &target));
            let is_transient = ["tmp", "temp", "cache", "scratch", "$"].iter().any(|part| name.contains(part));
            if name.is_empty() || is_declared || is_transient || self.mounts.len() > 64 {
                continue;
            }

            let name = volume_name(name);
            draft.remark(&format!(
                "{target}: taken for a shared file system, so it is a lasting volume, which you must create and fill: \
                 `causeway volume create {name}`"
            ));
            self.add(0, &target, Source::Volume(name));
        }
    }

    /// The first path that a run can create only in an image.
    pub fn absolute_target(&self) -> Option<&str> {
        let mut targets = self.mounts.iter().map(|mount| mount.target.as_str());
        targets.find(|path| path.starts_with('/') && !is_temporary(path) && !is_below(path, "/root"))
    }

    /// Adds the inputs, volumes and outputs to the draft, whose image must be final.
    pub fn lay_out(&mut self, draft: &mut Draft) -> Steps {
        let has_image = draft.image.is_some();
        let climbs = self.mounts.iter().any(|mount| mount.target.starts_with(".."));
        if climbs && (self.folder == Folder::Image || self.folder == Folder::default()) {
            self.folder = Folder::Home("work".to_owned());
            draft.remark("the commands start in ~/work, so that `..` is in the run's folder");
        }

        let mut steps = Steps { commands: Vec::new(), are_required: false };
        let mut later = Vec::new();
        for mount in &self.mounts {
            let Some(place) = self.place(&mount.target, has_image) else {
                draft.block(Some(mount.line), &mount.target, "is outside the run's folder: write an absolute path");
                continue;
            };
            if let Source::Repository { url, reference } = &mount.source {
                let words = [url.as_str(), reference.as_deref().unwrap_or("HEAD"), place.path.as_str()];
                steps.commands.push(format!("clone {}", words.map(quote).join(" ")));
                steps.are_required = true;
            }
            declare(&mount.source, &place.path, draft);

            let Some(link) = place.link else { continue };
            let is_copy = matches!(mount.source, Source::Input(_) | Source::Code(_) | Source::Repository { .. });
            let command = match mount.source {
                Source::Empty => format!("mkdir -p {link}"),
                _ => format!("{} {} {link}", if is_copy { "place" } else { "attach" }, quote(&place.path)),
            };
            steps.are_required |= !matches!(mount.source, Source::Empty);

            // A relative path is known once the working directory is, which may itself be on a volume.
            if mount.target.starts_with('/') { steps.commands.push(command) } else { later.push(command) }
        }

        match &self.folder {
            Folder::Home(path) if !path.is_empty() => {
                steps.commands.push(format!(r#"_folder=$_run/{}; mkdir -p "$_folder""#, quote(path)));
            }
            Folder::Absolute(path) if has_image => steps.commands.push(format!("work_in {}", quote(path))),
            Folder::Image => steps.commands.push(r#"work_in "${CAUSEWAY_IMAGE_WORKDIR:-/}""#.to_owned()),
            Folder::Home(_) | Folder::Absolute(_) => {}
        }
        steps.commands.append(&mut later);

        if draft.ranks > 1 && self.mounts.iter().any(|mount| matches!(mount.source, Source::Volume(_))) {
            if draft.is_root {
                let why = "several ranks share one only on Slurm and Kubernetes, which offer no root: use one rank, or \
                    name an image that has the packages and remove `user`";
                draft.block(None, "a lasting volume", why);
            } else {
                draft.remark("several ranks can share a lasting volume only on Slurm and Kubernetes");
            }
        }
        steps
    }

    fn place(&self, target: &str, has_image: bool) -> Option<Place> {
        let in_home = |path: &str, link: Option<String>| Some(Place { path: normalise(path)?, link });
        let link = quote(target.trim_end_matches('/'));

        if is_below(target, "~") {
            return in_home(&target[1..], None);
        }
        if let Some(path) = target.strip_prefix("/root/") {
            return in_home(path, has_image.then_some(link));
        }
        if target.starts_with('/') {
            return in_home(&format!("{MOUNTS}/{}", normalise(target).filter(|path| path != ".")?), Some(link));
        }

        match &self.folder {
            Folder::Home(folder) => in_home(&format!("{folder}/{target}"), None),
            Folder::Absolute(_) if !has_image => in_home(target, None),
            Folder::Absolute(_) | Folder::Image => in_home(target, Some(format!(r#""$_folder"/{link}"#))),
        }
    }
}

/// Adds the field that provides `source` at `path` of the run's folder.
fn declare(source: &Source, path: &str, draft: &mut Draft) {
    match source {
        Source::Code(from) if path == "." && draft.workdir.is_none() => draft.workdir = Some(from.clone()),
        Source::Code(from) | Source::Input(from) => {
            draft.inputs.push(Input { path: path.to_owned(), from: from.clone() });
        }
        Source::Volume(name) => draft.volumes.push(format!("{{ name: {}, path: {} }}", scalar(name), scalar(path))),
        Source::Scratch(size) => {
            let name = format!("scratch-{}", draft.volumes.len());
            draft.volumes.push(format!("{{ name: {name}, size: {size}, path: {} }}", scalar(path)));
        }
        Source::Results => {
            if path.contains("checkpoint") || path.contains("ckpt") {
                draft.checkpoint.get_or_insert_with(|| path.to_owned());
            }
            draft.outputs.push(format!("{{ path: {}, optional: true }}", scalar(&format!("{path}/"))));
        }
        Source::Repository { .. } | Source::Empty => {}
    }
}

/// A relative path without `.` and `..`. `None` if it leaves its folder.
fn normalise(path: &str) -> Option<String> {
    let mut names = Vec::new();
    for name in path.split('/') {
        match name {
            "" | "." => {}
            ".." => {
                names.pop()?;
            }
            _ => names.push(name),
        }
    }
    Some(if names.is_empty() { ".".to_owned() } else { names.join("/") })
}

fn volume_name(name: &str) -> String {
    let plain = name.to_ascii_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    let plain: String = plain.trim_start_matches(|c: char| !c.is_ascii_lowercase()).chars().take(32).collect();
    let plain = plain.trim_end_matches('-');
    (if plain.is_empty() { "data" } else { plain }).to_owned()
}
