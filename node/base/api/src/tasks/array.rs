//! The parts of a task's view that describe arrays.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// Length of a short id, which is the end of the id.
pub const SHORT_ID_CHARS: usize = 8;

/// The progress of an array.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ArrayView {
    /// The indices as in the document, such as `0-999`.
    pub indices: String,
    /// Maximum number of elements in progress.
    pub concurrency: u32,
    /// Number of elements.
    pub total: u32,
    /// Number of elements by the name of their state. States without elements are left out.
    pub states: BTreeMap<String, u32>,
    /// The same in words, such as `8 running, 90 succeeded, 2 failed`.
    pub summary: String,
    /// The indices of the failed elements, such as `3,7-9`. A long list ends with `...`.
    pub failed_indices: Option<String>,
}

/// The place of a task in its array.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ArrayElementView {
    /// The array's id.
    pub array: String,
    /// The task's `CAUSEWAY_ARRAY_INDEX`.
    pub index: u32,
}
