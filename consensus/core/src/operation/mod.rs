//! Operations on machines (provision, modify, start, stop, release) against a platform whose responses may be late,
//! duplicated, reordered or lost.
//!
//! Each operation has one record, which is persisted before the platform is called. Operations on one resource run in
//! sequence. A platform notification is only a hint that triggers a status query, and only the response to the newest
//! request is used, so stale messages cannot affect the outcome. An unanswered query is repeated. After an unanswered
//! call, the resource is looked up by its tag before the call is repeated. Capacity reservations use the same records,
//! but their calls are repeated without a lookup. The state machine is sans-IO: a driver performs the writes, calls and
//! queries.
//!
//! A release cannot fail: it stays open, and is repeated, until the platform no longer has the machine.

mod machine;
mod record;

pub use machine::{Action, Input, OperationConfig, Operations, QuestionId, StuckRelease};
pub use record::{Observation, ObservedState, OperationPhase, OperationRecord, Verb};

#[cfg(test)]
mod tests;
