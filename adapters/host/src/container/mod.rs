//! Runs a plugin as a container in a Docker-compatible engine (podman, Docker).
//!
//! The plugin listens on a Unix socket, as a child process does, in a bind-mounted folder. The node holds the
//! container's standard input open, so however the node exits, the plugin sees end of file and exits too. Leftover
//! containers are removed after the node restarts.

mod docker;

use crate::config::{ImageSpec, Limits};
use crate::engine::Containers;
use crate::life::{Lifecycle, StartFailed};
use crate::setting::Setting;
use adapter_protocol::wire::SOCKET_VARIABLE;
use docker::{Docker, Error, Image};
use nix::sys::resource::{Resource, getrlimit};
use reqwest::Upgraded;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncWriteExt as _, WriteHalf};

/// The time between SIGTERM and SIGKILL.
const STOP_GRACE: Duration = Duration::from_secs(3);
/// Timeout for a killed container to exit, and for its removal.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);
/// The exit status of a process that was ended by SIGKILL.
const KILLED: i64 = 137;
/// Poll interval if the engine's wait call returns while the container is still running.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The socket folder's path inside the container.
const INSIDE: &str = "/run/causeway";
/// Label that identifies the owning node.
const LABEL: &str = "network.causeway.host";
/// Buffer size for each output stream.
const PIPE_BYTES: usize = 64 << 10;
/// Processes and threads in a container.
const PROCESSES_MAX: i64 = 4096;

impl Containers {
    async fn connect(&self) -> Result<Docker, StartFailed> {
        let socket = self.config.socket.display().to_string();
        let failed = |error: Error| {
            StartFailed::passing(format!("the container engine at {socket} does not answer: {}", error_line(&error)))
        };
        let docker = Docker::connect(&self.config.socket).await.map_err(failed)?;
        let mut swept = self.swept.lock().await;
        if !*swept {
            self.sweep(&docker).await.map_err(failed)?;
            *swept = true;
        }
        Ok(docker)
    }

    /// Removes containers left by an earlier process of this node.
    async fn sweep(&self, docker: &Docker) -> Result<(), Error> {
        for id in docker.containers(&format!("{LABEL}={}", self.owner)).await? {
            tracing::info!(container = %short(&id), "removing a container left by an earlier node process");
            remove(docker, &id).await;
        }
        Ok(())
    }
}

/// Starts the container and returns its id and the plugin's socket.
pub(super) async fn start(
    setting: &Setting,
    image: &ImageSpec,
    number: u64,
) -> Result<(String, PathBuf, Arc<Lifecycle>), StartFailed> {
    let engine = setting.containers.as_ref().ok_or_else(|| {
        StartFailed::permanent("no container engine is configured: set adapters.containers.socket".to_owned())
    })?;
    let docker = engine.connect().await?;
    let name = &image.image;
    let found = docker.image(name).await.map_err(|error| match error {
        Error::NotFound(_) => {
            StartFailed::permanent(format!("the container engine has no image {name}: pull or load it there"))
        }
        error => StartFailed::passing(format!("image {name}: {}", error_line(&error))),
    })?;
    let id = identity(&found, image).map_err(StartFailed::permanent)?;
    let folder = setting.sockets_dir.join(format!("{}-{number}.d", setting.spec.name));
    std::fs::create_dir(&folder)
        .map_err(|error| StartFailed::passing(format!("failed to create {}: {error}", folder.display())))?;
    let is_rootless = docker.is_rootless().await.unwrap_or(false);
    let body = body(setting, engine, image, &id, &folder, is_rootless);
    let failed =
        |what: &'static str| move |error: Error| StartFailed::passing(format!("{what}: {}", error_line(&error)));

    // Unique in the engine, and recognizable to operators.
    let container_name = format!("causeway-{}-{number}-{:08x}", setting.spec.name, rand::random::<u32>());
    let made = match docker.create(&container_name, &body).await {
        Ok(made) => made,
        Err(error) => {
            let _ = std::fs::remove_dir(&folder);
            return Err(failed("failed to create the container")(error));
        }
    };
    let begun = async {
        let attached = docker.attach(&made).await.map_err(failed("failed to attach to the container"))?;
        docker.start(&made).await.map_err(failed("its container cannot be started"))?;
        Ok(attached)
    };
    let (output, input) = match begun.await {
        Ok(attached) => tokio::io::split(attached),
        Err(failure) => {
            remove(&docker, &made).await;
            let _ = std::fs::remove_dir_all(&folder);
            return Err(failure);
        }
    };
    let (out, stdout) = tokio::io::duplex(PIPE_BYTES);
    let (err, stderr) = tokio::io::duplex(PIPE_BYTES);
    tokio::spawn(Arc::clone(&setting.output).follow(format!("#{number} stdout"), stdout));
    tokio::spawn(Arc::clone(&setting.output).follow(format!("#{number} stderr"), stderr));
    tokio::spawn(docker::demultiplex(output, out, err));
    let lifecycle = Lifecycle::new();
    let container = Container { docker, id: made.clone(), limits: setting.spec.limits, folder: folder.clone() };
    tokio::spawn(container.reap(Arc::clone(&lifecycle), input));
    Ok((short(&made).to_owned(), folder.join("plugin"), lifecycle))
}

/// Returns the image's id if the id or a registry digest matches the configured `sha256`.
fn identity(found: &Image, wanted: &ImageSpec) -> Result<String, String> {
    let id = found.id.clone();
    let hex = wanted.sha256.hex();
    let by_digest = found.repo_digests.iter().flatten().any(|digest| digest.ends_with(&format!("@sha256:{hex}")));
    if id.trim_start_matches("sha256:") == hex || by_digest {
        return Ok(id);
    }
    Err(format!(
        "image {} is {id}, and the configuration expects {}: load the right one, or change sha256",
        wanted.image, wanted.sha256
    ))
}

/// The request that creates the container.
fn body(
    setting: &Setting,
    engine: &Containers,
    image: &ImageSpec,
    id: &str,
    folder: &Path,
    is_rootless: bool,
) -> Value {
    let Limits { memory_bytes, cpu_milli, files } = setting.spec.limits;
    let bounded = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
    let some = |value: u64| (value > 0).then(|| bounded(value));
    let ulimit = |name: &str, limit: i64| json!({ "Name": name, "Soft": limit, "Hard": limit });

    // Disable core dumps, which would hold credentials. Set nproc because podman's default of a million fails on some
    // hosts. Stay within this process's hard limits, which a rootless engine cannot raise.
    let own = |resource| getrlimit(resource).map_or(i64::MAX, |(_, hard)| bounded(hard));
    let (core, processes) = (own(Resource::RLIMIT_CORE).min(1), own(Resource::RLIMIT_NPROC).min(32_768));
    let mut ulimits = vec![ulimit("core", core), ulimit("nproc", processes)];
    ulimits.extend(some(files).map(|files| ulimit("nofile", files)));

    let mut binds = vec![format!("{}:{INSIDE}", folder.display())];
    for mount in &image.mounts {
        let (path, mode) = mount.strip_suffix(":ro").map_or((mount.as_str(), ""), |path| (path, ":ro"));
        binds.push(format!("{path}:{path}{mode}"));
    }

    // With a rootless engine, root in the container already maps to the node's user.
    let user = (!is_rootless).then(|| format!("{}:{}", nix::unistd::geteuid(), nix::unistd::getegid()));

    // The engines take null as an absent field.
    let host_config = json!({
        "Binds": binds,
        "Memory": some(memory_bytes),
        "MemorySwap": some(memory_bytes),
        "NanoCpus": some(cpu_milli.saturating_mul(1_000_000)),
        "PidsLimit": PROCESSES_MAX,
        "Ulimits": ulimits,
        "NetworkMode": (!engine.config.network.is_empty()).then_some(&engine.config.network),
        "CapDrop": ["ALL"],
        // Without `label=disable`, SELinux denies the node access to the socket.
        "SecurityOpt": ["no-new-privileges", "label=disable"],
        // The node stores the plugin's output itself.
        "LogConfig": { "Type": "none" },
    });

    json!({
        "Image": id,
        "Cmd": (!image.args.is_empty()).then_some(&image.args),
        "Env": [format!("{SOCKET_VARIABLE}={INSIDE}/plugin"), "LANG=C.UTF-8"],
        "User": user,
        "Labels": { LABEL: engine.owner, "network.causeway.plugin": setting.spec.name },
        "AttachStdin": true,
        "AttachStdout": true,
        "AttachStderr": true,
        "OpenStdin": true,
        // Close standard input when the attached connection closes.
        "StdinOnce": true,
        "HostConfig": host_config,
    })
}

struct Container {
    docker: Docker,
    id: String,
    limits: Limits,
    folder: PathBuf,
}

impl Container {
    /// Waits for the container to exit, or stops it on request, then removes it.
    async fn reap(self, lifecycle: Arc<Lifecycle>, mut lifeline: WriteHalf<Upgraded>) {
        let ended = tokio::select! {
            biased;
            ended = self.over(false) => ended,
            () = lifecycle.kill.cancelled() => {
                let _ = self.docker.kill(&self.id).await;
                self.await_exit_reason().await
            }
            () = lifecycle.stop.cancelled() => {
                let _ = lifeline.shutdown().await;
                let _ = self.docker.stop(&self.id, STOP_GRACE).await;
                self.await_exit_reason().await
            }
        };
        let _ = lifecycle.why.set(ended);
        remove(&self.docker, &self.id).await;
        let _ = std::fs::remove_dir_all(&self.folder);
        lifecycle.gone.cancel();
    }

    async fn await_exit_reason(&self) -> String {
        tokio::time::timeout(CLEANUP_TIMEOUT, self.over(true)).await.unwrap_or_else(|_| {
            tracing::warn!(container = %short(&self.id), "timed out waiting for a plugin container to exit");
            format!("container {} did not exit: the container engine may be hung", short(&self.id))
        })
    }

    /// Waits for the exit and describes it. `asked` means that this process requested the exit.
    async fn over(&self, asked: bool) -> String {
        loop {
            // Use the wait call only as a wake-up, because its result differs between engines.
            self.docker.wait(&self.id).await;

            match self.docker.state(&self.id).await {
                Ok(state) if state.running => {}
                Ok(state) if state.oom_killed => return out_of_memory(self.limits),
                Ok(state) => return ended(state.exit_code, asked, self.limits),
                Err(Error::NotFound(_)) => return "the container was removed externally".to_owned(),
                // The engine may restart while its containers keep running.
                Err(error) => tracing::debug!(container = %short(&self.id), %error, "failed to inspect the container"),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Describes an exit that the engine did not flag as an OOM kill. Some engines never set that flag.
fn ended(code: i64, asked: bool, limits: Limits) -> String {
    let expected = format!("its process ended: exit status: {code}");
    if code != KILLED || asked || limits.memory_bytes == 0 {
        return expected;
    }
    format!(
        "{expected}: killed manually or for exceeding its memory limit: limits.memory_bytes allows {} MiB",
        limits.memory_bytes >> 20
    )
}

/// Describes an OOM kill.
pub(super) fn out_of_memory(limits: Limits) -> String {
    format!(
        "the kernel killed it for exceeding its memory limit: limits.memory_bytes allows {} MiB",
        limits.memory_bytes >> 20
    )
}

async fn remove(docker: &Docker, id: &str) {
    match tokio::time::timeout(CLEANUP_TIMEOUT, docker.remove(id)).await {
        Ok(Ok(()) | Err(Error::NotFound(_))) => {}
        Ok(Err(error)) => tracing::warn!(container = %short(id), %error, "failed to remove a container"),
        Err(_) => tracing::warn!(container = %short(id), "timed out removing a container"),
    }
}

fn short(id: &str) -> &str {
    id.get(..12).unwrap_or(id)
}

/// Formats an engine error as one line.
fn error_line(error: &Error) -> String {
    error.to_string().chars().map(|c| if c.is_control() { ' ' } else { c }).take(300).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::ids::ContentDigest;

    #[test]
    fn an_unrequested_kill_is_reported_as_a_possible_oom() {
        let limits = Limits { memory_bytes: 256 << 20, ..Limits::default() };
        assert!(
            ended(KILLED, false, limits)
                .contains("exit status: 137: killed manually or for exceeding its memory limit")
        );
        for (code, asked, limits) in
            [(1, false, limits), (KILLED, true, limits), (KILLED, false, Limits { memory_bytes: 0, ..limits })]
        {
            assert_eq!(ended(code, asked, limits), format!("its process ended: exit status: {code}"));
        }
    }

    #[test]
    fn an_image_is_known_by_its_id_or_by_its_digest_in_a_registry() {
        let (ours, other) = (ContentDigest::of(b"ours"), ContentDigest::of(b"other"));
        let wanted = ImageSpec { image: "slurm:1".to_owned(), args: Vec::new(), sha256: ours, mounts: Vec::new() };
        let image = |id: ContentDigest, digest: ContentDigest| Image {
            id: format!("sha256:{}", id.hex()),
            repo_digests: Some(vec![format!("registry.example/slurm@sha256:{}", digest.hex())]),
        };
        assert_eq!(identity(&image(ours, other), &wanted), Ok(format!("sha256:{}", ours.hex())));
        assert_eq!(identity(&image(other, ours), &wanted), Ok(format!("sha256:{}", other.hex())));
        let refused = identity(&image(other, other), &wanted).unwrap_err();
        assert!(refused.contains(&other.hex()) && refused.contains("change sha256"), "{refused}");
    }
}
