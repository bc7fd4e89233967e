//! The test job: one small command whose output must come back through the runner gateway. If a chip is free, it also
//! opens that.

use super::trial::{POLL_INTERVAL, Trial};
use super::{Progress, isolation};
use crate::plugins::Platform;
use adapter_contract::chips::{OPEN_SCRIPT, OpenReport};
use adapter_contract::contract::{Adapter, LogStream, RunEnd, RunKey, RunRequest, RunState};
use adapter_contract::job::RunOptions;
use adapter_contract::role::RunRole;
use adapter_contract::run_key::name_of;
use cpi::ids::{Epoch, Fence, MemberId, TaskId};
use cpi::resource::{PoolSpec, Quantity, ServerClass};
use cpi::units::DurationText;
use node_api::additions::PlatformKind;
use std::collections::BTreeMap;
use std::time::Duration;

const OUTPUT: &str = "causeway test job";
const NEED: Quantity = Quantity { cpu_milli: 1000, memory_bytes: 256 << 20, storage_bytes: 0, chip_milli: 0 };
const RUNTIME_MS_MAX: u64 = 60_000;
const OUTPUT_BYTES_MAX: usize = 64 << 10;
/// The longest pause before a busy platform gets the job again.
const SUBMIT_PAUSE_MAX: Duration = Duration::from_secs(10);

/// A pool's final refusal of the job.
struct Refusal {
    pool: String,
    why: String,
}

/// Runs the job in one of `pools`. [`Trial::close`] removes it.
///
/// A pool may be meant only for large jobs, so a refusal is an error only if every pool refuses.
pub(super) async fn run(
    trial: &mut Trial,
    pools: &[PoolSpec],
    kind: PlatformKind,
    timeout: Duration,
    progress: &Progress,
) -> Result<(), String> {
    let mut pools = pools.to_vec();
    let mut refusals = Vec::new();

    while let Some(Refusal { pool, why }) = attempt(trial, &pools, kind, timeout, progress).await? {
        refusals.push(why);
        pools.retain(|other| other.name != pool);
        if !classes(&pools).any(|(_, class)| class.servers > 0) {
            return Err(refusals.swap_remove(0));
        }
    }

    for why in refusals {
        remark(progress, &format!("warning: {why}; it ran in another pool"));
    }
    Ok(())
}

/// Runs the job in the most suitable of `pools`, unless that refuses it.
async fn attempt(
    trial: &mut Trial,
    pools: &[PoolSpec],
    kind: PlatformKind,
    timeout: Duration,
    progress: &Progress,
) -> Result<Option<Refusal>, String> {
    let adapter = trial.adapter()?;
    let platform = Platform::of(&adapter).await.unwrap_or_default();
    // A virtual machine has chips only with an image that has their driver.
    let tests_chip = matches!(kind, PlatformKind::Kubernetes | PlatformKind::Slurm);
    let with_chip = if tests_chip { free_chip(&adapter, pools, &platform).await } else { None };
    if tests_chip && with_chip.is_none() && classes(pools).any(|(_, class)| class.chip.is_some()) {
        remark(progress, "no chip is free, so the test job opens none; later, run `causeway doctor --chips`");
    }
    let without_chip = || choose(pools, &platform).map(|(pool, class)| (pool, class, 0));
    let (pool, class, chip_milli) = with_chip.or_else(without_chip).ok_or("the pools have no servers")?;
    // Only there do guests depend on what the runner can do.
    let tests_isolation = matches!(kind, PlatformKind::Slurm);
    let probe = if tests_isolation { isolation::PROBE } else { "" };
    let script = format!("echo {OUTPUT}\n{probe}{}", if chip_milli > 0 { OPEN_SCRIPT } else { "" });
    let fence = Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt: 1 };
    let key = RunKey { task: TaskId(rand::random()), fence };
    let timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
    let request = RunRequest {
        key,
        pool: pool.name.clone(),
        class: class.name.clone(),
        need: Quantity { cpu_milli: NEED.cpu_milli.min(class.per_server.cpu_milli), chip_milli, ..NEED },
        ranks: 1,
        command: vec!["/bin/sh".to_owned(), "-c".to_owned(), script.trim_end().to_owned()],
        image: None,
        env: BTreeMap::new(),
        inputs: Vec::new(),
        outputs: Vec::new(),
        volumes: Vec::new(),
        max_runtime_ms: RUNTIME_MS_MAX,
        lease_ttl_ms: timeout_ms.saturating_add(RUNTIME_MS_MAX),
        freeze_on_lapse: false,
        role: RunRole::Batch,
        first_task: None,
    };
    trial.job = Some(key);
    let options = RunOptions { guest: tests_isolation.then_some(isolation::GUEST), ..RunOptions::default() };
    let explain = |why: String| format!("the test job in pool {} failed: {}", pool.name, trial.reword(&why));
    let mut delay = String::new();
    let result = match tokio::time::timeout(timeout, follow(&adapter, request, options, progress, &mut delay)).await {
        Ok(Ok(end)) => verify(&adapter, key, end).await.and_then(|output| {
            if tests_isolation {
                remark(progress, isolation::judge(&output));
            }
            if chip_milli > 0 {
                remark(progress, &judge_chip(&output)?);
            }
            Ok(())
        }),
        Ok(Err(why)) => return Ok(Some(Refusal { pool: pool.name.clone(), why: explain(why) })),
        Err(_) => Err(format!("after {}, {delay}", DurationText { ms: timeout_ms })),
    };
    result.map(|()| None).map_err(explain)
}

fn remark(progress: &Progress, text: &str) {
    progress.update(|view| view.notes.push(text.to_owned()));
}

fn classes(pools: &[PoolSpec]) -> impl Iterator<Item = (&PoolSpec, &ServerClass)> {
    pools.iter().flat_map(|pool| pool.classes.iter().map(move |class| (pool, class)))
}

/// A class with a free chip, and the least amount of chips that it allocates.
async fn free_chip<'a>(
    adapter: &dyn Adapter,
    pools: &'a [PoolSpec],
    platform: &Platform,
) -> Option<(&'a PoolSpec, &'a ServerClass, u64)> {
    let limits = adapter.limits().await.unwrap_or_default();
    classes(pools).filter(|(pool, class)| !pool.cordoned && class.chip.is_some()).find_map(|(pool, class)| {
        let amounts = limits.get(&pool.name).and_then(|limits| limits.chip_amounts.get(&class.name));
        // Partitions may all be taken although the sum of free chips is not zero.
        let chip_milli = amounts.map_or(Some(1000), |amounts| amounts.first().copied())?;
        let need = Quantity { chip_milli: chip_milli.max(1000), ..NEED };
        let mut servers = platform.servers.values().filter(|it| it.pool == pool.name && it.class == class.name);
        servers.any(|server| server.schedulable && server.free.fits(&need)).then_some((pool, class, chip_milli))
    })
}

/// A remark on the chip, or why the job could not open it.
fn judge_chip(output: &str) -> Result<String, String> {
    let report = OpenReport(output);
    match (report.denied(), report.values("opened")) {
        (denied, _) if !denied.is_empty() => Err(format!(
            "it cannot open its chip: {}. The last number is the node's group. Add the jobs' user to it, on Kubernetes \
            with supplementalGroups in `pod_template`",
            denied.join("; ")
        )),
        (_, opened) if opened.is_empty() => {
            Ok("warning: the test job found no device node of its chip; see `causeway doctor --chips`".to_owned())
        }
        (_, opened) => Ok(format!("the test job opened {}", opened.join(" "))),
    }
}

/// Prefers a class that has room now, and then one without chips.
fn choose<'a>(pools: &'a [PoolSpec], platform: &Platform) -> Option<(&'a PoolSpec, &'a ServerClass)> {
    classes(pools).filter(|(_, class)| class.servers > 0).min_by_key(|(pool, class)| {
        let mut servers = platform.servers.values().filter(|it| it.pool == pool.name && it.class == class.name);
        (pool.cordoned, !servers.any(|server| server.schedulable && server.free.fits(&NEED)), class.chip.is_some())
    })
}

/// Submits the job and waits for its end. Fails only if the platform refuses it. `delay` always says what is being waited for.
async fn follow(
    adapter: &dyn Adapter,
    request: RunRequest,
    options: RunOptions,
    progress: &Progress,
    delay: &mut String,
) -> Result<RunEnd, String> {
    let key = request.key;
    "the platform has not accepted the job".clone_into(delay);
    let mut pause = POLL_INTERVAL * 4;
    while let Err(error) = adapter.submit_job(request.clone(), options.clone()).await {
        if !error.retryable {
            return Err(format!("the platform refused it: {}", error.reason.detail));
        }
        *delay = format!("the platform has not accepted the job: {}", error.reason.detail);
        progress.update(|view| view.waiting = Some(error.reason.detail));
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(SUBMIT_PAUSE_MAX);
    }
    progress.update(|view| view.job = Some(name_of(&key)));
    loop {
        let mut waiting = None;
        *delay = match adapter.status(key).await.map(|status| status.map(|status| status.state)) {
            Ok(Some(RunState::Ended(end))) => {
                progress.update(|view| view.waiting = None);
                return Ok(end);
            }
            Ok(Some(RunState::Running | RunState::Frozen)) => "its command is still running".to_owned(),
            Ok(Some(RunState::Starting) | None) => {
                waiting = adapter.waiting(key).await.ok().flatten().map(|reason| reason.detail);
                waiting = waiting.map(|why| if why.is_empty() { "it is queued".to_owned() } else { why });
                let silent = || "its runner has not connected to the gateway".to_owned();
                waiting.as_ref().map_or_else(silent, |why| format!("it is still pending: {why}"))
            }
            Err(error) => format!("its state is unknown: {}", error.reason.detail),
        };
        progress.update(|view| view.waiting = waiting);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the job's output.
async fn verify(adapter: &dyn Adapter, key: RunKey, end: RunEnd) -> Result<String, String> {
    if let Some(reason) = end.reason {
        return Err(if reason.detail.is_empty() { reason.to_string() } else { reason.detail });
    }
    let output = adapter.logs(key, LogStream::Stdout, 0, OUTPUT_BYTES_MAX).await.map_err(|error| error.to_string())?;
    let output = String::from_utf8_lossy(&output.bytes);
    if output.contains(OUTPUT) {
        Ok(output.into_owned())
    } else {
        Err(format!("it printed {output:?} instead of {OUTPUT:?}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chip_that_does_not_open_fails_the_test_and_an_unknown_one_is_a_warning() {
        let denied = judge_chip("closed /dev/dri/renderD128: Permission denied (crw-rw---- 0 134)\n").unwrap_err();
        assert!(denied.contains("0 134") && denied.contains("supplementalGroups"), "{denied}");
        assert_eq!(
            judge_chip("opened /dev/nvidia0\nclosed /dev/nvidia1: no\n").unwrap(),
            "the test job opened /dev/nvidia0"
        );
        assert!(judge_chip("machine a\n").unwrap().starts_with("warning: "));
    }
}
