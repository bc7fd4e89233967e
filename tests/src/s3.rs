//! A SeaweedFS server on loopback. Its helpers read and write objects through its filer, not through S3.

use crate::ports::Port;
use crate::ring::{WAIT_TIMEOUT, until};
use anyhow::{Context as _, anyhow, ensure};
use serde_json::json;
use std::io::Write as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// The access key with all rights. Anyone may read the bucket `public`.
pub const KEY_ID: &str = "test-key";
/// Its secret.
pub const SECRET: &str = "canary-storage-4e1d";

/// Runs one of the scripts that provide a program, and returns that program's path.
pub fn provided_by(script: &str) -> anyhow::Result<String> {
    let found = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("../scripts").join(script)).output()?;
    ensure!(found.status.success(), "{}", String::from_utf8_lossy(&found.stderr));
    Ok(String::from_utf8(found.stdout)?.trim().to_owned())
}

/// The server, which is killed on drop.
pub struct S3Server {
    command: Command,
    process: Child,
    /// HTTP and gRPC of S3, the filer, the master and the volume server.
    ports: [Port; 8],
    /// A client without credentials.
    pub http: reqwest::Client,
    folder: tempfile::TempDir,
}

impl S3Server {
    /// Does not wait until it serves.
    pub fn start() -> anyhow::Result<Self> {
        let folder = tempfile::tempdir()?;
        let credentials = [json!({ "accessKey": KEY_ID, "secretKey": SECRET })];
        let identities = [
            json!({ "name": "test", "credentials": credentials, "actions": ["Admin", "Read", "Write", "List"] }),
            json!({ "name": "anonymous", "actions": ["Read:public"] }),
        ];
        std::fs::write(folder.path().join("s3.json"), json!({ "identities": identities }).to_string())?;

        let ports = [(); 8].map(|()| Port::take().expect("a free port"));
        let names =
            ["s3", "filer", "master", "volume"].map(|name| [format!("{name}.port"), format!("{name}.port.grpc")]);
        let mut command = Command::new(provided_by("seaweedfs.sh")?);
        command
            .args("-logtostderr server -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false".split(' '))
            .arg("-filer.saveToFilerLimit=1024")
            .args("-s3 -s3.port.iceberg=0 -s3.config=s3.json -master.volumeSizeLimitMB=1024 -volume.max=100".split(' '))
            .args(names.iter().flatten().zip(&ports).map(|(name, port)| format!("-{name}={}", port.number)))
            .current_dir(folder.path())
            .stdout(Stdio::null())
            .stderr(Stdio::null());

        adapter_dial::tls::install_provider();
        let http = reqwest::Client::builder().no_proxy().tls_certs_only([]).build()?;
        Ok(Self { process: command.spawn()?, command, ports, http, folder })
    }

    /// The port of S3.
    pub fn port(&self) -> u16 {
        self.ports[0].number
    }

    /// The S3 endpoint.
    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port())
    }

    fn filer(&self, path: &str) -> anyhow::Result<reqwest::Url> {
        let mut url = reqwest::Url::parse(&format!("http://127.0.0.1:{}/buckets", self.ports[2].number))?;
        url.path_segments_mut().map_err(|()| anyhow!("a URL without a path"))?.extend(path.split('/'));
        Ok(url)
    }

    /// Whether `BUCKET/KEY` was written.
    pub async fn put(&self, path: &str, content: Vec<u8>) -> bool {
        let Ok(url) = self.filer(path) else { return false };
        self.http.put(url).body(content).send().await.is_ok_and(|response| response.status().is_success())
    }

    /// Reads `BUCKET/KEY`.
    pub async fn get(&self, path: &str) -> anyhow::Result<Vec<u8>> {
        Ok(self.http.get(self.filer(path)?).send().await?.error_for_status()?.bytes().await?.into())
    }

    /// Waits until the bucket has volumes and S3 responds.
    pub async fn create_bucket(&self, name: &str) -> anyhow::Result<()> {
        let path = format!("{name}/first");
        until(WAIT_TIMEOUT, || self.put(&path, vec![0; 4096])).await.context("creating a bucket")?;
        until(WAIT_TIMEOUT, || async { self.http.get(self.url()).send().await.is_ok() }).await
    }

    /// Sets a bucket's quota, and enforces it against the size that the server last measured.
    pub fn set_quota(&self, bucket: &str, mib: u64) -> anyhow::Result<()> {
        let address = |at: usize| format!("127.0.0.1:{}.{}", self.ports[at].number, self.ports[at + 1].number);
        let mut shell = Command::new(self.command.get_program())
            .args(["-logtostderr", "shell", "-filer", &address(2), "-master", &address(4)])
            .current_dir(self.folder.path())
            .env("TMPDIR", self.folder.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()?;

        let script = format!("s3.bucket.quota -name={bucket} -op=set -sizeMB={mib}\ns3.bucket.quota.enforce -apply\n");
        shell.stdin.take().context("a pipe")?.write_all(script.as_bytes())?;

        let done = shell.wait_with_output()?;
        ensure!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
        Ok(())
    }

    /// Ends the process, and keeps its data.
    pub fn kill(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }

    /// Starts it again on the same data and ports.
    pub fn restart(&mut self) -> std::io::Result<()> {
        self.kill();
        self.process = self.command.spawn()?;
        Ok(())
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        self.kill();
    }
}
