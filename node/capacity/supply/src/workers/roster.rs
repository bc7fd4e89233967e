//! The enrolled workers, and the server classes that they form.
//!
//! A lease names a server by its class and its number in that class. Each worker therefore keeps one number for as
//! long as it is enrolled, and the negotiator's table of free capacity describes the real machines one to one. The
//! number of a removed worker stays closed until another worker takes it.

use crate::hosts::HostPlace;
use adapter_contract::CONFINEMENT_FEATURE;
use cpi::resource::{ChipModel, Quantity, ServerClass};
use cpi::task::job::JobFeatures;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The stored record of a worker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    pub name: String,
    pub pool: String,
    /// RFC 3339.
    pub joined_at: String,
    pub is_drained: bool,
    /// `None` before the first connection.
    pub slot: Option<Slot>,
    /// What it supported at its last connection.
    pub features: JobFeatures,
    pub runs_images: bool,
    /// The operator's name for the workers with which it may share a gang.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub domain: Option<String>,
    /// Where other ranks reach it, if not at the address that it connects from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rank_address: Option<std::net::IpAddr>,
}

/// A worker's place in its pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Slot {
    pub class: String,
    pub server: u32,
    pub hardware: Hardware,
}

/// Workers with equal hardware form a class.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hardware {
    pub capacity: Quantity,
    pub chip: Option<ChipModel>,
}

impl Hardware {
    /// Whether this is `whole` without some or all of its chips.
    pub fn lacks_chips_of(&self, whole: &Self) -> bool {
        let chip_milli = whole.capacity.chip_milli;
        self.capacity.chip_milli < chip_milli
            && whole.capacity == Quantity { chip_milli, ..self.capacity }
            && (self.chip.is_none() || self.chip == whole.chip)
    }
}

/// A server class of workers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WorkerClass {
    /// `servers` is the number of enrolled workers.
    pub enrolled: ServerClass,
    /// One more than the highest number in use.
    pub slots: u32,
    /// The numbers below `slots` that accept no new work.
    pub closed: BTreeSet<u32>,
}

impl Record {
    /// `None` before the first connection.
    pub fn place(&self) -> Option<HostPlace> {
        let slot = self.slot.as_ref()?;
        Some(HostPlace {
            pools: vec![self.pool.clone()],
            class: Some((slot.class.clone(), slot.hardware.capacity)),
            can_confine: self.features.contains(CONFINEMENT_FEATURE),
        })
    }

    pub fn is_server(&self, pool: &str, class: &str, server: u32) -> bool {
        self.pool == pool && self.slot.as_ref().is_some_and(|slot| slot.class == class && slot.server == server)
    }
}

/// Chooses the class and the lowest free number for a worker, given the slots of the pool's `others`.
pub(super) fn assign(hardware: Hardware, others: &[Slot]) -> Slot {
    let class = match others.iter().find(|slot| slot.hardware == hardware) {
        Some(slot) => slot.class.clone(),
        None => {
            let base = class_name(&hardware);
            let mut names = std::iter::once(base.clone()).chain((2..).map(|number| format!("{base}-{number}")));
            names.find(|name| others.iter().all(|slot| slot.class != *name)).unwrap_or_default()
        }
    };
    let taken: BTreeSet<u32> = others.iter().filter(|slot| slot.class == class).map(|slot| slot.server).collect();
    let server = (0..u32::MAX).find(|server| !taken.contains(server)).unwrap_or_default();
    Slot { class, server, hardware }
}

/// Such as `64c-480g-8xnvh800s80`.
fn class_name(Hardware { capacity, chip }: &Hardware) -> String {
    let chips = chip.as_ref().map(|chip| format!("-{}x{}", capacity.chip_milli / 1000, chip.model.to_lowercase()));
    format!("{}c-{}g{}", capacity.cpu_milli / 1000, capacity.memory_bytes >> 30, chips.unwrap_or_default())
}

/// Groups the slots of one pool into classes. Each slot comes with whether its worker accepts work.
pub(super) fn classes<'a>(slots: impl IntoIterator<Item = (&'a Slot, bool)>) -> Vec<WorkerClass> {
    let mut by_class: BTreeMap<&str, Vec<(&Slot, bool)>> = BTreeMap::new();
    for (slot, is_open) in slots {
        by_class.entry(&slot.class).or_default().push((slot, is_open));
    }
    let class = |(name, members): (&str, Vec<(&Slot, bool)>)| {
        let Hardware { capacity: per_server, chip } = members[0].0.hardware.clone();
        let slots = members.iter().map(|(slot, _)| slot.server + 1).max().unwrap_or(0);
        let open: BTreeSet<u32> = members.iter().filter(|(_, is_open)| *is_open).map(|(slot, _)| slot.server).collect();
        let (name, servers) = (name.to_owned(), members.len() as u32);
        WorkerClass {
            enrolled: ServerClass { name, cpu_model: String::new(), chip, per_server, servers },
            slots,
            closed: (0..slots).filter(|server| !open.contains(server)).collect(),
        }
    };
    by_class.into_iter().map(class).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hardware(storage_bytes: u64) -> Hardware {
        Hardware {
            capacity: Quantity { cpu_milli: 8000, memory_bytes: 30 << 30, storage_bytes, chip_milli: 0 },
            chip: None,
        }
    }

    #[test]
    fn like_machines_share_a_class_and_a_freed_number_is_used_again() {
        let mut slots = Vec::new();
        for storage_bytes in [1, 1, 2, 1] {
            slots.push(assign(hardware(storage_bytes), &slots));
        }
        let places: Vec<_> = slots.iter().map(|slot| (slot.class.as_str(), slot.server)).collect();
        assert_eq!(places, [("8c-30g", 0), ("8c-30g", 1), ("8c-30g-2", 0), ("8c-30g", 2)]);

        slots.remove(1);
        let classes = classes(slots.iter().zip([false, true, true]));
        let counts: Vec<_> = classes.iter().map(|class| (class.enrolled.servers, class.slots)).collect();
        assert_eq!(counts, [(2, 3), (1, 1)]);
        assert_eq!(classes[0].closed, BTreeSet::from([0, 1]));
        assert_eq!(assign(hardware(1), &slots).server, 1);
    }
}
