//! The values of extensions: on a task's record, on a notice, and on a provider's reports.

use super::holder::{Holder, ME, TASK};
use crate::peers::{CATALOGUE_VERSION, MEMBER, encode};
use crate::{SEPARATOR, parts, tagged};
use consensus_base::codec;
use consensus_base::time::Timestamp;
use consensus_core::catalogue::PoolTerms;
use consensus_core::custody::Binding;
use consensus_core::extension::{Extensions, tags};
use consensus_core::negotiation::{
    Attempt, Cause, ChargedRun, ChargingTerms, Ended, Input, Message, Progress, RunOutcome, SpotTerms, Target,
};
use cpi::ids::{Epoch, Fence, LeaseId};
use cpi::reason::ReasonCode;
use serde::Serialize;
use std::collections::BTreeMap;

const FENCE: Fence = Fence { epoch: Epoch { counter: 1, member: ME }, attempt: 1 };
const RUN: Attempt = Attempt { task: TASK, fence: FENCE };
/// No tag has a higher number.
const TAG_MAX: u16 = 1023;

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

/// Most values have private types. Tuples of their fields have the same encoding.
fn field(number: u16, value: &impl Serialize) -> Vec<u8> {
    [number.to_le_bytes().as_slice(), &encode(value)[1..]].concat()
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let (spot, stop) = (SpotTerms::new(600, 20_000, 0).expect("within the limits"), (1_u64, 60_000_u64));
    let history = (Some(spot), 1_u32, Some(FENCE), 1_u64, 1_u64, 1_u32);
    let mut terms = ChargingTerms::new(Timestamp(1)).with_egress(5, 1 << 30);
    terms.push_period(60_000, 900);
    let sets = [
        [field(2, &Cause::Preemption), field(270, &spot), field(271, &history)],
        [field(32, &stop), field(33, &(stop, vec![RUN])), field(34, &Some((FENCE, stop)))],
        [field(96, &terms), field(97, &vec![ChargedRun::new(binding(), terms)]), field(104, &PoolTerms::default())],
        [field(3, &vec![MEMBER]), field(4, &2_u32), field(112, &(RUN, Some("low")))],
    ];
    // Zeros are a value of most types, so a new tag gets a seed too.
    let zeros = (0..=TAG_MAX).map(|number| field(number, &[[0_u8; 32]; 2]));
    let known = zeros.filter(|input| !tags::reencode(&read(input)).is_empty());
    sets.iter().map(|set| set.join(SEPARATOR)).chain(known).map(|input| tagged(b'x', input)).collect()
}

fn read(input: &[u8]) -> Extensions {
    let mut fields = BTreeMap::new();
    for (number, value) in parts(input).take(32).filter_map(|part| part.split_first_chunk::<2>()) {
        fields.insert(u16::from_le_bytes(*number), (false, value));
    }
    codec::decode(CATALOGUE_VERSION, &encode(&Some(fields)), codec::FRAME_BYTES_MAX).expect("a set of fields")
}

/// Every readable value round-trips. With any values, a holder gets through an outage, a run's end and a new placement.
pub(super) fn values(input: &[u8]) -> bool {
    let extensions = read(input);
    let readable = tags::reencode(&extensions);
    assert_eq!(tags::reencode(&readable), readable);

    let mut holder = Holder::new(Some(binding()), extensions.clone());
    // Longer than a lease.
    holder.wait(300_000);
    holder.step(|negotiator, now| negotiator.handle_notice(now, MEMBER, &extensions));
    let outcome = RunOutcome { reason: Some(ReasonCode::RunLost.into()), wall_ms: 10, ..RunOutcome::default() };
    let ended = Ended { task: TASK, fence: FENCE, origin: ME, outcome };
    for message in [Message::Progress(RUN, Progress::Activity("staging".to_owned())), Message::Ended(Box::new(ended))] {
        let report = Input::Message { from: MEMBER, message };
        holder.step(|negotiator, now| negotiator.handle_extended(now, report, extensions.clone()));
        holder.wait(1_000);
    }
    holder.step(|negotiator, now| negotiator.handle(now, Input::Cancel { task: TASK, principal: "ada".to_owned() }));
    !readable.is_empty()
}
