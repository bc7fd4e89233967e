//! Runs `causeway lab up` as a user does: the full job, a restart on the same data, and an interrupted run.

use e2e::ports::Port;
use e2e::ring::{WAIT_TIMEOUT, binary, causeway, kill_runs_below, processes_below, until};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

/// The first of the lab's mesh ports; each region has one.
const FIRST_PORT: u16 = 7490;
const REGIONS: u16 = 5;

/// A copy of the shipped ring on free ports. Dropping it kills the ring's processes.
struct RingCopy {
    folder: TempDir,
    _ports: Vec<Port>,
}

impl RingCopy {
    fn make() -> anyhow::Result<Self> {
        let folder = tempfile::Builder::new().prefix("causeway-lab-").tempdir()?;
        // Runs with their own user IDs must be able to traverse the directory.
        std::fs::set_permissions(folder.path(), std::fs::Permissions::from_mode(0o711))?;
        let ports = (0..REGIONS).map(|_| Port::take()).collect::<anyhow::Result<Vec<_>>>()?;
        let shipped = Path::new(env!("CARGO_MANIFEST_DIR")).join("../configs/lab");
        std::fs::create_dir(folder.path().join("tasks"))?;
        for entry in std::fs::read_dir(shipped.join("tasks"))? {
            let entry = entry?;
            std::fs::copy(entry.path(), folder.path().join("tasks").join(entry.file_name()))?;
        }
        for entry in std::fs::read_dir(&shipped)? {
            let entry = entry?;
            if entry.file_type()?.is_file() {
                let text = on_ports(&std::fs::read_to_string(entry.path())?, &ports);
                std::fs::write(folder.path().join(entry.file_name()), text)?;
            }
        }
        // The same ring with only its last task.
        let ring = std::fs::read_to_string(folder.path().join("ring.toml"))?;
        let parts: Vec<&str> = ring.split("[[job.tasks]]").collect();
        let short = [parts[0], parts[parts.len() - 1]].join("[[job.tasks]]");
        std::fs::write(folder.path().join("short.toml"), short)?;
        Ok(Self { folder, _ports: ports })
    }

    fn data(&self) -> PathBuf {
        self.folder.path().join("disks")
    }

    fn start(&self, ring: &str, keep: &str) -> anyhow::Result<Lab> {
        let mut command = Command::new(binary("causeway")?);
        command.args(["lab", "up", "--delay", "0", "--keep", keep, "--config"]).arg(self.folder.path().join(ring));
        command.arg("--data").arg(self.data()).stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
        // A minimal system has no CA certificates.
        command.env("SSL_CERT_FILE", "/dev/null").env("SSL_CERT_DIR", "/nonexistent");
        let mut child = command.spawn()?;
        let lines = BufReader::new(child.stdout.take().expect("a pipe")).lines();
        Ok(Lab { child, lines, printed: String::new() })
    }
}

impl Drop for RingCopy {
    fn drop(&mut self) {
        kill_runs_below(self.folder.path());
        if std::thread::panicking() {
            self.folder.disable_cleanup(true);
            eprintln!("the nodes' logs and disks are kept in {}", self.data().display());
        }
    }
}

/// Rewrites a config to use `ports`.
fn on_ports(text: &str, ports: &[Port]) -> String {
    let mut text = text.to_owned();
    for (at, port) in (0..REGIONS).zip(ports) {
        text = text.replace(&format!("/{}", FIRST_PORT + at), &format!("/{}", port.number));
        text = text.replace(&format!("127.0.0.1:{}", FIRST_PORT - 10 + at), "127.0.0.1:0");
    }
    text
}

/// A running lab and its output so far.
struct Lab {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
    printed: String,
}

impl Lab {
    /// The next line of output, or `None` after the process has exited.
    async fn line(&mut self) -> Option<String> {
        let line = tokio::time::timeout(WAIT_TIMEOUT, self.lines.next_line()).await;
        let line = line
            .unwrap_or_else(|_| panic!("timed out waiting for the lab's output:\n{}", self.printed))
            .expect("it is text")?;
        self.printed.push_str(&line);
        self.printed.push('\n');
        Some(line)
    }

    async fn wait_for_line(&mut self, expected: &str) {
        while let Some(line) = self.line().await {
            if line.contains(expected) {
                return;
            }
        }
        panic!("the lab exited without printing {expected:?}:\n{}", self.printed);
    }

    fn interrupt(&self) {
        let pid = self.child.id().expect("it runs");
        kill(Pid::from_raw(pid as i32), Signal::SIGINT).expect("the lab is a child process");
    }

    /// Waits for the process to exit. Returns its exit code and all output.
    async fn end(mut self) -> (Option<i32>, String) {
        while self.line().await.is_some() {}
        let status = tokio::time::timeout(WAIT_TIMEOUT, self.child.wait())
            .await
            .expect("the lab exits after closing its output");
        (status.expect("the lab is a child process").code(), self.printed)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_ring_runs_its_job_resumes_and_cleans_up_when_interrupted() {
    let copy = RingCopy::make().expect("a copy of the ring");
    let nothing_left = || async { processes_below(copy.folder.path()).is_empty() };

    let (code, printed) = copy.start("ring.toml", "0").expect("starts").end().await;
    assert_eq!(code, Some(0), "{printed}");
    assert!(printed.contains("all checks passed: 3 tasks ran in the expected regions"), "{printed}");
    assert!(printed.contains("was fulfilled by the scripted engineer"), "{printed}");
    until(WAIT_TIMEOUT, nothing_left).await.expect("no process outlives the ring");

    let mut again = copy.start("short.toml", "1").expect("starts");
    again.wait_for_line("/login#code=").await;
    assert!(again.printed.contains("added sample projects"), "{}", again.printed);
    let origin = copy.data().join("beijing");
    for list in [
        "task list --state succeeded",
        "task list --state failed",
        "task list --state running",
        "task list --state pending",
        "task list --state cancelled",
        "user list",
        "token list",
        "tariff list",
        "budget list",
        "receipt list",
        "invoice list",
        "payment list",
        "alert list",
    ] {
        let arguments: Vec<&str> = list.split(' ').chain(["-o", "name"]).collect();
        let is_filled = || async { !causeway(&origin, &arguments).expect("runs").stdout.is_empty() };
        until(WAIT_TIMEOUT, is_filled).await.unwrap_or_else(|_| panic!("`{list}` shows nothing"));
    }
    again.interrupt();
    let (code, printed) = again.end().await;
    assert_eq!(code, Some(0), "all checks passed before the interrupt:\n{printed}");
    assert!(printed.contains("reusing the identities and data of an earlier start"), "{printed}");
    assert_eq!(printed.matches("is already registered").count(), usize::from(REGIONS), "{printed}");
    assert!(printed.contains("3 results from earlier starts were rechecked"), "{printed}");

    let mut cut = copy.start("ring.toml", "0").expect("starts");
    cut.wait_for_line("$ causeway task logs -f").await;
    cut.interrupt();
    let (code, printed) = cut.end().await;
    assert_eq!(code, Some(1), "its job had not ended:\n{printed}");
    until(WAIT_TIMEOUT, nothing_left).await.expect("neither nodes nor runs are left");
}
