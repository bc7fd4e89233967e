//! Drives podman or Docker through the commands that they share: `pull`, `image inspect`, `create`, `export` and `rm`.

use super::reference::{DOCKER_HUB, Reference, is_hash};
use super::{Image, ImageOptions};
use crate::local::known::lock;
use adapter_contract::vault::Secret;
use adapter_machine::internal::Engine;
use cpi::reason::{Reason, ReasonCode};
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

/// What the engines print if an image does not exist or a login is refused. Registries often hide which it is.
const MISSING: [&str; 11] = [
    "manifest unknown",
    "name unknown",
    "not found",
    "unauthorized",
    "denied",
    "forbidden",
    "authentication required",
    "no basic auth credentials",
    "invalid username",
    "no matching manifest",
    "no image found",
];
/// The registry's name is misspelt, or the name server is down.
const NO_HOST: &str = "no such host";
const OUTPUT_BYTES_MAX: u64 = 16 << 20;

/// Why an image was not pulled.
pub(super) enum PullFailure {
    /// The registry responded that the image does not exist, or that the login may not have it.
    Refused(Reason),
    /// Any other failure.
    Unavailable(Reason),
}

impl PullFailure {
    /// Classifies the last line that the engine printed.
    fn of(image: &Reference, last: &str) -> Self {
        // The cause is at the end.
        let cause: String = last.chars().skip(last.chars().count().saturating_sub(300)).collect();
        let (detail, last) = (format!("cannot pull {image}: {cause}"), last.to_lowercase());
        if last.contains(NO_HOST) {
            Self::Unavailable(Reason::new(ReasonCode::ImageMissing, detail))
        } else if MISSING.iter().any(|text| last.contains(text)) {
            Self::Refused(Reason::new(ReasonCode::ImageMissing, detail))
        } else if last.contains("no space left") {
            Self::Unavailable(Reason::new(ReasonCode::DiskFull, detail))
        } else {
            Self::Unavailable(Reason::new(ReasonCode::TransferFailed, detail))
        }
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

    /// Pulls an image. The registry is asked even if the engine has the image, so it decides who may use it. Gives up
    /// if no layer has begun within `timeout`.
    pub fn pull(
        &self,
        image: &Reference,
        logins: &[u8],
        timeout: Option<Duration>,
        progress: &dyn Fn(String),
    ) -> io::Result<Result<(), PullFailure>> {
        // The logins are the engine's standard input, a file in memory, so they are in no argument and on no disk.
        let mut input = File::from(memfd_create(c"logins", MFdFlags::MFD_CLOEXEC)?);
        input.write_all(logins)?;
        input.rewind()?;
        let config = self.folder.join("config.json");
        std::os::unix::fs::symlink("/proc/self/fd/0", &config)?;
        let (output, theirs) = io::pipe()?;
        let mut command = self.command(&["pull", &image.to_string()]);
        command.env("DOCKER_CONFIG", self.folder).env("REGISTRY_AUTH_FILE", &config);
        if nix::unistd::geteuid().is_root() {
            // Prevent podman from using root's own logins. Another user's storage is found through these variables.
            command.env("HOME", self.folder).env_remove("XDG_CONFIG_HOME");
        }
        command.stdin(input).stdout(theirs.try_clone()?).stderr(theirs);
        let (mut layers, mut last) = (Layers::default(), String::new());
        let ((begun, beginning), cancel) = (mpsc::channel::<()>(), self.cancel);
        let (is_pulled, is_late) = std::thread::scope(|scope| {
            let watchdog = scope.spawn(move || {
                // The first message marks the start of the command, and the second its first layer.
                let is_late = beginning.recv().is_ok()
                    && timeout.is_some_and(|time| beginning.recv_timeout(time) == Err(RecvTimeoutError::Timeout));
                if is_late {
                    cancel.kill_command();
                }
                is_late
            });
            let is_pulled = self.stream(command, || {
                let _ = begun.send(());
                for line in BufReader::new(output.take(OUTPUT_BYTES_MAX)).split(b'\n') {
                    let line = String::from_utf8_lossy(&line?).trim().to_owned();
                    if let Some(text) = layers.note(&line) {
                        let _ = begun.send(());
                        progress(format!("pulling image {image}: {text}"));
                    } else if !line.is_empty() {
                        last = line;
                    }
                }
                Ok(())
            });
            drop(begun);
            (is_pulled, watchdog.join().unwrap_or(false))
        });
        if is_pulled? {
            return Ok(Ok(()));
        }
        Ok(Err(PullFailure::of(image, if is_late { "the registry does not respond" } else { last.as_str() })))
    }

    pub fn inspect(&self, image: &Reference) -> io::Result<Image> {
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
        Ok(Image {
            id: id.to_owned(),
            size_bytes: found[0]["Size"].as_u64().unwrap_or(0),
            entry_point: texts("Entrypoint"),
            cmd: texts("Cmd"),
            workdir: found[0]["Config"]["WorkingDir"].as_str().unwrap_or_default().to_owned(),
            env: pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            ..Image::default()
        })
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
    fn only_a_response_of_the_registry_is_a_refusal() {
        let image = Reference::parse("app").unwrap();
        for (line, is_refused) in [
            ("reading manifest 2 in registry.example/app: manifest unknown", true),
            ("unauthorized: authentication required", true),
            ("dial tcp: lookup registry.example: no such host", false),
            ("dial tcp 192.0.2.1:443: connect: connection refused", false),
            ("received unexpected HTTP status: 503 Service Unavailable", false),
            ("toomanyrequests: You have reached your pull rate limit", false),
        ] {
            assert_eq!(matches!(PullFailure::of(&image, line), PullFailure::Refused(_)), is_refused, "{line}");
        }
    }

    #[test]
    fn a_silent_registry_is_given_up_without_cancelling_the_session() {
        let (dir, cancel) = (tempfile::tempdir().unwrap(), Cancel::default());
        // The shell takes the engine's first argument as the name of a script.
        std::fs::write(dir.path().join("pull"), "exec sleep 600").unwrap();
        let engine = Engine::find("/bin/sh").unwrap();
        let session = Session { engine: &engine, folder: dir.path(), cancel: &cancel };
        let pulled = session.pull(&Reference::parse("app").unwrap(), b"{}", Some(Duration::ZERO), &|_| {}).unwrap();
        assert!(matches!(pulled, Err(PullFailure::Unavailable(reason)) if reason.detail.contains("does not respond")));
        assert!(cancel.check().is_ok());
    }
}
