//! The state of all hosts, and its rows.
//!
//! Each host has its own lock, and the table's locks are held only to find hosts. So work that visits thousands of
//! hosts delays a lookup of a chip by the time for one of them.

use super::chips::{HostPlace, chip_uid};
use super::history::OpenFaults;
use super::host::{Host, Row};
use adapter_contract::contract::{Adapter, AdapterError};
use adapter_contract::host::{HostReport, HostRequest};
use adapter_contract::sync::lock;
use consensus_store::{RecordBatch, Records, StoreError};
use node_api::hosts::{HostFault, NODE_HOST};
use node_storage::{Table, tables};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

const HOSTS: Table<String, Row> = Table::versioned::<1>(tables::HOSTS).skipping_damaged();

pub(crate) struct HostTable {
    pub(super) records: Records,
    hosts: Mutex<BTreeMap<String, Arc<Mutex<Host>>>>,
    /// The hosts and devices by a chip's unique id. It may still have a device that its host has forgotten.
    chip_index: Mutex<BTreeMap<String, BTreeSet<(String, String)>>>,
    /// The workers with [`Host::unplaced`] devices. Changed only under the host's lock.
    unplaced: Mutex<BTreeSet<String>>,
    saving: tokio::sync::Mutex<OpenFaults>,
}

fn shared(name: String, row: Row) -> Arc<Mutex<Host>> {
    Arc::new(Mutex::new(Host::new(name, row)))
}

impl HostTable {
    pub(crate) fn open(records: Records) -> Result<Self, StoreError> {
        let hosts = HOSTS.rows(&records).map(|row| row.map(|(name, row)| (name.clone(), shared(name, row))));
        let hosts = Mutex::new(hosts.collect::<Result<_, _>>()?);
        let saving = tokio::sync::Mutex::new(OpenFaults::load(&records)?);
        let table = Self { records, hosts, chip_index: Mutex::default(), unplaced: Mutex::default(), saving };

        table.add(NODE_HOST, None);
        for name in table.names_with_chips() {
            table.index_chips(&name, table.with(&name, |host| host.chips.clone()));
        }
        Ok(table)
    }

    /// `pool` is that of a worker.
    pub(crate) fn add(&self, name: &str, pool: Option<&str>) {
        lock(&self.hosts).entry(name.to_owned()).or_insert_with(|| shared(name.to_owned(), Row::default()));
        self.with(name, |host| host.pool = pool.map(str::to_owned));
    }

    pub(crate) fn set_place(&self, name: &str, place: Option<HostPlace>) {
        self.with(name, |host| host.place = place);
    }

    /// The workers that have new devices, which their class does not count yet.
    pub(crate) fn names_with_unplaced_devices(&self) -> BTreeSet<String> {
        lock(&self.unplaced).clone()
    }

    pub(crate) fn unplaced_devices(&self, name: &str) -> BTreeSet<String> {
        self.with(name, |host| host.unplaced.clone())
    }

    /// Records that a worker's class was chosen after it had reported `devices`.
    pub(crate) fn note_placed(&self, name: &str, devices: &BTreeSet<String>) {
        self.with(name, |host| {
            host.unplaced.retain(|device| !devices.contains(device));
            if host.unplaced.is_empty() {
                lock(&self.unplaced).remove(name);
            }
        });
    }

    fn index_chips(&self, name: &str, devices: impl IntoIterator<Item = String>) {
        for device in devices {
            let uid = chip_uid(name, &device);
            lock(&self.chip_index).entry(uid).or_default().insert((name.to_owned(), device));
        }
    }

    /// The hosts and devices that have had this unique id.
    pub(super) fn places_of_chip(&self, uid: &str) -> BTreeSet<(String, String)> {
        lock(&self.chip_index).get(uid).cloned().unwrap_or_default()
    }

    pub(super) fn names_with_chips(&self) -> Vec<String> {
        let mut names = Vec::new();
        self.for_each(|host| names.extend((!host.chips.is_empty()).then(|| host.name.clone())));
        names
    }

    /// The ids of a host's devices that have one of these unique ids.
    pub(crate) fn devices_with_uids(&self, name: &str, uids: &[&str]) -> Vec<String> {
        let devices = self.with(name, |host| host.chips.clone());
        devices.into_iter().filter(|device| uids.contains(&chip_uid(name, device).as_str())).collect()
    }

    pub(crate) async fn remove(&self, name: &str) -> Result<(), StoreError> {
        let _one = self.saving.lock().await;
        HOSTS.remove(&self.records, name).await?;
        let devices = self.with(name, |host| host.chips.clone());
        lock(&self.hosts).remove(name);
        lock(&self.unplaced).remove(name);

        for uid in devices.iter().map(|device| chip_uid(name, device)) {
            let mut index = lock(&self.chip_index);
            let places = index.entry(uid.clone()).or_default();
            places.retain(|(host, _)| host != name);
            if places.is_empty() {
                index.remove(&uid);
            }
        }
        Ok(())
    }

    /// Reads or changes a host. One that was removed meanwhile has no state.
    pub(super) fn with<T>(&self, name: &str, change: impl FnOnce(&mut Host) -> T) -> T {
        let host = lock(&self.hosts).get(name).cloned().unwrap_or_default();
        change(&mut lock(&host))
    }

    /// Reads each host in turn, by name.
    pub(super) fn for_each(&self, mut read: impl FnMut(&Host)) {
        let hosts: Vec<_> = lock(&self.hosts).values().cloned().collect();
        for host in hosts {
            read(&lock(&host));
        }
    }

    /// Writes the rows that have changed.
    pub(super) async fn save(&self) -> Result<(), StoreError> {
        let mut recorded_faults = self.saving.lock().await;
        let mut rows = Vec::new();
        self.for_each(|host| rows.extend(host.unstored_row().map(|row| (host.name.clone(), row))));

        let mut batch = RecordBatch::default();
        rows.iter().for_each(|(name, row)| HOSTS.put(&mut batch, name, row));

        let current_faults = OpenFaults::of(&self.faults());
        recorded_faults.put_changes(&current_faults, &self.records, &mut batch)?;
        self.records.commit(batch).await?;

        *recorded_faults = current_faults;
        rows.into_iter().for_each(|(name, row)| self.with(&name, |host| host.note_stored(row)));
        Ok(())
    }

    /// Sends a host its exclusions, and applies its report.
    pub(crate) async fn check(
        &self,
        name: &str,
        adapter: &dyn Adapter,
        request: HostRequest,
    ) -> Result<(), AdapterError> {
        self.report(name, adapter, request).await.map(drop)
    }

    /// Like [`Self::check`], and returns the report.
    pub(crate) async fn report(
        &self,
        name: &str,
        adapter: &dyn Adapter,
        mut request: HostRequest,
    ) -> Result<HostReport, AdapterError> {
        request.excluded_chips = self.with(name, |host| host.excluded_chips());
        let report = adapter.check_host(request).await?;
        let (new_devices, new_runs) = self.with(name, |host| {
            let new_devices = host.apply(report.clone());
            if !host.unplaced.is_empty() {
                lock(&self.unplaced).insert(name.to_owned());
            }
            (new_devices, host.unrecorded_runs())
        });
        self.index_chips(name, new_devices);

        if !new_runs.is_empty() {
            let mut batch = RecordBatch::default();
            new_runs.iter().for_each(|(run, chips)| chips.put(&mut batch, run.task));
            match self.records.commit(batch).await {
                Ok(_) => self.with(name, |host| host.recorded_runs.extend(new_runs.into_keys())),
                Err(error) => tracing::warn!(host = name, %error, "failed to record the chips of runs; will retry"),
            }
        }
        Ok(report)
    }

    pub(crate) fn is_closed(&self, name: &str) -> bool {
        self.with(name, |host| host.is_closed())
    }

    pub(crate) fn faults_of(&self, name: &str) -> Vec<HostFault> {
        self.with(name, |host| host.faults.clone())
    }

    pub(crate) fn faults(&self) -> Vec<HostFault> {
        let mut faults = Vec::new();
        self.for_each(|host| faults.extend_from_slice(&host.faults));
        faults
    }
}

node_storage::stored_tables!(json: HOSTS);
