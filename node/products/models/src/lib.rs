//! Hubs' repositories as inputs: `hf://`, `hf://datasets/` and `modelscope://`.
//!
//! ```text
//! submission, at the origin:  its hub -> commit, files, access -> the document gets the commit and a digest of the files
//! staging, at the provider:   its hub -> the same files, access -> the region's cache, filled once -> the run, read-only
//! ```
//!
//! Both regions check with the hub that the project's token, or no token, may download the model, and remember the
//! result for when the hub is down. A cached model is never a permission. `node-runs` owns the cache.

mod catalog;
mod client;
mod download;
pub mod fuzzing;
mod hugging_face;
mod modelscope;
mod service;
mod snapshot;

pub use service::{ModelParts, Models};
