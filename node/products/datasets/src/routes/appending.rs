//! The last step of `PUT /v1/datasets/{dataset}`: settles the price of a version's copies and, with `path`, adds the
//! content to the latest version.

use super::wrong;
use crate::Datasets;
use crate::catalogue::Entry;
use crate::pipelines::Placement;
use crate::quote::accepted;
use crate::rows::{Content, Version};
use cpi::task::is_run_path;
use cpi::task::job::DatasetRef;
use node_api::access::Owner;
use node_api::datasets::{NewDataset, OneCopyView};
use node_api::problem::ApiError;
use node_api::spending::CostEstimate;

/// What a request says about the version's copies.
pub(super) struct CopyTerms {
    /// It states their number.
    pub is_ordered: bool,
    pub up_to: Option<Vec<CostEstimate>>,
}

/// The version that a request has led to.
pub(super) struct Added {
    pub entry: Entry,
    pub is_new: bool,
    /// Why it will have only one copy.
    pub obstacle: Option<OneCopyView>,
}

pub(super) fn placement_of(new: &NewDataset) -> Result<Option<Placement>, ApiError> {
    match &new.path {
        None if new.as_file => Err(wrong("as_file", "needs a `path`")),
        None => Ok(None),
        Some(_) if new.site_folder.is_some() => Err(wrong("path", "is not for a folder of the site")),
        Some(path) if is_run_path(path) => Ok(Some(Placement { path: path.clone(), as_file: new.as_file })),
        Some(_) => {
            Err(wrong("path", "expected a relative path of at most 255 bytes, without `..`, `.` or empty parts"))
        }
    }
}

/// The size that is quoted for `latest` with `added`. New archives and longer paths take a little more than their sum.
pub(super) fn size_after(latest: Option<Content>, added: Content) -> u64 {
    let added_bytes = added.size_bytes.saturating_add(added.size_bytes / 64).saturating_add(64 << 10);
    latest.map_or(0, |latest| latest.size_bytes).saturating_add(added_bytes)
}

impl Datasets {
    /// Sets the most that each automatic copy of `version` may cost. Returns why there would be none.
    pub(super) async fn limit_copies(
        &self,
        owner: &Owner<'_>,
        dataset: &DatasetRef,
        version: &mut Version,
        terms: &CopyTerms,
    ) -> Option<OneCopyView> {
        // A stated number of copies is an order, which needs no quote.
        if terms.is_ordered {
            version.up_to.clone_from(&terms.up_to);
            return None;
        }

        let quote = self.quote_next(owner, dataset, version.clone()).await;
        version.up_to = accepted(&quote, terms.up_to.clone());
        quote.one_copy
    }

    /// Adds the latest version with the content of `part` at the placement's path. If another version appears meanwhile,
    /// it begins again from that one, so no change is lost.
    pub(super) async fn add_in_place(
        &self,
        owner: &Owner<'_>,
        dataset: &DatasetRef,
        part: Version,
        placement: &Placement,
        terms: &CopyTerms,
    ) -> Result<Added, ApiError> {
        loop {
            let base = self.find(owner.project, dataset).await?;
            let mut version = self.placed_in(base.as_ref(), part.clone(), placement).await?;
            self.check_home(owner.project, &dataset.name, &version)?;

            let obstacle = self.limit_copies(owner, dataset, &mut version, terms).await;
            if let Some((entry, is_new)) = self.add_after(owner.project, dataset, base.as_ref(), version).await? {
                return Ok(Added { entry, is_new, obstacle });
            }
        }
    }
}
