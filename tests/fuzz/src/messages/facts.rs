//! The facts on a task's record, and notices.

use super::holder::{Holder, ME, TASK};
use crate::peers::MEMBER;
use crate::{SEPARATOR, parts, tagged};
use consensus_base::time::Timestamp;
use consensus_core::custody::Binding;
use consensus_core::negotiation::{
    Attempt, Cause, ChargedRun, ChargingTerms, Ended, Input, Message, Progress, RunOutcome, SpotTerms, Target,
};
use consensus_core::negotiation::{Notice, TaskFacts};
use cpi::ids::{Epoch, Fence, LeaseId};
use cpi::reason::ReasonCode;
use serde_json::json;

const FENCE: Fence = Fence { epoch: Epoch { counter: 1, member: ME }, attempt: 1 };
const RUN: Attempt = Attempt { task: TASK, fence: FENCE };

fn binding() -> Binding {
    Binding {
        fence: FENCE,
        provider: MEMBER,
        lease: LeaseId([2; 16]),
        target: Target { variant: 0, pool: "main".into(), class: "cpu".into() },
        price_hour_micro: 1_000,
        currency: "CNY".into(),
        at: Timestamp(0),
    }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let spot = SpotTerms::new(600, 20_000, 0).expect("within the limits");
    let history = json!({ "terms": spot, "preemptions": 1, "last_preempted": FENCE, "preempted_ms": 1, "saved_ms": 1, "exempt": 1 });
    let stop = json!({ "incarnation": 1, "for_ms": 60_000 });
    let mut terms = ChargingTerms::new(Timestamp(1)).with_egress(5, 1 << 30);
    terms.push_period(60_000, 900);

    let seeds = [
        [json!({ "spot": history, "ended_cause": [FENCE, Cause::Preemption] }), json!({ "Withdrawn": TASK })],
        [json!({ "provider_stop": [FENCE, stop] }), json!({ "Stopping": stop })],
        [
            json!({ "raised_limit": [FENCE, 9], "resume_bytes": 9 }),
            json!({ "StopNoted": { "stop": stop, "runs": [RUN] } }),
        ],
        [json!({ "charged_runs": [ChargedRun::new(binding(), terms)] }), json!({ "DeferredWork": [1, 2] })],
        [json!({ "failed_regions": [MEMBER], "evictions": 2 }), json!({ "Funds": { "run": RUN, "warning": "low" } })],
        [
            json!({ "history": { "setbacks": 1, "free_runs": 1, "used_ms": 1 } }),
            json!({ "Stall": { "run": RUN, "warning": "idle" } }),
        ],
    ];
    seeds.map(|seed| tagged(b'x', seed.map(|part| part.to_string().into_bytes()).join(SEPARATOR))).into()
}

/// Readable facts round-trip. With any facts and notices, a holder gets through an outage, a run's end and a new placement.
pub(super) fn values(input: &[u8]) -> bool {
    let mut parts = parts(input);
    let Some(facts) = parts.next().and_then(|json| serde_json::from_slice::<TaskFacts>(json).ok()) else {
        return false;
    };
    assert_eq!(serde_json::from_value::<TaskFacts>(json!(facts)).expect("its own JSON"), facts);

    let mut holder = Holder::new(Some(binding()), facts);
    // Longer than a lease.
    holder.wait(300_000);
    for notice in parts.take(32).filter_map(|json| serde_json::from_slice::<Notice>(json).ok()) {
        holder.step(|negotiator, now| negotiator.handle_notice(now, MEMBER, notice));
    }

    let activity = Progress::Activity { text: "staging".to_owned(), platform_wait: None, is_preempted: false };
    let outcome = RunOutcome { reason: Some(ReasonCode::RunLost.into()), wall_ms: 10, ..RunOutcome::default() };
    let ended = Ended { task: TASK, fence: FENCE, origin: ME, outcome, cause: Cause::Preemption, kept_servers: None };
    for message in [Message::Progress(RUN, activity), Message::Ended(Box::new(ended))] {
        holder.step(|negotiator, now| negotiator.handle(now, Input::Message { from: MEMBER, message }));
        holder.wait(1_000);
    }
    holder.step(|negotiator, now| negotiator.handle(now, Input::Cancel { task: TASK, principal: "ada".to_owned() }));
    true
}
