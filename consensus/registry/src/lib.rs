//! The identifier registry: a replicated state machine over an ordered byte map.
//!
//! It records the members, the identifiers and their owners, the active dictionary release and the federation's policy.
//!
//! ```text
//! signed Command -> validation (signature, dictionary) -> Raft -> apply(Entry) -> Response, changes to the map
//! ```
//!
//! An `Entry` is a body and the leader's timestamp, so every replica applies it with the same time. `RegistryState` has
//! no fields: `apply` reads and writes a `KvWrite`, which holds the records, their indexes and history, and the
//! registry-wide `Summary`. The same code thus runs on RocksDB in a node and on a `BTreeMap` in simulations. Queries
//! use a `RegistryReader`, which is one consistent view. A window of sequence numbers for each signing key detects a
//! repeated command and returns its first outcome, which makes retries safe.
//!
//! `apply` is deterministic. It depends only on the state and the entry, never on a clock, the node's loaded
//! dictionary, a disk or floating point, and produces the same bytes on every replica. Responses are part of the
//! replica hash, including the strings in refusals, so rewording one requires a new ring version.
//!
//! Three smaller state machines build on the registry: `membership` gathers votes, `pair` decides the roles of a region's
//! two nodes, and `freshness` bounds the age of a replica.

pub mod command;
pub mod freshness;
pub mod genesis;
#[cfg(test)]
mod golden;
pub mod governance;
pub mod holders;
pub mod identifier;
mod index;
pub mod keys;
pub mod kv;
pub mod member;
pub mod membership;
pub mod motion;
#[cfg(test)]
mod newer_tests;
pub mod pair;
pub mod pending;
pub mod policy;
pub mod propose_error;
pub mod read;
pub mod response;
mod row;
mod search;
mod state;
mod summary;
#[cfg(test)]
pub(crate) mod tests;
mod window;
pub mod witness;

pub use command::{Admission, Command, Entry, EntryBody, IdentifierChange, NewerRegistration, Registration, Statement};
pub use genesis::Genesis;
pub use holders::CodeHolders;
pub use identifier::{IdentifierRecord, IdentifierState};
pub use member::{KeySpan, MemberRecord, Standing};
pub use motion::{Proposal, SignedVote, Tally, Vote};
pub use policy::FederationPolicy;
pub use read::{Page, RegionNames, RegistryReader, SearchQuery, Statistic, StatisticsDimension};
pub use response::{ChangeOutcome, ItemOutcome, Refusal, Response};
pub use search::{Catalog, Statuses};
pub use state::{Recovery, RegistryState, Settled};
pub use summary::Summary;
