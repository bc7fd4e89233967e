//! The members of a test's federation, and the links between them.

use adapter_contract::sync::lock;
use bytes::Bytes;
use consensus_base::time::Timestamp;
use cpi::ids::MemberId;
use cpi::resource::RegionPlace;
use ed25519_dalek::SigningKey;
use node_api::time::now;
use node_membership::known::{KnownMember, KnownMembers};
use node_mesh::testing::{SimulatedLinks, simulate_links};
use node_mesh::{MeshError, MeshHandle, StreamClass};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};
use tokio_util::sync::CancellationToken;

/// The region `home`, whose project pays.
pub const HOME: MemberId = MemberId(1);
/// The region `host`, which provides.
pub const HOST: MemberId = MemberId(2);
/// The region `third`.
pub const THIRD: MemberId = MemberId(3);

type FrameReceiver = Box<dyn Fn(MemberId, Bytes) + Send>;

/// A frame that a member sent, or a request that was handled.
struct Message {
    from: MemberId,
    at: Timestamp,
    bytes: Bytes,
}

#[derive(Default)]
struct State {
    meshes: BTreeMap<MemberId, MeshHandle>,
    receivers: BTreeMap<MemberId, FrameReceiver>,
    cut_off: BTreeSet<MemberId>,
    cut_after: Option<&'static str>,
    frames: Vec<Message>,
    requests: Vec<Message>,
}

/// Three members, which are connected while their nodes run. Clones share it.
#[derive(Clone)]
pub struct Network {
    /// The member list of every node.
    pub members: KnownMembers,
    state: Arc<Mutex<State>>,
}

pub(crate) fn key_of(member: MemberId) -> SigningKey {
    SigningKey::from_bytes(&[member.0 as u8; 32])
}

fn contains(request: &[u8], text: &str) -> bool {
    String::from_utf8_lossy(request).contains(text)
}

impl Default for Network {
    fn default() -> Self {
        crate::clock::install();

        let known = [(HOME, "home"), (HOST, "host"), (THIRD, "third")].map(|(member, name)| {
            let place = RegionPlace { region: name.parse().unwrap(), city: "G110100".into(), country: "CN".into() };
            let signing_keys = vec![key_of(member).verifying_key().to_bytes()];
            (member, KnownMember { place, active: true, signing_keys })
        });
        let members = KnownMembers::default();
        members.set(known.into());
        Self { members, state: Arc::default() }
    }
}

impl Network {
    /// Disconnects `member` from all others.
    pub fn cut_off(&self, member: MemberId) {
        lock(&self.state).cut_off.insert(member);
    }

    /// Disconnects the next member that handles a request with `text` in its endpoint or JSON, and loses the response.
    pub fn cut_off_after(&self, text: &'static str) {
        lock(&self.state).cut_after = Some(text);
    }

    /// Connects a member that was cut off.
    #[track_caller]
    pub fn reconnect(&self, member: MemberId) {
        assert!(lock(&self.state).cut_off.remove(&member), "{member} was not cut off");
    }

    /// Removes `member` from the federation.
    pub fn expel(&self, member: MemberId) {
        let mut members = BTreeMap::clone(&self.members.load());
        members.remove(&member);
        self.members.set(members);
        self.cut_off(member);
    }

    /// Passes the frames for `member` to `receiver`, with their sender.
    pub fn receive_frames(&self, member: MemberId, receiver: FrameReceiver) {
        lock(&self.state).receivers.insert(member, receiver);
    }

    /// When `from` has tried to send frames.
    pub fn frame_times(&self, from: MemberId) -> Vec<Timestamp> {
        lock(&self.state).frames.iter().filter(|frame| frame.from == from).map(|frame| frame.at).collect()
    }

    /// When requests with `text` in their endpoint or JSON were handled.
    pub fn request_times(&self, text: &str) -> Vec<Timestamp> {
        let state = lock(&self.state);
        state.requests.iter().filter(|request| contains(&request.bytes, text)).map(|request| request.at).collect()
    }

    pub(crate) fn attach(&self, mesh: &MeshHandle, stop: CancellationToken) {
        simulate_links(mesh, Arc::new(Links { me: mesh.me(), state: Arc::downgrade(&self.state), stop }));
        lock(&self.state).meshes.insert(mesh.me(), mesh.clone());
    }

    pub(crate) fn detach(&self, member: MemberId) {
        lock(&self.state).meshes.remove(&member);
    }
}

/// The links of one incarnation of a node.
struct Links {
    me: MemberId,
    state: Weak<Mutex<State>>,
    stop: CancellationToken,
}

impl SimulatedLinks for Links {
    fn peer(&self, member: MemberId) -> Option<MeshHandle> {
        let state = self.state.upgrade()?;
        let state = lock(&state);
        let is_cut = self.stop.is_cancelled() || state.cut_off.contains(&self.me) || state.cut_off.contains(&member);
        state.meshes.get(&member).filter(|_| !is_cut).cloned()
    }

    fn send(&self, to: MemberId, _: StreamClass, frame: Bytes) -> Result<(), MeshError> {
        let state = self.state.upgrade().ok_or(MeshError::Stopped)?;
        lock(&state).frames.push(Message { from: self.me, at: now(), bytes: frame.clone() });

        self.peer(to).ok_or(MeshError::Unreachable { member: to })?;
        if let Some(receiver) = lock(&state).receivers.get(&to) {
            receiver(self.me, frame);
        }
        Ok(())
    }

    fn delivers_response(&self, to: MemberId, request: &[u8]) -> bool {
        let Some(state) = self.state.upgrade() else { return false };
        {
            let mut state = lock(&state);
            state.requests.push(Message { from: self.me, at: now(), bytes: Bytes::copy_from_slice(request) });
            if state.cut_after.take_if(|text| contains(request, text)).is_some() {
                state.cut_off.insert(to);
            }
        }
        self.peer(to).is_some()
    }
}
