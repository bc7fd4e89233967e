//! A shared snapshot of the member list for drivers, replaced when the registry changes.

use arc_swap::ArcSwap;
use cpi::ids::MemberId;
use cpi::resource::RegionPlace;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;

/// The data about one member that drivers need.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownMember {
    /// Its region and location.
    pub place: RegionPlace,
    /// Whether it is active, that is, neither suspended nor expelled.
    pub active: bool,
    /// Its currently valid signing keys.
    pub signing_keys: Vec<[u8; 32]>,
}

/// All members by id. Cheap to clone and to read.
#[derive(Debug, Clone, Default)]
pub struct KnownMembers {
    members: Arc<ArcSwap<BTreeMap<MemberId, KnownMember>>>,
    changed: watch::Sender<()>,
}

impl KnownMembers {
    /// Replaces the snapshot.
    pub fn set(&self, members: BTreeMap<MemberId, KnownMember>) {
        self.members.store(Arc::new(members));
        self.changed.send_replace(());
    }

    /// Signals each replacement of the snapshot.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Returns the current snapshot.
    pub fn load(&self) -> Arc<BTreeMap<MemberId, KnownMember>> {
        self.members.load_full()
    }

    /// Whether `member` may sign with `key` now.
    pub fn may_sign(&self, member: MemberId, key: &[u8; 32]) -> bool {
        self.members.load().get(&member).is_some_and(|m| m.active && m.signing_keys.contains(key))
    }

    /// Returns the member's region name, or its id if the member is unknown.
    pub fn region(&self, member: MemberId) -> String {
        self.members.load().get(&member).map_or_else(|| member.to_string(), |m| m.place.region.to_string())
    }
}
