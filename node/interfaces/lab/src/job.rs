//! The demo job: plans, runs and checks three tasks that the origin has no hardware for.
//!
//! Every step uses the CLI, and each command is printed before it runs. The report's data comes from the same commands
//! with `-o json`.

use crate::check;
use crate::check::{CheckError, Verdict};
use crate::process::Shell;
use crate::ring::{JobTask, RingSpec};
use anyhow::{Context as _, bail};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

/// Order and seed of the LU system. Must match the task document.
const LU_ORDER: usize = 3200;
const LU_SEED: u64 = 7;
/// Target loss of the training task. Must match the task document.
const LOSS_TARGET: f64 = 0.0005;
/// The folder with one empty file for each task that the lab submitted, named by its ID.
const SUBMITTED: &str = "submitted";

/// The outcome of one task, for the report.
#[derive(Debug, Clone)]
pub struct TaskOutcome {
    /// The name in the task document.
    pub name: String,
    /// The task ID.
    pub id: String,
    /// Where the task ran, as `region / pool / class`.
    pub place: String,
    /// Whether the task ran in the expected region.
    pub placed_right: bool,
    /// Summary of the offers and refusals.
    pub why: String,
    /// Time from submission to acceptance.
    pub decided_ms: Option<u64>,
    /// Round-trip time between the origin and the provider.
    pub rtt_ms: f64,
    /// Wall-clock run time of the program.
    pub wall_ms: Option<u64>,
    /// Seconds from submission until the results were downloaded and checked.
    pub here_after_s: f64,
    /// The outcome of the result check.
    pub verdict: Result<Verdict, String>,
}

impl TaskOutcome {
    /// Whether the task ran in the expected region and its result is correct.
    pub fn holds(&self) -> bool {
        self.placed_right && self.verdict.is_ok()
    }
}

/// The directory with the job's task documents and inputs.
#[derive(Debug, Clone)]
pub struct JobFolder {
    folder: PathBuf,
    results: PathBuf,
}

/// Finds `causeway-demo` next to `binary`. Falls back to `binary` itself, which is larger but runs the same
/// computations when started under that name.
fn program(binary: &Path) -> PathBuf {
    let demo = binary.with_file_name("causeway-demo");
    if demo.is_file() { demo } else { binary.to_owned() }
}

impl JobFolder {
    /// Copies the task documents and the program into the directory, and generates the input data.
    pub fn prepare(ring: &RingSpec, data: &Path, binary: &Path) -> anyhow::Result<Self> {
        let this = Self { folder: data.join("job"), results: data.join("results") };
        std::fs::create_dir_all(&this.folder)?;
        for task in &ring.job.tasks {
            let source = ring.folder.join(&task.document);
            std::fs::copy(&source, this.document(task)).with_context(|| format!("copying {}", source.display()))?;
        }
        let shipped = this.folder.join("causeway-demo");
        std::fs::copy(program(binary), &shipped).context("copying causeway-demo")?;
        for (verb, file) in [("make-data", "data.csv"), ("make-batch", "batch.bin")] {
            let made = Command::new(&shipped)
                .args([verb, "--out"])
                .arg(this.folder.join(file))
                .stdout(Stdio::null())
                .status()
                .with_context(|| format!("running {}", shipped.display()))?;
            if !made.success() {
                bail!("causeway-demo {verb} failed ({made})");
            }
        }
        Ok(this)
    }

    /// Path of the task's document in this directory.
    pub fn document(&self, task: &JobTask) -> PathBuf {
        self.folder.join(task.document.file_name().unwrap_or_default())
    }

    /// Checks the results of task `name` in `folder`.
    ///
    /// # Errors
    /// Fails if the results are incorrect or unreadable, or if a corrupted copy passes the check.
    pub fn check(&self, name: &str, folder: &Path) -> anyhow::Result<Verdict> {
        let bytes = |file: &str| std::fs::read(folder.join(file)).with_context(|| format!("reading {file}"));
        let text =
            |path: PathBuf| std::fs::read_to_string(&path).with_context(|| format!("reading {}", path.display()));
        let verdict: Result<Verdict, CheckError> = match name {
            "lu-fp64" => check::check_and_trip(
                bytes("solution.bin")?,
                |solution| check::check_solution(solution, LU_ORDER, LU_SEED),
                // Flip an exponent bit in the last number.
                |solution| *solution.last_mut().expect("checked to be full") ^= 0x10,
            ),
            "train-spirals" => {
                let (losses, data) = (text(folder.join("losses.csv"))?, text(self.folder.join("data.csv"))?);
                check::check_and_trip(
                    text(folder.join("model.json"))?,
                    |model| check::check_model(model, &losses, &data, LOSS_TARGET),
                    |model| *model = model.replacen("\"weights\": [", "\"weights\": [1", 1),
                )
            }
            "infer-int8" => {
                check::check_digest("batch.bin", &bytes_of(&self.folder.join("batch.bin"))?, check::BATCH_DIGEST)?;
                check::check_and_trip(
                    bytes("logits.bin")?,
                    |logits| check::check_digest("logits.bin", logits, check::LOGITS_DIGEST),
                    |logits| logits[0] ^= 1,
                )
            }
            other => bail!("there is no check for a task named {other:?}"),
        };
        Ok(verdict?)
    }

    fn results_of(&self, name: &str) -> PathBuf {
        self.results.join(name)
    }

    /// Records that the lab submitted task `id`. A user's task may have the same name and other outputs.
    fn record_submitted(&self, id: &str) -> std::io::Result<()> {
        std::fs::create_dir_all(self.folder.join(SUBMITTED))?;
        std::fs::write(self.folder.join(SUBMITTED).join(id), "")
    }

    fn was_submitted(&self, id: &str) -> bool {
        self.folder.join(SUBMITTED).join(id).is_file()
    }
}

fn bytes_of(path: &Path) -> anyhow::Result<Vec<u8>> {
    std::fs::read(path).with_context(|| format!("reading {}", path.display()))
}

/// Plans and runs one task of the job, then checks its result.
///
/// # Errors
/// Fails only if a command fails and leaves nothing to report. A failed task or an incorrect result is part of the
/// outcome.
pub async fn run_task(
    ring: &RingSpec,
    task: &JobTask,
    folder: &JobFolder,
    shell: &Shell,
    print: &dyn Fn(&str),
) -> anyhow::Result<TaskOutcome> {
    let document = folder.document(task).display().to_string();
    let typed = |arguments: &[&str]| print(&format!("$ causeway {}", arguments.join(" ")));

    typed(&["task", "plan", &document]);
    let plan = shell.output(&["task", "plan", &document]).await?;
    let text = String::from_utf8_lossy(&plan.stdout);
    print!("{text}");
    let plan_id = plan_id(&text).with_context(|| {
        format!("no region would take {document}: {}", String::from_utf8_lossy(&plan.stderr).trim())
    })?;

    let begin = Instant::now();
    let run = ["task", "run", &document, "--plan", plan_id];
    typed(&run);
    let submitted = shell.json(&run).await?;
    let id = submitted["id"].as_str().context("the response to `task run` has no task ID")?.to_owned();
    folder.record_submitted(&id).context("recording the task's ID")?;
    typed(&["task", "logs", "-f", &id]);
    shell.show(&["task", "logs", "-f", &id]).await?;

    let ended = shell.output(&["task", "status", &id, "--wait", "--timeout", "1h", "-o", "json"]).await?;
    let status: Value = serde_json::from_slice(&ended.stdout).context("reading the task's status")?;
    let name = text_of(&status, "/name");
    let results = folder.results_of(&name);
    let succeeded = status["state"] == "succeeded";
    let verdict = if succeeded {
        let target = results.display().to_string();
        typed(&["task", "artifacts", &id, "--output", &target]);
        shell.show(&["task", "artifacts", &id, "--output", &target]).await?;
        folder.check(&name, &results).map_err(|error| format!("{error:#}"))
    } else {
        let (why, detail) = (text_of(&status, "/reason/sentence"), text_of(&status, "/reason/detail"));
        Err(format!("the task ended as {}: {why} {detail}", text_of(&status, "/state")))
    };
    let here_after_s = begin.elapsed().as_secs_f64();
    match &verdict {
        Ok(verdict) => {
            print(&format!("verified: {} (a corrupted copy fails this check: {})", verdict.fact, verdict.trips))
        }
        Err(problem) => print(&format!("FAILED: {problem}")),
    }

    let explained = shell.json(&["task", "explain", &id]).await?;
    let region = text_of(&status, "/place/region");
    let rtt_ms = region.parse().map_or(0.0, |region| ring.rtt_ms(&ring.job.origin, &region));
    Ok(TaskOutcome {
        place: format!("{region} / {} / {}", text_of(&status, "/place/pool"), text_of(&status, "/place/class")),
        placed_right: region == task.runs_in.as_str(),
        why: why(&explained),
        decided_ms: status["decided_ms"].as_u64(),
        rtt_ms,
        wall_ms: status["usage"]["wall_ms"].as_u64(),
        here_after_s,
        verdict,
        name,
        id,
    })
}

/// Rechecks the newest successful run of each task that the lab submitted at earlier starts, using the artifacts stored
/// on the node.
///
/// Returns the number of tasks found and whether all of their results are correct.
pub async fn recheck_finished(
    folder: &JobFolder,
    shell: &Shell,
    print: &dyn Fn(&str),
) -> anyhow::Result<(usize, bool)> {
    let page = shell.json(&["task", "list", "--state", "ended", "--limit", "200"]).await?;
    let tasks = page["tasks"].as_array().or(page["items"].as_array()).cloned().unwrap_or_default();
    let mut seen = BTreeSet::new();
    let mut all_right = true;
    for task in tasks.iter().filter(|task| task["state"] == "succeeded") {
        let (name, id) = (text_of(task, "/name"), text_of(task, "/id"));
        if !folder.was_submitted(&id) || !seen.insert(name.clone()) {
            continue;
        }
        let target = tempfile::tempdir()?;
        let path = target.path().display().to_string();
        let fetched = shell.output(&["task", "artifacts", &id, "--output", &path, "--quiet"]).await?;
        let checked = if fetched.status.success() {
            folder.check(&name, target.path())
        } else {
            Err(anyhow::anyhow!("{}", String::from_utf8_lossy(&fetched.stderr).trim().to_owned()))
        };
        let place = text_of(task, "/place/region");
        match checked {
            Ok(verdict) => print(&format!("verified earlier task {name} ({id}), run in {place}: {}", verdict.fact)),
            Err(problem) => {
                all_right = false;
                print(&format!("FAILED: earlier task {name} ({id}): {problem:#}"));
            }
        }
    }
    Ok((seen.len(), all_right))
}

/// Extracts the plan ID from the output of `task plan`: `Plan ID: would place, ...`.
fn plan_id(text: &str) -> Option<&str> {
    let line = text.lines().rev().find_map(|line| line.strip_prefix("Plan "))?;
    let (id, rest) = line.split_once(':')?;
    rest.trim_start().starts_with("would place").then_some(id)
}

/// Summarises the placement in one line: the number of offers, then the refusals grouped by reason.
fn why(explained: &Value) -> String {
    let attempt = &explained["attempts"][0];
    let candidates = || attempt["candidates"].as_array().into_iter().flatten();
    let refusals = attempt["refusals"].as_array().into_iter().flatten();
    let mut by_reason: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for other in refusals.chain(candidates().filter(|candidate| candidate["answer"] == "declined")) {
        by_reason.entry(text_of(other, "/reason/code")).or_default().push(text_of(other, "/region"));
    }
    let offers =
        candidates().filter(|candidate| ["offered", "chosen"].contains(&text_of(candidate, "/answer").as_str()));
    let mut parts: Vec<String> = match offers.count() {
        0 => vec![text_of(explained, "/summary")],
        1 => vec!["the only offer".to_owned()],
        count => vec![format!("the best of {count} offers")],
    };
    parts.extend(by_reason.into_iter().map(|(reason, regions)| format!("{reason}: {}", regions.join(", "))));
    parts.join("; ")
}

fn text_of(value: &Value, pointer: &str) -> String {
    match value.pointer(pointer) {
        Some(Value::String(text)) => text.clone(),
        Some(Value::Null) | None => String::new(),
        Some(other) => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tasks_that_the_lab_submitted_are_its_own() {
        let data = tempfile::tempdir().unwrap();
        let folder = JobFolder { folder: data.path().join("job"), results: data.path().join("results") };
        assert!(!folder.was_submitted("01LAB"));
        folder.record_submitted("01LAB").unwrap();
        assert!(folder.was_submitted("01LAB") && !folder.was_submitted("01USER"));
    }

    #[test]
    fn the_plan_id_is_parsed_from_the_output() {
        let text =
            "Offers\n  dalian h800\n\nPlan 01KB3J8Z0000000000000000AB: would place, decided in 9 ms, held for 60 s\n";
        assert_eq!(plan_id(text), Some("01KB3J8Z0000000000000000AB"));
        assert_eq!(plan_id("Plan 01KB: no region would accept the task, decided in 2 ms."), None);
        assert_eq!(plan_id(""), None);
    }

    #[test]
    fn the_explanation_lists_refusals_by_reason() {
        let explained = serde_json::json!({ "summary": "Runs in dalian.", "attempts": [{
            "refusals": [{ "region": "beijing", "reason": { "code": "chip_unavailable" } }],
            "candidates": [{ "region": "dalian", "answer": "chosen" },
                           { "region": "jinhua", "answer": "declined", "reason": { "code": "busy" } }] }] });
        assert_eq!(why(&explained), "the only offer; busy: jinhua; chip_unavailable: beijing");
        assert_eq!(why(&serde_json::json!({ "summary": "Runs in dalian." })), "Runs in dalian.");
    }
}
