//! Drives podman or Docker through the commands that they share: `pull`, `image inspect`, `manifest inspect`,
//! `create`, `export` and `rm`.

use super::reference::{DOCKER_HUB, Reference, is_hash};
use super::{Image, ImageOptions};
use crate::local::known::lock;
use adapter_contract::vault::Secret;
use adapter_contract::{is_image_digest, is_manifest_refusal};
use adapter_machine::Engine;
use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read, Seek as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// The registry's name is misspelt, or the name server is down.
const NO_HOST: &str = "no such host";
const OUTPUT_BYTES_MAX: u64 = 16 << 20;

/// How much of the engine's error is kept.
const ERROR_BYTES_MAX: usize = 16 << 10;
/// The most digests of one image that the registry is asked about.
const DIGESTS_MAX: usize = 8;
const DIGEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Why an image was not pulled.
pub(super) struct PullFailure {
    pub kind: FailureKind,
    pub detail: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FailureKind {
    /// The registry responded that it has no such manifest.
    Missing,
    /// It refused the manifest in another way, such as for this login.
    Refused,
    UnknownHost,
    DiskFull,
    /// Any other failure.
    Outage,
}

impl PullFailure {
    /// Classifies the engine's error. If a layer has begun, the registry has served the manifest.
    fn of(image: &Reference, error: &str, has_layers: bool) -> Self {
        // The registry's own error follows those of the mirrors, and its cause is at the end.
        let own = error.rsplit_once("]): ").map_or(error, |(_, own)| own).trim();
        let cause: String = own.chars().skip(own.chars().count().saturating_sub(300)).collect();

        let kind = if !has_layers && is_manifest_refusal(own) {
            let is_missing = own.contains("manifest unknown") || own.contains("not found");
            if is_missing { FailureKind::Missing } else { FailureKind::Refused }
        } else if own.contains(NO_HOST) {
            FailureKind::UnknownHost
        } else if own.contains("no space left") {
            FailureKind::DiskFull
        } else {
            FailureKind::Outage
        };
        Self { kind, detail: format!("cannot pull {image}: {cause}") }
    }
}

/// Lets another thread stop a [`Session`].
#[derive(Default)]
pub(crate) struct Cancel(Mutex<(bool, Option<Pid>)>);

impl Cancel {
    /// Kills the current command, and fails later ones.
    pub fn cancel(&self) {
        lock(&self.0).0 = true;
        self.kill_command();
    }

    fn kill_command(&self) {
        let state = lock(&self.0);
        let _ = state.1.map(|group| killpg(group, Signal::SIGKILL));
    }

    pub fn check(&self) -> io::Result<()> {
        if lock(&self.0).0 { Err(io::Error::other("cancelled")) } else { Ok(()) }
    }
}

/// The use of an engine for one run.
pub(super) struct Session<'a> {
    pub engine: &'a Engine,
    /// An empty folder for the engine's temporary files.
    pub folder: &'a Path,
    pub cancel: &'a Cancel,
}

impl Session<'_> {
    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.engine.program);
        command.args(arguments).env_clear().envs(&self.engine.variables).current_dir(self.folder);
        command.env("TMPDIR", self.folder).env("LC_ALL", "C").stdin(Stdio::null()).process_group(0);
        command
    }

    /// Runs a short command to its end, even after a cancellation, and returns its output.
    fn output(&self, arguments: &[&str]) -> io::Result<Vec<u8>> {
        let output = self.command(arguments).output()?;
        if output.status.success() {
            return Ok(output.stdout);
        }
        let errors = String::from_utf8_lossy(&output.stderr);
        Err(io::Error::other(format!("`{}` failed: {}", arguments[0], errors.trim())))
    }

    /// Runs a long command, while `read` consumes its output. Returns whether the command succeeded.
    fn stream(&self, mut command: Command, read: impl FnOnce() -> io::Result<()>) -> io::Result<bool> {
        let mut child = command.spawn()?;
        // The command holds the writing end of the output.
        drop(command);
        let group = Pid::from_raw(child.id().cast_signed());
        lock(&self.cancel.0).1 = Some(group);
        let read = self.cancel.check().and_then(|()| read());
        if read.is_err() {
            // podman hangs if its output is closed.
            let _ = killpg(group, Signal::SIGKILL);
        }
        lock(&self.cancel.0).1 = None;
        let status = child.wait()?;
        read.map(|()| status.success())
    }

    /// Runs a command that calls the registry, and passes each line of its output to `on_line`. Returns whether it
    /// succeeded, or `None` if it was killed because `on_line` had not reported progress within `timeout`.
    fn call_registry(
        &self,
        arguments: &[&str],
        logins: &[u8],
        timeout: Duration,
        mut on_line: impl FnMut(&str) -> bool,
    ) -> io::Result<Option<bool>> {
        // The logins are the engine's standard input, a file in memory, so they are in no argument and on no disk.
        let mut input = File::from(memfd_create(c"logins", MFdFlags::MFD_CLOEXEC)?);
        input.write_all(logins)?;
        input.rewind()?;
        let config = self.folder.join("config.json");
        if !config.is_symlink() {
            std::os::unix::fs::symlink("/proc/self/fd/0", &config)?;
        }

        let (output, theirs) = io::pipe()?;
        let mut command = self.command(arguments);
        command.env("DOCKER_CONFIG", self.folder).env("REGISTRY_AUTH_FILE", &config);
        if nix::unistd::geteuid().is_root() {
            // Prevent podman from using root's own logins. Another user's storage is found through these variables.
            command.env("HOME", self.folder).env_remove("XDG_CONFIG_HOME");
        }
        command.stdin(input).stdout(theirs.try_clone()?).stderr(theirs);

        let (begun, beginning) = mpsc::channel::<()>();
        let cancel = self.cancel;
        std::thread::scope(|scope| {
            let watchdog = scope.spawn(move || {
                // The first message marks the start of the command, and the second its progress.
                let is_late =
                    beginning.recv().is_ok() && beginning.recv_timeout(timeout) == Err(RecvTimeoutError::Timeout);
                if is_late {
                    cancel.kill_command();
                }
                is_late
            });
            let has_succeeded = self.stream(command, || {
                let _ = begun.send(());
                for line in BufReader::new(output.take(OUTPUT_BYTES_MAX)).split(b'\n') {
                    if on_line(String::from_utf8_lossy(&line?).trim()) {
                        let _ = begun.send(());
                    }
                }
                Ok(())
            });
            drop(begun);

            let is_late = watchdog.join().unwrap_or(false);
            has_succeeded.map(|has_succeeded| (has_succeeded || !is_late).then_some(has_succeeded))
        })
    }

    /// Pulls an image. The registry is asked even if the engine has the image, so it decides who may use it. Gives up
    /// if no layer has begun within `timeout`.
    pub fn pull(
        &self,
        image: &Reference,
        logins: &[u8],
        timeout: Duration,
        progress: &dyn Fn(String),
    ) -> io::Result<Result<(), PullFailure>> {
        let mut layers = Layers::default();
        let mut error = String::new();

        let ended = self.call_registry(&["pull", &image.to_string()], logins, timeout, |line| {
            if let Some(text) = layers.note(line) {
                progress(format!("pulling image {image}: {text}"));
                return true;
            }
            // An error may span lines. Without its usual first word, it is the last line.
            let is_continued = error.starts_with("Error") && !line.starts_with("Error");
            if !is_continued && !line.is_empty() {
                error.clear();
            }
            if error.len() < ERROR_BYTES_MAX {
                error.extend([line, " "]);
            }
            false
        })?;

        Ok(match ended {
            Some(true) => Ok(()),
            Some(false) => Err(PullFailure::of(image, &error, !layers.begun.is_empty())),
            None => Err(PullFailure::of(image, "the registry does not respond", false)),
        })
    }

    /// Chooses the digest by which other machines can pull an image, among those that the engine has for it.
    ///
    /// podman lists the digest of the index, that of this architecture's manifest, and those that the image has in
    /// other repositories. The index is best, because it also serves other architectures.
    pub fn choose_digest(&self, image: &Reference, digests: &BTreeSet<String>, logins: &[u8]) -> Option<String> {
        if digests.len() <= 1 {
            return digests.first().cloned();
        }

        let is_index = |digest: &&String| {
            let mut has_manifests = false;
            let name = image.at(digest).to_string();
            let ended = self.call_registry(&["manifest", "inspect", &name], logins, DIGEST_TIMEOUT, |line| {
                has_manifests |= line.starts_with("\"manifests\": [");
                false
            });
            has_manifests && matches!(ended, Ok(Some(true)))
        };
        let is_served =
            |digest: &&String| matches!(self.pull(&image.at(digest), logins, DIGEST_TIMEOUT, &|_| {}), Ok(Ok(())));

        let candidates = || digests.iter().take(DIGESTS_MAX);
        candidates().filter(is_index).chain(candidates()).find(is_served).cloned()
    }

    /// Returns the engine's copy of an image, and the digests that it has for it.
    pub fn inspect(&self, image: &Reference) -> io::Result<(Image, BTreeSet<String>)> {
        let found: Value = serde_json::from_slice(&self.output(&["image", "inspect", &image.to_string()])?)?;
        let id = found[0]["Id"].as_str().unwrap_or_default().trim_start_matches("sha256:");
        if !is_hash(id) {
            return Err(io::Error::other("`image inspect` printed no id"));
        }
        let texts = |key: &str| {
            let list = found[0]["Config"][key].as_array().into_iter().flatten();
            list.filter_map(|text| text.as_str().map(str::to_owned)).collect::<Vec<_>>()
        };
        let pairs = texts("Env");
        let pairs = pairs.iter().filter_map(|pair| pair.split_once('='));
        let names = found[0]["RepoDigests"].as_array().into_iter().flatten();
        let digests = names.filter_map(|name| Some(name.as_str()?.split_once('@')?.1.to_owned()));

        let image = Image {
            id: id.to_owned(),
            size_bytes: found[0]["Size"].as_u64().unwrap_or(0),
            entry_point: texts("Entrypoint"),
            cmd: texts("Cmd"),
            workdir: found[0]["Config"]["WorkingDir"].as_str().unwrap_or_default().to_owned(),
            env: pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            ..Image::default()
        };
        Ok((image, digests.filter(|digest| is_image_digest(digest)).collect()))
    }

    /// Passes the image's files to `unpack` as one tar archive. That needs a container, which is never started.
    pub fn export(&self, id: &str, unpack: impl FnOnce(&mut dyn Read) -> io::Result<()>) -> io::Result<()> {
        let name = format!("causeway-export-{}-{}", std::process::id(), crate::local::clock::boot_ms());
        let create = ["create", "--name", &name, "--network", "none", "--entrypoint", "/none", id];
        let exported = self.output(&create).and_then(|_| {
            let (mut archive, theirs) = io::pipe()?;
            let errors = self.folder.join("errors");
            let mut command = self.command(&["export", &name]);
            command.stdout(theirs).stderr(File::create(&errors)?);
            let read = || unpack(&mut archive).and_then(|()| io::copy(&mut archive, &mut io::sink()).map(drop));
            if self.stream(command, read)? {
                return Ok(());
            }
            Err(io::Error::other(format!("`export` failed: {}", std::fs::read_to_string(errors)?.trim())))
        });
        if let (Err(error), Ok(())) = (self.output(&["rm", "--force", "--volumes", &name]), &exported) {
            eprintln!("run-supervisor: failed to remove the container {name}: {error}");
        }
        exported
    }
}

/// The auth file for a pull: the task's `USER:PASSWORD`, or else the operator's logins, or else none.
pub(super) fn logins(image: &Reference, secret: Option<&Secret>, options: &ImageOptions) -> io::Result<Vec<u8>> {
    if let Some(secret) = secret {
        let key = if image.registry == DOCKER_HUB { "https://index.docker.io/v1/" } else { &image.registry };
        let auth = data_encoding::BASE64.encode(secret.expose().trim_ascii());
        return Ok(json!({ "auths": { key: { "auth": auth } } }).to_string().into_bytes());
    }
    if options.auth_file.as_os_str().is_empty() {
        return Ok(br#"{"auths":{}}"#.to_vec());
    }
    std::fs::read(&options.auth_file).map_err(|error| io::Error::other(format!("`image_auth_file`: {error}")))
}

/// Counts the layers in a pull's output. Without a terminal, the engines print no byte counts, and podman only prints
/// that a layer has begun.
#[derive(Default)]
struct Layers {
    begun: BTreeSet<String>,
    done: usize,
}

impl Layers {
    /// Returns the new state if `line` is about a layer.
    fn note(&mut self, line: &str) -> Option<String> {
        if let Some(rest) = line.strip_prefix("Copying blob ") {
            self.begun.insert(rest.split(' ').next()?.to_owned());
            return Some(format!("fetching layer {}", self.begun.len()));
        }
        let (layer, state) = line.split_once(": ")?;
        match state {
            "Pulling fs layer" => {}
            "Pull complete" | "Already exists" => self.done += 1,
            _ => return None,
        }
        self.begun.insert(layer.to_owned());
        Some(format!("{} of {} layers", self.done, self.begun.len()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_response_of_the_registry_is_a_refusal_and_a_session_pulls_again() {
        let (dir, cancel) = (tempfile::tempdir().unwrap(), Cancel::default());
        let engine = Engine::find("/bin/sh").unwrap();
        let session = Session { engine: &engine, folder: dir.path(), cancel: &cancel };
        let pull = |script: &str| {
            std::fs::write(dir.path().join("pull"), script).unwrap();
            let pulled = session.pull(&Reference::parse("app").unwrap(), b"{}", DIGEST_TIMEOUT, &|_| {}).unwrap();
            pulled.map_err(|failure| failure.kind)
        };

        for (output, kind) in [
            ("reading manifest 2 in registry.example/app: manifest unknown", FailureKind::Missing),
            ("unauthorized: authentication required", FailureKind::Refused),
            ("0f: Pulling fs layer\nunauthorized: authentication required", FailureKind::Outage),
            ("Error: parsing image configuration: errors:\ndenied\nunauthorized\n", FailureKind::Outage),
            ("Error: (Mirrors also failed: [m: no such host]\n[n: manifest unknown]): r: 503", FailureKind::Outage),
            ("dial tcp: lookup registry.example: no such host", FailureKind::UnknownHost),
            ("dial tcp 192.0.2.1:443: connect: connection refused", FailureKind::Outage),
            ("Error: writing blob: no space left on device", FailureKind::DiskFull),
        ] {
            assert_eq!(pull(&format!("echo '{output}'; exit 1")), Err(kind), "{output}");
        }
        assert_eq!(pull("true"), Ok(()));
    }

    #[test]
    fn the_pinned_digest_is_one_that_the_registry_serves_and_preferably_an_index() {
        let (dir, cancel) = (tempfile::tempdir().unwrap(), Cancel::default());
        std::fs::write(dir.path().join("pull"), "case $1 in *@foreign) exit 1;; esac").unwrap();
        std::fs::write(dir.path().join("manifest"), r#"case $2 in *@whole) echo '"manifests": [';; esac"#).unwrap();
        let engine = Engine::find("/bin/sh").unwrap();
        let session = Session { engine: &engine, folder: dir.path(), cancel: &cancel };

        for (digests, chosen) in [("foreign single whole", "whole"), ("foreign single", "single")] {
            let digests = digests.split(' ').map(str::to_owned).collect();
            assert_eq!(session.choose_digest(&Reference::parse("app").unwrap(), &digests, b"{}").unwrap(), chosen);
        }
    }

    #[test]
    fn a_silent_registry_is_given_up_without_cancelling_the_session() {
        let (dir, cancel) = (tempfile::tempdir().unwrap(), Cancel::default());
        // The shell takes the engine's first argument as the name of a script.
        std::fs::write(dir.path().join("pull"), "exec sleep 600").unwrap();
        let engine = Engine::find("/bin/sh").unwrap();
        let session = Session { engine: &engine, folder: dir.path(), cancel: &cancel };
        let pulled = session.pull(&Reference::parse("app").unwrap(), b"{}", Duration::ZERO, &|_| {}).unwrap();
        assert!(
            matches!(pulled, Err(PullFailure { kind: FailureKind::Outage, detail }) if detail.contains("does not respond"))
        );
        assert!(cancel.check().is_ok());
    }
}
