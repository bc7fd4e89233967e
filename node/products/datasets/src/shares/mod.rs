//! Shares a version with a project of another region.
//!
//! The owner's region is the *lender*. It lists a [`Share`] with the version, and signs a [`ShareGrant`] when the reader's
//! region accepts that. The reader then has a version of its own, with a [`Loan`], whose only copy is at the lender, like
//! an output at the region that wrote it. So tasks, downloads, budgets and the charge for egress treat it like any other.
//!
//! ```text
//! reader --offers--> every region     the grants for its projects
//! reader --take----> lender           the lender stores a copy for the reader, which shares the version's files
//! reader --read----> lender           before a submission or a download; names the user
//! reader --poll----> lender           every 10 s; once a share has ended, the reader deletes its copies and caches
//! ```
//!
//! The lender enforces the end and the residency for its own copy. For what has left it, it relies on the reader.

mod borrowing;
mod lending;

pub(crate) use borrowing::POLL_INTERVAL;

use crate::Datasets;
use crate::rows::{Content, VersionKey};
use cpi::ids::{MemberId, TaskId};
use node_mesh::Endpoint;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The open shares for the caller's projects.
const OFFERS: Endpoint<(), Vec<ShareGrant>> = Endpoint::new("datasets.offers").bytes_max(1 << 10, 2 << 20);
/// Returns the signed grant, in Base64.
const TAKE: Endpoint<Take, String> = Endpoint::new("datasets.take").timeout(Duration::from_secs(20));
/// Records that a user reads the caller's version with this id. Returns when its share ends, or `None` if it has ended.
const READ: Endpoint<(TaskId, String), Option<u64>> = Endpoint::new("datasets.read");
/// Like [`READ`] for several versions, without a read.
const POLL: Endpoint<Vec<TaskId>, Vec<Option<u64>>> = Endpoint::new("datasets.poll");

/// At the lender, in the version. It stays after its end, as the record of who has read.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Share {
    pub reader: MemberId,
    pub project: String,
    /// In Unix ms.
    pub ends_ms: u64,
    pub is_revoked: bool,
    pub shared_by: String,
    /// The id of the reader's version, once it has accepted.
    pub copy: Option<TaskId>,
    pub reads: Vec<Read>,
    pub sent_to: Vec<MemberId>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Read {
    pub user: String,
    pub first_ms: u64,
    pub last_ms: u64,
}

/// All that the reader learns. It has nothing of the task that wrote the version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ShareGrant {
    pub lender: MemberId,
    pub dataset: VersionKey,
    pub reader: MemberId,
    pub project: String,
    pub content: Content,
    pub files: Option<u64>,
    pub residency: Vec<String>,
    pub ends_ms: u64,
    pub shared_by: String,
}

/// At the reader, in its version.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Loan {
    /// With the end that the lender last reported.
    pub grant: ShareGrant,
    /// The envelope in which it came, in Base64.
    pub signed: String,
    /// The version then stays listed, so that its name does not fall back to an older one.
    pub is_ended: bool,
}

#[derive(Debug, Serialize, Deserialize)]
struct Take {
    dataset: VersionKey,
    project: String,
    /// For the reader's version.
    id: TaskId,
}

impl Datasets {
    pub(crate) fn serve_shares(self: &Arc<Self>) {
        let mesh = &self.parts.mesh;
        mesh.serve(OFFERS, self.clone(), |this, from, ()| async move { this.grants_for(from).map_err(|it| it.detail) });
        mesh.serve(TAKE, self.clone(), |this, from, take| async move {
            this.lend(from, take).await.map_err(|error| error.detail)
        });
        mesh.serve(READ, self.clone(), |this, from, (id, user): (TaskId, String)| async move {
            this.note_read(from, id, &user).await.map_err(|reason| reason.detail)
        });
        mesh.serve(POLL, self.clone(), |this, from, ids: Vec<TaskId>| async move {
            let ends = ids.into_iter().map(|id| Ok(this.open_share(from, id)?.map(|(_, share)| share.ends_ms)));
            ends.collect::<Result<_, cpi::reason::Reason>>().map_err(|reason| reason.detail)
        });
    }
}

#[cfg(test)]
golden::calls!(OFFERS, TAKE, READ, POLL);
