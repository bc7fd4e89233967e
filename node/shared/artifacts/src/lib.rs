//! Content-addressed storage and transfer of task inputs, outputs and logs: the encrypted store with its pins and
//! garbage collector, resumable transfers between members, and the `/v1/artifacts` routes.
//!
//! `node-tasks` and `node-runs` decide what to fetch, pin and unpin. The encrypted file format belongs to
//! `node-storage`, and the streams to `node-mesh`.
//!
//! ```text
//! artifacts/sha256/<2>/<hex>.sealed   small artifacts, encrypted; always complete and verified
//! artifacts/sha256/<2>/<hex>.chunks   the layouts of large files and of folders (`layout`)
//! artifacts/objects/<2>/<hex>         their chunks, each stored once, unless an engine has them (`objects`)
//! artifacts/pins/<owner>              the artifacts that a task or run needs, and the members that may fetch them
//! artifacts/holders/<hex>.<member>    empty; the member is known to have that content
//! artifacts/chunks/                   the chunk lists of large artifacts (`chunked`)
//! artifacts/partial/                  incomplete uploads and fetches, also encrypted
//! artifacts/inputs/<run>/<hex>        decrypted inputs of runs that have not started, because backends read files
//! ```
//!
//! A member may fetch an artifact only if it takes part in a task that pins it. Unpinned artifacts are removed after a
//! configurable time, one day by default. Cached copies are removed earlier if their space is needed (`eviction`).
//!
//! Knowing a digest gives no access to its content. A stored artifact replaces a transfer from a member only if that
//! member is a known holder: it sent the content before, its run produced it, or it proves that it has it (`proof`).

mod archives;
mod bundles;
mod chunked;
mod collector;
mod deletion;
pub mod downloads;
mod draft;
mod engine;
mod error;
mod eviction;
mod expiry;
mod fetch;
mod folders;
mod holders;
mod inputs;
mod intake;
mod lasting;
mod layout;
mod limits;
mod metering;
pub mod metrics;
pub mod names;
mod objects;
mod outages;
mod parts;
mod pins;
mod plain;
mod progress;
pub mod projects;
mod proof;
mod protocol;
mod readback;
pub mod reads;
mod release;
mod room;
pub mod routes;
mod runs;
mod sealed;
mod serve;
mod service;
mod sharing;
pub mod store;
mod store_files;
pub mod trees;
mod twins;
mod upkeep;
pub mod usage;
mod verify;

pub use adapter_files::sealed::SealKey;
pub use bundles::{BundledInput, TaskKeys};
pub use collector::Retention;
pub use deletion::Deletion;
pub use draft::Stored;
pub use engine::Engine;
pub use error::PutError;
pub use expiry::NeededFiles;
pub use fetch::{ArtifactFetcher, ByteStream, FetchError, StreamOpener, Wanted};
pub use folders::FolderError;
pub use intake::StreamName;
pub use node_storage::encrypted::content::Content;
pub use node_storage::encrypted::keys::OpenStoreError;
pub use objects::ObjectStore;
pub use pins::{PinOwner, Pins};
pub use plain::PlainCopies;
pub use progress::{Progress, ask_progress};
pub use protocol::{TIMED_BYTES_MIN, Transfer, is_artifact_header};
pub use readback::{PinnedArtifacts, Readback};
pub use sealed::{SealedCopy, SealedPart, UnsealError};
pub use serve::ArtifactServer;
pub use service::Artifacts;
pub use store::{ArtifactStore, StoreStats};
pub use store_files::{StoreFiles, StoredChunk, engine_owner};
pub use upkeep::Upkeep;

#[cfg(test)]
mod tests;
