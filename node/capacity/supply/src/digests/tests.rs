//! Tests of the exchange of catalogues between two regions, over a real mesh.

use super::*;
use crate::pools::PoolService;
use async_trait::async_trait;
use consensus_base::envelope::Federation;
use consensus_base::time::Now;
use consensus_core::negotiation::{DigestPace, Input};
use consensus_core::negotiation::{NegotiationConfig, Negotiator, OwnPool};
use consensus_store::Records;
use cpi::dictionary::Dictionary;
use cpi::identifier::Cpi;
use cpi::ids::{MemberId, StableKey};
use cpi::resource::{ComputeClass, Firmness, PriceList, RegionPlace};
use cpi::resource::{PoolSpec, VolumePlace};
use ed25519_dalek::SigningKey;
use node_membership::known::{KnownMember, KnownMembers};
use node_mesh::{Handlers, Mesh, MeshConfig, MeshHandle, MeshSettings, RosterEntry};
use node_tasks::negotiation::testing::without_driver;
use node_tasks::negotiation::{NegotiationHandle, TaskReadModel};
use node_tasks::records::TaskRecords;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

const FEDERATION: Federation = Federation { id: [1; 32], epoch: 1 };
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

fn key(member: u64) -> SigningKey {
    SigningKey::from_bytes(&[member as u8; 32])
}

fn place(member: u64) -> RegionPlace {
    RegionPlace { region: format!("r{member}").parse().unwrap(), city: "G110100".to_owned(), country: "CN".to_owned() }
}

fn members() -> KnownMembers {
    let known = KnownMembers::default();
    let member = |m: u64| {
        let signing_keys = vec![key(m).verifying_key().to_bytes()];
        (MemberId(m), KnownMember { place: place(m), active: true, signing_keys })
    };
    known.set([member(1), member(2)].into());
    known
}

fn identifier(capacity: u32) -> Cpi {
    let text = format!(
        "cpi:1:PTESTR001-GI6450-G110100-B01.IC-CT-{capacity}PF16-8P-800G-NVH800S80_1024.GP-INX8480P-112-2048G-30T-128/N0A1/GPU/NVH800S80/S000000000001"
    );
    Cpi::seal(&text).unwrap()
}

/// A negotiator that knows both members, and has one pool with an identifier.
fn negotiator(member: u64, incarnation: u64) -> Negotiator {
    let mut machine =
        Negotiator::new(MemberId(member), incarnation, NegotiationConfig::default(), Dictionary::first(), 1);
    for member in [1, 2] {
        machine.handle(Now::default(), Input::Member { member: MemberId(member), place: place(member), active: true });
    }

    let spec = PoolSpec {
        name: "main".to_owned(),
        backend: "fake".to_owned(),
        class: ComputeClass::General,
        identifiers: vec![identifier(1010).as_str().to_owned()],
        classes: Vec::new(),
        firmness: Firmness::Held,
        price: PriceList::default(),
        carbon_g_per_kwh: None,
        cordoned: false,
    };
    let pool =
        OwnPool { spec, commands: true, images: false, volumes: VolumePlace::None, gangs: false, stops_on_lapse: true };
    machine.handle(Now::default(), Input::Pools(vec![pool]));
    machine
}

struct InputRecorder(mpsc::UnboundedSender<Input>);

#[async_trait]
impl News for InputRecorder {
    async fn tell(&self, input: Input) -> bool {
        self.0.send(input).is_ok()
    }
}

#[derive(Default)]
struct Registry(Mutex<BTreeMap<StableKey, Cpi>>);

impl IdentifierLookup for Registry {
    fn identifier(&self, key: StableKey) -> Option<Cpi> {
        self.0.lock().unwrap().get(&key).cloned()
    }
}

struct Region {
    member: u64,
    mesh: MeshHandle,
    negotiation: NegotiationHandle,
    _folder: tempfile::TempDir,
    news: mpsc::UnboundedReceiver<Input>,
    /// Whether each peer is reachable, by the inputs read so far.
    reachable: BTreeMap<MemberId, bool>,
    registry: Arc<Registry>,
    applied: watch::Sender<u64>,
    stop: CancellationToken,
}

impl Region {
    async fn start(member: u64, incarnation: u64) -> Self {
        let members = members();
        let settings =
            MeshSettings { listen: vec!["/ip4/127.0.0.1/udp/0/quic-v1".to_owned()], ..MeshSettings::default() };
        let config = MeshConfig { me: MemberId(member), federation: FEDERATION, settings };
        let mesh = Mesh::start(&[member as u8; 32], config, Handlers::default()).await.unwrap();
        let (inputs, news) = mpsc::unbounded_channel();
        let machine = negotiator(member, incarnation);
        let (_, own) = watch::channel(Some(machine.digest(1, 0)));
        let folder = tempfile::tempdir().unwrap();
        let read_model = TaskReadModel::new(TaskRecords::new(Records::open(folder.path()).unwrap()));
        let (negotiation, serve) = without_driver(machine, read_model);
        tokio::spawn(serve);
        let pools = Arc::new(PoolService::new(MemberId(member), negotiation.clone(), members.clone()));

        let (applied, applied_out) = watch::channel(0);
        let (registry, stop) = (Arc::new(Registry::default()), CancellationToken::new());
        start(
            DigestParts {
                me: MemberId(member),
                mesh: mesh.clone(),
                members,
                news: Arc::new(InputRecorder(inputs)),
                own,
                identifiers: registry.clone(),
                applied: applied_out,
                pace: DigestPace { interval_ms: 200, ttl_ms: 30_000 },
                stop: stop.clone(),
            },
            pools,
        );
        Self { member, mesh, negotiation, _folder: folder, news, reachable: BTreeMap::new(), registry, applied, stop }
    }

    fn entry(&self) -> RosterEntry {
        RosterEntry {
            member: MemberId(self.member),
            region: place(self.member).region,
            transport_keys: vec![key(self.member).verifying_key().to_bytes()],
            addresses: self.mesh.listening(),
        }
    }

    async fn expect_input(&mut self, what: &str, wanted: impl Fn(&Input) -> bool) -> Input {
        let matching = async {
            loop {
                let input = self.news.recv().await.expect("the driver runs");
                if let Input::Rtt { member, rtt_ms } = &input {
                    self.reachable.insert(*member, rtt_ms.is_some());
                }
                if wanted(&input) {
                    return input;
                }
            }
        };
        tokio::time::timeout(WAIT_TIMEOUT, matching)
            .await
            .unwrap_or_else(|_| panic!("r{} never received {what}", self.member))
    }

    async fn expect_digest(&self, of: u64, incarnation: u64) {
        let known =
            move |machine: &Negotiator| Some(machine.directory().get(MemberId(of))?.digest.as_ref()?.incarnation);
        let arrived = async {
            while self.negotiation.inspect(known).await.unwrap() != Some(incarnation) {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(WAIT_TIMEOUT, arrived).await.expect("the catalogue arrives");
    }

    async fn stop(self) {
        self.stop.cancel();
        self.mesh.stop().await;
    }
}

fn meet(one: &Region, two: &Region) {
    for region in [one, two] {
        region.mesh.set_roster(vec![one.entry(), two.entry()]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn catalogues_arrive_on_connecting_and_again_after_a_restart() {
    let mut one = Region::start(1, 1).await;
    for incarnation in 1..=3 {
        let mut two = Region::start(2, incarnation).await;
        meet(&one, &two);
        one.expect_digest(2, incarnation).await;
        two.expect_digest(1, 1).await;
        let reachable = |input: &Input| matches!(input, Input::Rtt { member: MemberId(1), rtt_ms: Some(_) });
        // The round trip may precede the digest, and is reported again only if it changes.
        if two.reachable.get(&MemberId(1)) != Some(&true) {
            two.expect_input("a round trip", reachable).await;
        }
        while one.reachable.get(&MemberId(2)) != Some(&true) {
            one.expect_input("a round trip", |input| matches!(input, Input::Rtt { .. })).await;
        }
        two.stop().await;
        let gone = |input: &Input| matches!(input, Input::Rtt { member: MemberId(2), rtt_ms: None });
        one.expect_input("the disconnection", gone).await;
    }
    one.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn identifiers_are_resent_when_they_change_in_the_registry() {
    let mut one = Region::start(1, 1).await;
    let two = Region::start(2, 1).await;
    meet(&one, &two);
    one.expect_digest(2, 1).await;
    for (index, capacity) in [1010, 2020, 3030].into_iter().enumerate() {
        let cpi = identifier(capacity);
        one.registry.0.lock().unwrap().insert(cpi.stable_key(), cpi.clone());
        one.applied.send(index as u64 + 1).unwrap();
        let is_it = |input: &Input| matches!(input, Input::Identifiers { member: MemberId(2), identifiers } if identifiers[0].1 == cpi);
        one.expect_input("the current identifier", is_it).await;
    }
    one.stop().await;
    two.stop().await;
}
