//! Adapter calls for `by_runner` plugins. Each call goes to the runner gateway, the platform, or both.

use crate::by_runner;
use crate::by_runner::{exists, is_orphaned_job};
use crate::client::send;
use crate::remote::PluginAdapter;
use crate::setting::Hint;
use adapter_contract::contract::{AdapterError, RunEvent, RunKey, RunRequest, RunState, RunStatus};
use adapter_contract::job::{INPUT_GIB_VARIABLE, RunOptions, SAVES_CHECKPOINTS_VARIABLE, runner_input_bytes};
use adapter_contract::ticket::OTHER_URLS_VARIABLE;
use adapter_protocol::wire::{WireError, proto, sending_ms};
use adapter_runner::RunnerGateway;
use adapter_runner::gateway::GatewayView;
use cpi::reason::ReasonCode;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// Extra time after the grace period for a connected runner to stop its command, before the job is cancelled on the
/// platform.
const RUNNER_ENDS_WITHIN: Duration = Duration::from_secs(5);

/// The time that a job needs after its command's limit, to stop and to send its files.
pub(crate) fn ending_ms(gateway: &RunnerGateway, request: &RunRequest, options: &RunOptions) -> u64 {
    let stopping_ms = options.grace_ms.unwrap_or(0).saturating_add(gateway.finishing_ms(options));
    stopping_ms.saturating_add(sending_ms(request.need.storage_bytes))
}

impl PluginAdapter {
    /// The gateway's view of a run, if it has the run.
    pub(super) fn gateway_view(&self, key: &RunKey) -> Option<(Arc<RunnerGateway>, GatewayView)> {
        let gateway = &self.unit.setting.gateway.as_ref()?.gateway;
        gateway.view(&self.unit.spec().name, key).map(|view| (Arc::clone(gateway), view))
    }

    pub(super) async fn platform_status(&self, key: RunKey) -> Result<Option<RunStatus>, AdapterError> {
        let reply = self.call("get_run", proto::RunKey::from(key), send!(get_run)).await;
        let Some(run) = self.unless_blind(reply.map(|reply| reply.run))? else { return Ok(None) };
        let status: RunStatus = self.checked("get_run", run)?;
        if status.key != key {
            return Err(self.broken("get_run", &WireError { field: "key", expected: "the key of the request" }));
        }
        Ok(Some(status))
    }

    /// Forwards gateway events to subscribers, and reconciles changes reported by the platform.
    pub(super) async fn watch_gateway(self, gateway: Arc<RunnerGateway>, mut hints: mpsc::Receiver<Hint>) {
        let forwarding = forward(self.clone(), Arc::clone(&gateway));
        let reconciling = async {
            while let Some(hint) = hints.recv().await {
                tokio::spawn(self.clone().reconcile_hint(Arc::clone(&gateway), hint));
            }
        };
        // The hints never end, because the unit holds their sender. Forwarding ends when the plugin is removed.
        tokio::select! {
            () = forwarding => {}
            () = reconciling => {}
        }
    }

    async fn reconcile_hint(self, gateway: Arc<RunnerGateway>, hint: Hint) {
        let adapter = &self.unit.spec().name;
        let done = match hint {
            Hint::OrphanedJob(key) => {
                tracing::warn!(%adapter, task = %key.task, "job of an ended run is still alive; cancelling it again");
                self.platform_cancel(key, 0).await
            }
            Hint::Changed(key) => self.poll_job(key, &gateway).await.map(drop),
        };
        if let Err(error) = done {
            tracing::warn!(%adapter, %error, "failed to reconcile a platform change");
        }
    }

    pub(super) async fn platform_cancel(&self, key: RunKey, grace_ms: u64) -> Result<(), AdapterError> {
        let request = proto::CancelRequest { key: Some(key.into()), grace_ms };
        self.call("cancel", request, send!(cancel)).await.map(drop)
    }

    pub(super) async fn submit_via_gateway(
        &self,
        mut request: RunRequest,
        options: RunOptions,
    ) -> Result<RunStatus, AdapterError> {
        let key = request.key;
        let Some(gateway) = self.unit.setting.gateway.as_ref().map(|link| Arc::clone(&link.gateway)) else {
            let why = "this adapter needs a runner gateway, and the node has none: configure [adapters.desk]";
            return Err(AdapterError::fatal(ReasonCode::BackendUnsupported, why));
        };
        let saves_checkpoints = options.checkpoint.is_some();
        let extra_ms = ending_ms(&gateway, &request, &options);
        by_runner::accept(&gateway, &self.unit.spec().name, &request, options).await?;
        let (_, view) =
            self.gateway_view(&key).ok_or_else(|| AdapterError::passing(ReasonCode::Fenced, "the run was removed"))?;
        if matches!(view.state, RunState::Ended(_)) || view.known_runner {
            return Ok(RunStatus { key, state: view.state });
        }
        let lengths = request.inputs.iter().filter_map(crate::jobs::input_bytes);
        let input_gib = lengths.fold(0, u64::saturating_add) >> 30;
        request.env.remove(SAVES_CHECKPOINTS_VARIABLE);
        request.env.extend(saves_checkpoints.then(|| (SAVES_CHECKPOINTS_VARIABLE.to_owned(), "1".to_owned())));
        request.env.remove(INPUT_GIB_VARIABLE);
        request.env.extend((input_gib > 0).then(|| (INPUT_GIB_VARIABLE.to_owned(), input_gib.to_string())));
        let extra_ms = extra_ms.saturating_add(sending_ms(runner_input_bytes(&request)));
        // The runner enforces the task's time limit. The platform's must not cut short what follows it.
        request.max_runtime_ms = request.max_runtime_ms.saturating_add(extra_ms);
        let (ticket, mut others) = (gateway.ticket(&key), gateway.announced_urls());
        others.retain(|url| *url != ticket.url);
        request.env.remove(OTHER_URLS_VARIABLE);
        request.env.extend((!others.is_empty()).then(|| (OTHER_URLS_VARIABLE.to_owned(), others.join(" "))));
        let mut wire = proto::SubmitRequest::from(request);
        wire.desk = Some(ticket.into());
        let response = self.call("submit", wire, send!(submit)).await;
        if let Err(refused) = &response
            && !refused.retryable
            && self.gateway_view(&key).is_some_and(|(_, view)| !view.known_runner && !view.submitted)
        {
            by_runner::remove(&gateway, key).await?;
        }
        let status: RunStatus = self.checked("submit", response?)?;
        if status.key != key {
            return Err(self.broken("submit", &WireError { field: "key", expected: "the key of the request" }));
        }
        by_runner::submitted(&gateway, key).await?;
        let now = self.gateway_view(&key).map(|(_, view)| view);
        // The run was cancelled meanwhile, so the job is an orphan.
        if now.as_ref().is_none_or(|view| matches!(view.state, RunState::Ended(_)) && !view.known_runner) {
            self.platform_cancel(key, 0).await?;
        }
        Ok(RunStatus { key, state: now.map_or(RunState::Starting, |view| view.state) })
    }

    pub(super) async fn status_via_gateway(
        &self,
        key: RunKey,
        gateway: &Arc<RunnerGateway>,
        view: GatewayView,
    ) -> Result<Option<RunStatus>, AdapterError> {
        if gateway.needs_job_state(&key) {
            match self.poll_job(key, gateway).await {
                // The connected ranks show that the run exists, whatever is wrong with the platform.
                Err(_) if view.attended => {}
                polled => return polled,
            }
        }
        Ok(self.gateway_view(&key).map(|(_, view)| RunStatus { key, state: view.state }))
    }

    /// Reports the current state of a run's job to its coordinator, and returns the run's state.
    async fn poll_job(&self, key: RunKey, gateway: &Arc<RunnerGateway>) -> Result<Option<RunStatus>, AdapterError> {
        let platform = self.platform_status(key).await?.map(|status| status.state);
        let Some((_, view)) = self.gateway_view(&key).filter(|(_, view)| exists(view, platform.as_ref())) else {
            return Ok(None);
        };
        if view.known_runner && platform == Some(RunState::Starting) {
            // Otherwise the state may be from before the job started.
            self.unit.check_ready()?;
        }

        by_runner::report_job(gateway, key, platform).await?;
        Ok(self.gateway_view(&key).map(|(_, view)| RunStatus { key, state: view.state }))
    }

    /// Cancels the job of an ended run. A platform may take minutes to miss a dead machine, and holds the others meanwhile.
    async fn cancel_leftover_job(self, key: RunKey) {
        if let Err(error) = self.platform_cancel(key, 0).await {
            tracing::warn!(adapter = %self.unit.spec().name, %error, "failed to cancel a job on the platform");
        }
    }

    pub(super) async fn list_via_gateway(
        &self,
        gateway: &Arc<RunnerGateway>,
        platform: Vec<RunStatus>,
    ) -> Result<Vec<RunStatus>, AdapterError> {
        let name = &self.unit.spec().name;
        let platform: BTreeMap<RunKey, RunState> = platform.into_iter().map(|run| (run.key, run.state)).collect();
        let views: BTreeMap<RunKey, GatewayView> = gateway.list(name).into_iter().collect();
        for (key, state) in &platform {
            if is_orphaned_job(views.get(key), state) {
                tracing::warn!(adapter = %name, task = %key.task, "job of an ended run is still alive; cancelling it again");
                self.platform_cancel(*key, 0).await?;
            }
        }
        let mut runs = Vec::with_capacity(views.len());
        for (key, view) in views {
            let job = platform.get(&key);
            if !exists(&view, job) {
                continue;
            }

            let may_be_over = match job {
                Some(RunState::Ended(_)) => true,
                Some(RunState::Starting) if !view.known_runner => false,
                Some(RunState::Starting) | None => view.silent_for >= gateway.lost_after(),
                Some(RunState::Running | RunState::Frozen) => false,
            };
            if may_be_over {
                // A platform may omit jobs that it is still creating from the list, so query this one directly.
                runs.extend(self.status_via_gateway(key, gateway, view).await?);
            } else {
                runs.push(RunStatus { key, state: view.state });
            }
        }
        Ok(runs)
    }

    pub(super) async fn cancel_via_gateway(
        &self,
        key: RunKey,
        grace_ms: u64,
        gateway: &Arc<RunnerGateway>,
        view: &GatewayView,
    ) -> Result<(), AdapterError> {
        if matches!(view.state, RunState::Ended(_)) && view.known_runner {
            return Ok(());
        }
        gateway.cancel(&key, grace_ms)?;
        if !view.attended {
            return self.platform_cancel(key, grace_ms).await;
        }
        // The runner stops the command and reports the result. Fall back to the platform if it does not.
        let (this, gateway) = (self.clone(), Arc::clone(gateway));
        tokio::spawn(async move {
            let finishing_ms = gateway.cancelling_ms(&key);
            let within =
                Duration::from_millis(grace_ms.saturating_add(finishing_ms)).saturating_add(RUNNER_ENDS_WITHIN);
            by_runner::until_ended(&gateway, &this.unit.spec().name, &key, within).await;
            let over = this.gateway_view(&key).is_none_or(|(_, view)| matches!(view.state, RunState::Ended(_)));
            if !over && let Err(error) = this.platform_cancel(key, 0).await {
                tracing::warn!(adapter = %this.unit.spec().name, %error, "failed to cancel a job on the platform");
            }
        });
        Ok(())
    }
}

/// Forwards gateway events to the subscribers of the plugin's runs.
async fn forward(plugin: PluginAdapter, gateway: Arc<RunnerGateway>) {
    let unit = &plugin.unit;
    let mut events = gateway.watch();
    loop {
        let event = tokio::select! {
            event = events.recv() => event,
            () = unit.stop.cancelled() => return,
        };
        match event {
            Ok((adapter, event)) if adapter == unit.spec().name => {
                if matches!(event.state, RunState::Ended(_)) && gateway.leaves_job(&event.key) {
                    tokio::spawn(plugin.clone().cancel_leftover_job(event.key));
                }
                let _ = unit.events.send(event);
            }
            Ok(_) => {}
            Err(tokio::sync::broadcast::error::RecvError::Lagged(_)) => {
                for (key, view) in gateway.list(&unit.spec().name) {
                    let _ = unit.events.send(RunEvent { key, state: view.state });
                }
            }
            Err(tokio::sync::broadcast::error::RecvError::Closed) => return,
        }
    }
}
