//! The state of all hosts, and its rows.

use super::chips::chip_uid;
use super::history::OpenFaults;
use super::host::{Host, Row};
use adapter_contract::contract::{Adapter, AdapterError};
use adapter_contract::host::{HostReport, HostRequest};
use adapter_contract::sync::lock;
use consensus_store::{RecordBatch, Records, StoreError};
use node_api::hosts::{HostFault, NODE_HOST};
use node_storage::{Table, tables};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

const HOSTS: Table<String, Row> = Table::versioned::<1>(tables::HOSTS).skipping_damaged();

pub(crate) struct HostTable {
    pub(super) records: Records,
    hosts: Mutex<BTreeMap<String, Host>>,
    /// The hosts and devices by a chip's unique id. It may still have a device that its host has forgotten.
    chip_index: Mutex<BTreeMap<String, BTreeSet<(String, String)>>>,
    saving: tokio::sync::Mutex<OpenFaults>,
}

impl HostTable {
    pub(crate) fn open(records: Records) -> Result<Self, StoreError> {
        let hosts = HOSTS.rows(&records).map(|row| row.map(|(name, row)| (name.clone(), Host::new(name, row))));
        let hosts = Mutex::new(hosts.collect::<Result<_, _>>()?);
        let saving = tokio::sync::Mutex::new(OpenFaults::load(&records)?);
        let table = Self { records, hosts, chip_index: Mutex::default(), saving };

        table.add(NODE_HOST, None);
        for name in table.names_with_chips() {
            table.index_chips(&name, table.with(&name, |host| host.chips.clone()));
        }
        Ok(table)
    }

    /// `pool` is that of a worker.
    pub(crate) fn add(&self, name: &str, pool: Option<&str>) {
        let mut hosts = lock(&self.hosts);
        let host = hosts.entry(name.to_owned()).or_insert_with(|| Host::new(name.to_owned(), Row::default()));
        host.pool = pool.map(str::to_owned);
    }

    fn index_chips(&self, name: &str, devices: BTreeSet<String>) {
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
        lock(&self.hosts).values().filter(|host| !host.chips.is_empty()).map(|host| host.name.clone()).collect()
    }

    /// The ids of a host's devices that have one of these unique ids.
    pub(crate) fn devices_with_uids(&self, name: &str, uids: &[&str]) -> Vec<String> {
        let devices = self.with(name, |host| host.chips.clone());
        devices.into_iter().filter(|device| uids.contains(&chip_uid(name, device).as_str())).collect()
    }

    pub(crate) async fn remove(&self, name: &str) -> Result<(), StoreError> {
        let _one = self.saving.lock().await;
        HOSTS.remove(&self.records, name).await?;
        lock(&self.hosts).remove(name);
        lock(&self.chip_index).retain(|_, places| {
            places.retain(|(host, _)| host != name);
            !places.is_empty()
        });
        Ok(())
    }

    /// Reads or changes a host. One that was removed meanwhile has no state.
    pub(super) fn with<T>(&self, name: &str, change: impl FnOnce(&mut Host) -> T) -> T {
        change(lock(&self.hosts).get_mut(name).unwrap_or(&mut Host::default()))
    }

    /// Writes the rows that have changed.
    pub(super) async fn save(&self) -> Result<(), StoreError> {
        let mut recorded_faults = self.saving.lock().await;
        let changed = |host: &Host| Some((host.name.clone(), host.row())).filter(|(_, row)| *row != host.stored);
        let rows: Vec<_> = lock(&self.hosts).values().filter_map(changed).collect();
        let mut batch = RecordBatch::default();
        rows.iter().for_each(|(name, row)| HOSTS.put(&mut batch, name, row));

        let current_faults = OpenFaults::of(&self.faults());
        recorded_faults.put_changes(&current_faults, &self.records, &mut batch)?;
        self.records.commit(batch).await?;

        *recorded_faults = current_faults;
        rows.into_iter().for_each(|(name, row)| self.with(&name, |host| host.stored = row));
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
    pub(super) async fn report(
        &self,
        name: &str,
        adapter: &dyn Adapter,
        mut request: HostRequest,
    ) -> Result<HostReport, AdapterError> {
        request.excluded_chips = self.with(name, |host| host.excluded_chips());
        let report = adapter.check_host(request).await?;
        let (new_devices, new_runs) = self.with(name, |host| {
            let known = host.chips.clone();
            host.apply(report.clone());
            (&host.chips - &known, host.unrecorded_runs())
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
        lock(&self.hosts).values().flat_map(|host| &host.faults).cloned().collect()
    }
}

#[cfg(test)]
golden::tables!(json: HOSTS);
