//! Cases for job features: folders, secrets, checkpoints and grace periods. A backend with any of them executes real
//! commands, so the programs are shell scripts. A backend without the feature must refuse the run.

use super::{Behaviour, Outcome, Suite, ensure, text};
use adapter_contract::contract::{LogStream, RunEnd, RunInput, RunKey, RunOutput, RunRequest, RunState};
use adapter_contract::job::{RunArchive, RunCheckpoint, RunOptions};
use adapter_contract::vault::Secret;
use adapter_files::archive::{self, Limits, UnpackOptions};
use cpi::ids::ContentDigest;
use cpi::reason::ReasonCode;
use cpi::task::job::JobFeatures;
use std::path::Path;
use std::time::{Duration, Instant};

/// These need no entry in the list of exceptions if a backend does not offer them.
pub(super) const OPTIONAL: [&str; 4] = [
    "folders_are_unpacked_and_returned",
    "a_secret_reaches_the_command_and_is_masked",
    "checkpoints_are_saved_periodically_and_at_termination",
    "the_grace_period_applies_at_the_time_limit",
];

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
            return self.when_free(submit).await.map(|_| Some(request.key));
        }
        match submit().await {
            Err(error) if error.reason.code == ReasonCode::BackendUnsupported => self.not_offered().map(|()| None),
            other => Err(format!("expected backend_unsupported, got {other:?}")),
        }
    }

    async fn success(&self, key: RunKey) -> Result<RunEnd, String> {
        let end = self.end(key).await?;
        ensure(end.reason.is_none(), || format!("{end:?}")).map(|()| end)
    }

    async fn stdout_is(&self, key: RunKey, expected: &str) -> Outcome {
        let log = self.adapter.logs(key, LogStream::Stdout, 0, 1000).await.map_err(text)?.bytes;
        ensure(log == expected.as_bytes(), || format!("the log is {:?}", String::from_utf8_lossy(&log)))
    }

    pub(super) async fn folders_are_unpacked_and_returned(&self) -> Outcome {
        let folder = tempfile::tempdir().map_err(text)?;
        std::fs::create_dir_all(folder.path().join("data/deep")).map_err(text)?;
        std::fs::write(folder.path().join("data/deep/a"), "content").map_err(text)?;
        let mut packed = Vec::new();
        archive::pack(folder.path(), "data", &mut packed, Limits::default()).map_err(text)?;
        let (path, source) = (".causeway/0.tar".to_owned(), folder.path().join("0.tar"));
        std::fs::write(&source, &packed).map_err(text)?;

        let mut request = self.script("test ! -e .causeway/0.tar && cp -r in out && cp in/deep/a b.json");
        let mut options = RunOptions::default();
        options.archives = vec![RunArchive { input: path.clone(), into: "in".to_owned() }];
        request.inputs = vec![RunInput { path, source, digest: ContentDigest::of(&packed), executable: false }];
        request.outputs = ["out/", "*.json"].map(|path| RunOutput { path: path.to_owned(), optional: false }).into();
        let Some(key) = self.submit_job(JobFeatures::FOLDERS, request, options).await? else { return Ok(()) };
        let end = self.success(key).await?;
        for (declared, name) in [("out/", "deep/a"), ("*.json", "b.json")] {
            let output =
                end.outputs.iter().find(|output| output.path == adapter_files::outputs::archive_name(declared));
            let content = read_packed(&output.ok_or_else(|| format!("no archive of {declared}"))?.source, name)?;
            ensure(content == "content", || format!("{name} holds {content:?}"))?;
        }
        self.remove(key).await
    }

    pub(super) async fn a_secret_reaches_the_command_and_is_masked(&self) -> Outcome {
        let mut options = RunOptions::default();
        options.secrets.env.insert("TOKEN".to_owned(), Secret::new(b"open-sesame".to_vec()));
        let request = self.script("echo $TOKEN ${#TOKEN}");
        let Some(key) = self.submit_job(JobFeatures::SECRETS, request, options).await? else { return Ok(()) };
        self.success(key).await?;
        self.stdout_is(key, "*** 11\n").await?;
        self.remove(key).await
    }

    pub(super) async fn checkpoints_are_saved_periodically_and_at_termination(&self) -> Outcome {
        let mut options = RunOptions::default();
        options.checkpoint = Some(RunCheckpoint { path: "state".to_owned(), every_ms: 200 });
        let request = self.script(
            "trap 'echo last > state/step; exit 1' TERM; mkdir -p state; echo first > state/step; \
            while :; do sleep 0.1; done",
        );
        let Some(key) = self.submit_job(JobFeatures::CHECKPOINTS, request, options).await? else { return Ok(()) };
        self.is(key, RunState::Running).await?;
        let deadline = Instant::now() + self.options.patience;
        let first = loop {
            if let Some(found) = self.when_free(|| self.adapter.checkpoint(key, 0)).await?
                && read_packed(&found.source, "step")? == "first\n"
            {
                break found;
            }
            ensure(Instant::now() < deadline, || "no periodic checkpoint was saved".to_owned())?;
            tokio::time::sleep(Duration::from_millis(50)).await;
        };
        self.cancel(key, 30_000).await?;
        self.end(key).await?;
        let last = self.when_free(|| self.adapter.checkpoint(key, first.sequence)).await?;
        let step = read_packed(&last.ok_or("no checkpoint was saved at the cancellation")?.source, "step")?;
        ensure(step == "last\n", || format!("the last checkpoint holds {step:?}"))?;
        self.remove(key).await
    }

    pub(super) async fn the_grace_period_applies_at_the_time_limit(&self) -> Outcome {
        let mut options = RunOptions::default();
        options.grace_ms = Some(30_000);
        // The outer shell ends at SIGTERM. Its child needs longer than the `local` backend grants by default.
        let mut request = self.script("(trap 'sleep 2.2; echo saved; exit' TERM; while :; do sleep 0.1; done) & wait");
        request.max_runtime_ms = 1000;
        let Some(key) = self.submit_job(JobFeatures::GRACE_PERIOD, request, options).await? else { return Ok(()) };
        let end = self.end(key).await?;
        ensure(end.reason.as_ref().is_some_and(|reason| reason.code == ReasonCode::TimeLimit), || format!("{end:?}"))?;
        self.stdout_is(key, "saved\n").await?;
        self.remove(key).await
    }
}
