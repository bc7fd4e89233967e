//! The reader's side of a share.

use super::{Loan, OFFERS, POLL, READ, ShareGrant, TAKE, Take};
use crate::catalogue::{Entry, reference};
use crate::rows::{DEFAULT_COPIES, DROPS, ORDERS, VERSIONS, Version, VersionKey};
use crate::{Datasets, failed, random_id};
use adapter_contract::sync::lock;
use consensus_base::envelope::{Envelope, StatementKind};
use consensus_base::time::Timestamp;
use consensus_store::RecordBatch;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::DatasetRef;
use data_encoding::BASE64;
use futures::future::join_all;
use node_api::access::Owner;
use node_api::dataset_shares::{DatasetOfferList, DatasetOfferView, OfferAcceptance};
use node_api::problem::{ApiError, Code, FieldError};
use node_api::time::{now_ms, rfc3339};
use node_mesh::CallError;
use node_storage::{Table, tables};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The versions whose loans have not ended, by lender and version id.
const LOANS: Table<(MemberId, TaskId), VersionKey> = Table::versioned::<1>(tables::DATASET_STATE).under(b"l");

pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(10);
const POLLED_AT_ONCE: usize = 100;
/// A user's further reads within this time are not confirmed again.
const CONFIRMED_FOR: Duration = Duration::from_secs(5);

fn conflict(detail: String) -> ApiError {
    ApiError::new(Code::Conflict, detail)
}

fn is_loan_of(((project, _), version): &Entry, grant: &ShareGrant) -> bool {
    *project == grant.project && version.loan.as_ref().is_some_and(|loan| loan.grant.dataset == grant.dataset)
}

impl Datasets {
    fn source_of(&self, grant: &ShareGrant) -> String {
        format!("{}/{}/{}", self.region(grant.lender), grant.dataset.0, reference(&grant.dataset))
    }

    pub(crate) fn offer_view(&self, grant: &ShareGrant) -> DatasetOfferView {
        DatasetOfferView {
            source: self.source_of(grant),
            size_bytes: grant.content.size_bytes,
            residency: grant.residency.clone(),
            ends_at: rfc3339(Timestamp(grant.ends_ms)),
            shared_by: grant.shared_by.clone(),
            accepted_as: None,
            grant: None,
        }
    }

    /// The request names no project, so a region learns nothing of those that it shares nothing with.
    async fn offers_of(&self, lender: MemberId, project: &str) -> Result<Vec<ShareGrant>, CallError> {
        let mut grants = self.parts.mesh.call(OFFERS, lender, &()).await?;
        grants.retain(|grant| grant.lender == lender && grant.reader == self.me && grant.project == project);
        Ok(grants)
    }

    pub(crate) async fn offers_to(&self, project: &str) -> Result<DatasetOfferList, Reason> {
        let mut members: Vec<MemberId> = self.parts.members.load().keys().copied().collect();
        members.retain(|member| *member != self.me);
        let calls: Vec<_> = members.iter().map(|member| self.offers_of(*member, project)).collect();

        let mut list = DatasetOfferList::default();
        for (member, grants) in members.iter().zip(join_all(calls).await) {
            let Ok(grants) = grants else {
                list.unreachable.push(self.region(*member));
                continue;
            };

            let loans = self.loans_from(*member)?;
            for grant in grants {
                let accepted_as = loans.iter().find(|entry| is_loan_of(entry, &grant)).map(|(key, _)| reference(key));
                list.items.push(DatasetOfferView { accepted_as, ..self.offer_view(&grant) });
            }
        }
        Ok(list)
    }

    async fn find_offer(&self, project: &str, source: &str) -> Result<ShareGrant, ApiError> {
        let hint = "`causeway data accept` lists the offers.";
        let malformed = |why: String| ApiError::field(FieldError::new("source", why)).hint(hint);
        let &[region, owner, dataset] = source.split('/').collect::<Vec<_>>().as_slice() else {
            return Err(malformed("expected REGION/PROJECT/NAME@VERSION".to_owned()));
        };
        let dataset: DatasetRef = dataset.parse().map_err(malformed)?;

        let offers = self.offers_of(self.member(region)?, project).await;
        let mut offers =
            offers.map_err(|error| ApiError::new(Code::Unavailable, format!("{region} did not respond: {error}")))?;
        offers.retain(|ShareGrant { dataset: (project, (name, number)), .. }| {
            project == owner && *name == dataset.name && dataset.version.is_none_or(|wanted| wanted == *number)
        });

        let missing = || ApiError::not_found(format!("offer of {source} to project {project}")).hint(hint);
        offers.into_iter().max_by_key(|grant| grant.dataset.1.1).ok_or_else(missing)
    }

    /// `None` unless `lender` has signed it.
    fn verified(&self, lender: MemberId, signed: &str) -> Option<ShareGrant> {
        let bytes = BASE64.decode(signed.as_bytes()).ok()?;
        let envelope = Envelope::open(&bytes, StatementKind::DatasetGrant, &self.parts.federation).ok()?;
        serde_json::from_slice(&envelope.body).ok().filter(|_| self.parts.members.may_sign(lender, &envelope.key))
    }

    /// Adds an offered version to the owner's project. Repeating it returns the same version.
    pub(crate) async fn accept_offer(&self, owner: Owner<'_>, request: &OfferAcceptance) -> Result<Entry, ApiError> {
        let offer = self.find_offer(owner.project, &request.source).await?;
        let name = request.name.as_ref().unwrap_or(&offer.dataset.1.0);
        let dataset = name.parse().ok().filter(|dataset: &DatasetRef| dataset.version.is_none());
        let dataset = dataset.ok_or_else(|| ApiError::field(FieldError::new("name", "expected a dataset's name")))?;

        let _accepting = self.accepting_lock.lock().await;
        self.poll_lender(offer.lender).await?;
        if let Some(entry) = self.loans_from(offer.lender)?.into_iter().find(|entry| is_loan_of(entry, &offer)) {
            let is_repeated = request.name.is_none() || entry.0.1.0 == dataset.name;
            let taken = conflict(format!("it is accepted already, as {}", reference(&entry.0)));
            return if is_repeated { Ok(entry) } else { Err(taken) };
        }
        if request.name.is_none() {
            self.check_name_is_free(owner.project, &dataset, &offer)?;
        }

        let mut version = Version::new(random_id(), Some(offer.content), owner.user);
        version.residency.clone_from(&offer.residency);
        self.check_admits(&request.source, &version, self.me)?;

        let take = Take { dataset: offer.dataset.clone(), project: owner.project.to_owned(), id: version.id };
        let signed = self.parts.mesh.call(TAKE, offer.lender, &take).await;
        let signed = signed.map_err(|error| conflict(format!("{} cannot be accepted: {error}", request.source)))?;
        if self.verified(offer.lender, &signed).as_ref() != Some(&offer) {
            return Err(conflict("the signed grant is not the offered one; try again".to_owned()));
        }

        version.files = offer.files;
        version.stored_in = vec![offer.lender];
        version.copies = 1;
        version.next_copies = Some(DEFAULT_COPIES);

        let _lock = self.catalogue_lock.lock().await;
        self.skip_to(owner.project, &dataset.name, Some(offer.dataset.1.1)).await?;

        let lender = offer.lender;
        version.loan = Some(Loan { grant: offer, signed, is_ended: false });
        let mut batch = RecordBatch::default();
        let key = self.append(&mut batch, owner.project, &dataset.name, &version)?;
        LOANS.put(&mut batch, &(lender, version.id), &key);

        self.records().commit(batch).await.map_err(failed)?;
        Ok((key, version))
    }

    /// An accepted version becomes what its name means, so it may follow only earlier versions of the same dataset.
    fn check_name_is_free(&self, project: &str, dataset: &DatasetRef, offer: &ShareGrant) -> Result<(), ApiError> {
        let Some((_, latest)) = self.versions(project, dataset)?.pop() else { return Ok(()) };
        let (owner, (name, number)) = &offer.dataset;

        let is_earlier = latest.loan.is_some_and(|Loan { grant, .. }| {
            let (earlier_owner, (earlier_name, earlier_number)) = &grant.dataset;
            grant.lender == offer.lender && earlier_owner == owner && earlier_name == name && earlier_number <= number
        });
        if is_earlier {
            return Ok(());
        }

        let error = conflict(format!("project {project} has other or newer data under the name {dataset}"));
        Err(error.hint("Give it a name with --as."))
    }

    fn ended(&self, key: &VersionKey, loan: &Loan) -> Reason {
        let why = format!("{} is no longer shared: it was {}", reference(key), self.source_of(&loan.grant));
        Reason::new(ReasonCode::NotPermitted, why)
    }

    /// Refuses a version whose share is known to have ended.
    pub(crate) fn check_loan(&self, key: &VersionKey, version: &Version) -> Result<(), Reason> {
        match &version.loan {
            Some(loan) if loan.is_ended || now_ms() >= loan.grant.ends_ms => Err(self.ended(key, loan)),
            _ => Ok(()),
        }
    }

    /// Has the lender, if there is one, confirm and record a read by `user`. The share must last until `needed_until_ms`.
    pub(crate) async fn confirm_read(&self, entry: &Entry, user: &str, needed_until_ms: u64) -> Result<(), Reason> {
        let (key, version) = entry;
        let Some(loan) = &version.loan else { return Ok(()) };
        if loan.is_ended {
            return Err(self.ended(key, loan));
        }

        let read = (version.id, user.to_owned());
        let is_confirmed = {
            let mut confirmed = lock(&self.confirmed_reads);
            confirmed.retain(|_, at| at.elapsed() < CONFIRMED_FOR);
            confirmed.contains_key(&read)
        };
        if is_confirmed && needed_until_ms.max(now_ms()) < loan.grant.ends_ms {
            return Ok(());
        }

        let lender = loan.grant.lender;
        let ends_ms = self.parts.mesh.call(READ, lender, &read).await.map_err(|error| {
            let why = format!("{} must confirm that {} is still shared: {error}", self.region(lender), reference(key));
            Reason::new(ReasonCode::PeerUnreachable, why)
        })?;
        self.note_end(entry, ends_ms).await?;

        let ends_ms = ends_ms.ok_or_else(|| self.ended(key, loan))?;
        if ends_ms < needed_until_ms {
            let why = format!(
                "the share of {} ends at {}, and the task could not continue from a checkpoint after that; \
                ask its owner to extend it, or shorten the task's time",
                reference(key),
                rfc3339(Timestamp(ends_ms))
            );
            return Err(Reason::new(ReasonCode::NotPermitted, why));
        }

        lock(&self.confirmed_reads).insert(read, Instant::now());
        Ok(())
    }

    /// Records what the lender has reported. `None` deletes the files in all regions that have got them for this one.
    async fn note_end(&self, (key, version): &Entry, ends_ms: Option<u64>) -> Result<(), Reason> {
        if version.loan.as_ref().map(|loan| loan.grant.ends_ms) == ends_ms {
            return Ok(());
        }

        let updated = self.update(key, |version, batch| {
            let regions = version.regions();
            let Some(loan) = &mut version.loan else { return };
            if let Some(ends_ms) = ends_ms {
                loan.grant.ends_ms = ends_ms;
                return;
            }

            loan.is_ended = true;
            loan.grant.ends_ms = loan.grant.ends_ms.min(now_ms());
            LOANS.delete(batch, &(loan.grant.lender, version.id));
            ORDERS.delete_within(batch, &version.id);
            for member in regions.into_iter().chain([self.me]) {
                DROPS.put(batch, &(member, version.id), &loan.grant.content);
            }

            version.stored_in.clear();
            version.lost_in.clear();
        });
        updated.await.map(drop)
    }

    fn loans_from(&self, lender: MemberId) -> Result<Vec<Entry>, Reason> {
        let mut entries = Vec::new();
        for key in LOANS.rows(self.records()).within(&lender).values() {
            let key = key.map_err(failed)?;
            entries.extend(VERSIONS.get(self.records(), &key).map_err(failed)?.map(|version| (key, version)));
        }
        Ok(entries)
    }

    /// Adds to `batch` that a version is deleted.
    pub(crate) fn forget_loan(batch: &mut RecordBatch, version: &Version) {
        if let Some(loan) = &version.loan {
            LOANS.delete(batch, &(loan.grant.lender, version.id));
        }
    }

    async fn poll_lender(&self, lender: MemberId) -> Result<(), Reason> {
        for entries in self.loans_from(lender)?.chunks(POLLED_AT_ONCE) {
            let ids: Vec<TaskId> = entries.iter().map(|(_, version)| version.id).collect();
            let ends = match self.parts.mesh.call(POLL, lender, &ids).await {
                Ok(ends) => ends,
                Err(_) if self.has_left(lender) => vec![None; ids.len()],
                Err(_) => {
                    // It may have extended a share, but that is not known.
                    let ends = entries.iter().map(|(_, version)| version.loan.as_ref().map(|loan| loan.grant.ends_ms));
                    ends.map(|ends_ms| ends_ms.filter(|ends_ms| now_ms() < *ends_ms)).collect()
                }
            };

            for (entry, ends_ms) in entries.iter().zip(ends) {
                self.note_end(entry, ends_ms).await?;
            }
        }
        Ok(())
    }

    pub(crate) async fn poll_lenders(&self) -> Result<(), Reason> {
        let mut polls = BTreeMap::new();
        for key in LOANS.rows(self.records()).keys() {
            let (lender, _) = key.map_err(failed)?;
            polls.entry(lender).or_insert_with(|| self.poll_lender(lender));
        }
        join_all(polls.into_values()).await.into_iter().collect()
    }
}

node_storage::stored_tables!(json: LOANS);
