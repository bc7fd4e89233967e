//! Test harness: several replicas in one process, over an in-memory transport that can be partitioned.

use super::*;
use async_trait::async_trait;
use bytes::Bytes;
use consensus_base::envelope::{Envelope, Federation, StatementKind};
use consensus_base::time::Timestamp;
use consensus_registry::command::{JoinRequest, Registration};
use consensus_registry::{Admission, Command, Genesis, ItemOutcome, Response};
use cpi::identifier::Cpi;
use cpi::ids::MemberId;
use cpi::resource::RegionPlace;
use ed25519_dalek::{Signer as _, SigningKey};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

mod catching_up;
mod quorum;
mod restarts;
mod slow_links;
mod snapshots;

pub(super) const STEM: &str =
    "cpi:1:C91110108MA00CP019A-GI6450-G110100-A01.GC-VM-2870TF64-20P-400G-INX8480P_800.RS-INX8480P-112-1024G-15T-400";
pub(super) const TIMEOUT: Duration = timing::DEADLINE;

/// The simulated network: running replicas and injected faults.
#[derive(Default)]
pub(super) struct Switch {
    pub replicas: Mutex<BTreeMap<MemberId, RegistryHandle>>,
    pub cut: Mutex<BTreeSet<MemberId>>,
    /// Members that look connected, but whose traffic is dropped in both directions.
    silent: Mutex<BTreeSet<MemberId>>,
    /// Members that can send, but receive neither requests nor responses.
    deaf: Mutex<BTreeSet<MemberId>>,
    /// Request counts by sender, receiver and class.
    pub asked: Mutex<BTreeMap<(MemberId, MemberId, RaftClass), u64>>,
    /// The round trip of every link, in ms.
    round_trip_ms: AtomicU64,
    /// Pairs of members of which the first cannot send requests to the second.
    blocked: Mutex<BTreeSet<(MemberId, MemberId)>>,
    /// Members with a slow inbound link: its bytes per second, and when it is idle again.
    slow: Mutex<BTreeMap<MemberId, (u32, Instant)>>,
}

impl Switch {
    /// Waits until `bytes` have crossed the inbound link of `to`. Heartbeats and votes do not queue.
    async fn transmit(&self, to: MemberId, class: RaftClass, bytes: usize) {
        let arrival = self.slow.lock().unwrap().get_mut(&to).filter(|_| class != RaftClass::Control).map(|link| {
            link.1 = link.1.max(Instant::now()) + Duration::from_secs(bytes as u64) / link.0;
            link.1
        });
        if let Some(arrival) = arrival {
            tokio::time::sleep_until(arrival.into()).await;
        }
    }
}

pub(super) struct Line {
    from: MemberId,
    switch: Arc<Switch>,
}

impl Line {
    fn target(&self, to: MemberId) -> Option<RegistryHandle> {
        let cut = self.switch.cut.lock().unwrap();
        if cut.contains(&to)
            || cut.contains(&self.from)
            || self.switch.blocked.lock().unwrap().contains(&(self.from, to))
        {
            return None;
        }
        self.switch.replicas.lock().unwrap().get(&to).cloned()
    }
}

#[async_trait]
impl RaftTransport for Line {
    async fn call(
        &self,
        to: MemberId,
        class: RaftClass,
        frame: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, TransportError> {
        let target = self.target(to).ok_or(TransportError::Unreachable(to))?;
        let is_silent = self.switch.silent.lock().unwrap().iter().any(|silent| [to, self.from].contains(silent));
        let is_deaf = |member| self.switch.deaf.lock().unwrap().contains(&member);
        if is_silent || is_deaf(to) {
            tokio::time::sleep(deadline).await;
            return Err(TransportError::Timeout(to));
        }
        *self.switch.asked.lock().unwrap().entry((self.from, to, class)).or_default() += 1;
        let half = Duration::from_millis(self.switch.round_trip_ms.load(Ordering::Relaxed) / 2);
        let response = tokio::time::timeout(deadline, async {
            // Frames stay in order: the timer has millisecond resolution and fires equal deadlines in order.
            tokio::time::sleep(half).await;
            self.switch.transmit(to, class, frame.len()).await;
            let response = target.serve(self.from, class, frame).await;
            self.switch.transmit(self.from, class, response.as_ref().map_or(0, Bytes::len)).await;
            tokio::time::sleep(half).await;
            if is_deaf(self.from) {
                std::future::pending::<()>().await;
            }
            response
        })
        .await;
        if self.target(to).is_none() {
            return Err(TransportError::Timeout(to));
        }
        response
            .map_err(|_| TransportError::Timeout(to))?
            .map_err(|message| TransportError::Refused { member: to, message })
    }

    fn members(&self) -> Vec<MemberId> {
        self.switch.replicas.lock().unwrap().keys().copied().collect()
    }

    fn rtt_ms(&self, to: MemberId) -> Option<u32> {
        self.target(to).map(|_| self.switch.round_trip_ms.load(Ordering::Relaxed).max(1) as u32)
    }
}

pub(super) struct Ring {
    dir: tempfile::TempDir,
    pub switch: Arc<Switch>,
    pub federation: Federation,
    sequence: AtomicU64,
}

pub(super) fn key(member: u64) -> SigningKey {
    SigningKey::from_bytes(&[member as u8; 32])
}

fn transport_key(member: u64) -> SigningKey {
    SigningKey::from_bytes(&[100 + member as u8; 32])
}

fn place(member: u64) -> RegionPlace {
    RegionPlace {
        region: format!("r{member}").parse().unwrap(),
        city: format!("G{member}10000"),
        country: "CN".to_owned(),
    }
}

fn genesis() -> Genesis {
    Genesis {
        name: "test".to_owned(),
        founded_at: Timestamp(1),
        nonce: [0; 16],
        place: place(1),
        transport_key: transport_key(1).verifying_key().to_bytes(),
        signing_key: key(1).verifying_key().to_bytes(),
        addresses: Vec::new(),
        enterprises: vec!["C91110108MA00CP019A".to_owned()],
    }
}

impl Ring {
    /// A federation of `members`, all of them up.
    pub async fn of(members: u64) -> Self {
        let federation = Federation { id: genesis().federation_id(), epoch: 0 };
        let ring =
            Self { dir: tempfile::tempdir().unwrap(), switch: Arc::default(), federation, sequence: AtomicU64::new(1) };
        ring.start(1, Some(genesis())).await;
        for member in 2..=members {
            let admitted = ring.handle(1).propose(ring.admission(member), TIMEOUT).await.unwrap().response;
            assert_eq!(admitted, Response::Admitted { member: MemberId(member), raft_id: member });
            ring.start(member, None).await;
        }
        ring
    }

    pub fn path(&self, member: u64) -> std::path::PathBuf {
        self.dir.path().join(member.to_string())
    }

    fn options(&self, member: u64, raft_id: u64, found: Option<Genesis>) -> RegistryOptions {
        RegistryOptions {
            dir: self.path(member),
            seat: self.path(member).with_extension("seat"),
            member: MemberId(member),
            raft_id,
            federation: self.federation,
            signing_key: key(member),
            floor: TimerFloor { heartbeat_ms: 160, election_ms: 480 },
            snapshot_log_bytes: 64 << 20,
            log_entries_kept: 1_000,
            cache_bytes: 1 << 20,
            found,
        }
    }

    pub fn line(&self, member: u64) -> Arc<Line> {
        Arc::new(Line { from: MemberId(member), switch: Arc::clone(&self.switch) })
    }

    pub async fn start(&self, member: u64, found: Option<Genesis>) {
        self.start_as(member, member, found).await;
    }

    /// Starts a member's replica under a Raft id; one that was stopped a moment ago may still hold its files.
    pub async fn start_as(&self, member: u64, raft_id: u64, found: Option<Genesis>) {
        let options = || self.options(member, raft_id, found.clone());
        let handle = timing::until!(
            match RegistryHandle::start(options(), self.line(member)).await {
                Err(error @ StartError::LogLost { .. }) => panic!("{error}"),
                started => started,
            },
            "member {member} starts"
        );
        self.switch.replicas.lock().unwrap().insert(MemberId(member), handle);
    }

    pub async fn stop(&self, member: u64) {
        let handle = self.switch.replicas.lock().unwrap().remove(&MemberId(member)).unwrap();
        handle.shutdown().await;
    }

    pub fn handle(&self, member: u64) -> RegistryHandle {
        self.switch.replicas.lock().unwrap()[&MemberId(member)].clone()
    }

    pub fn sign(&self, signer: &SigningKey, command: &Command) -> Vec<u8> {
        let sequence = self.sequence.fetch_add(1, Ordering::Relaxed);
        Envelope::seal(StatementKind::RegistryCommand, self.federation, signer, sequence, command.to_bytes()).to_bytes()
    }

    fn admission(&self, member: u64) -> Vec<u8> {
        let (signing, transport) = (key(member), transport_key(member));
        let nonce = [member as u8; 16];
        let claim = JoinRequest::transport_claim(&signing.verifying_key().to_bytes(), &nonce);
        let request = JoinRequest {
            invitation_nonce: nonce,
            place: place(member),
            transport_key: transport.verifying_key().to_bytes(),
            addresses: Vec::new(),
            transport_proof: transport.sign(&claim).to_bytes().to_vec(),
        };
        let envelope = Envelope::seal(StatementKind::JoinRequest, self.federation, &signing, 1, request.to_bytes());
        let admission = Admission {
            invitation_nonce: nonce,
            place: request.place,
            transport_key: request.transport_key,
            signing_key: signing.verifying_key().to_bytes(),
            addresses: Vec::new(),
            enterprises: Vec::new(),
            request: envelope.to_bytes(),
            approvals: Vec::new(),
        };
        self.sign(&key(1), &Command::Admit(Box::new(admission)))
    }

    pub fn registration(&self, zone: u32) -> (Vec<u8>, cpi::ids::StableKey) {
        let cpi = Cpi::seal(&STEM.replace("-A01.", &format!("-{zone:03}."))).unwrap();
        let items = vec![Registration { text: cpi.as_str().to_owned() }];
        (self.sign(&key(1), &Command::Register { items, release: 1 }), cpi.stable_key())
    }

    /// Admits a member without starting it, and returns the log index of its admission.
    async fn admit(&self, member: u64) -> u64 {
        self.handle(1).propose(self.admission(member), TIMEOUT).await.unwrap().index
    }

    /// Commits 1.1 MiB of entries, more than fits into one append or pull, and returns the last index.
    async fn lengthen_log(&self) -> u64 {
        let mut index = 0;
        for _ in 0..72 {
            let items = vec![Registration { text: "x".repeat(320) }; 50];
            let envelope = self.sign(&key(1), &Command::Register { items, release: 1 });
            index = self.handle(1).propose(envelope, TIMEOUT).await.unwrap().index;
        }
        index
    }

    /// Replaces the log of `member` with a snapshot.
    async fn compact(&self, member: u64) {
        use openraft::async_runtime::WatchReceiver as _;
        let (raft, index) = (self.handle(member).inner_raft(), self.handle(member).applied_index());
        raft.trigger().snapshot().await.unwrap();
        self.until("a snapshot", |ring| ring.handle(member).status().snapshot_index >= index).await;
        raft.trigger().purge_log(index).await.unwrap();
        self.until("purged", |_| raft.metrics().borrow_watched().purged.is_some_and(|id| id.index() >= index)).await;
    }

    fn block(&self, from: u64, to: u64) {
        self.switch.blocked.lock().unwrap().insert((MemberId(from), MemberId(to)));
    }

    /// Waits until `condition` holds.
    pub async fn until(&self, what: &str, condition: impl Fn(&Self) -> bool) {
        timing::until!(condition(self), "{what}\n{}", self.describe());
    }

    /// One line for each running replica.
    fn describe(&self) -> String {
        let line = |(member, handle): (&MemberId, &RegistryHandle)| {
            let status = handle.status();
            format!(
                "{member}: {:?} voters {:?} learners {:?} last {} snapshot {}\n",
                status.freshness, status.voters, status.learners, status.last_log_index, status.snapshot_index
            )
        };
        self.switch.replicas.lock().unwrap().iter().map(line).collect()
    }

    /// Waits until every replica reports `count` voters.
    pub async fn voters(&self, count: usize) {
        let has_voters = |handle: &RegistryHandle| handle.status().voters.len() == count;
        self.until("voters", |ring| ring.switch.replicas.lock().unwrap().values().all(has_voters)).await;
    }

    pub fn leader(&self, among: &[u64]) -> Option<u64> {
        among.iter().copied().find(|member| self.handle(*member).freshness().role == Role::Leader)
    }
}

fn registered(committed: &Committed) -> bool {
    matches!(&committed.response, Response::Registered(items) if matches!(items[0], ItemOutcome::Registered { .. }))
}
