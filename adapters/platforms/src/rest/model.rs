//! Causeway's side of the rules: the documents that requests are built from and that responses are converted to.

use crate::southbound::tag_of;
use adapter_contract::contract::{AdapterError, OutputFound, RunEnd, RunOutput, RunRequest, RunState, Usage};
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::{ChipModel, Quantity};
use data_encoding::BASE64;
use serde::Deserialize;
use serde_json::{Value, json};

/// Builds a document's `need` and `chip` fields. `chip` is null unless chips are requested.
pub(super) fn need(need: &Quantity, chip: Option<&ChipModel>) -> (Value, Value) {
    let chip = chip.filter(|_| need.chip_milli > 0);
    let chip = chip.map_or(Value::Null, |chip| json!({ "model": chip.model, "kind": chip.kind.code() }));
    let need = json!({
        "cpu_milli": need.cpu_milli,
        "memory_bytes": need.memory_bytes,
        "storage_bytes": need.storage_bytes,
        "chip_milli": need.chip_milli,
    });
    (need, chip)
}

/// Builds the submission document: `tag, task, fence, pool, class, need, chip, command, image, env, inputs, outputs,
/// max_runtime_ms, lease_ttl_ms, freeze_on_lapse`. With `inline`, inputs include their content as base64; otherwise
/// only their path and digest.
///
/// # Errors
/// If an input cannot be read, or the inputs together exceed `inline_bytes_max`.
pub(super) async fn submission(
    run: &RunRequest,
    chip: Option<&ChipModel>,
    inline: bool,
    inline_bytes_max: u64,
) -> Result<Value, AdapterError> {
    let lost =
        |error: std::io::Error| AdapterError::passing(ReasonCode::InputLost, format!("cannot read an input: {error}"));
    let mut inputs = Vec::with_capacity(run.inputs.len());
    let mut left = inline_bytes_max;
    for input in &run.inputs {
        let mut entry = json!({ "path": input.path, "digest": input.digest.hex(), "executable": input.executable });
        if inline {
            let length = tokio::fs::metadata(&input.source).await.map_err(lost)?.len();
            left = left.checked_sub(length).ok_or_else(|| {
                let why = format!("inputs of more than {inline_bytes_max} bytes do not fit into a request");
                AdapterError::fatal(ReasonCode::BackendUnsupported, why)
            })?;
            let content = tokio::fs::read(&input.source).await.map_err(lost)?;
            entry["content_base64"] = Value::String(BASE64.encode(&content));
        }
        inputs.push(entry);
    }
    let outputs = run.outputs.iter().map(|output| json!({ "path": output.path, "optional": output.optional }));
    let (need, chip) = need(&run.need, chip);
    let mut env = run.env.clone();
    env.extend(run.own_variables());
    Ok(json!({
        "tag": tag_of(run.key),
        "task": run.key.task.to_string(),
        "fence": run.key.fence.to_string(),
        "pool": run.pool,
        "class": run.class,
        "need": need,
        "chip": chip,
        "command": run.command,
        "image": run.image,
        "env": env,
        "inputs": inputs,
        "outputs": outputs.collect::<Vec<_>>(),
        "max_runtime_ms": run.max_runtime_ms,
        "lease_ttl_ms": run.lease_ttl_ms,
        "freeze_on_lapse": run.freeze_on_lapse,
    }))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum StateName {
    Starting,
    Running,
    Frozen,
    Ended,
}

/// A reason, as produced by the rules.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ReportedReason {
    pub(super) code: ReasonCode,
    #[serde(default)]
    pub(super) detail: Option<String>,
}

impl From<ReportedReason> for Reason {
    fn from(reported: ReportedReason) -> Self {
        Self::new(reported.code, super::fault::shown(&reported.detail.unwrap_or_default()))
    }
}

/// A time: RFC 3339, or ms since 1970.
#[derive(Debug, Clone, Deserialize)]
#[serde(untagged)]
pub(super) enum ReportedTime {
    Ms(i64),
    Text(String),
}

impl ReportedTime {
    fn ms(&self) -> Option<i64> {
        match self {
            Self::Ms(ms) => Some(*ms),
            Self::Text(text) => text.parse::<jiff::Timestamp>().ok().map(|time| time.as_millisecond()),
        }
    }
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct ReportedUsage {
    pub(super) wall_ms: Option<u64>,
    /// Used with `ended` if `wall_ms` is absent.
    pub(super) started: Option<ReportedTime>,
    pub(super) ended: Option<ReportedTime>,
    pub(super) cpu_ms: u64,
    pub(super) memory_peak_bytes: u64,
}

/// The output of `[north.run]`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ReportedRun {
    pub(super) tag: String,
    pub(super) handle: String,
    pub(super) state: StateName,
    #[serde(default)]
    pub(super) exit_code: Option<i32>,
    #[serde(default)]
    pub(super) signal: Option<i32>,
    #[serde(default)]
    pub(super) reason: Option<ReportedReason>,
    #[serde(default)]
    pub(super) usage: ReportedUsage,
    /// The outputs declared at submission.
    #[serde(default)]
    pub(super) outputs: Vec<ReportedOutput>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ReportedOutput {
    pub(super) path: String,
    #[serde(default)]
    pub(super) optional: bool,
}

impl ReportedRun {
    pub(super) fn declared(&self) -> Vec<RunOutput> {
        let output = |reported: &ReportedOutput| RunOutput { path: reported.path.clone(), optional: reported.optional };
        self.outputs.iter().map(output).collect()
    }

    /// The run's state if it is still active; `None` if it has ended.
    pub(super) fn active_state(&self) -> Option<RunState> {
        match self.state {
            StateName::Starting => Some(RunState::Starting),
            StateName::Running => Some(RunState::Running),
            StateName::Frozen => Some(RunState::Frozen),
            StateName::Ended => None,
        }
    }

    /// Builds the run's result from the downloaded outputs and the names of the missing ones.
    pub(super) fn end(&self, outputs: Vec<OutputFound>, missing: &[String]) -> RunEnd {
        let reported = self.reason.clone().map(Reason::from);
        let reason = reported.or_else(|| match (self.exit_code, self.signal) {
            (Some(0), _) if missing.is_empty() => None,
            (Some(0), _) => Some(Reason::new(ReasonCode::OutputMissing, missing.join("; "))),
            (Some(code), _) => Some(Reason::new(ReasonCode::ExitNonzero, format!("exit code {code}"))),
            (None, Some(signal)) => Some(Reason::new(ReasonCode::KilledBySignal, format!("signal {signal}"))),
            (None, None) => {
                Some(Reason::new(ReasonCode::RunLost, "the platform reported no exit code, signal or reason"))
            }
        });
        let usage = &self.usage;
        let between = || {
            let (from, to) = (usage.started.as_ref()?.ms()?, usage.ended.as_ref()?.ms()?);
            u64::try_from(to.checked_sub(from)?).ok()
        };
        RunEnd {
            exit_code: self.exit_code,
            signal: self.signal,
            reason,
            usage: Usage {
                wall_ms: usage.wall_ms.or_else(between).unwrap_or(0),
                cpu_ms: usage.cpu_ms,
                memory_peak_bytes: usage.memory_peak_bytes,
            },
            outputs,
        }
    }
}
