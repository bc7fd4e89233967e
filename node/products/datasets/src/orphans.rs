//! After a restore, compares the catalogue with the recovered tasks, and with the copies that other regions keep for it.
//!
//! The outputs of a task still become its datasets. Any other unknown copy may be the only one, so it is adopted.

use crate::catalogue::reference;
use crate::keepers::Note;
use crate::outputs::output_id;
use crate::protocol::CLAIM;
use crate::rows::{COPIES, DROPS, NUMBERS, ORDERS, PURCHASES, VERSIONS, Version, VersionKey, WRITERS};
use crate::{Datasets, failed};
use consensus_core::negotiation::recovery::UNVERIFIED_OWNER;
use consensus_core::negotiation::{TaskRecord, read_document};
use consensus_store::RecordBatch;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::Reason;
use cpi::task::job::{DatasetRef, JobFeatures};
use node_api::backups::RESTORED_PROJECT;
use node_api::datasets::{DatasetRecoveryView, KeylessCopies, RecoveredDataset};
use node_api::problem::ApiError;
use node_artifacts::SealKey;
use node_mesh::Endpoint;
use node_storage::restore::Restore;
use node_storage::{Table, restore, tables};
use node_telemetry::background;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The time of the last restore after which the comparison was completed.
const RECONCILED: Table<(), u64> = Table::plain(tables::DATASET_STATE).under(b"z");

/// A page of the copies that the region stores for the caller, after the given one.
const INVENTORY: Endpoint<Option<TaskId>, Vec<ListedCopy>> =
    Endpoint::new("datasets.inventory").bytes_max(1 << 10, 1 << 20);
const PAGE_COPIES: usize = 500;
const PAGES_MAX: usize = 40;
/// Tasks that ended up to this long before the backup count too, because clocks differ.
const OVERLAP_MS: u64 = 3_600_000;

#[derive(Serialize, Deserialize)]
struct ListedCopy {
    id: TaskId,
    label: String,
    /// The task, if this is an output that has not been claimed.
    unclaimed: Option<TaskId>,
    /// The home's note, if the copy is encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    note: Option<String>,
}

/// A listed copy, with its note if it is encrypted.
struct FoundCopy {
    listed: ListedCopy,
    note: Option<Note>,
}

impl FoundCopy {
    /// Its name and number, if it has had one.
    fn dataset(&self) -> Option<DatasetRef> {
        self.note.as_ref().map_or_else(|| self.listed.label.clone(), |note| reference(&note.dataset)).parse().ok()
    }
}

fn names_a_dataset(task: &TaskRecord) -> bool {
    read_document(&task.document).is_ok_and(|task| task.features().contains(JobFeatures::DATASETS))
}

impl Datasets {
    pub(crate) fn adopt_orphans(self: &Arc<Self>) {
        self.parts.mesh.serve(INVENTORY, self.clone(), |this, from, after| async move {
            this.inventory(from, after).map_err(|reason| reason.detail)
        });

        let this = self.clone();
        let adopt = async move {
            // Outputs need not wait for a member that is offline.
            if let Err(error) = this.expect_recovered_outputs().await {
                tracing::warn!(error = error.detail, "failed to find the outputs of recovered tasks; will retry");
            }
            restore::reconcile(this.records().clone(), move || this.clone().reconcile_restore()).await;
        };
        background::spawn_finite("dataset_orphans", self.parts.stop.clone().run_until_cancelled_owned(adopt));
    }

    pub(crate) fn unreconciled_restore(&self) -> Result<Option<Restore>, Reason> {
        let reconciled = RECONCILED.get(self.records(), &()).map_err(failed)?;
        Ok(restore::last(self.records()).map_err(failed)?.filter(|last| Some(last.restored_at_ms) != reconciled))
    }

    fn inventory(&self, home: MemberId, after: Option<TaskId>) -> Result<Vec<ListedCopy>, Reason> {
        let mut page = Vec::new();
        for row in COPIES.rows(self.records()).within(&home) {
            let ((_, id), copy) = row.map_err(failed)?;
            if Some(id) > after && copy.is_complete && copy.lent_from.is_none() && page.len() < PAGE_COPIES {
                let note = copy.encryption.map(|encryption| encryption.note);
                page.push(ListedCopy { id, label: copy.label, unclaimed: copy.unclaimed, note });
            }
        }
        Ok(page)
    }

    fn keys_by_id(&self) -> Result<BTreeMap<TaskId, VersionKey>, Reason> {
        VERSIONS.rows(self.records()).map(|row| row.map(|(key, version)| (version.id, key)).map_err(failed)).collect()
    }

    /// The ids of the versions that exist or are being deleted.
    fn known_versions(&self) -> Result<BTreeSet<TaskId>, Reason> {
        let mut known: BTreeSet<TaskId> = self.keys_by_id()?.into_keys().collect();
        for key in DROPS.rows(self.records()).keys() {
            known.insert(key.map_err(failed)?.1);
        }
        Ok(known)
    }

    async fn expect_recovered_outputs(&self) -> Result<(), ApiError> {
        let Some(restore) = self.unreconciled_restore()? else { return Ok(()) };
        let since_ms = restore.backup_at_ms.saturating_sub(OVERLAP_MS);
        let tasks = self.tasks()?.own_tasks(Some(since_ms), names_a_dataset).await?;

        let _lock = self.outputs_lock.lock().await;
        let known = self.known_versions()?;
        for (record, spec) in tasks {
            let task = record.task;
            let Some(entry) = self.parts.negotiation.read_model().task(task).map_err(failed)? else { continue };
            let outputs = &spec.job.dataset_outputs;
            let is_claimed = entry.custody.binding.as_ref().is_some_and(|binding| {
                outputs.iter().any(|output| known.contains(&output_id(task, binding.fence, output.index as u32)))
            });

            if !outputs.is_empty() && !is_claimed && !WRITERS.contains(self.records(), &task).map_err(failed)? {
                self.expect(task).await?;
            }
        }
        Ok(())
    }

    async fn reconcile_restore(self: Arc<Self>) -> Result<(), ApiError> {
        let Some(restore) = self.unreconciled_restore()? else { return Ok(()) };
        self.expect_recovered_outputs().await?;

        let members: Vec<MemberId> = self.parts.members.load().keys().copied().collect();
        let mut result = Ok(());
        for member in members {
            if member != self.me {
                result = self.adopt_copies_in(member, &mut DatasetRecoveryView::default()).await.and(result);
            }
        }

        result?;
        Ok(RECONCILED.store(self.records(), &(), &restore.restored_at_ms).await.map_err(failed)?)
    }

    /// Adds what it finds to `view`.
    pub(crate) async fn adopt_copies_in(&self, member: MemberId, view: &mut DatasetRecoveryView) -> Result<(), Reason> {
        let mut listed: Vec<ListedCopy> = Vec::new();
        for _ in 0..PAGES_MAX {
            let after = listed.last().map(|last| last.id);
            let page = self.parts.mesh.call(INVENTORY, member, &after).await.map_err(failed)?;
            if page.is_empty() {
                break;
            }
            listed.extend(page);
        }
        if listed.is_empty() {
            return Ok(());
        }

        // The outputs of known tasks get their own names first.
        if self.settle().await?.iter().any(|written| written.provider == member) {
            return Err(failed(format!("{} has yet to confirm an output", self.region(member))));
        }

        let listed_count = listed.len();
        let mut copies = self.open_notes(member, listed).await?;
        if copies.len() < listed_count {
            let copies = (listed_count - copies.len()) as u64;
            tracing::error!(%member, copies, "cannot adopt encrypted copies: no member has returned their key");
            view.without_key.push(KeylessCopies { region: self.region(member), copies });
        }

        // Versions keep their order.
        copies.sort_by_cached_key(|copy| copy.dataset().and_then(|dataset| dataset.version));

        let _lock = self.outputs_lock.lock().await;
        let versions = self.keys_by_id()?;
        for copy in copies {
            if !self.belongs_to_a_task(&copy.listed)? {
                view.items.extend(self.adopt_copy(member, copy, &versions).await?);
            }
        }
        Ok(())
    }

    /// Leaves out the encrypted copies that neither this node's keys nor those of its trustees open.
    async fn open_notes(&self, keeper: MemberId, listed: Vec<ListedCopy>) -> Result<Vec<FoundCopy>, Reason> {
        let mut keys = self.note_keys(keeper)?;
        let mut withdrawn = self.withdraw_keys(keeper).await;

        let mut copies = Vec::new();
        for listed in listed {
            let Some(text) = &listed.note else {
                copies.push(FoundCopy { listed, note: None });
                continue;
            };

            let open = |key: &SealKey| Note::open(text, listed.id, key);
            if keys.iter().find_map(open).is_none()
                && let Some(at) = withdrawn.iter().position(|key| open(key).is_some())
            {
                let key = withdrawn.swap_remove(at);
                self.inherit_key(keeper, key.clone()).await?;
                keys.push(key);
            }

            if let Some(note) = keys.iter().find_map(open) {
                copies.push(FoundCopy { listed, note: Some(note) });
            }
        }
        Ok(copies)
    }

    /// Whether a task will claim the copy, or is known not to want it.
    fn belongs_to_a_task(&self, copy: &ListedCopy) -> Result<bool, Reason> {
        let Some(task) = copy.unclaimed else { return Ok(false) };
        let known = self.parts.negotiation.read_model().task(task).map_err(failed)?;
        let is_whole = known.is_some_and(|known| known.record.principal != UNVERIFIED_OWNER);
        Ok(is_whole || WRITERS.contains(self.records(), &task).map_err(failed)?)
    }

    /// Lists the copy under its version, or under a new one, which it returns.
    async fn adopt_copy(
        &self,
        member: MemberId,
        found: FoundCopy,
        versions: &BTreeMap<TaskId, VersionKey>,
    ) -> Result<Option<RecoveredDataset>, Reason> {
        let dataset = found.dataset();
        let FoundCopy { listed: copy, note } = found;
        let project = note.as_ref().map(|note| note.dataset.0.clone());
        let encrypted = note.as_ref().map(|note| note.copy.clone());

        // The copy may have been encrypted since the backup, or made readable.
        if let Some(key) = versions.get(&copy.id) {
            let corrected = self.update(key, |version, _| {
                let is_listed = version.stored_in.contains(&member) || version.lost_in.contains(&member);
                if is_listed && version.encrypted_in(member) != encrypted.as_ref() {
                    version.set_keeper(member, encrypted.clone());
                }
            });
            corrected.await?;
        }

        // The source of an order that the backup knows may be lost by now, so its result is adopted too.
        let _lock = self.catalogue_lock.lock().await;
        let is_known = PURCHASES.contains(self.records(), &(copy.id, member)).map_err(failed)?
            || (note.is_none() && ORDERS.contains(self.records(), &(copy.id, member)).map_err(failed)?)
            || DROPS.contains(self.records(), &(member, copy.id)).map_err(failed)?;
        if is_known {
            return Ok(None);
        }

        let mut batch = RecordBatch::default();
        let (key, mut version) = match versions.get(&copy.id) {
            Some(key) => match VERSIONS.get(self.records(), key).map_err(failed)? {
                Some(version) if !version.stored_in.contains(&member) => (key.clone(), version),
                _ => return Ok(None),
            },
            None => {
                let content = match note {
                    Some(note) => Some(note.content),
                    None => self.parts.mesh.call(CLAIM, member, &copy.id).await.map_err(failed)?,
                };
                if content.is_none() {
                    return Ok(None);
                }

                let name = dataset.as_ref().map_or("unnamed", |dataset| &dataset.name);
                self.skip_to(RESTORED_PROJECT, name, dataset.as_ref().and_then(|dataset| dataset.version)).await?;

                // Its restrictions are lost, so it goes nowhere else.
                let residency = [member, self.me].map(|member| format!("@{member}")).into();
                let version = Version { residency, ..Version::new(copy.id, content, "unknown") };
                (self.append(&mut batch, RESTORED_PROJECT, name, &version)?, version)
            }
        };

        tracing::warn!(%member, project = key.0, dataset = reference(&key), "adopted a copy that the backup lacks");
        version.note_stored(member);
        version.set_keeper(member, encrypted);
        VERSIONS.put(&mut batch, &key, &version);
        self.buy(&mut batch, &key, copy.id, member);
        self.records().commit(batch).await.map_err(failed)?;

        let was = dataset.map(|dataset| dataset.to_string());
        let recovered = RecoveredDataset { reference: reference(&key), former_project: project, former_reference: was };
        Ok((!versions.contains_key(&copy.id)).then_some(recovered))
    }

    /// Lets the next version of `name` keep the `number` that it has elsewhere, unless that has been used. The caller holds
    /// the lock of the catalogue.
    pub(crate) async fn skip_to(&self, project: &str, name: &str, number: Option<u32>) -> Result<(), Reason> {
        let key = (project.to_owned(), name.to_owned());
        let last = NUMBERS.get(self.records(), &key).map_err(failed)?.unwrap_or(0);

        // Another region states the number, and must not use up all of them.
        match number.filter(|number| (last.saturating_add(2)..u32::MAX / 2).contains(number)) {
            Some(number) => NUMBERS.store(self.records(), &key, &(number - 1)).await.map_err(failed),
            None => Ok(()),
        }
    }
}

node_storage::stored_tables!(binary: RECONCILED);

#[cfg(test)]
golden::calls!(INVENTORY);
