//! Cases for job features: folders, secrets, checkpoints and grace periods, and for the memory limit. A backend with
//! any job feature executes real commands, so the programs are shell scripts. A backend without the feature must refuse
//! the run.

use super::polling::FIRST_PAUSE;
use super::{Behaviour, Outcome, Suite, ensure, text};
use adapter_contract::contract::{LogStream, RunEnd, RunInput, RunKey, RunOutput, RunRequest, RunState};
use adapter_contract::job::{RunArchive, RunCheckpoint, RunOptions};
use adapter_contract::vault::Secret;
use adapter_files::archive::{self, Limits, UnpackOptions};
use cpi::ids::ContentDigest;
use cpi::reason::ReasonCode;
use cpi::task::job::JobFeatures;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::Instant;

const CASES: [&str; 6] = [
    "folders_are_unpacked_and_returned",
    "a_secret_reaches_the_command_and_is_masked",
    "checkpoints_are_saved_periodically_and_at_termination",
    "the_grace_period_applies_at_the_time_limit",
    "a_cancelled_command_is_killed_after_its_grace_period",
    "memory_that_forked_workers_share_counts_once",
];

/// The backends that must offer every job feature.
const BACKENDS: [&str; 6] = ["local", "kubernetes", "slurm", "slurm24", "openstack", "vmware"];

/// Holds 64 MiB and forks eight idle children, so their resident sizes add up to more than twice the suite's limit of
/// 256 MiB. With Python, all of them also read 32 MiB of shared memory.
const FORKING_SCRIPT: &str = r#"
if command -v python3 >/dev/null; then exec python3 -c '
import mmap, os, time
held, shared = b"x" * (64 << 20), mmap.mmap(-1, 32 << 20)
is_parent = all(os.fork() for _ in range(8))
shared.find(b"y")
time.sleep(1.7)
for _ in range(8 * is_parent): assert os.wait()[1] == 0
'; fi
held=0123456789abcdef
while [ ${#held} -lt 67108864 ]; do held=$held$held; done
for i in 1 2 3 4 5 6 7 8; do (sleep 2; :) & done
wait
"#;

const SAMPLE_FILE: &str = "deep/数据 1";

/// Whether `backend` needs no exception if it does not offer `case`.
pub(super) fn is_optional(backend: &str, case: &str) -> bool {
    CASES.contains(&case) && !BACKENDS.contains(&backend)
}

/// Creates a folder with a nested file, an executable, a link and an empty folder in `root`, and returns its archive.
fn pack_sample(root: &Path) -> Result<Vec<u8>, String> {
    let data = root.join("data");
    for name in ["deep", "empty"] {
        std::fs::create_dir_all(data.join(name)).map_err(text)?;
    }
    std::fs::write(data.join(SAMPLE_FILE), "content").map_err(text)?;
    std::fs::File::options().write(true).create_new(true).mode(0o755).open(data.join("tool")).map_err(text)?;
    std::os::unix::fs::symlink(SAMPLE_FILE, data.join("link")).map_err(text)?;
    let mut packed = Vec::new();
    archive::pack(root, "data", &mut packed, Limits::default()).map_err(text)?;
    Ok(packed)
}

/// Reads the file `name` from an archive.
fn read_packed(path: &Path, name: &str) -> Result<String, String> {
    let (folder, file) = (tempfile::tempdir().map_err(text)?, std::fs::File::open(path).map_err(text)?);
    archive::unpack(file, folder.path(), ".", &UnpackOptions::default()).map_err(text)?;
    std::fs::read_to_string(folder.path().join(name)).map_err(|error| format!("{name}: {error}"))
}

impl Suite<'_> {
    fn script(&self, script: &str) -> RunRequest {
        let command = ["sh", "-c", script].map(str::to_owned).into();
        RunRequest { command, ..self.request(&Behaviour::Exit(0)) }
    }

    /// Submits a run that needs `feature`. Returns `None` if the backend does not offer it and refuses the run.
    async fn submit_job(
        &self,
        feature: JobFeatures,
        request: RunRequest,
        options: RunOptions,
    ) -> Result<Option<RunKey>, String> {
        let submit = || self.adapter.submit_job(request.clone(), options.clone());
        if self.adapter.job_features().contains(feature) {
            return self.retry_if_busy(submit).await.map(|_| Some(request.key));
        }
        match submit().await {
            Err(error) if error.reason.code == ReasonCode::BackendUnsupported => self.not_offered().map(|()| None),
            other => Err(format!("expected backend_unsupported, got {other:?}")),
        }
    }

    async fn success(&self, key: RunKey) -> Result<RunEnd, String> {
        let end = self.end(key).await?;
        if end.reason.is_none() {
            return Ok(end);
        }
        let stderr = self.log(key, LogStream::Stderr).await;
        Err(format!("{end:?}; standard error: {stderr:?}"))
    }

    async fn log(&self, key: RunKey, stream: LogStream) -> Result<String, String> {
        let chunk = self.retry_if_busy(|| self.adapter.logs(key, stream, 0, 10_000)).await?;
        Ok(String::from_utf8_lossy(&chunk.bytes).into_owned())
    }

    async fn stdout_is(&self, key: RunKey, expected: &str) -> Outcome {
        let log = self.log(key, LogStream::Stdout).await?;
        ensure(log == expected, || format!("the log is {log:?}, expected {expected:?}"))
    }

    /// Polls a running command until `check` returns a value.
    async fn poll<T, F>(&self, what: &str, check: impl Fn() -> F) -> Result<T, String>
    where
        F: Future<Output = Result<Option<T>, String>>,
    {
        let (deadline, mut pause) = (Instant::now() + self.options.patience, FIRST_PAUSE);
        loop {
            if let Some(found) = check().await? {
                return Ok(found);
            }
            ensure(Instant::now() < deadline, || format!("timed out waiting for {what}"))?;
            tokio::time::sleep(pause).await;
            pause = self.next_pause(pause);
        }
    }

    async fn ends_with(&self, key: RunKey, code: ReasonCode) -> Outcome {
        let end = self.end(key).await?;
        ensure(end.reason.as_ref().is_some_and(|reason| reason.code == code), || format!("{end:?}"))
    }

    pub(super) async fn folders_are_unpacked_and_returned(&self) -> Outcome {
        let folder = tempfile::tempdir().map_err(text)?;
        let (packed, source) = (pack_sample(folder.path())?, folder.path().join("0.tar"));
        std::fs::write(&source, &packed).map_err(text)?;
        let path = ".causeway/0.tar".to_owned();

        let mut request = self.script(
            "set -e; test ! -e .causeway/0.tar; test -x in/tool; test -d in/empty; test -L in/link; \
            echo changed > in/new; cp -R in out; cat in/link > b.json",
        );
        let options = RunOptions {
            archives: vec![RunArchive { input: path.clone(), into: "in".to_owned() }],
            ..Default::default()
        };
        request.inputs = vec![RunInput { path, source, digest: ContentDigest::of(&packed), executable: false }];
        request.outputs = ["out/", "*.json"].map(|path| RunOutput { path: path.to_owned(), optional: false }).into();
        let Some(key) = self.submit_job(JobFeatures::FOLDERS, request, options).await? else { return Ok(()) };
        let end = self.success(key).await?;
        let expected =
            [("out/", SAMPLE_FILE, "content"), ("out/", "new", "changed\n"), ("*.json", "b.json", "content")];
        for (declared, name, expected) in expected {
            let output =
                end.outputs.iter().find(|output| output.path == adapter_files::outputs::archive_name(declared));
            let content = read_packed(&output.ok_or_else(|| format!("no archive of {declared}"))?.source, name)?;
            ensure(content == expected, || format!("{name} holds {content:?}"))?;
        }
        self.remove(key).await
    }

    pub(super) async fn a_secret_reaches_the_command_and_is_masked(&self) -> Outcome {
        // Shells and job templates would change these characters.
        const VALUE: &str = r#"open 'sesame' "$(HOME)" \n"#;
        let mut options = RunOptions::default();
        options.secrets.env.insert("TOKEN".to_owned(), Secret::new(VALUE.into()));
        let mut request =
            self.script(r#"printf %s "$TOKEN" > seen; printf '%s\n' "$TOKEN"; printf '%s\n' "$TOKEN" >&2"#);
        request.outputs = vec![RunOutput { path: "seen".to_owned(), optional: false }];
        let Some(key) = self.submit_job(JobFeatures::SECRETS, request, options).await? else { return Ok(()) };
        let end = self.success(key).await?;
        let is_unchanged = end.outputs.first().is_some_and(|seen| seen.digest == ContentDigest::of(VALUE.as_bytes()));
        ensure(is_unchanged, || format!("the command received another value: {end:?}"))?;
        self.stdout_is(key, "***\n").await?;
        let stderr = self.log(key, LogStream::Stderr).await?;
        ensure(stderr.contains("***\n") && !stderr.contains("sesame"), || format!("standard error is {stderr:?}"))?;
        self.remove(key).await
    }

    pub(super) async fn checkpoints_are_saved_periodically_and_at_termination(&self) -> Outcome {
        let options = RunOptions {
            checkpoint: Some(RunCheckpoint { path: "state".to_owned(), every_ms: 200 }),
            ..Default::default()
        };
        let request = self.script(
            "trap 'echo last > state/step; exit 1' TERM; mkdir -p state; echo first > state/step; \
            while :; do sleep 0.1; done",
        );
        let Some(key) = self.submit_job(JobFeatures::CHECKPOINTS, request, options).await? else { return Ok(()) };
        self.wait_for(key, RunState::Running).await?;
        // An early checkpoint may lack the file, and a newer one may replace it while it is read.
        let periodic = || async move {
            let found = self.retry_if_busy(|| self.adapter.checkpoint(key, 0)).await?;
            Ok(found.filter(|found| read_packed(&found.source, "step").is_ok_and(|step| step == "first\n")))
        };
        let first = self.poll("a periodic checkpoint", periodic).await?;
        self.cancel(key, 30_000).await?;
        self.ends_with(key, ReasonCode::Cancelled).await?;
        let last = self.retry_if_busy(|| self.adapter.checkpoint(key, first.sequence)).await?;
        let step = read_packed(&last.ok_or("no checkpoint was saved at the cancellation")?.source, "step")?;
        ensure(step == "last\n", || format!("the last checkpoint holds {step:?}"))?;
        self.remove(key).await
    }

    pub(super) async fn the_grace_period_applies_at_the_time_limit(&self) -> Outcome {
        // The outer shell ends at SIGTERM. Its child needs longer than the runner or `local` grants by default.
        let seconds = if self.adapter.capabilities().by_runner { 5.5 } else { 2.2 };
        let script =
            format!("(trap 'sleep {seconds}; echo saved; exit' TERM; echo ready; while :; do sleep 0.1; done) & wait");
        // On a busy machine, the first limit may pass before the trap is set.
        for max_runtime_ms in [1000, 8000] {
            let options = RunOptions { grace_ms: Some(30_000), ..Default::default() };
            let request = RunRequest { max_runtime_ms, ..self.script(&script) };
            let Some(key) = self.submit_job(JobFeatures::GRACE_PERIOD, request, options).await? else { return Ok(()) };
            self.ends_with(key, ReasonCode::TimeLimit).await?;
            let log = self.log(key, LogStream::Stdout).await?;
            self.remove(key).await?;
            if !log.is_empty() {
                return ensure(log == "ready\nsaved\n", || format!("the log is {log:?}"));
            }
        }
        Err("the command printed nothing before its time limit".to_owned())
    }

    pub(super) async fn a_cancelled_command_is_killed_after_its_grace_period(&self) -> Outcome {
        const GRACE_MS: u64 = 2000;
        let options = RunOptions { grace_ms: Some(GRACE_MS), ..Default::default() };
        let script = "trap 'echo signalled' TERM; echo ready; while :; do sleep 0.1; done";
        let request = RunRequest { max_runtime_ms: 600_000, ..self.script(script) };
        let Some(key) = self.submit_job(JobFeatures::GRACE_PERIOD, request, options).await? else { return Ok(()) };
        self.wait_for(key, RunState::Running).await?;
        let is_ready = || async move { Ok((!self.log(key, LogStream::Stdout).await?.is_empty()).then_some(())) };
        self.poll("the command's first line", is_ready).await?;
        self.cancel(key, GRACE_MS).await?;
        self.ends_with(key, ReasonCode::Cancelled).await?;
        self.stdout_is(key, "ready\nsignalled\n").await?;
        self.remove(key).await
    }

    pub(super) async fn memory_that_forked_workers_share_counts_once(&self) -> Outcome {
        if self.adapter.job_features() == JobFeatures::NONE {
            return self.not_offered();
        }
        let end = self.run_to_end(self.script(FORKING_SCRIPT)).await?;
        ensure(end.reason.is_none(), || format!("{end:?}"))
    }
}
