//! Backup and restore of one node, as one tar file.
//!
//! ```text
//! causeway backup FILE    running node: POST /v1/checkpoints -> consistent copies of its databases, in its data folder
//!                         command: those copies + every other file of the data folder -> FILE
//! causeway restore FILE   FILE -> staging folder -> checksum and identity verified -> data folder
//! ```
//!
//! The command reads the files itself, so private keys never pass through the API. A backup takes the records database
//! whole, and the files that `node_storage::layout` declares. It then takes the `artifacts` that the node's `selection` does
//! not leave out, and the `volumes` of this machine. With a `schedule`, the node does the same by itself, and its backups
//! keep users' files in one `shared` folder. Everything there has an `encryption`.
//!
//! The Raft log is left out on purpose: a replica must not vote with an outdated log. A restored node asks for a new Raft
//! id and fetches later entries from its peers, and then what they hold of its objects (`escrow`), tasks and accounts
//! ([`CatchUp`]).

mod archive;
mod artifacts;
mod catch_up;
mod checkpoints;
mod create;
mod encryption;
mod engine;
mod error;
mod escrow;
mod last;
mod output;
mod reencrypt;
mod report;
mod restore;
mod rotation;
pub mod routes;
mod schedule;
mod selection;
mod shared;
mod target;
#[cfg(test)]
mod tests;
mod tree;
mod unpack;
mod volumes;

pub use archive::{Contents, Manifest};
pub use catch_up::{CatchUp, HeldFeatures};
pub use checkpoints::{CheckpointView, Checkpoints};
pub use create::{Sources, Summary, create};
pub use encryption::{
    Encryption, Identities, Input, KeyError, OperatorKey, check_recipient, check_schedule, is_encrypted,
};
pub use engine::has_engine;
pub use error::BackupError;
pub use escrow::{Depositor, Holder};
pub use last::LastBackup;
pub use restore::{Backup, RestoreOptions, Restored};
pub use schedule::Schedule;
pub use selection::Selection;
pub use target::create_file;

fn artifacts_key(data_dir: &std::path::Path) -> std::path::PathBuf {
    data_dir.join("keys/artifacts.key")
}
