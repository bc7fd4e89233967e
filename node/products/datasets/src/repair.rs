//! The home's part in the repair loop: asks each region which copies it really has, corrects the catalogue, and orders
//! what is missing. Listings and rent follow the catalogue.

use crate::Datasets;
use crate::catalogue::{Entry, reference};
use crate::destinations::Automatic;
use crate::protocol::{CHECK, CopyHealth};
use crate::rows::{DROPS, ORDERS, Order, VERSIONS, Version, VersionKey};
use adapter_contract::sync::lock;
use async_trait::async_trait;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use node_alerts::Fault;
use node_api::time::now_ms;
use node_mesh::CallError;
use node_tasks::copies::{DATASET_LOST, ONE_COPY, Outcome, RepairError, Repairer, Subject};
use node_telemetry::spawn::spawn_blocking;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(60);
const CHECKED_AT_ONCE: usize = 100;
/// A region that has been unreachable for this long stays listed, but another gets a copy.
const AWAY_MS_MAX: u64 = 86_400_000;
/// A region that has failed to make a copy is asked again after this time.
const RETRY_MS: u64 = 3_600_000;

struct DatasetRepair {
    datasets: Arc<Datasets>,
    /// Since when each region has been unreachable, in Unix ms.
    away_since: Mutex<BTreeMap<MemberId, u64>>,
    /// Held while copies are ordered, so that the checks of two regions do not both order one.
    ordering: tokio::sync::Mutex<()>,
}

impl Datasets {
    /// Its part in the repair loop.
    pub fn repairer(self: &Arc<Self>) -> Arc<dyn Repairer> {
        Arc::new(DatasetRepair {
            datasets: Arc::clone(self),
            away_since: Mutex::default(),
            ordering: Default::default(),
        })
    }

    /// Has the loop check the versions that `member` stores, and order their missing copies.
    pub(crate) fn check_copies_in(&self, member: MemberId) {
        let repairs = self.parts.negotiation.read_model().repairs();
        repairs.request(Subject::DatasetsIn(member));
        lock(&self.new_versions).keys().for_each(|id| repairs.request(Subject::NewDataset(*id)));
    }

    /// Like [`Self::check_copies_in`], for only a version that has just been added.
    pub(crate) fn check_new_version(&self, key: &VersionKey, id: TaskId) {
        lock(&self.new_versions).insert(id, key.clone());
        self.parts.negotiation.read_model().repairs().request(Subject::NewDataset(id));
    }

    /// Has the loop check a version whose copies have changed.
    pub(crate) fn check_copies_of(&self, version: &Version) {
        if self.is_new(version) {
            self.parts.negotiation.read_model().repairs().request(Subject::NewDataset(version.id));
        } else {
            version.stored_in.iter().for_each(|member| self.check_copies_in(*member));
        }
    }

    fn is_new(&self, version: &Version) -> bool {
        lock(&self.new_versions).contains_key(&version.id)
    }

    /// The versions that `member` stores or has lost. Blocking.
    fn versions_in(&self, member: MemberId) -> Result<Vec<Entry>, RepairError> {
        let mut entries: Vec<Entry> = VERSIONS.rows(self.records()).collect::<Result<_, _>>()?;
        entries
            .retain(|(_, it)| it.content.is_some() && (it.stored_in.contains(&member) || it.lost_in.contains(&member)));
        Ok(entries)
    }

    /// Empty if the region cannot be reached.
    async fn ask_health(&self, member: MemberId, entries: &[Entry]) -> Result<Vec<CopyHealth>, RepairError> {
        if self.has_left(member) {
            return Ok(vec![CopyHealth::Absent; entries.len()]);
        }
        if !self.is_reachable(member) {
            return Ok(Vec::new());
        }

        let unreachable = |error: CallError| Reason::new(ReasonCode::PeerUnreachable, error.to_string());
        let ids: Vec<TaskId> = entries.iter().map(|(_, version)| version.id).collect();
        Ok(self.parts.mesh.call(CHECK, member, &ids).await.map_err(unreachable)?)
    }

    /// Makes the catalogue agree with what `member` has.
    async fn note_health(
        &self,
        (key, version): &Entry,
        member: MemberId,
        health: CopyHealth,
    ) -> Result<(), RepairError> {
        let is_whole = health == CopyHealth::Whole && !DROPS.contains(self.records(), &(member, version.id))?;

        // A region that has lost its disk has not refused the copy, so it is a destination like any other.
        let is_replaceable = !version.stored_in.is_empty() && version.wanted_copies(self.me) > 1;
        if health == CopyHealth::Forgotten && is_replaceable && version.lost_in.contains(&member) {
            self.update(key, |version, _| version.lost_in.retain(|lost| *lost != member)).await?;
            return Ok(());
        }
        if is_whole == version.stored_in.contains(&member) {
            return Ok(());
        }

        tracing::warn!(project = key.0, dataset = reference(key), %member, ?health, "the state of a dataset's copy has changed");
        let updated = self.update(key, |version, batch| {
            if is_whole && version.lost_in.contains(&member) {
                version.note_stored(member);
                self.buy(batch, key, version.id, member);
            } else if !is_whole && version.stored_in.contains(&member) {
                version.stored_in.retain(|stored| *stored != member);
                version.lost_in.push(member);
                // So that a deletion reaches what is left of it.
                if !version.readers.contains(&member) && version.encrypted_in(member).is_none() {
                    version.readers.push(member);
                }
            }
        });
        updated.await?;

        // The response may be older than a repair that has just ended.
        self.check_copies_in(member);
        Ok(())
    }
}

impl DatasetRepair {
    /// Whether a copy in `member`, or an order for one, counts.
    fn is_present(&self, member: MemberId) -> bool {
        let mut away_since = lock(&self.away_since);
        if self.datasets.is_reachable(member) {
            away_since.remove(&member);
            return true;
        }
        let since_ms = *away_since.entry(member).or_insert_with(now_ms);
        !self.datasets.has_left(member) && now_ms().saturating_sub(since_ms) < AWAY_MS_MAX
    }

    fn present_copies(&self, version: &Version) -> usize {
        version.stored_in.iter().filter(|member| self.is_present(**member)).count()
    }

    /// Orders the repair of the copy in `damaged`, and new copies until the version has as many as its owner wants.
    async fn order_missing(&self, entry: &Entry, damaged: Option<MemberId>) -> Result<(), RepairError> {
        let datasets = &self.datasets;
        let version = &entry.1;
        let wanted = version.wanted_copies(datasets.me);
        let mut missing = usize::from(wanted).saturating_sub(self.present_copies(version));
        let exposed = version.exposed_in(datasets.me);
        if damaged.is_none() && exposed.is_empty() && wanted < 2 {
            return Ok(());
        }

        // The regions that are making a copy, or have failed to a short time ago.
        let mut asked = BTreeSet::new();
        let orders: Vec<((TaskId, MemberId), Order)> =
            ORDERS.rows(datasets.records()).within(&version.id).collect::<Result<_, _>>()?;
        for ((id, member), order) in orders {
            let is_active = order.failure.is_none() && self.is_present(member);
            if is_active && !version.stored_in.contains(&member) {
                missing = missing.saturating_sub(1);
            }
            if is_active || order.automatic_ms.is_some_and(|ms| now_ms().abs_diff(ms) < RETRY_MS) {
                asked.insert(member);
            } else if order.automatic_ms.is_some() && order.failure.is_some() {
                ORDERS.remove(datasets.records(), &(id, member)).await?;
            }
        }
        if !version.stored_in.iter().any(|member| datasets.is_reachable(*member)) {
            return Ok(());
        }

        if let Some(member) = damaged.filter(|member| datasets.is_reachable(*member) && !asked.contains(member)) {
            asked.insert(member);
            match datasets.place_order(entry, member, Some(Automatic::default()), None).await {
                Ok(()) => missing = missing.saturating_sub(1),
                Err(error) => tracing::debug!(%member, error = error.detail, "failed to order the repair of a dataset"),
            }
        }

        for member in exposed.into_iter().filter(|member| datasets.is_reachable(*member) && !asked.contains(member)) {
            if let Err(error) = datasets.place_order(entry, member, Some(Automatic::default()), None).await {
                tracing::warn!(%member, error = error.detail, "failed to order the encryption of a dataset's copy");
            }
        }

        if wanted < 2 && damaged.is_none() {
            return Ok(());
        }
        let mut members = if missing > 0 { datasets.destinations(&entry.0, version) } else { Vec::new() };
        members.retain(|member| datasets.is_reachable(*member) && !asked.contains(member));
        datasets.order_in_best(entry, members, missing).await;
        Ok(())
    }

    /// Checks the copies of `entries` in `member`, and orders what is missing.
    async fn check(&self, member: MemberId, entries: &[Entry], outcome: &mut Outcome) -> Result<(), RepairError> {
        let datasets = &self.datasets;
        if entries.iter().any(|(_, version)| version.encrypted_in(member).is_some()) && !datasets.has_left(member) {
            datasets.deposit_keys(member).await?;
        }

        for page in entries.chunks(CHECKED_AT_ONCE) {
            let found = datasets.ask_health(member, page).await?;
            // A region that has been away may come back without its disk.
            outcome.is_pending |= found.is_empty();

            for (at, entry) in page.iter().enumerate() {
                let _ordering = self.ordering.lock().await;
                let health = found.get(at).copied();
                if let Some(health) = health {
                    datasets.note_health(entry, member, health).await?;
                }

                let Some(version) = VERSIONS.get(datasets.records(), &entry.0)? else { continue };
                let is_repairable = health == Some(CopyHealth::Damaged) || member == datasets.me;
                let damaged = (is_repairable && version.lost_in.contains(&member)).then_some(member);
                let entry = (entry.0.clone(), version);
                self.order_missing(&entry, damaged).await?;
                outcome.faults.extend(self.fault(&entry));
            }
        }
        Ok(())
    }

    fn fault(&self, (key, version): &Entry) -> Option<(&'static str, Fault)> {
        let datasets = &self.datasets;
        let name = reference(key);
        let has_one_copy = !version.stored_in.is_empty() && self.present_copies(version) < 2;

        // An upgrade may leave thousands of these, so they share one alert.
        if has_one_copy && datasets.awaits_confirmation(version.id) {
            let subject = format!("datasets of {} in {}", version.created_by, key.0);
            let summary = "some datasets have only one copy, because the price of a second is not confirmed".to_owned();
            let fault = Fault::new(&subject, summary, "`causeway data protect` shows it, and asks.", Vec::new());
            return Some((ONE_COPY, fault.owned_by(&key.0, Some(&version.created_by))));
        }

        let could_have_more =
            || version.wanted_copies(datasets.me) > 1 && !datasets.destinations(key, version).is_empty();
        let (kind, summary, next_step) = if version.stored_in.is_empty() {
            let next_step = if version.task.is_some() {
                "A task wrote it, or it is a volume's snapshot. Restore a backup that has it, make it again, or delete it."
            } else {
                "Upload it again with `causeway data put`, restore a backup, or delete it. \
                The upload also becomes the latest version; delete that one if tasks should keep reading a newer one."
            };
            (DATASET_LOST, format!("no region has a whole copy of dataset {name} any more"), next_step)
        } else if has_one_copy && (!version.lost_in.is_empty() || could_have_more()) {
            let next_step = "`causeway data show` has the reason, and `causeway data copy` adds a copy.";
            (ONE_COPY, format!("dataset {name} has only one copy"), next_step)
        } else {
            // One backup fixes all of these, so they share one alert.
            let summary = datasets.keyless_copies(version)?.detail;
            let next_step = "Run `causeway backup`, or set `backup.dir`.";
            return Some((ONE_COPY, Fault::new("encrypted copies of datasets", summary, next_step, Vec::new())));
        };

        let fault = Fault::new(&format!("{}/{name}", key.0), summary, next_step, Vec::new());
        Some((kind, fault.owned_by(&key.0, Some(&version.created_by))))
    }
}

#[async_trait]
impl Repairer for DatasetRepair {
    fn owns(&self, subject: Subject) -> bool {
        matches!(subject, Subject::DatasetsIn(_) | Subject::NewDataset(_))
    }

    fn interval(&self) -> Duration {
        INTERVAL
    }

    fn subjects(&self) -> Result<Vec<Subject>, RepairError> {
        // From now on, the checks of their regions report their faults. A last check of each withdraws its own, also
        // those of a check that is still running.
        let new_versions = std::mem::take(&mut *lock(&self.datasets.new_versions));

        let mut members = BTreeSet::new();
        for version in VERSIONS.rows(self.datasets.records()).values() {
            let version = version?;
            members.extend(version.stored_in.into_iter().chain(version.lost_in));
        }
        Ok(members
            .into_iter()
            .map(Subject::DatasetsIn)
            .chain(new_versions.into_keys().map(Subject::NewDataset))
            .collect())
    }

    async fn repair(&self, subject: Subject) -> Result<Outcome, RepairError> {
        let datasets = &self.datasets;
        datasets.tasks()?;

        let mut outcome = Outcome::default();
        match subject {
            Subject::DatasetsIn(member) => {
                let reader = Arc::clone(datasets);
                let mut entries = spawn_blocking(move || reader.versions_in(member)).await??;
                entries.retain(|(_, version)| !datasets.is_new(version));
                self.check(member, &entries, &mut outcome).await?;
            }
            Subject::NewDataset(id) => {
                let Some(key) = lock(&datasets.new_versions).get(&id).cloned() else { return Ok(outcome) };
                let version = VERSIONS.get(datasets.records(), &key)?.filter(|it| it.content.is_some());
                let members = version.iter().flat_map(|it| it.stored_in.iter().chain(&it.lost_in).copied());

                for member in members.collect::<Vec<_>>() {
                    let current = VERSIONS.get(datasets.records(), &key)?.map(|version| (key.clone(), version));
                    self.check(member, current.as_slice(), &mut outcome).await?;
                }
            }
            Subject::Task(_) | Subject::SealedInputs(_) => {}
        }
        Ok(outcome)
    }
}
