//! The calls between a dataset's home and other regions. A region acts only on the versions of the caller, so a version's
//! id needs no secrecy.

use crate::Datasets;
use crate::rows::{Content, EncryptedCopy, Encryption};
use consensus_billing::rental::RentalPeriod;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use cpi::reason::Reason;
use node_artifacts::SealKey;
use node_mesh::Endpoint;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// For calls that write to disk.
const SLOW: Duration = Duration::from_secs(30);

/// At the home: lets the caller read a dataset of a task.
pub(crate) const OPEN: Endpoint<Open, Opened> = Endpoint::new("datasets.open").timeout(Duration::from_secs(60));
/// At the home: whether it may still claim the outputs of a task.
pub(crate) const AWAITED: Endpoint<TaskId, bool> = Endpoint::new("datasets.awaited");
/// Lets a region fetch a stored copy. The response is false if the copy is gone.
pub(crate) const GRANT: Endpoint<Grant, bool> = Endpoint::new("datasets.grant").timeout(SLOW);
/// Like [`GRANT`], for a region that gets only ciphertext. Repeat it until that is offered.
pub(crate) const SEAL: Endpoint<Seal, SealStatus> = Endpoint::new("datasets.seal").timeout(SLOW);
/// Starts storing a copy, or returns how far that is.
pub(crate) const KEEP: Endpoint<Keep, CopyStatus> = Endpoint::new("datasets.keep").timeout(SLOW);
/// The state of the copies with these ids. The region stops charging for those that are not whole.
pub(crate) const CHECK: Endpoint<Vec<TaskId>, Vec<CopyHealth>> = Endpoint::new("datasets.check").timeout(SLOW);
/// Makes a kept output a lasting copy. The response is `None` if the run left no such output.
pub(crate) const CLAIM: Endpoint<TaskId, Option<Content>> = Endpoint::new("datasets.claim").timeout(SLOW);
/// Deletes a stored copy and evicts the cached one.
pub(crate) const DROP: Endpoint<(TaskId, Content), ()> = Endpoint::new("datasets.drop").timeout(SLOW);
/// What a copy of this size would cost.
pub(crate) const PRICE: Endpoint<u64, RentalPeriod> = Endpoint::new("datasets.price");
/// Begins the charge for a stored copy, or returns its state.
pub(crate) const RENT: Endpoint<Rent, Option<RentalPeriod>> = Endpoint::new("datasets.rent").timeout(SLOW);
/// Like [`DROP`], with the ms that have passed since the deletion was made. They are not charged.
pub(crate) const LATE_DROP: Endpoint<(TaskId, Content, u64), ()> = Endpoint::new("datasets.late_drop").timeout(SLOW);
/// The quote for the next [`GRANT`] of a copy to another region. `None` if that is free, or already bought.
pub(crate) const EGRESS: Endpoint<TaskId, Option<RentalPeriod>> = Endpoint::new("datasets.egress");
/// The quote that an output of this pool and size would get.
pub(crate) const EGRESS_PRICE: Endpoint<(String, u64), Option<RentalPeriod>> = Endpoint::new("datasets.egress_price");
/// At a source: the reader with this ticket has the whole dataset, so the transfer can be charged.
pub(crate) const FETCHED: Endpoint<TaskId, ()> = Endpoint::new("datasets.fetched");
/// Whether a dataset with this manifest is in the region's cache.
pub(crate) const CACHED: Endpoint<ContentDigest, bool> =
    Endpoint::new("datasets.cached").timeout(Duration::from_secs(2));

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Open {
    pub task: TaskId,
    /// The region that holds the run's lease. It is not the home after an adoption.
    pub origin: MemberId,
    /// The input's `from`.
    pub dataset: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Opened {
    Granted(Access),
    /// A folder of the site, and the pools that see it.
    Site(String, Vec<String>),
    /// Only an encrypted copy is left, and the home is restoring it.
    Restoring(String),
    /// Final. An error of the call is not.
    Refused(String),
}

/// Where a region can fetch a version.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Access {
    pub content: Content,
    /// The id under which the sources have pinned it for that region.
    pub ticket: TaskId,
    pub sources: Vec<MemberId>,
    /// The reader may reuse the chunks that it has of this project of the home. Another region gets a pseudonym.
    pub project: String,
    /// What the sources have in place of `content`. Only the home gets this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encrypted: Option<EncryptedCopy>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Seal {
    pub grant: Grant,
    pub key: SealKey,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum SealStatus {
    Running,
    /// The folder of the parts.
    Offered(Content),
    Gone,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Grant {
    pub id: TaskId,
    pub reader: MemberId,
    /// The number of the quote for egress that the home has just bought, or 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub egress: Option<u32>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Rent {
    pub id: TaskId,
    pub version: TaskId,
    /// A rental that has had a period never begins again.
    pub is_new: bool,
    /// The pseudonym of the version's project, whose copies pay once for the chunks that they share.
    #[serde(default)]
    pub project: String,
    /// Whether another region stores the version too.
    #[serde(default)]
    pub has_other_copy: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Keep {
    pub id: TaskId,
    pub label: String,
    /// Only in a home's call to itself.
    pub project: Option<String>,
    pub access: Access,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<Encryption>,
    /// The copy is refused unless its rent is known, and at most this many millionths per hour.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hour_micro_max: Option<u64>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum CopyStatus {
    Complete,
    /// The bytes so far.
    Fetching(u64),
    /// It is tried again.
    Waiting(String),
    Failed(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum CopyHealth {
    Whole,
    /// The region means to store it, but lacks a part.
    Damaged,
    /// The region has deleted it, probably at its operator's request.
    Absent,
    /// The region has no record of it or of its rent, as after a lost disk.
    Forgotten,
}

/// The id under which a region that stores version `id` pins it for `reader`. That region computes it, so that a home
/// cannot name the pin of a task.
pub(crate) fn ticket(home: MemberId, id: TaskId, reader: MemberId) -> TaskId {
    crate::id_of(&format!("dataset ticket {home} {id} {reader}"))
}

/// The key of a dataset in a region's cache. With the home in it, a digest gives no access to another's dataset.
pub(crate) fn cache_key(home: MemberId, digest: &ContentDigest) -> ContentDigest {
    ContentDigest::of(format!("dataset {home} {digest}").as_bytes())
}

fn text(reason: Reason) -> String {
    reason.detail
}

impl Datasets {
    pub(crate) fn serve_peers(self: &Arc<Self>) {
        let mesh = &self.parts.mesh;
        mesh.serve(OPEN, self.clone(), |this, from, open| async move { this.open_for(from, open).await.map_err(text) });
        mesh.serve(AWAITED, self.clone(), |this, _, task| async move { this.awaits(task).map_err(text) });
        mesh.serve(GRANT, self.clone(), |this, from, grant| async move { this.grant(from, grant).await.map_err(text) });
        mesh.serve(SEAL, self.clone(), |this, from, seal| async move { this.seal(from, seal).await.map_err(text) });
        mesh.serve(KEEP, self.clone(), |this, from, keep| async move { this.keep(from, keep).await.map_err(text) });
        mesh.serve(CHECK, self.clone(), |this, from, ids| async move { this.check(from, ids).await.map_err(text) });
        mesh.serve(CLAIM, self.clone(), |this, from, id| async move { this.claim(from, id).await.map_err(text) });
        mesh.serve(DROP, self.clone(), |this, from, (id, content): (TaskId, Content)| async move {
            this.drop_copy(from, id, content).await.map_err(text)
        });
        mesh.serve(PRICE, self.clone(), |this, from, size| async move { this.price(from, size).await.map_err(text) });
        mesh.serve(RENT, self.clone(), |this, from, rent| async move { this.sell(from, rent).await.map_err(text) });
        mesh.serve(LATE_DROP, self.clone(), |this, from, (id, content, age_ms): (TaskId, Content, u64)| async move {
            this.drop_late(from, id, content, age_ms, false).await.map_err(text)
        });
        mesh.serve(EGRESS, self.clone(), |this, from, id| async move { this.due_egress(from, id).await.map_err(text) });
        mesh.serve(CACHED, self.clone(), |this, from, digest| async move {
            Ok(this.parts.cache.contains(&cache_key(from, &digest)))
        });
    }
}

#[cfg(test)]
golden::calls!(
    OPEN,
    AWAITED,
    GRANT,
    SEAL,
    KEEP,
    CHECK,
    CLAIM,
    DROP,
    PRICE,
    RENT,
    LATE_DROP,
    EGRESS,
    CACHED,
    EGRESS_PRICE,
    FETCHED
);
