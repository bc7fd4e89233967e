//! A negotiator for the tests of features that only ask it for prices and policy.

use super::control::Control;
use super::{NegotiationHandle, TaskReadModel};
use crate::pseudonyms::Pseudonyms;
use consensus_base::shared::Shared;
use consensus_base::time::{Monotonic, Now};
use consensus_core::negotiation::Negotiator;
use std::sync::Arc;
use tokio::sync::mpsc;

/// Returns a handle to `machine`, and the task that serves its `inspect`, `update` and `feed`. Unlike the driver, that
/// task has no timers and performs no actions, so it can run on paused time.
pub fn without_driver(
    mut machine: Negotiator,
    read_model: TaskReadModel,
) -> (NegotiationHandle, impl Future<Output = ()>) {
    let (control, mut requests) = mpsc::channel(64);
    let handle = NegotiationHandle {
        gauges: Shared::default(),
        work: Shared::new(control.clone()),
        control: Shared::new(control),
        pseudonyms: Shared::new(Pseudonyms::new(machine.me(), read_model.records().records().clone())),
        read_model: Shared::new(Arc::new(read_model)),
        admission: Shared::default(),
        scorer: None,
        refusal: Arc::default(),
        funds: Arc::default(),
        gate: Shared::new(crate::spending::GateSlot::new(false)),
    };

    let serve = async move {
        while let Some(request) = requests.recv().await {
            let now = Now { mono: Monotonic(0), wall: node_api::time::now() };
            match request {
                Control::Update(change) => change(&mut machine, now),
                Control::Feed(input) => machine.handle(now, *input),
                _ => {}
            }
        }
    };
    (handle, serve)
}
