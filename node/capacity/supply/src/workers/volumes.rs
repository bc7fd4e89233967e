//! Lasting volumes of the worker pools. Each is on the disk of one worker.

use super::{Worker, Workers};
use adapter_contract::contract::{Adapter as _, AdapterError};
use adapter_contract::volume::{ExportPiece, ExportRequest, VolumeAction, VolumeReport, VolumeRequest};
use cpi::reason::ReasonCode;
use std::collections::BTreeSet;

impl Workers {
    /// Passes a request to its worker. The volumes of a removed worker do not exist.
    pub(super) async fn manage_worker_volume(&self, request: VolumeRequest) -> Result<VolumeReport, AdapterError> {
        let Some(name) = &request.host else { return self.choose_for_volume(request).await };
        self.note_volume_call(name);
        match self.get(name).filter(|worker| worker.record.pool == request.pool) {
            Some(worker) => worker.manage_volume(request).await,
            None if matches!(request.action, VolumeAction::Check | VolumeAction::Create) => {
                Err(AdapterError::fatal(ReasonCode::InvalidTask, format!("pool {} has no worker {name}", request.pool)))
            }
            None => Ok(VolumeReport::default()),
        }
    }

    async fn booked(&self) -> BTreeSet<String> {
        let Some(negotiation) = self.negotiation.get() else { return BTreeSet::new() };
        negotiation.inspect(|machine| machine.provider().booked_workers()).await.unwrap_or_default()
    }

    async fn closed_classes(&self, pool: String) -> BTreeSet<String> {
        let Some(negotiation) = self.negotiation.get() else { return BTreeSet::new() };
        let closed = negotiation.inspect(move |it| it.provider().restrictions().closed_classes.get(&pool).cloned());
        closed.await.ok().flatten().unwrap_or_default()
    }

    pub(super) async fn export_worker_volume(&self, request: ExportRequest) -> Result<ExportPiece, AdapterError> {
        let name = request.host.clone().unwrap_or_default();
        let worker = self.get(&name).filter(|worker| worker.adapter.connection().is_some());
        let offline = || AdapterError::passing(ReasonCode::AdapterDown, format!("worker {name} is offline"));
        worker.ok_or_else(offline)?.adapter.export_volume(request).await
    }

    /// Finds a worker with space. Those that are not booked come first, then those with the most chips, and the id
    /// spreads volumes among equal ones.
    async fn choose_for_volume(&self, request: VolumeRequest) -> Result<VolumeReport, AdapterError> {
        let closed = self.closed_classes(request.pool.clone()).await;
        let mut open = self.all();
        open.retain(|worker| worker.record.pool == request.pool && worker.is_open(&self.hosts));
        open.retain(|worker| worker.record.slot.as_ref().is_none_or(|slot| !closed.contains(&slot.class)));

        let turn = (u128::from_be_bytes(request.id.0) % open.len().max(1) as u128) as usize;
        open.rotate_left(turn);
        let chips = |worker: &Worker| worker.record.slot.as_ref().map(|slot| slot.hardware.capacity.chip_milli);
        let booked = self.booked().await;
        open.sort_by_key(|worker| (booked.contains(&worker.record.name), std::cmp::Reverse(chips(worker))));
        let is_starting = open.is_empty() && self.request_volume_host(&request.pool);
        let starting = if is_starting { "; it is starting one, so try again in a few minutes" } else { "" };
        let mut refusal = AdapterError::passing(
            ReasonCode::AdapterDown,
            format!("pool {} has no ready worker{starting}", request.pool),
        );
        for worker in open {
            self.note_volume_call(&worker.record.name);
            let mut check = request.clone();
            check.action = VolumeAction::Check;
            match worker.manage_volume(check).await {
                Ok(report) => return Ok(report),
                Err(error) => refusal = error,
            }
        }
        Err(refusal)
    }
}

impl Worker {
    async fn manage_volume(&self, request: VolumeRequest) -> Result<VolumeReport, AdapterError> {
        let name = &self.record.name;
        let Some(slot) = self.record.slot.as_ref().filter(|_| self.adapter.connection().is_some()) else {
            return Err(AdapterError::passing(ReasonCode::AdapterDown, format!("worker {name} is offline")));
        };
        let mut report = self.adapter.manage_volume(request).await?;
        report.host = Some((name.clone(), slot.class.clone()));
        Ok(report)
    }
}
