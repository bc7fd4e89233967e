//! Golden bytes of the state machines' messages and rows. The node's crates check their own beside their types.

use consensus_base::{codec, envelope};
use consensus_billing as billing;
use consensus_core::{custody, negotiation, operation, schedule};
use consensus_registry as registry;
use consensus_registry::{freshness, membership};
use golden::binary;

/// Asserts that `seal` frames the recorded messages of `name` as the release did.
fn frames<T: serde::de::DeserializeOwned>(name: &str, version: u8, seal: impl Fn(&[T]) -> Vec<Vec<u8>>) {
    let decode = |bytes: &Vec<u8>| codec::decode(version, bytes, codec::FRAME_BYTES_MAX).unwrap();
    let messages: Vec<T> = golden::bytes(name).iter().map(decode).collect();
    golden::exact(&format!("{name}-frame"), &seal(&messages).concat());
}

#[test]
fn golden_negotiation() {
    golden::json::<negotiation::Message>("core/negotiation-2");
    golden::json::<negotiation::Notice>("core/notice");
    binary::<negotiation::Offer>("core/offer", 4);
    binary::<negotiation::Decline>("core/decline", 4);
    binary::<negotiation::Accepted>("core/accepted", 4);
    binary::<negotiation::Ended>("core/ended", 4);
    binary::<negotiation::Need>("core/need", 1);
    binary::<negotiation::RunOutcome>("core/outcome", 1);
    binary::<negotiation::EndedRun>("core/ended-run", 1);
    binary::<negotiation::Stay>("core/stay", 1);
    binary::<negotiation::Quota>("core/quota", 1);
    binary::<schedule::Snapshot>("core/schedule", 1);
    binary::<operation::OperationRecord>("core/operation", 1);
}

#[test]
fn golden_custody() {
    golden::json::<custody::Message>("core/custody-2");
}

#[test]
fn golden_registry() {
    binary::<envelope::Envelope>("core/envelope", 1);
    binary::<freshness::beacon::Beacon>("core/beacon", 2);
    binary::<membership::VoteRepairRequest>("core/vote-repair-request", 1);
    binary::<membership::VoteRepairResponse>("core/vote-repair-response", 1);
    binary::<registry::pending::RepairRequest>("core/repair-request", 1);
    binary::<registry::pending::RepairResponse>("core/repair-response", 1);
    binary::<registry::command::JoinRequest>("core/join-request", 2);
    binary::<registry::Command>("core/command", 2);
    binary::<registry::Vote>("core/vote", 1);
    binary::<registry::Genesis>("core/genesis", 1);
    binary::<registry::Response>("core/response", 3);
    binary::<registry::IdentifierRecord>("core/identifier", 3);
    binary::<registry::MemberRecord>("core/member", 3);
    binary::<registry::Recovery>("core/recovery", 3);
    binary::<registry::Summary>("core/summary", 3);
}

#[test]
fn golden_billing() {
    binary::<billing::receipt::Message>("billing/message", 1);
    frames("billing/message", 1, |messages| messages.iter().map(billing::receipt::Message::to_bytes).collect());
    binary::<billing::run::Run>("billing/run", 1);
    binary::<billing::allocation::Allocation>("billing/allocation", 1);
    binary::<billing::budget::Budget>("billing/budget", 1);
    binary::<billing::change::Change>("billing/change", 1);
    binary::<billing::ledger::Entry>("billing/entry", 1);
    binary::<billing::ledger::Balance>("billing/balance", 1);
    binary::<billing::month::Month>("billing/month", 1);
    binary::<billing::month::MonthKey>("billing/month-key", 1);
    binary::<billing::payment::SignedPayment>("billing/payment", 1);
    binary::<billing::payment::PaymentKey>("billing/payment-key", 1);
    binary::<billing::netting::Debt>("billing/debt", 1);
}

#[test]
fn golden_credit() {
    binary::<consensus_credit::rating::Ratings>("credit/ratings", 1);
    binary::<consensus_credit::rating::SignedRatings>("credit/signed-ratings", 1);
}
