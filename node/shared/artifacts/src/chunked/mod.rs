//! Transfers between members. The first response (`request`) has all of a small artifact. For a large one it has a chunk
//! list or a folder's manifest, which lets the receiver reuse what its other artifacts have, verify each chunk, and
//! request the rest on several streams and from several members.
//!
//! ```text
//! list --> assembly: resumes the journal, locates known chunks -------+
//!                          queue <-- missing chunks, within the window +--> one writer, in order
//!    streams to each member --^--> verified chunks --------------------+
//! ```

pub(crate) mod aliases;
pub(crate) mod assembly;
mod early;
mod fetch;
mod hashing;
pub(crate) mod lists;
pub(crate) mod partial;
mod plan;
mod queue;
pub(crate) mod request;
pub(crate) mod serve;
mod stream;
pub(crate) mod upload;
