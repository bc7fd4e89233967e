//! Task custody: Paxos over three custodians, which replicates each task's record and elects the member that manages
//! it.
//!
//! Each task has its own Paxos instance. The value is the whole record and the epoch is the ballot number (Lamport,
//! "Paxos Made Simple", 2001). The record covers submission, binding, cancellation and the end, each under a fence.
//!
//! A task's custodians are chosen at submission and are not recomputed when the ring changes: the origin and two
//! successors, or the origin alone (`durability: local`). Each stores one [`CustodyRecord`]. One of them, the *holder*,
//! writes new states (*steps*) under its epoch; the others *follow*. A step commits (*counts*) once a majority has it
//! on disk.
//!
//! ```text
//! holder (epoch e)                         follower
//!   (step on local disk)
//!   Write {state, history}         ->        on disk, if no higher epoch was promised, then
//!                                  <-      Written | Refused {promised} | Lacks
//!   (committed: two of three disks)
//!   Beat                          <->      Beat
//!
//! claimant (holder silent, or restarted)
//!   Claim {epoch, state}           ->        promise on disk, unless the holder is alive, then
//!                                  <-      Promise {newest state} | Refused | Told {closed}
//!   (own promise on disk)
//!   (majority's newest state written under the new epoch to two disks; only then does it act)
//!
//! holder                                   new custodian
//!   Write {state, task}            ->        asks the others: did you promise epoch e?
//!                                  <-      Written, once one of them did
//!
//! adopter                                  origin that is back and up to date
//!   Return                         ->        claims a higher epoch
//! ```
//!
//! # Guarantees
//!
//! At most one member at a time can commit steps, even if several believe that they hold the task. A bound run survives
//! an adoption, because the binding is part of the state. A committed end is final. Custodians change by joint
//! consensus: one step needs majorities of both the old and the new set, and the next needs only the new set.
//!
//! # Failover
//!
//! A claim needs one other custodian's promise, and an adoption needs two disks. A custodian claims a task if:
//!
//! - it is the origin, and it restarted or the holder invited it;
//! - it was the holder, and it restarted;
//! - the holder was silent for `orphan_after_ms` (1.5 times that for the third custodian, to avoid competing claims),
//!   restarted since its last write, or reports that it has lost the task.
//!
//! A custodian that alone is cut off from the holder, or that lies about its silence, gets no promise. The holder
//! refuses, and so does a third custodian that heard from the holder within half the timeout. A claimant promises to
//! itself only after another custodian has, so it keeps accepting the holder's steps. Only the origin may take a task
//! from a live holder.
//!
//! If a live holder is wrongly presumed dead, the task moves but is never duplicated: the old holder's steps stop
//! committing, a bound run is kept, and the task returns to its origin once that has been back for `return_after_ms`.
//!
//! The protocol is not Byzantine fault tolerant. A custodian that writes or refuses under an epoch that was never
//! promised is believed. Federation membership and residency determine which members are trusted with this.
//!
//! # Cleanup
//!
//! ```text
//! provider of an ended run, its origin silent       custodian
//!   Unsettled {fence}               ->        if closed here, or held here under another fence:
//!                                   <-      EndAck (a negotiation message), which settles the lease
//! ```
//!
//! A replaced custodian deletes its copy but keeps a tombstone of the last state it saw. Otherwise it could promise to
//! a custodian that missed the change, and form a majority of the old set with it. A replaced origin keeps its copy and
//! polls until the task is closed.
//!
//! The state machine is sans-IO, with no clock, socket, disk or randomness. It does not place tasks: the origin role in
//! `negotiation` makes the steps.

mod absent;
mod action;
mod allowed;
mod claim;
mod config;
mod custodian;
mod error;
mod follow;
mod frame;
mod hold;
mod kept;
mod message;
mod quorum;
mod record;
mod releases;
mod ring;

pub use action::{Action, Found, Input};
pub use config::CustodyConfig;
pub use cpi::task::Durability;
pub use custodian::{Custodian, CustodyStats};
pub use error::{BindError, CancelError, EndError, PromiseError};
pub use frame::{FRAME_BYTES_MAX, OpenFrameError, open_frame, seal_frames};
pub use message::{Claim, Message, Write};
pub(crate) use message::{is_bounded, is_task_bounded};
pub use quorum::{Quorum, durability_of};
pub use record::{Binding, CancelMark, CustodyRecord, EndMark};
pub use ring::{CUSTODIANS, Seat, complete, place};

#[cfg(test)]
mod tests;
