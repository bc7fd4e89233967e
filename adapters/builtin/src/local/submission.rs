//! Admits a run, gives it a user id, devices and a network, and passes its folder to the launcher.

use super::known::{Known, Runs, lock};
use super::own_network::{self, Ports, RunNetwork};
use super::prepare::{Sources, check, check_options, disk_error, fill, remove_tree};
use super::{LocalAdapter, folder, mounts, shared, shutdown};
use adapter_contract::contract::{Adapter as _, AdapterError, RunRequest, RunState, RunStatus};
use adapter_contract::isolation::not_isolated;
use adapter_contract::job::RunOptions;
use adapter_contract::{check_shared_folder, has_shared_folder};
use adapter_machine::Grant;
use cpi::reason::ReasonCode;
use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

/// How long a run waits for a check of its chips. If the tool is slower, the previous check counts.
const CHIP_CHECK_WAIT: std::time::Duration = std::time::Duration::from_secs(5);

impl LocalAdapter {
    pub(super) async fn admit_and_start(
        &self,
        mut request: RunRequest,
        mut options: RunOptions,
    ) -> Result<RunStatus, AdapterError> {
        check(&request)?;
        if !options.mounts.is_empty() && !self.has_namespaces() {
            return Err(AdapterError::unsupported("mount folders without a mount namespace"));
        }
        check_shared_folder(&request, self.job_features())?;
        mounts::resolve(&self.inner, &mut options.mounts)?;
        check_options(&request, &options)?;
        adapter_contract::contract::on_one_server(&request)?;

        let pools = self.offered_pools();
        let has_namespaces = self.has_namespaces();
        let network = match (self.inner.launcher.chosen_network(&request.pool), options.guest) {
            (None, Some(guest)) => own_network::of_guest(guest, &request, &options.rank_hosts, &pools, has_namespaces)?,
            (chosen, _) => RunNetwork { of_pool: chosen.unwrap_or_default(), ports: Ports::Open },
        };
        own_network::drop_if_impossible(network.of_pool, &mut request, has_namespaces);
        adapter_contract::contract::fits_class(&pools, &request)?;
        if let Some(image) = &request.image {
            self.inner.engine.admit(image, &self.inner.config.images, has_namespaces).await?;
            self.inner.config.images.admit_user(&request, self.job_features())?;
        }
        let key = request.key;
        let name = folder::name_of(&key);
        if self.inner.state_of(&name).is_none() {
            let began = std::time::Instant::now();
            self.inner.check.yield_to_run().await?;
            if request.need.chip_milli > 0 {
                let _ = tokio::time::timeout(CHIP_CHECK_WAIT, self.inner.accelerators.recheck()).await;
            }
            request.lease_ttl_ms = request.lease_ttl_ms.saturating_sub(began.elapsed().as_millis() as u64).max(1);

            if shutdown::is_announced(&self.inner.config.runs_dir) {
                return Err(AdapterError::fatal(ReasonCode::PoolCordoned, "the machine is shutting down"));
            }
        }
        let (uid, grant) = {
            let mut runs = lock(&self.inner.runs);
            if let Some(known) = runs.get(&name) {
                return Ok(RunStatus { key, state: known.state.clone() });
            }
            self.inner.check.admit_run()?;
            self.inner.launcher.check_network_is_chosen(&request.pool)?;
            let active = runs.values().filter(|known| !matches!(known.state, RunState::Ended(_)));
            let taken = active.flat_map(|known| &known.shares);
            let network = own_network::network_of(network.of_pool, &request);
            let grant = self.inner.accelerators.assign(&pools, &request, taken, has_namespaces, network)?;
            let uid = match lock(&self.inner.uids).as_mut() {
                Some(pool) if has_shared_folder(&request) => {
                    let why = "another run has the user id that the ranks of this one need";
                    let uid = pool.take_given(shared::common_uid(&key));
                    Some(uid.ok_or_else(|| AdapterError::fatal(ReasonCode::NoCapacityNow, why))?)
                }
                Some(pool) => Some(pool.take().ok_or_else(|| {
                    AdapterError::passing(ReasonCode::NoCapacityNow, "all user ids for runs are taken")
                })?),
                None => None,
            };
            let secrets = Some(options.secrets.clone());
            runs.insert(
                name.clone(),
                Known { key, state: RunState::Starting, uid, secrets, shares: grant.shares.clone() },
            );
            (uid, grant)
        };

        let inner = Arc::clone(&self.inner);
        let name_there = name.clone();
        // Spawn a task for cancellation safety: if the caller dropped this future midway, the run would never start and
        // could not be cancelled.
        let starting = tokio::spawn(async move {
            let filling = Arc::clone(&inner);
            let name = name_there.clone();
            let prepared =
                tokio::task::spawn_blocking(move || filling.prepare(&name, request, options, uid, grant, network))
                    .await;
            let prepared = prepared.unwrap_or_else(|error| {
                Err(AdapterError::fatal(ReasonCode::Internal, format!("preparing the run's folder: {error}")))
            });
            let launched = match prepared {
                Ok(()) => inner.launcher.launch(&name_there).await.map_err(|error| {
                    AdapterError::passing(ReasonCode::AdapterDown, format!("failed to start the run launcher: {error}"))
                }),
                Err(error) => Err(error),
            };
            if launched.is_err() {
                shared::discard(&inner.folder(&name_there).0);
                let _ = remove_tree(&inner.folder(&name_there).0);
                lock(&inner.runs).remove(&name_there);
                let _ = tokio::task::spawn_blocking(move || inner.free_uid(uid)).await;
            }
            launched
        });
        starting.await.unwrap_or_else(|error| Err(AdapterError::fatal(ReasonCode::Internal, error.to_string())))?;
        Ok(RunStatus { key, state: self.inner.state_of(&name).unwrap_or(RunState::Starting) })
    }
}

impl Runs {
    /// Creates the run's folder atomically. Blocking.
    fn prepare(
        &self,
        name: &str,
        request: RunRequest,
        options: RunOptions,
        uid: Option<u32>,
        grant: Grant,
        mut network: RunNetwork,
    ) -> Result<(), AdapterError> {
        network.ports = self.close_ports(network.ports, uid, &options.rank_hosts)?;

        let draft = self.config.runs_dir.join(format!(".{name}.draft"));
        let _claim = self.space.admit(&draft, &request, &options)?;
        let staged = self.resume.staged(&request.key);

        let can_share = uid.is_some() && lock(&self.hello).as_ref().is_ok_and(|hello| hello.shares_inputs);
        let inputs =
            if can_share { self.shared_inputs.obtain(&self.config.runs_dir, &request, &options)? } else { None };

        let sources =
            Sources { staged: &staged, shared_dir: self.config.shared_dir.as_deref(), inputs: inputs.as_deref() };
        let made = fill(&draft, sources, request, options, uid, grant, network).and_then(|()| {
            std::fs::rename(&draft, self.folder(name).0).map_err(|error| disk_error("the run's folder", &error))
        });
        if made.is_err() {
            shared::discard(&draft);
            let _ = remove_tree(&draft);
        }
        made
    }

    /// Returns whether the run's ports are now open or closed. Blocking.
    fn close_ports(&self, wanted: Ports, uid: Option<u32>, peers: &BTreeSet<IpAddr>) -> Result<Ports, AdapterError> {
        if wanted == Ports::Open {
            return Ok(Ports::Open);
        }

        let closed = match uid.zip(self.firewall.as_ref()) {
            Some((uid, firewall)) => firewall.add(uid, peers.clone()),
            None => Err(io::Error::other("a firewall needs root")),
        };
        match closed {
            Ok(()) => Ok(Ports::Closed),
            Err(error) if wanted == Ports::Closed => {
                let reason = not_isolated(&format!("its ports would be open to other machines ({error})"));
                Err(AdapterError { retryable: false, reason })
            }
            Err(error) => {
                tracing::warn!(%error, "failed to close the ports of another region's task to other machines");
                Ok(Ports::Open)
            }
        }
    }
}
