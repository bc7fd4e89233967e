//! Supervises one replica of a plugin: starts its process, restarts it on failure, and hands over during a swap.

use crate::by_runner::is_orphaned_job;
use crate::client::{breaks_protocol, is_lost, status_text};
use crate::config::Launch;
use crate::instance::Instance;
use crate::life::StartFailed;
use crate::remote::PluginAdapter;
use crate::setting::{GatewayLink, Hint};
use crate::unit::Unit;
use adapter_contract::contract::{RunEvent, RunState, RunStatus};
use adapter_protocol::wire::{fault_of, proto, status_of};
use backon::{BackoffBuilder as _, ExponentialBuilder};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tonic::Status;

/// Runs that one plugin may list.
const RUNS_MAX: usize = 200_000;
/// Delay between a failed remote connection and accepting the next.
const NEXT_LINK: Duration = Duration::from_millis(100);
/// Initial and maximum delay before resubscribing to run events.
const WATCH_AGAIN: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(5));

/// Keeps replica `slot` of `unit` running until the unit stops. A process received on `handover` replaces the current
/// one.
pub(super) async fn keep(unit: Arc<Unit>, slot: usize, mut handover: mpsc::Receiver<Arc<Instance>>) {
    let waits = || {
        ExponentialBuilder::default()
            .with_min_delay(Duration::from_millis(unit.timing.backoff_ms_min))
            .with_max_delay(Duration::from_millis(unit.timing.backoff_ms_max))
            .with_jitter()
            .without_max_times()
            .build()
    };
    let mut wait = waits();
    loop {
        let version = unit.current();
        let started = tokio::select! {
            started = bring_up(&unit, &version) => started,
            Some(new) = handover.recv() => Ok(new),
            () = unit.stop.cancelled() => return,
        };
        let failure = match started {
            Ok(instance) => {
                let lived = Instant::now();
                let Some(why) = serve(&unit, slot, instance, &mut handover).await else { return };
                if lived.elapsed() > Duration::from_millis(unit.timing.flap_window_ms) {
                    wait = waits();
                }
                StartFailed::passing(why)
            }
            Err(failure) => failure,
        };
        let dialled = matches!(version, Launch::Dialled);
        let quarantined = !dialled && unit.note_failure(&failure);
        let pause = if dialled {
            // A remote plugin has its own backoff. Back off here only after permanent failures.
            unit.note_lost(&failure);
            if failure.for_good { wait.next().unwrap_or(NEXT_LINK) } else { NEXT_LINK }
        } else if quarantined {
            Duration::from_millis(unit.timing.quarantine_ms)
        } else {
            wait.next().unwrap_or(Duration::from_millis(unit.timing.backoff_ms_max))
        };
        tokio::select! {
            () = tokio::time::sleep(pause) => unit.end_quarantine("it expired"),
            () = unit.reset.notified() => wait = waits(),
            Some(new) = handover.recv() => {
                wait = waits();
                let Some(why) = serve(&unit, slot, new, &mut handover).await else { return };
                unit.note_failure(&StartFailed::passing(why));
            }
            () = unit.stop.cancelled() => return,
        }
    }
}

async fn bring_up(unit: &Unit, version: &Launch) -> Result<Arc<Instance>, StartFailed> {
    if *version == Launch::Dialled {
        return receive(unit).await;
    }
    let instance = Instance::start(&unit.setting, version, unit.next_number()).await?;
    if instance.hello.exclusive && unit.setting.spec.replicas > 1 {
        return Err(StartFailed::permanent("its backend allows one process at a time: set replicas to 1"));
    }
    instance.open().await?;
    Ok(instance)
}

/// Waits for a plugin to dial in.
async fn receive(unit: &Unit) -> Result<Arc<Instance>, StartFailed> {
    let link = unit.next_link().await;
    let instance = Instance::welcome(&unit.setting, link, unit.next_number()).await?;
    if unit.is_worker() {
        unit.copies.admit(&unit.setting, &instance).await?;
    }
    if instance.hello.exclusive {
        // Wait until the previous instance is gone.
        let alone = tokio::select! {
            alone = unit.alone() => alone,
            () = instance.gone() => return Err(StartFailed::passing(instance.why())),
        };
        instance.open().await?;
        let holder = Arc::clone(&instance);
        tokio::spawn(async move {
            holder.gone().await;
            drop(alone);
        });
    } else {
        instance.open().await?;
    }
    Ok(instance)
}

/// Routes calls to `instance` until it exits, and returns the exit reason; `None` if the unit stops.
async fn serve(
    unit: &Arc<Unit>,
    slot: usize,
    mut instance: Arc<Instance>,
    handover: &mut mpsc::Receiver<Arc<Instance>>,
) -> Option<String> {
    loop {
        unit.publish(slot, Some(&instance));
        let caring = tokio::spawn({
            let (unit, instance) = (Arc::clone(unit), Arc::clone(&instance));
            async move {
                tokio::join!(
                    instance.monitor(),
                    watch(&unit, &instance),
                    probation(&unit, &instance),
                    outpace_copies(&unit, &instance),
                    instance.follow_dictionary()
                );
            }
        });
        let next = tokio::select! {
            () = instance.gone() => None,
            new = handover.recv() => new,
            () = unit.stop.cancelled() => {
                caring.abort();
                unit.publish(slot, None);
                instance.stop("the node is shutting down");
                instance.gone().await;
                return None;
            }
        };
        let Some(new) = next else {
            caring.abort();
            unit.publish(slot, None);
            return Some(instance.why());
        };
        let old = std::mem::replace(&mut instance, new);
        let drain = Duration::from_millis(unit.timing.drain_ms);
        tokio::spawn(async move {
            old.calls.close();
            if tokio::time::timeout(drain, old.calls.wait()).await.is_err() {
                tracing::warn!(place = %old.place, "stopping an old plugin process with calls still in flight");
            }
            caring.abort();
            old.stop("replaced by a newer version");
            old.gone().await;
        });
    }
}

async fn outpace_copies(unit: &Unit, instance: &Instance) {
    if unit.is_worker() {
        unit.copies.follow(&unit.setting, instance).await;
    }
}

/// During probation after a swap, fails a process that was ready and then is not for `heartbeats_missed_max` heartbeats.
async fn probation(unit: &Unit, instance: &Instance) {
    let mut heartbeats = tokio::time::interval(unit.timing.heartbeat());
    loop {
        tokio::select! {
            _ = heartbeats.tick() => {}
            () = instance.gone() => return,
        }
        if !unit.on_probation() {
            return;
        }
        if instance.was_ready() && instance.unready() >= unit.timing.heartbeats_missed_max.max(1) {
            let notes = instance.health().notes.join("; ");
            return instance.fail(format!("it is not healthy after the swap: {notes}"));
        }
    }
}

/// Forwards run events. Each new subscription first replays the state of all runs, which covers any missed events.
async fn watch(unit: &Arc<Unit>, instance: &Instance) {
    let mut pause = WATCH_AGAIN.0;
    while !instance.is_gone() {
        let ended = subscribe(unit, instance).await;
        // A plugin cannot list its runs while its platform is down.
        let is_refused = ended.as_ref().is_err_and(|status| fault_of(status).is_some());
        pause = if is_refused { (pause * 2).min(WATCH_AGAIN.1) } else { WATCH_AGAIN.0 };
        match ended {
            Ok(()) => {}
            Err(status) if is_refused || is_lost(&status) || instance.is_gone() => {}
            Err(status) => {
                tracing::debug!(adapter = %unit.setting.spec.name, status = %status_text(&status), "run event stream ended");
                if breaks_protocol(&status) {
                    instance.record_violation(&format!("watch: {}", status_text(&status)));
                }
            }
        }
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = instance.gone() => return,
        }
    }
}

async fn subscribe(unit: &Arc<Unit>, instance: &Instance) -> Result<(), Status> {
    let request = unit.setting.credentials.attach(proto::WatchRunsRequest {}).map_err(|error| status_of(&error))?;
    let mut changes = instance.client().adapter.watch_runs(request).await?.into_inner();
    // The empty first message confirms the subscription.
    changes.message().await?;
    let request = unit.setting.credentials.attach(proto::ListRunsRequest {}).map_err(|error| status_of(&error))?;
    let mut runs = instance.client().adapter.list_runs(request).await?.into_inner();
    let mut count = 0;
    while let Some(run) = runs.message().await? {
        count += 1;
        if count > RUNS_MAX {
            return Err(Status::internal(format!("it lists more than {RUNS_MAX} runs")));
        }
        forward_run_event(unit, run)?;
    }
    let (mut second, mut event_count) = (Instant::now(), 0_u32);
    while let Some(change) = changes.message().await? {
        if second.elapsed() >= Duration::from_secs(1) {
            (second, event_count) = (Instant::now(), 0);
        }
        event_count += 1;
        if event_count > unit.timing.events_per_second_max {
            instance.fail(format!("it floods the node: more than {event_count} run events in a second"));
            return Ok(());
        }
        forward_run_event(unit, change)?;
    }
    Ok(())
}

fn forward_run_event(unit: &Arc<Unit>, run: proto::RunStatus) -> Result<(), Status> {
    let run = RunStatus::try_from(run).map_err(|error| Status::internal(error.to_string()))?;
    if let Some(link) = unit.runners() {
        handle_runner_job_event(unit, link, run);
        return Ok(());
    }
    if unit.is_muted.load(std::sync::atomic::Ordering::Acquire) {
        return Ok(());
    }
    // The dictionary plays no part in transfers.
    let run = PluginAdapter::new(Arc::clone(unit), Arc::new(|_| true)).with_local_outputs(run);
    // Having no subscribers is not an error.
    let _ = unit.events.send(RunEvent { key: run.key, state: run.state });
    Ok(())
}

/// Handles a run event from a `by_runner` plugin.
///
/// The event is not forwarded, because the gateway is authoritative. Platforms keep showing ended jobs for a while,
/// even after their runs are removed.
fn handle_runner_job_event(unit: &Unit, link: &GatewayLink, run: RunStatus) {
    let name = unit.spec().name.clone();
    let view = link.gateway.view(&name, &run.key);
    if is_orphaned_job(view.as_ref(), &run.state) {
        // If the queue is full, a later `list` or `status` call catches this.
        let _ = link.hints.try_send(Hint::OrphanedJob(run.key));
        return;
    }

    let Some(view) = view.filter(|view| !matches!(view.state, RunState::Ended(_))) else { return };
    let is_news = match run.state {
        RunState::Starting => view.known_runner,
        RunState::Running => view.state == RunState::Frozen,
        RunState::Frozen | RunState::Ended(_) => true,
    };
    if is_news {
        let _ = link.hints.try_send(Hint::Changed(run.key));
    }
}

pub(super) const fn runs_max() -> usize {
    RUNS_MAX
}
