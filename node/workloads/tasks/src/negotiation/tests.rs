//! Driver tests: two regions in one process, with real records on disk and signed frames.

use super::*;
use crate::records::TaskRecords;
use bytes::Bytes;
use consensus_base::envelope::Federation;
use consensus_core::negotiation::{
    Digest, Input, Need, NegotiationConfig, OwnPool, Preferences, RunOutcome, Scores, Submission,
};
use consensus_store::Records;
use cpi::dictionary::Dictionary;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::ReasonCode;
use cpi::resource::{
    ComputeClass, Firmness, GIB, PoolSpec, PriceList, Quantity, RegionPlace, ServerClass, VolumePlace,
};
use cpi::task::TaskSpec;
use ed25519_dalek::SigningKey;
use node_membership::known::{KnownMember, KnownMembers};
use node_mesh::{FrameHandler as _, MeshError, StreamClass};
use node_runs::channel::{RunCommand, RunReport, RunReportState};
use node_telemetry::trace::TraceId;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

mod admission;
mod copies;
mod costs;
mod frames;
mod placing;
mod read_model;
mod restarts;
mod scoring;
mod statements;

/// The fake backend never starts the task with this number.
const NEVER_STARTS: u64 = 404;
/// Wall time that each run reports.
const RUN_MS: u64 = 600_000;
const FEDERATION: Federation = Federation { id: [9; 32], epoch: 1 };

/// Delivers frames between the regions of a test.
#[derive(Clone, Default)]
struct Hub {
    inboxes: Arc<Mutex<BTreeMap<MemberId, Arc<Inbox>>>>,
    /// The traces of the runs that were prepared anywhere.
    prepared: Arc<Mutex<Vec<TraceId>>>,
    sent: Arc<Mutex<Vec<SentFrame>>>,
}

/// A frame after its sender, recipient and class.
type SentFrame = (MemberId, MemberId, StreamClass, Bytes);

struct Port {
    me: MemberId,
    hub: Hub,
}

impl PeerSender for Port {
    fn send_frame(&self, to: MemberId, class: StreamClass, frame: Bytes) -> Result<(), MeshError> {
        let inbox = self.hub.inboxes.lock().unwrap().get(&to).cloned();
        let inbox = inbox.ok_or(MeshError::Stopped)?;
        self.hub.sent.lock().unwrap().push((self.me, to, class, frame.clone()));
        inbox.on_frame(self.me, class, frame);
        Ok(())
    }
}

struct Region {
    handle: NegotiationHandle,
    digests: watch::Receiver<Option<Digest>>,
    stop: CancellationToken,
    task: tokio::task::JoinHandle<()>,
}

impl Region {
    async fn stop(self) {
        self.stop.cancel();
        self.task.await.unwrap();
    }
}

fn key(member: MemberId) -> SigningKey {
    SigningKey::from_bytes(&[member.0 as u8; 32])
}

fn place(member: MemberId) -> RegionPlace {
    RegionPlace {
        region: format!("region-{}", member.0).parse().unwrap(),
        city: "G110100".to_owned(),
        country: "CN".to_owned(),
    }
}

fn members() -> KnownMembers {
    let known = KnownMembers::default();
    let all = [MemberId(1), MemberId(2)].map(|member| {
        let signing_keys = vec![key(member).verifying_key().to_bytes()];
        (member, KnownMember { place: place(member), active: true, signing_keys })
    });
    known.set(all.into_iter().collect());
    known
}

/// The provider, 2, shares the city of the origin, 1, so the other two are the custodians.
fn four_members() -> KnownMembers {
    let known = KnownMembers::default();
    let members = [(1, "G110100"), (2, "G110100"), (3, "G210200"), (4, "G330700")].map(|(number, city)| {
        let member = MemberId(number);
        let signing_keys = vec![key(member).verifying_key().to_bytes()];
        let place = RegionPlace { city: city.to_owned(), ..place(member) };
        (member, KnownMember { place, active: true, signing_keys })
    });
    known.set(members.into_iter().collect());
    known
}

fn pool(servers: u32) -> OwnPool {
    let per_server = Quantity { cpu_milli: 8_000, memory_bytes: 32 * GIB, storage_bytes: 100 * GIB, chip_milli: 0 };
    let class = ServerClass { name: "s".to_owned(), cpu_model: "X".to_owned(), chip: None, per_server, servers };
    let spec = PoolSpec {
        name: "p".to_owned(),
        backend: "fake".to_owned(),
        class: ComputeClass::General,
        identifiers: Vec::new(),
        classes: vec![class],
        firmness: Firmness::Held,
        price: PriceList { currency: "CNY".to_owned(), ..PriceList::default() },
        carbon_g_per_kwh: None,
        cordoned: false,
    };
    OwnPool { spec, commands: true, images: false, volumes: VolumePlace::None, gangs: false, stops_on_lapse: true }
}

/// Fake executor. Runs end immediately if `ends` is set, and otherwise only when cancelled.
async fn execute(hub: Hub, mut commands: mpsc::Receiver<RunCommand>, reports: mpsc::Sender<RunReport>, ends: bool) {
    let ended = |reason: Option<ReasonCode>| {
        let outcome = RunOutcome { reason: reason.map(Into::into), wall_ms: RUN_MS, ..RunOutcome::default() };
        RunReportState::Ended(Box::new(outcome))
    };
    while let Some(command) = commands.recv().await {
        let states = match command {
            RunCommand::Prepare(lease) => {
                hub.prepared.lock().unwrap().push(lease.trace);
                vec![(lease.key, RunReportState::Staged)]
            }
            RunCommand::Start { key, .. } if key.task == submission(NEVER_STARTS).task => Vec::new(),
            RunCommand::Start { key, .. } if ends => vec![(key, RunReportState::Started), (key, ended(None))],
            RunCommand::Start { key, .. } => vec![(key, RunReportState::Started)],
            RunCommand::Reattach(lease) => vec![(lease.key, RunReportState::Started)],
            RunCommand::Cancel(key) => vec![(key, ended(Some(ReasonCode::Cancelled)))],
            RunCommand::Renew { .. } | RunCommand::Release(_) => Vec::new(),
        };
        for (key, state) in states {
            if reports.send(RunReport { key, state }).await.is_err() {
                return;
            }
        }
    }
}

fn start_region(hub: &Hub, me: MemberId, dir: &Path, servers: u32, ends: bool) -> Region {
    start_knowing(hub, me, dir, servers, ends, members())
}

fn start_knowing(hub: &Hub, me: MemberId, dir: &Path, servers: u32, ends: bool, members: KnownMembers) -> Region {
    let (inbox, queues) = inbox(me, FEDERATION, members.clone());
    hub.inboxes.lock().unwrap().insert(me, inbox);
    let (runs, runs_in) = mpsc::channel(64);
    let (reports, reports_in) = mpsc::channel(64);
    tokio::spawn(execute(hub.clone(), runs_in, reports, ends));
    let stop = CancellationToken::new();
    let records = Records::open(&dir.join(format!("records-{}", me.0))).unwrap();
    let (handle, digests, task) = start(NegotiationParts {
        is_billed: false,
        me,
        federation: FEDERATION,
        signing_key: Arc::new(key(me)),
        config: NegotiationConfig::default(),
        dictionary: Dictionary::first(),
        records: TaskRecords::new(records),
        members,
        peers: Arc::new(Port { me, hub: hub.clone() }),
        queues,
        runs,
        reports: reports_in,
        results: Arc::new(NoResults),
        pools: vec![pool(servers)],
        digest_ttl_ms: 30_000,
        seed: 1,
        stop: stop.clone(),
    })
    .unwrap();
    Region { handle, digests, stop, task }
}

/// Two regions that know of each other; only the second has servers.
async fn pair(dir: &Path, ends: bool) -> (Hub, Region, Region) {
    let hub = Hub::default();
    let one = start_region(&hub, MemberId(1), dir, 0, ends);
    let mut two = start_region(&hub, MemberId(2), dir, 4, ends);
    introduce(&one, &mut two).await;
    (hub, one, two)
}

async fn introduce(one: &Region, two: &mut Region) {
    for member in [MemberId(1), MemberId(2)] {
        for region in [one, &*two] {
            let place = place(member);
            region.handle.feed(Input::Member { member, place, active: true }).await.unwrap();
            region.handle.feed(Input::Rtt { member, rtt_ms: Some(1) }).await.unwrap();
        }
    }
    let digest = two.digests.wait_for(Option::is_some).await.unwrap().clone().unwrap();
    one.handle.feed(Input::Digest(Arc::new(digest))).await.unwrap();
}

fn spec() -> TaskSpec {
    serde_json::from_value(serde_json::json!({ "name": "story", "command": ["/bin/true"] })).unwrap()
}

fn submission(n: u64) -> Submission {
    let spec = spec();
    let mut id = [0; 16];
    id[8..].copy_from_slice(&n.to_be_bytes());
    Submission {
        task: TaskId(id),
        principal: "tester".to_owned(),
        idempotency_key: Some(format!("key-{n}")),
        document: serde_json::to_vec(&spec).unwrap().into(),
        need: Need::of(&spec, &Dictionary::first()),
        wishes: Preferences::of(&spec).unwrap(),
        deadline_ms: None,
        retry: spec.retry,
        plan: None,
        scores: Scores::NotAsked,
        admission: None,
        proof: None,
    }
}

async fn until(region: &Region, task: TaskId, done: impl Fn(&TaskEntry) -> bool) -> TaskEntry {
    let mut watch = region.handle.read_model().watch();
    loop {
        if let Some(task) = region.handle.read_model().task(task).unwrap().filter(&done) {
            return task;
        }
        watch.recv().await.unwrap();
    }
}
