//! Released functions that read one fact from a document. Other code reads it from the task's admission record.

use super::cost::RunTime;
use super::document::read_document;
use super::need::Need;
use crate::admission::TaskNeeds;
use cpi::task::job::JobFeatures;

/// The features that a task document needs; none if it cannot be parsed.
pub fn features_of(document: &[u8]) -> JobFeatures {
    read_document(document).map_or(JobFeatures::NONE, |task| task.features())
}

impl RunTime {
    /// Like [`Self::of`], for a document that is not parsed yet.
    pub fn read(need: &Need, document: &[u8]) -> Self {
        TaskNeeds::implied_by(read_document(document).ok().as_ref(), need).run_time(need)
    }
}
