//! The state of all hosts, and its rows.

use super::host::{Host, Row};
use adapter_contract::contract::{Adapter, AdapterError};
use adapter_contract::host::{HostReport, HostRequest};
use adapter_contract::sync::lock;
use consensus_store::{RecordBatch, Records, StoreError};
use node_api::hosts::{HostFault, NODE_HOST};
use node_storage::{Table, tables};
use std::collections::BTreeMap;
use std::sync::Mutex;

const HOSTS: Table<String, Row> = Table::versioned::<1>(tables::HOSTS).skipping_damaged();

pub(crate) struct HostTable {
    pub(super) records: Records,
    hosts: Mutex<BTreeMap<String, Host>>,
    saving: tokio::sync::Mutex<()>,
}

impl HostTable {
    pub(crate) fn open(records: Records) -> Result<Self, StoreError> {
        let hosts = HOSTS.rows(&records).map(|row| row.map(|(name, row)| (name.clone(), Host::new(name, row))));
        let hosts = Mutex::new(hosts.collect::<Result<_, _>>()?);
        let table = Self { records, hosts, saving: tokio::sync::Mutex::default() };
        table.add(NODE_HOST);
        Ok(table)
    }

    pub(crate) fn add(&self, name: &str) {
        lock(&self.hosts).entry(name.to_owned()).or_insert_with(|| Host::new(name.to_owned(), Row::default()));
    }

    pub(crate) async fn remove(&self, name: &str) -> Result<(), StoreError> {
        let _one = self.saving.lock().await;
        HOSTS.remove(&self.records, name).await?;
        lock(&self.hosts).remove(name);
        Ok(())
    }

    /// Reads or changes a host. One that was removed meanwhile has no state.
    pub(super) fn with<T>(&self, name: &str, change: impl FnOnce(&mut Host) -> T) -> T {
        change(lock(&self.hosts).get_mut(name).unwrap_or(&mut Host::default()))
    }

    /// Writes the rows that have changed.
    pub(super) async fn save(&self) -> Result<(), StoreError> {
        let _one = self.saving.lock().await;
        let changed = |host: &Host| Some((host.name.clone(), host.row())).filter(|(_, row)| *row != host.stored);
        let rows: Vec<_> = lock(&self.hosts).values().filter_map(changed).collect();
        let mut batch = RecordBatch::default();
        rows.iter().for_each(|(name, row)| HOSTS.put(&mut batch, name, row));
        self.records.commit(batch).await?;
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
        self.with(name, |host| host.apply(report.clone()));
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
