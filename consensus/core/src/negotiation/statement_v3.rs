//! Decodes the statements that releases up to 0.5.0 signed. Nodes keep them as evidence, and signed bytes cannot be
//! converted.
//!
//! Such a statement is a version byte, the bincode of a message and an optional tail. The tail is a count of one byte,
//! and then for each field its number, a flag and its length-prefixed bincode.

use super::cause::Cause;
use super::charging::ChargingTerms;
use super::counter::Counter;
use super::frame::PART_BYTES_MAX;
use super::message::{Accepted, ClassUpdate, Decline, Ended, Message, Offer};
use super::outcome::RunOutcome;
use super::target::Target;
use bytes::Bytes;
use consensus_base::codec::{self, CodecError};
use cpi::ids::{ContentDigest, Fence, LeaseId, MemberId, OfferId, TaskId};
use cpi::reason::Reason;
use cpi::resource::{Firmness, Quantity};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use smol_str::SmolStr;

pub(super) const VERSION: u8 = 3;

const CAUSE: u16 = 2;
const LEASE_PLACEMENT: u16 = 81;
const CHARGING: u16 = 96;
const SPOT: u16 = 270;
const KEPT_SERVERS: u16 = 422;
const CHECKPOINT_EGRESS: u16 = 476;

/// The messages in their order of that time. Those that were never signed only hold their places.
#[derive(Deserialize)]
enum Statement {
    Ask(Unsigned),
    Offer(OldOffer),
    Decline(OldDecline),
    Award(Unsigned),
    Accepted(OldAccepted),
    Release(Unsigned),
    Bound(Unsigned),
    Adopt(Unsigned),
    Cancel(Unsigned),
    Progress(Unsigned),
    Ended(OldEnded),
}

#[derive(Deserialize)]
enum Unsigned {}

#[derive(Deserialize)]
struct OldOffer {
    task: TaskId,
    fence: Fence,
    offer: OfferId,
    origin: MemberId,
    need: ContentDigest,
    target: Target,
    quantity: Quantity,
    price_hour_micro: u64,
    currency: SmolStr,
    start_in_ms: u64,
    firmness: Firmness,
    hold_ms: u64,
    fragmentation_milli: i64,
    carbon_g_per_kwh: Option<u32>,
    incarnation: u64,
}

#[derive(Deserialize)]
struct OldAccepted {
    task: TaskId,
    fence: Fence,
    origin: MemberId,
    lease: LeaseId,
    need: ContentDigest,
    target: Target,
    quantity: Quantity,
    price_hour_micro: u64,
    currency: SmolStr,
    firmness: Firmness,
    lease_ttl_ms: u64,
    incarnation: u64,
}

#[derive(Deserialize)]
struct OldDecline {
    task: TaskId,
    fence: Fence,
    origin: MemberId,
    reason: Reason,
    retry_after_ms: u64,
    status: Vec<ClassUpdate>,
    counter: Option<Counter>,
}

#[derive(Deserialize)]
struct OldEnded {
    task: TaskId,
    fence: Fence,
    origin: MemberId,
    outcome: RunOutcome,
}

/// Each field's number, flag and value. A count of at most 128 has the same byte as the length of a list.
#[derive(Default, Deserialize)]
struct Tail(Vec<(u16, bool, Bytes)>);

impl Tail {
    fn get<T: DeserializeOwned>(&self, number: u16) -> Option<T> {
        let (.., value) = self.0.iter().find(|field| field.0 == number)?;
        codec::decode_unversioned(value).ok().map(|(value, _)| value)
    }
}

pub(super) fn decode(bytes: &[u8]) -> Result<Message, CodecError> {
    let (statement, tail_bytes) = codec::decode_head::<Statement>(VERSION, bytes, PART_BYTES_MAX)?;
    let tail = match tail_bytes {
        0 => Tail::default(),
        _ => codec::decode_unversioned(&bytes[bytes.len() - tail_bytes..])?.0,
    };

    let charges_checkpoints = tail.get(CHECKPOINT_EGRESS).unwrap_or(false);
    let charging = tail.get::<ChargingTerms>(CHARGING).map(|terms| terms.with_checkpoint_egress(charges_checkpoints));
    let spot = tail.get(SPOT);
    let cause: Cause = tail.get(CAUSE).unwrap_or_default();

    Ok(match statement {
        Statement::Offer(old) => {
            let OldOffer {
                task,
                fence,
                offer,
                origin,
                need,
                target,
                quantity,
                price_hour_micro,
                currency,
                start_in_ms,
                firmness,
                hold_ms,
                fragmentation_milli,
                carbon_g_per_kwh,
                incarnation,
            } = old;
            Message::Offer(Box::new(Offer {
                task,
                fence,
                offer,
                origin,
                need,
                target,
                quantity,
                price_hour_micro,
                currency,
                start_in_ms,
                firmness,
                hold_ms,
                fragmentation_milli,
                carbon_g_per_kwh,
                incarnation,
                charging,
                spot,
            }))
        }
        Statement::Accepted(old) => {
            let OldAccepted {
                task,
                fence,
                origin,
                lease,
                need,
                target,
                quantity,
                price_hour_micro,
                currency,
                firmness,
                lease_ttl_ms,
                incarnation,
            } = old;
            let placement = tail.get(LEASE_PLACEMENT);
            Message::Accepted(Box::new(Accepted {
                task,
                fence,
                origin,
                lease,
                need,
                target,
                quantity,
                price_hour_micro,
                currency,
                firmness,
                lease_ttl_ms,
                incarnation,
                charging,
                spot,
                placement,
            }))
        }
        Statement::Decline(old) => {
            let OldDecline { task, fence, origin, reason, retry_after_ms, status, counter } = old;
            let cause = cause_of(cause, &reason);
            Message::Decline(Box::new(Decline { task, fence, origin, reason, retry_after_ms, status, counter, cause }))
        }
        Statement::Ended(old) => {
            let OldEnded { task, fence, origin, outcome } = old;
            let cause = outcome.reason.as_ref().map_or(Cause::Other, |reason| cause_of(cause, reason));
            Message::Ended(Box::new(Ended {
                task,
                fence,
                origin,
                outcome,
                cause,
                kept_servers: tail.get(KEPT_SERVERS),
            }))
        }
        Statement::Ask(never)
        | Statement::Award(never)
        | Statement::Release(never)
        | Statement::Bound(never)
        | Statement::Adopt(never)
        | Statement::Cancel(never)
        | Statement::Progress(never) => match never {},
    })
}

/// The signed cause or, if the statement has none, the one that its reason's wording marks.
fn cause_of(signed: Cause, reason: &Reason) -> Cause {
    if signed == Cause::Other { Cause::marked_by(reason) } else { signed }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::negotiation::{SignedStatement, SpotTerms};
    use consensus_base::time::Timestamp;

    /// Each line begins with a message of release 0.1.0, in hexadecimal.
    const RECORDED: &str = include_str!("../../../../tests/released/golden/core/negotiation.txt");

    fn recorded() -> impl Iterator<Item = Vec<u8>> {
        let byte = |pair: &[u8]| u8::from_str_radix(str::from_utf8(pair).unwrap(), 16).unwrap();
        RECORDED.lines().map(move |line| line.split(' ').next().unwrap().as_bytes().chunks(2).map(byte).collect())
    }

    #[test]
    fn exactly_the_recorded_statements_are_read() {
        for bytes in recorded() {
            assert_eq!(decode(&bytes).is_ok(), [1, 2, 4, 10].contains(&bytes[1]), "{bytes:?}");
        }
    }

    #[test]
    fn the_terms_in_a_tail_are_shown() {
        let charging = ChargingTerms::new(Timestamp(5)).with_egress(7, 9);
        let spot = SpotTerms::new(600, 20_000, 0).unwrap();
        let fields = [
            (CHARGING, false, codec::encode_unversioned(&charging).unwrap()),
            (SPOT, false, codec::encode_unversioned(&spot).unwrap()),
            (CHECKPOINT_EGRESS, false, vec![1]),
        ];
        let tail = codec::encode_unversioned(&(3_u8, fields)).unwrap();

        for variant in [1, 4] {
            let message = recorded().find(|bytes| bytes[1] == variant).unwrap();
            let signed = SignedStatement { statement: [message, tail.clone()].concat().into(), envelope: Bytes::new() };
            assert_eq!(signed.charging_terms(), Some(charging.clone().with_checkpoint_egress(true)));
            assert_eq!(signed.spot_terms(), Some(spot));
        }
    }
}
