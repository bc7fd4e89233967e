//! Residency audit of an artifact: the signed records of the tasks that used it. Tasks are scanned page by page,
//! because an index would slow down every submission.

use super::TaskService;
use super::data::document;
use super::error::TaskError;
use super::list::boundary;
use cpi::ids::{ContentDigest, TaskId};
use node_api::access::Rights;
use node_api::problem::{ApiError, Code};
use node_api::tasks::places::DatumPlacesView;
use node_telemetry::spawn::spawn_blocking;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Maximum tasks scanned per page.
const SCAN_MAX: usize = 5_000;
/// A page ends after this many bytes of documents read and statements produced.
const PAGE_BYTES: usize = 4 << 20;
/// A page ends after this time, because task histories can be long.
const PAGE_TIME: Duration = Duration::from_secs(5);

impl TaskService {
    /// Returns up to `limit` tasks older than `before` that used `digest`. The next page starts after the last task scanned.
    /// Blocks on disk IO.
    ///
    /// # Errors
    /// [`TaskError::Records`].
    pub fn datum_places(
        &self,
        digest: ContentDigest,
        before: Option<TaskId>,
        limit: usize,
    ) -> Result<DatumPlacesView, TaskError> {
        self.scan_places(digest, before, limit, &Rights::all())
    }

    /// Like [`Self::datum_places`], among the tasks that `viewer` may view, on a thread that may block.
    pub(crate) async fn visible_places(
        self: Arc<Self>,
        digest: ContentDigest,
        before: Option<TaskId>,
        limit: usize,
        viewer: Rights,
    ) -> Result<DatumPlacesView, ApiError> {
        let page = spawn_blocking(move || self.scan_places(digest, before, limit, &viewer)).await;
        Ok(page.map_err(|_| ApiError::new(Code::Internal, "failed to search the tasks"))??)
    }

    fn scan_places(
        &self,
        digest: ContentDigest,
        mut before: Option<TaskId>,
        limit: usize,
        viewer: &Rights,
    ) -> Result<DatumPlacesView, TaskError> {
        let scope = format!(
            "retained tasks that {} accepted, with the outputs of their final runs; for other tasks ask their origins",
            self.parts.members.region(self.parts.mesh.me())
        );
        let mut page = DatumPlacesView { digest: digest.to_string(), scope, items: Vec::new(), next_page_token: None };
        let (mut bytes, began) = (0, Instant::now());
        for (looked_at, id) in self.read_model().known_before(before, SCAN_MAX + 1).into_iter().enumerate() {
            let is_late = looked_at > 0 && began.elapsed() > PAGE_TIME;
            if is_late || page.items.len() >= limit || looked_at == SCAN_MAX || bytes >= PAGE_BYTES {
                page.next_page_token = before.map(|last| boundary(last, id).to_string());
                break;
            }
            before = Some(id);
            let Some(task) = self.read_model().task(id)?.filter(|task| self.is_visible(task, viewer)) else { continue };
            bytes += task.record.document.len();
            let document = document(&task);
            let written = self.datasets_written_by(&task, &document)?;
            if !self.recorded_data(&task, &document, &written)?.uses(&page.digest).is_empty() {
                let signed = self.signed_places(&task)?;
                bytes += signed.statement.len();
                page.items.push(signed);
            }
        }
        Ok(page)
    }
}
