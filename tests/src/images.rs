//! Fixtures for container images: registries on loopback, podman with storage of its own, and a BusyBox image.

use crate::ports::Port;
use crate::ring::{WAIT_TIMEOUT, until};
use anyhow::{Context as _, ensure};
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// A `docker-registry` process, which is killed on drop.
#[derive(Debug)]
pub struct Registry {
    /// As `HOST:PORT`.
    pub address: String,
    process: Child,
    _port: Port,
}

impl Registry {
    /// All registries in `dir` serve the same images. `auth` is that section of the configuration, or empty.
    pub async fn start(dir: &Path, auth: &str) -> anyhow::Result<Self> {
        let port = Port::take()?;
        let address = format!("127.0.0.1:{}", port.number);
        let config = dir.join(format!("{}.yml", port.number));
        let storage = format!("storage: {{filesystem: {{rootdirectory: {:?}}}}}", dir.join("registry"));
        fs::write(&config, format!("version: 0.1\n{storage}\nhttp: {{addr: {address:?}}}\n{auth}"))?;

        let finder = concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/registry.sh");
        let found = Command::new(finder).output().with_context(|| format!("starting {finder}"))?;
        ensure!(found.status.success(), "{}", String::from_utf8_lossy(&found.stderr));

        let mut command = Command::new(String::from_utf8(found.stdout)?.trim());
        let process = command.arg("serve").arg(config).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        let registry = Self { address, process, _port: port };

        let is_listening = || async { std::net::TcpStream::connect(&registry.address).is_ok() };
        until(WAIT_TIMEOUT, is_listening).await.context("waiting for the image registry")?;
        Ok(registry)
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Runs `script` in `dir` and returns its standard output.
pub fn shell(dir: &Path, script: &str) -> anyhow::Result<String> {
    let done = Command::new("sh").args(["-ec", script]).current_dir(dir).output()?;
    ensure!(done.status.success(), "{script}: {}; run scripts/setup.sh test", String::from_utf8_lossy(&done.stderr));
    Ok(String::from_utf8(done.stdout)?)
}

/// Writes the wrapper `dir/podman`, which keeps podman's files in `dir` and lets it reach `addresses` without TLS.
pub fn podman(dir: &Path, addresses: &[&str]) -> anyhow::Result<PathBuf> {
    let entries = addresses.iter().map(|address| format!("[[registry]]\nlocation = {address:?}\ninsecure = true\n"));
    fs::write(dir.join("registries.conf"), entries.collect::<String>())?;

    // The absolute path keeps the wrapper from calling itself if `dir` is in `PATH`.
    let program = shell(dir, "command -v podman")?;
    let path = dir.join("podman");
    let dir = dir.display();
    let script = format!(
        "#!/bin/sh\nCONTAINERS_REGISTRIES_CONF={dir}/registries.conf exec {} --root {dir}/graph --runroot {dir}/run \
         --tmpdir {dir}/tmp --storage-driver vfs --events-backend none --cgroup-manager cgroupfs \"$@\"\n",
        program.trim()
    );

    fs::write(&path, script)?;
    fs::set_permissions(&path, Permissions::from_mode(0o755))?;
    Ok(path)
}

/// Pushes BusyBox as `image`, with the [`podman`] wrapper in `dir`.
///
/// Its `/etc/hosts` links to a file of the machine, and `/root` is private.
pub fn push(dir: &Path, image: &str) -> anyhow::Result<()> {
    shell(
        dir,
        &format!(
            r#"mkdir -p fs/app fs/bin fs/etc fs/root; cp /bin/busybox fs/bin; touch fs/etc/ld.so.conf; echo kept > canary; ln -s "$PWD/canary" fs/etc/hosts
            for name in $(/bin/busybox --list); do [ $name = busybox ] || ln -s busybox fs/bin/$name; done
            echo 'echo $PWD "$@"' > fs/app/show
            mkdir -p fs/usr/local/cuda/compat; touch fs/usr/local/cuda/compat/libcuda.so.560.35.03
            echo model > fs/root/weights; chmod -R go= fs/root; chmod 640 fs/root/weights
            tar -C fs -c . | ./podman import -q -c 'ENTRYPOINT ["sh", "show"]' -c 'CMD ["default"]' -c WORKDIR=/app -c ENV=A=image -c ENV=B=image -c 'ENV=NVIDIA_REQUIRE_CUDA=cuda>=12.4' - {image}
            ./podman push -q {image}; ./podman rmi --all"#
        ),
    )?;
    Ok(())
}
