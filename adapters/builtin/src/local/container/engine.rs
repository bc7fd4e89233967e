//! Drives podman or Docker through the commands that they share: `pull`, `image inspect`, `create`, `export` and `rm`.

use super::reference::{DOCKER_HUB, Reference, is_hash};
use super::{Image, ImageOptions};
use crate::local::accelerators::tool;
use crate::local::known::lock;
use adapter_contract::vault::Secret;
use cpi::reason::{Reason, ReasonCode};
use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read, Seek as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;

/// Prefixes of the node's variables that the engine gets.
const VARIABLES: [&str; 9] =
    ["PATH", "HOME", "XDG_", "DOCKER_", "CONTAINER", "SSL_CERT_", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"];
/// What the engines print if an image does not exist or a login is refused. Registries often hide which it is.
const MISSING: [&str; 12] = [
    "manifest unknown",
    "name unknown",
    "not found",
    "no such host",
    "unauthorized",
    "denied",
    "forbidden",
    "authentication required",
    "no basic auth credentials",
    "invalid username",
    "no matching manifest",
    "no image found",
];
const OUTPUT_BYTES_MAX: u64 = 16 << 20;

/// An installed engine.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Engine {
    pub program: PathBuf,
    variables: BTreeMap<String, String>,
}

impl Engine {
    /// Finds the program that the setting names.
    pub fn find(setting: &str) -> Option<Self> {
        let find = |name| tool::find(name, Path::new(""));
        let program = match setting {
            "off" => return None,
            "auto" => find("podman").or_else(|| find("docker"))?,
            path if path.starts_with('/') => path.into(),
            name => find(name)?,
        };
        let all = std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        let mut variables: BTreeMap<_, _> =
            all.filter(|(name, _)| VARIABLES.iter().any(|prefix| name.to_uppercase().starts_with(prefix))).collect();
        variables.entry("PATH".to_owned()).or_insert_with(|| "/usr/sbin:/usr/bin:/sbin:/bin".to_owned());
        Some(Self { program, variables })
    }
}

/// Lets another thread stop a [`Session`].
#[derive(Default)]
pub(crate) struct Cancel(Mutex<(bool, Option<Pid>)>);

impl Cancel {
    /// Kills the current command, and fails later ones.
    pub fn cancel(&self) {
        let mut state = lock(&self.0);
        state.0 = true;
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

    /// Pulls an image. The registry is asked even if the engine has the image, so it decides who may use it.
    pub fn pull(&self, image: &Reference, logins: &[u8], progress: &dyn Fn(String)) -> io::Result<Result<(), Reason>> {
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
        let is_pulled = self.stream(command, || {
            for line in BufReader::new(output.take(OUTPUT_BYTES_MAX)).split(b'\n') {
                let line = String::from_utf8_lossy(&line?).trim().to_owned();
                if let Some(text) = layers.note(&line) {
                    progress(format!("pulling image {image}: {text}"));
                } else if !line.is_empty() {
                    last = line;
                }
            }
            Ok(())
        })?;
        if is_pulled {
            return Ok(Ok(()));
        }
        let is_missing = MISSING.iter().any(|text| last.to_lowercase().contains(text));
        let code = if is_missing { ReasonCode::ImageMissing } else { ReasonCode::StartFailed };
        // The cause is at the end.
        let cause: String = last.chars().skip(last.chars().count().saturating_sub(300)).collect();
        Ok(Err(Reason::new(code, format!("cannot pull {image}: {cause}"))))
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
            command: [texts("Entrypoint"), texts("Cmd")].concat(),
            env: pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        })
    }

    /// Passes the image's files to `unpack` as one tar archive. That needs a container, which is never started.
    pub fn export(&self, id: &str, unpack: impl FnOnce(&mut dyn Read) -> io::Result<()>) -> io::Result<()> {
        let name = format!("causeway-export-{}-{}", std::process::id(), crate::local::clock::boot_ms());
        let create = ["create", "--name", &name, "--pull", "never", "--network", "none", "--entrypoint", "/none", id];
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
