//! The table of `registry status`. The `registry` subcommands are in the `node` crate, because some of them open a data
//! folder.

use crate::output::{Column, Kind, column};

/// The columns of `registry status`.
pub const STATUS: &[Column] = &[
    column("MEMBER", "member", Kind::Text),
    column("ROLE", "role", Kind::Text),
    column("LEADER", "leader_region|leader", Kind::Text),
    column("TERM", "term", Kind::Text),
    column("APPLIED", "applied_index", Kind::Text),
    column("COMMITTED", "commit_index", Kind::Text),
    column("LAST LOG", "last_log_index", Kind::Text),
    column("AS OF", "as_of", Kind::Text),
    column("AGE", "age_ms", Kind::Millis),
    column("VOTERS", "voters", Kind::Text),
    column("LEARNERS", "learners", Kind::Text),
    column("SNAPSHOT", "snapshot_index", Kind::Text),
    column("IDENTIFIERS", "identifiers", Kind::Text),
    column("FEDERATION", "federation", Kind::Text),
    column("EPOCH", "epoch", Kind::Text),
    column("RING VERSION", "ring_version", Kind::Text),
    column("STATE HASH", "state_hash", Kind::Text),
];
