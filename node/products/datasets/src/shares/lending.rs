//! The owner's side of a share.

use super::{Read, Share, ShareGrant, Take};
use crate::catalogue::{Entry, reference};
use crate::protocol::Grant;
use crate::rows::{COPIES, StoredCopy, VERSIONS, Version, VersionKey};
use crate::{Datasets, failed};
use consensus_base::envelope::{Envelope, StatementKind};
use consensus_base::time::Timestamp;
use consensus_billing::rental::RentalPeriod;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::residency::admits;
use data_encoding::BASE64;
use node_api::dataset_shares::{ShareRead, ShareState, ShareView};
use node_api::problem::{ApiError, Code};
use node_api::time::{now_ms, rfc3339};

/// For one version.
const SHARES_MAX: usize = 64;
/// For one share. The user who has not read for longest makes room.
const READERS_MAX: usize = 100;
const USER_CHARS_MAX: usize = 128;
/// For one region.
const OFFERS_MAX: usize = 2000;

impl Version {
    fn share_with(&mut self, reader: MemberId, project: &str) -> Option<&mut Share> {
        self.shares.iter_mut().find(|share| share.reader == reader && share.project == project)
    }

    fn share_of_copy(&mut self, reader: MemberId, id: TaskId) -> Option<&mut Share> {
        self.shares.iter_mut().find(|share| share.reader == reader && share.copy == Some(id))
    }
}

impl Datasets {
    /// Refuses a region that may not have the files of a shared version.
    fn check_recipient(&self, (key, version): &Entry, member: MemberId) -> Result<(), ApiError> {
        self.check_admits(&reference(key), version, member)?;
        if member == self.me { Ok(()) } else { self.policy(&key.0)?.check_storage(member) }
    }

    /// A hold after a restore only delays transfers, and so does not end a share.
    fn is_open(&self, key: &VersionKey, share: &Share) -> Result<bool, Reason> {
        let is_current = !share.is_revoked && now_ms() < share.ends_ms;
        Ok(is_current && self.policy(&key.0)?.allows_storage(share.reader))
    }

    /// Adds a share, or gives an existing one a new end.
    pub(crate) async fn share(
        &self,
        entry: &Entry,
        (reader, project): (MemberId, &str),
        ends_ms: u64,
        user: &str,
    ) -> Result<(), ApiError> {
        let (key, version) = entry;
        let refused = |why: &str| ApiError::new(Code::Refused, format!("{} cannot be shared: {why}", reference(key)));
        if version.content.is_none() {
            return Err(refused("it is a folder of the site, and never leaves it"));
        }
        if version.loan.is_some() {
            return Err(refused("it belongs to another region's project"));
        }
        if !version.classifications.is_empty() {
            let error = refused("it is classified, and another region decides by itself who is cleared");
            return Err(error.hint("`causeway data declassify` lifts a classification."));
        }
        if reader == self.me {
            return Err(refused("the project is in this region").hint("Give its users a role in this project."));
        }
        self.check_recipient(entry, reader)?;

        if !version.stored_in.contains(&self.me) {
            self.place_order(entry, self.me, None, Some(user)).await?;
        }

        let mut is_full = false;
        let updated = self.update(key, |version, _| {
            if let Some(share) = version.share_with(reader, project) {
                share.ends_ms = ends_ms;
                share.is_revoked = false;
                share.shared_by = user.to_owned();
            } else if version.shares.len() < SHARES_MAX {
                version.shares.push(Share {
                    reader,
                    project: project.to_owned(),
                    ends_ms,
                    is_revoked: false,
                    shared_by: user.to_owned(),
                    copy: None,
                    reads: Vec::new(),
                    sent_to: Vec::new(),
                });
            } else {
                is_full = true;
            }
        });
        updated.await?;
        if is_full { Err(refused(&format!("it has {SHARES_MAX} shares, which is the limit"))) } else { Ok(()) }
    }

    /// Returns false if the version has no such share.
    pub(crate) async fn revoke(&self, key: &VersionKey, reader: MemberId, project: &str) -> Result<bool, Reason> {
        let mut revoked = None;
        let updated = self.update(key, |version, _| {
            if let Some(share) = version.share_with(reader, project) {
                share.ends_ms = share.ends_ms.min(now_ms());
                share.is_revoked = true;
                revoked = Some(share.copy.take());
            }
        });
        updated.await?;

        if let Some(id) = revoked.flatten() {
            self.drop_lent(reader, id, false).await?;
        }
        Ok(revoked.is_some())
    }

    /// Deletes the copy that this region stores for a reader, and ends the transfers' permissions with it.
    pub(crate) async fn drop_lent(&self, reader: MemberId, id: TaskId, is_purge: bool) -> Result<(), Reason> {
        match self.copy(reader, id)?.filter(|copy| copy.lent_from.is_some()) {
            Some(copy) => self.drop_copy_with(reader, id, copy.content, is_purge).await,
            None => Ok(()),
        }
    }

    /// Deletes the copies whose shares have ended in another way than by a revocation.
    pub(crate) async fn drop_ended_loans(&self) -> Result<(), Reason> {
        let mut lent = Vec::new();
        for row in COPIES.rows(self.records()) {
            let (key, copy) = row.map_err(failed)?;
            lent.extend(copy.lent_from.map(|_| key));
        }

        for (reader, id) in lent {
            if self.open_share(reader, id)?.is_none() {
                self.drop_lent(reader, id, false).await?;
            }
        }
        Ok(())
    }

    /// `None` if the reader's region may not have the version.
    fn grant_of(&self, (key, version): &Entry, share: &Share) -> Result<Option<ShareGrant>, Reason> {
        let members = self.parts.members.load();
        let Some((content, known)) = version.content.zip(members.get(&share.reader)) else { return Ok(None) };
        if !admits(&version.residency, share.reader, &known.place.country, &known.place.city) {
            return Ok(None);
        }

        // The reader's tasks know nothing of this project's policy, so they stay in the one region that it has allowed.
        let policy = self.policy(&key.0)?;
        let is_confined = members.keys().any(|member| !policy.allows_storage(*member));

        Ok(Some(ShareGrant {
            lender: self.me,
            dataset: key.clone(),
            reader: share.reader,
            project: share.project.clone(),
            content,
            files: version.files,
            residency: if is_confined { vec![format!("@{}", share.reader)] } else { version.residency.clone() },
            ends_ms: share.ends_ms,
            shared_by: share.shared_by.clone(),
        }))
    }

    pub(super) fn grants_for(&self, reader: MemberId) -> Result<Vec<ShareGrant>, Reason> {
        let mut grants = Vec::new();
        for row in VERSIONS.rows(self.records()) {
            let entry = row.map_err(failed)?;
            for share in entry.1.shares.iter().filter(|share| share.reader == reader) {
                if grants.len() < OFFERS_MAX && self.is_open(&entry.0, share)? {
                    grants.extend(self.grant_of(&entry, share)?);
                }
            }
        }
        Ok(grants)
    }

    /// The lowest price above zero among this region's pools.
    async fn price_of_sending(&self, reader: MemberId, size_bytes: u64) -> Result<Option<RentalPeriod>, Reason> {
        let pools: Vec<String> = self.parts.backends.pools().iter().map(|pool| pool.name.to_string()).collect();
        let mut prices = Vec::new();
        for pool in pools {
            prices.extend(self.egress_price(reader, &pool, size_bytes).await?);
        }
        Ok(prices.into_iter().min_by_key(|period| period.egress_gib_micro))
    }

    /// Stores a copy for `reader`, in place of any earlier one of the same share. Returns the signed grant.
    pub(super) async fn lend(&self, reader: MemberId, Take { dataset, project, id }: Take) -> Result<String, ApiError> {
        let ended = || ApiError::new(Code::Refused, "the share has ended");
        let mut version = VERSIONS.get(self.records(), &dataset).map_err(failed)?.ok_or_else(ended)?;
        let share = version.share_with(reader, &project).cloned().ok_or_else(ended)?;
        if !self.is_open(&dataset, &share)? || self.copy(reader, id)?.is_some() {
            return Err(ended());
        }

        let entry = (dataset, version);
        self.check_recipient(&entry, reader)?;
        let grant = self.grant_of(&entry, &share)?.ok_or_else(ended)?;

        let mut copy = StoredCopy::new(grant.content, format!("data:{}", reference(&entry.0)), None);
        copy.lent_from = Some(entry.0.clone());
        copy.egress = self.price_of_sending(reader, grant.content.size_bytes).await?;

        // The share names the copy first, or the upkeep would delete that.
        let updated = self.update(&entry.0, |version, _| {
            if let Some(share) = version.share_with(reader, &project) {
                share.copy = Some(id);
            }
        });
        updated.await?;

        if !self.add_copy(reader, id, copy).await? {
            self.copy_home(&entry).await?;
            return Err(ApiError::new(Code::Busy, "its region is fetching its own copy first; try again later"));
        }

        let body = serde_json::to_vec(&grant).expect("a grant has only plain fields");
        let signed =
            Envelope::seal(StatementKind::DatasetGrant, self.parts.federation, &self.parts.signing_key, 0, body);
        Ok(BASE64.encode(&signed.to_bytes()))
    }

    /// The version and the share behind the copy that `reader` knows as `id`, unless that has ended.
    pub(super) fn open_share(&self, reader: MemberId, id: TaskId) -> Result<Option<(Entry, Share)>, Reason> {
        let Some(key) = self.copy(reader, id)?.and_then(|copy| copy.lent_from) else { return Ok(None) };
        let Some(mut version) = VERSIONS.get(self.records(), &key).map_err(failed)? else { return Ok(None) };
        let Some(share) = version.share_of_copy(reader, id).cloned() else { return Ok(None) };
        Ok(self.is_open(&key, &share)?.then_some(((key, version), share)))
    }

    pub(super) async fn note_read(&self, reader: MemberId, id: TaskId, user: &str) -> Result<Option<u64>, Reason> {
        let Some(((key, _), share)) = self.open_share(reader, id)? else { return Ok(None) };
        let user: String = user.chars().filter(|it| !it.is_control()).take(USER_CHARS_MAX).collect();

        let updated = self.update(&key, |version, _| {
            let Some(Share { reads, .. }) = version.share_of_copy(reader, id) else { return };
            let earlier = reads.iter().position(|read| read.user == user).map(|at| reads.remove(at));
            let last_ms = now_ms();

            reads.insert(0, Read { user, first_ms: earlier.map_or(last_ms, |read| read.first_ms), last_ms });
            reads.truncate(READERS_MAX);
        });
        updated.await?;
        Ok(Some(share.ends_ms))
    }

    /// Decides whether the region that `reader` names in `grant` may fetch a lent copy, and records that it may. Returns
    /// false if the share has ended. The caller must not hold the lock of the copies.
    pub(crate) async fn admit_to_lent(&self, reader: MemberId, grant: &Grant) -> Result<bool, Reason> {
        let Some(copy) = self.copy(reader, grant.id)?.filter(|copy| copy.lent_from.is_some()) else { return Ok(true) };
        let Some((entry, share)) = self.open_share(reader, grant.id)? else { return Ok(false) };

        let refusal = |why: String| Reason::new(ReasonCode::NotPermitted, why);
        self.check_recipient(&entry, grant.reader).map_err(|error| refusal(error.detail))?;
        if copy.egress.is_some_and(|quote| quote.sent_bytes.is_none() && grant.egress != Some(quote.number)) {
            return Err(refusal("the transfer has not been bought".to_owned()));
        }

        if !share.sent_to.contains(&grant.reader) {
            let updated = self.update(&entry.0, |version, _| {
                if let Some(share) = version.share_of_copy(reader, grant.id)
                    && !share.sent_to.contains(&grant.reader)
                {
                    share.sent_to.push(grant.reader);
                }
            });
            updated.await?;
        }
        Ok(true)
    }

    pub(crate) fn share_view(&self, key: &VersionKey, share: &Share) -> Result<ShareView, Reason> {
        let is_accepted = share.copy.map(|id| self.copy(share.reader, id)).transpose()?.flatten().is_some();
        let state = match self.is_open(key, share)? {
            false => ShareState::Ended,
            true if is_accepted => ShareState::Accepted,
            true => ShareState::Offered,
        };

        let read_view = |read: &Read| ShareRead {
            user: read.user.clone(),
            first_at: rfc3339(Timestamp(read.first_ms)),
            last_at: rfc3339(Timestamp(read.last_ms)),
        };
        Ok(ShareView {
            reader: format!("{}/{}", self.region(share.reader), share.project),
            state,
            ends_at: rfc3339(Timestamp(share.ends_ms)),
            shared_by: share.shared_by.clone(),
            read_by: share.reads.iter().map(read_view).collect(),
            sent_to: share.sent_to.iter().map(|member| self.region(*member)).collect(),
        })
    }
}
