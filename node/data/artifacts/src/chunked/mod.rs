//! Transfers of large artifacts in chunks. An artifact stays one file; its chunk list lets a receiver take what it has
//! from its other artifacts, verify each chunk, and request the rest on several streams and from several members.
//!
//! ```text
//! list --> assembly: resumes the partial file, locates known chunks --+
//!                          queue <-- missing chunks, within the window +--> one writer, in order
//!    streams to each member --^--> verified chunks --------------------+
//! ```

pub(crate) mod assembly;
mod fetch;
pub(crate) mod lists;
mod queue;
pub(crate) mod serve;
mod stream;
pub(crate) mod upload;
