//! Who published each release, and what it changed.
//!
//! The registry stores only whole releases, so the changes are computed by comparing a release with the one before it.
//! That parses both documents: call these functions on a blocking thread.

use super::views::change_views;
use crate::interface::Registry;
use consensus_registry::RegistryReader;
use cpi::dictionary::Dictionary;
use cpi::dictionary::difference::Difference;
use cpi::ids::MemberId;
use node_api::dictionary_changes::ReleaseDetail;
use node_api::identifiers::ReleaseView;
use node_api::proposals::ChangeView;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The most changes in an item of the list of releases.
const LISTED_CHANGES_MAX: usize = 50;
/// The most releases whose summaries are cached: one page of the largest size.
const CACHED_RELEASES_MAX: usize = 1_000;

/// Reads the history of the dictionary. Clones share a cache.
#[derive(Clone)]
pub struct ReleaseHistory {
    registry: Arc<dyn Registry>,
    /// By release. An entry never becomes stale, because a release never changes.
    summaries: Arc<Mutex<BTreeMap<u32, ChangeSummary>>>,
}

#[derive(Clone, Default)]
struct ChangeSummary {
    added: u32,
    changed: u32,
    first_changes: Vec<ChangeView>,
}

impl ReleaseHistory {
    /// Reads from the local replica of `registry`.
    pub fn new(registry: Arc<dyn Registry>) -> Self {
        Self { registry, summaries: Arc::default() }
    }

    /// Adds its publisher and its changes to a release.
    pub(crate) fn describe(&self, view: ReleaseView) -> ReleaseDetail {
        let reader = self.registry.reader();
        let region = |member: MemberId| {
            reader.member(member).map_or_else(|| member.to_string(), |record| record.place.region.to_string())
        };

        let publication = reader.publication(view.release);
        let approvers = publication.iter().flat_map(|publication| &publication.approvers);
        let summary = self.summary(&reader, view.release).unwrap_or_default();
        ReleaseDetail {
            view,
            publisher: publication.as_ref().map(|publication| region(publication.publisher)),
            approvers: approvers.map(|member| region(*member)).collect(),
            added: summary.added,
            changed: summary.changed,
            changes: summary.first_changes,
        }
    }

    /// All values that a release changes; `None` if this replica does not have it.
    pub(crate) fn changes(&self, release: u32) -> Option<Vec<ChangeView>> {
        difference_of(&self.registry.reader(), release).as_ref().map(change_views)
    }

    fn summary(&self, reader: &RegistryReader, release: u32) -> Option<ChangeSummary> {
        if let Some(cached) = self.cache().get(&release) {
            return Some(cached.clone());
        }

        let difference = difference_of(reader, release)?;
        let added = difference.0.iter().filter(|change| change.before.is_none()).count();
        let summary = ChangeSummary {
            added: u32::try_from(added).unwrap_or(u32::MAX),
            changed: u32::try_from(difference.0.len() - added).unwrap_or(u32::MAX),
            first_changes: change_views(&difference).into_iter().take(LISTED_CHANGES_MAX).collect(),
        };

        let mut cache = self.cache();
        cache.insert(release, summary.clone());
        if cache.len() > CACHED_RELEASES_MAX {
            cache.pop_first();
        }
        Some(summary)
    }

    fn cache(&self) -> MutexGuard<'_, BTreeMap<u32, ChangeSummary>> {
        self.summaries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The first release changes nothing. Nor does an invalid one, which ring versions before 4 could activate.
fn difference_of(reader: &RegistryReader, release: u32) -> Option<Difference> {
    let first = Dictionary::first();
    if release == first.release() {
        return Some(Difference::default());
    }
    let Ok(after) = Dictionary::load(&reader.release(release)?) else { return Some(Difference::default()) };

    let mut earlier = (first.release() + 1..release).rev().filter_map(|number| reader.release(number));
    let before = earlier.find_map(|bytes| Dictionary::load(&bytes).ok()).map_or(first, Arc::new);
    Some(Difference::between(&before, &after))
}
