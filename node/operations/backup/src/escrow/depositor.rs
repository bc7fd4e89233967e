//! Keeps this region's deposit current at its holders.

use super::pieces::{Index, Piece};
use super::rows::{self, FILES, Rows, Section};
use super::{BYTES_MAX, DEPOSIT, Deposit, EscrowError, HOLDERS, OWN, PAGE_BYTES, PIECES_MAX};
use crate::report::{ObjectsState, REPORT};
use adapter_contract::sync::lock;
use consensus_store::{RecordBatch, Records, StoreError, TableWatch};
use cpi::ids::{ContentDigest, MemberId};
use futures::future::join_all;
use node_api::backups::EscrowState;
use node_config::Config;
use node_membership::known::KnownMembers;
use node_mesh::{MeshHandle, PeerEvent};
use node_storage::layout::ESCROWED;
use node_storage::restore::EscrowBarrier;
use node_tasks::places::escrow_holders;
use node_telemetry::background;
use node_telemetry::spawn::spawn_blocking;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::broadcast::error::RecvError;
use tokio_util::sync::CancellationToken;

/// Tables are read one by one. Those that were written meanwhile are read again, so that a deposit has whole batches.
const READS_MAX: usize = 3;
/// The interval at which files and members are checked, and failed deposits are repeated.
const POLL_PERIOD: Duration = Duration::from_secs(5);
/// The pause after a round grows by 1 ms for this many bytes that it has read, which bounds its share of a core.
const BYTES_PER_PAUSE_MS: usize = 8 << 10;
const PAUSE_MIN: Duration = Duration::from_millis(20);

#[derive(Clone, Default)]
pub(crate) struct Status {
    /// The regions that have the current deposit.
    pub regions: Vec<String>,
    pub error: Option<String>,
}

/// A handle to the running depositor.
#[derive(Clone)]
pub struct Depositor {
    /// Lets responses wait for a deposit.
    pub barrier: EscrowBarrier,
    status: Arc<Mutex<Status>>,
}

impl Depositor {
    /// Deposits every change until `stop` is cancelled.
    pub fn start(
        config: &Config,
        records: Records,
        mesh: MeshHandle,
        members: KnownMembers,
        stop: &CancellationToken,
    ) -> Result<Self, StoreError> {
        // Every backup must have the key, also one from before a second member joins.
        if !OWN.contains(&records, &())? {
            super::begin_history(&records)?;
        }

        let this = Self { barrier: EscrowBarrier::new(&records), status: Arc::default() };
        let driver = Driver {
            handle: this.clone(),
            watch: records.watch(ESCROWED),
            data_dir: config.data.dir.clone(),
            is_enabled: config.backup.escrow,
            records,
            mesh,
            members,
            files: Rows::new(),
            sections: BTreeMap::new(),
            sequence: 0,
            read_bytes: 0,
            peers: BTreeMap::new(),
        };
        background::spawn("escrow", stop.clone().run_until_cancelled_owned(driver.run()));
        Ok(this)
    }

    pub(crate) fn status(&self) -> Status {
        lock(&self.status).clone()
    }
}

/// What is known of a member that is or was a holder.
#[derive(Default)]
struct Peer {
    /// The last deposit that it has confirmed.
    index: Option<Index>,
    /// Whether that was on the current connection.
    is_confirmed: bool,
}

impl Peer {
    fn has_deposit(&self) -> bool {
        self.index.as_ref().is_some_and(|index| !index.sections.is_empty())
    }

    fn has(&self, index: &Index) -> bool {
        let is_same = |last: &Index| last.pieces == index.pieces && last.sections == index.sections;
        self.is_confirmed && self.index.as_ref().is_some_and(is_same)
    }
}

struct Driver {
    handle: Depositor,
    records: Records,
    watch: Arc<TableWatch>,
    data_dir: PathBuf,
    is_enabled: bool,
    mesh: MeshHandle,
    members: KnownMembers,
    files: Rows,
    /// The pieces of the sections that have not changed since they were read.
    sections: BTreeMap<Section, Vec<(ContentDigest, Piece)>>,
    sequence: u64,
    read_bytes: usize,
    peers: BTreeMap<MemberId, Peer>,
}

impl Driver {
    async fn run(mut self) {
        let watch = self.watch.clone();
        let mut requests = self.handle.barrier.requests();
        let mut events = self.mesh.events();
        loop {
            let ticket = *requests.borrow_and_update();
            let sequence = self.sequence;
            let (status, state) = match self.round(ticket).await {
                Ok((regions, state)) => (Status { regions, error: None }, state),
                Err(error) => (Status { regions: Vec::new(), error: Some(error.to_string()) }, EscrowState::Pending),
            };
            *lock(&self.handle.status) = status;
            self.handle.barrier.confirm(ticket, state);

            if self.sequence != sequence {
                let pause_ms = std::mem::take(&mut self.read_bytes) / BYTES_PER_PAUSE_MS;
                tokio::select! {
                    () = tokio::time::sleep(PAUSE_MIN + Duration::from_millis(pause_ms as u64)) => {}
                    _ = requests.changed() => continue,
                }
            }
            tokio::select! {
                () = watch.changed() => {}
                _ = requests.changed() => {}
                () = background::pause(POLL_PERIOD) => {}
                event = events.recv() => match event {
                    Ok(PeerEvent::Connected(member)) => self.reconnected(Some(member)),
                    Ok(PeerEvent::Disconnected(_)) => {}
                    Err(RecvError::Lagged(_)) => self.reconnected(None),
                    Err(RecvError::Closed) => return,
                },
            }
        }
    }

    /// A member, or any, may have been restarted, restored or upgraded.
    fn reconnected(&mut self, member: Option<MemberId>) {
        for (_, peer) in self.peers.iter_mut().filter(|(id, _)| member.is_none_or(|member| member == **id)) {
            peer.is_confirmed = false;
        }
    }

    /// Returns the regions that have the current deposit, and what that means for the responses up to `ticket`.
    async fn round(&mut self, ticket: u64) -> Result<(Vec<String>, EscrowState), EscrowError> {
        // After a restore, a deposit would replace the one that this node is waiting for.
        let is_waiting = REPORT.get(&self.records, &())?.is_some_and(|report| report.objects == ObjectsState::Waiting);
        if is_waiting {
            return Ok((Vec::new(), EscrowState::Pending));
        }

        let me = self.mesh.me();
        let mut holders = if self.is_enabled { escrow_holders(&self.records, &self.members, me)? } else { Vec::new() };
        if holders.is_empty() {
            self.sections.clear();
        } else {
            self.note_holders(&holders)?;
            self.read_files().await?;
            for _ in 0..READS_MAX {
                self.read_changes().await?;
            }
        }

        let digests: Vec<_> = self.sections.values().flatten().map(|(digest, _)| *digest).collect();
        let bytes: usize = self.sections.values().flatten().map(|(_, piece)| piece.0.len()).sum();
        let fits = bytes <= BYTES_MAX && digests.len() <= PIECES_MAX;
        if !fits {
            holders.clear();
        }

        // Without a holder, any member may still have a deposit from before this node's start. The withdrawal outranks those.
        let own = OWN.get(&self.records, &())?.ok_or(EscrowError::Damaged)?;
        let current = own.key.index(self.sequence, self.sections.keys().copied().collect(), digests);
        let withdrawn_at = if holders.is_empty() { own.sequence + 1 } else { self.sequence };
        let withdrawal = own.key.index(withdrawn_at, Vec::new(), Vec::new());

        let members = self.members.load();
        for member in members.keys().filter(|it| **it != me && (holders.is_empty() || holders.contains(it))) {
            self.peers.entry(*member).or_default();
        }
        self.update_peers(&holders, &current, &withdrawal, ticket).await;

        if !fits {
            return Err(EscrowError::TooLarge);
        }
        let is_withdrawn = holders.is_empty() && !self.peers.values().any(Peer::has_deposit);
        holders.retain(|holder| self.peers.get(holder).is_some_and(|peer| peer.has(&current)));

        let state = if is_withdrawn {
            EscrowState::Absent
        } else if holders.is_empty() {
            EscrowState::Pending
        } else {
            EscrowState::Stored
        };
        Ok((holders.into_iter().map(|holder| self.members.region(holder)).collect(), state))
    }

    /// Sends `current` to the holders and `withdrawal` to the other peers, unless they have it or are not connected.
    async fn update_peers(&mut self, holders: &[MemberId], current: &Index, withdrawal: &Index, ticket: u64) {
        let index_for = |member: MemberId| if holders.contains(&member) { current } else { withdrawal };
        let connected = self.peers.iter().filter(|(member, _)| self.mesh.is_connected(**member));
        let mut due: BTreeSet<MemberId> =
            connected.filter(|(member, peer)| !peer.has(index_for(**member))).map(|(member, _)| *member).collect();

        // An unchanged deposit keeps its sequence, and a later withdrawal from another member would outrank it.
        if due.iter().any(|member| !holders.contains(member)) {
            due.extend(holders.iter().copied().filter(|holder| self.mesh.is_connected(*holder)));
        }

        let this = &*self;
        let update = |member: MemberId| async move {
            let last = this.peers.get(&member).and_then(|peer| peer.index.as_ref());
            let result = this.send(member, last, index_for(member)).await;

            // Responses do not wait for a slow second holder.
            if result.is_ok() && holders.contains(&member) {
                this.handle.barrier.confirm(ticket, EscrowState::Stored);
            }
            result
        };
        let calls: Vec<_> = due.iter().copied().map(update).collect();
        let results = join_all(calls).await;

        for (member, result) in due.into_iter().zip(results) {
            let peer = self.peers.entry(member).or_default();
            peer.is_confirmed = result.is_ok();
            match result {
                Ok(()) => peer.index = Some(index_for(member).clone()),
                Err(error) => tracing::debug!(%member, %error, "failed to update the escrow; will retry"),
            }
        }
    }

    /// Makes the next deposit name its holders.
    fn note_holders(&self, holders: &[MemberId]) -> Result<(), StoreError> {
        if HOLDERS.get(&self.records, &())?.as_deref() == Some(holders) {
            return Ok(());
        }

        let mut batch = RecordBatch::default();
        HOLDERS.put(&mut batch, &(), &holders.to_vec());
        self.records.write_unsynced(batch)
    }

    fn forget_written_tables(&mut self) {
        for table in self.watch.take() {
            self.sections.remove(&table.0);
        }
    }

    async fn read_files(&mut self) -> Result<(), EscrowError> {
        let records = self.records.clone();
        let data_dir = self.data_dir.clone();
        let files = spawn_blocking(move || rows::read(&records, &data_dir, FILES)).await??;
        if files != self.files {
            self.files = files;
            self.sections.remove(&FILES);
        }
        Ok(())
    }

    async fn read_changes(&mut self) -> Result<(), EscrowError> {
        self.forget_written_tables();
        if self.sections.len() == rows::sections().count() {
            return Ok(());
        }

        let mut own = OWN.get(&self.records, &())?.ok_or(EscrowError::Damaged)?;
        let mut batch = RecordBatch::default();
        own.sequence += 1;
        OWN.put(&mut batch, &(), &own);
        self.records.write_unsynced(batch)?;
        self.sequence = own.sequence;

        // The deposit must have every write that precedes its sequence.
        self.forget_written_tables();
        let changed: Vec<Section> = rows::sections().filter(|section| !self.sections.contains_key(section)).collect();
        for section in changed {
            let records = self.records.clone();
            let data_dir = self.data_dir.clone();
            let read = move || -> Result<Vec<(ContentDigest, Piece)>, StoreError> {
                let pieces = own.key.encrypt(&rows::read(&records, &data_dir, section)?);
                Ok(pieces.into_iter().map(|piece| (piece.digest(), piece)).collect())
            };

            let pieces = spawn_blocking(read).await??;
            self.read_bytes += pieces.iter().map(|(_, piece)| piece.0.len()).sum::<usize>();
            self.sections.insert(section, pieces);
        }
        Ok(())
    }

    /// Begins with the pieces that `last` lacks, so that a small change takes one round trip.
    async fn send(&self, member: MemberId, last: Option<&Index>, index: &Index) -> Result<(), EscrowError> {
        let digests = |index: &Index| BTreeSet::from_iter(index.pieces.iter().copied());
        let mut missing = last.map(|last| &digests(index) - &digests(last)).unwrap_or_default();
        let mut missing_before = usize::MAX;
        loop {
            let deposit = Deposit { index: index.clone(), pieces: self.page_of(&missing) };
            missing = self.mesh.call(DEPOSIT, member, &deposit).await?.into_iter().collect();
            if missing.is_empty() {
                return Ok(());
            }
            if missing.len() >= missing_before {
                return Err(EscrowError::Damaged);
            }
            missing_before = missing.len();
        }
    }

    fn page_of(&self, digests: &BTreeSet<ContentDigest>) -> Vec<Piece> {
        let mut page = Vec::new();
        let mut bytes = 0;
        for (_, piece) in self.sections.values().flatten().filter(|(digest, _)| digests.contains(digest)) {
            bytes += piece.0.len();
            page.push(piece.clone());
            if bytes >= PAGE_BYTES {
                break;
            }
        }
        page
    }
}
