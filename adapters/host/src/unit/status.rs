//! A plugin's status, for callers and operators.

use super::Unit;
use crate::config::Launch;
use crate::view::{InstanceView, PluginState, PluginView};
use adapter_contract::contract::{AdapterError, AdapterHealth};
use adapter_contract::sync::lock;
use std::sync::atomic::Ordering;

impl Unit {
    /// Succeeds if a serving process reported ready at its last heartbeat; otherwise returns the reason.
    pub fn last_health(&self) -> Result<(), String> {
        let live = self.live();
        let mut up = live.iter().filter(|instance| !instance.is_gone()).peekable();
        if up.peek().is_none() {
            return Err(self.last_failure().unwrap_or_else(|| "it is being started".to_owned()));
        }
        let (mut notes, mut responds) = (Vec::new(), false);
        for instance in up {
            let health = instance.health();
            if health.ready && instance.is_steady() {
                return Ok(());
            }
            responds |= instance.is_steady();
            notes.extend(unready_reasons(health));
        }
        let unexplained = if responds { "it is not ready" } else { "it does not answer" };
        Err(if notes.is_empty() { unexplained.to_owned() } else { notes.join("; ") })
    }

    /// Whether a serving process reported ready when it last responded.
    pub(crate) fn is_ready(&self) -> bool {
        self.live().iter().any(|instance| !instance.is_gone() && instance.health().ready)
    }

    /// Fails with a retryable error, and the cause, unless the plugin is ready.
    pub(crate) fn check_ready(&self) -> Result<(), AdapterError> {
        if self.is_ready() { Ok(()) } else { self.last_health().map_err(|why| self.down(&why)) }
    }

    /// The reason for the quarantine or the last failure, if any.
    pub fn last_failure(&self) -> Option<String> {
        let state = lock(&self.state);
        state.quarantine.as_ref().map(|why| format!("quarantined: {why}")).or_else(|| state.reason.clone())
    }

    pub fn view(&self) -> PluginView {
        let live = self.live();
        let instances: Vec<InstanceView> = live
            .iter()
            .map(|instance| {
                let health = instance.health();
                InstanceView {
                    number: instance.number,
                    pid: instance.place.pid(),
                    place: instance.place.to_string(),
                    backend: instance.hello.backend.clone(),
                    version: instance.hello.version.clone(),
                    protocol: instance.hello.protocol,
                    up_ms: u64::try_from(instance.started.elapsed().as_millis()).unwrap_or(u64::MAX),
                    calls: instance.calls.len(),
                    answers: instance.answers(),
                    ready: health.ready,
                    notes: health.notes,
                }
            })
            .collect();
        let state = lock(&self.state);
        PluginView {
            name: self.setting.spec.name.clone(),
            state: match () {
                () if !instances.is_empty() => PluginState::Running,
                () if state.quarantine.is_some() => PluginState::Quarantined,
                () if self.wanted.load(Ordering::Acquire) => PluginState::Starting,
                () => PluginState::Idle,
            },
            sha256: state.current.as_ref().unwrap_or(&self.setting.spec.launch).digest(),
            previous_sha256: state.previous.as_ref().and_then(Launch::digest),
            instances,
            starts: self.numbers.load(Ordering::Relaxed),
            failures: state.failed,
            reason: state.quarantine.clone().or_else(|| state.reason.clone()),
            history: state.history.iter().cloned().collect(),
            config_schema: state.schema.clone(),
        }
    }
}

/// The notes of a ready plugin are only warnings, which do not explain a missed heartbeat.
fn unready_reasons(health: AdapterHealth) -> Vec<String> {
    if health.ready { Vec::new() } else { health.notes }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_of_a_ready_plugin_do_not_explain_an_outage() {
        let ready = AdapterHealth { ready: true, notes: vec!["plain HTTP is allowed".to_owned()] };
        assert_eq!(unready_reasons(ready), Vec::<String>::new());

        let unready = AdapterHealth { ready: false, notes: vec!["the token has expired".to_owned()] };
        assert_eq!(unready_reasons(unready), ["the token has expired"]);
    }
}
