//! Finds the identifier that replaces an obsolete one: that of the same server class and service type.
//!
//! While the node runs, each identifier's class is known. After a restart it is recognised by its partition.

use super::derive::partition;
use cpi::identifier::Cpi;
use cpi::ids::StableKey;
use cpi::resource::RegionPlace;
use std::collections::{BTreeMap, BTreeSet};

/// How many generations of each class are tried to recognise a partition.
const GENERATIONS_MAX: u32 = 16;

/// A server class of one of this region's pools.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ClassName {
    pub(super) pool: String,
    pub(super) class: String,
    /// Whether the pool is defined at run time.
    pub(super) is_stored: bool,
}

/// What a derived identifier describes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ClassService {
    pub(super) class: ClassName,
    pub(super) service: String,
}

#[derive(Default)]
pub(super) struct Successors {
    current: BTreeMap<StableKey, ClassService>,
    /// For each key that has left `current`, the class that has its servers now.
    departed: BTreeMap<StableKey, ClassName>,
}

impl Successors {
    /// Records the identifiers that the pools have now.
    pub(super) fn observe(&mut self, current: BTreeMap<StableKey, ClassService>) {
        let previous = std::mem::replace(&mut self.current, current);
        if previous == self.current {
            return;
        }

        let before: BTreeSet<&ClassName> = previous.values().map(|of| &of.class).collect();
        let now: BTreeSet<&ClassName> = self.current.values().map(|of| &of.class).collect();
        let mut added: BTreeMap<&str, Vec<&ClassName>> = BTreeMap::new();
        for class in now.difference(&before) {
            added.entry(&class.pool).or_default().push(class);
        }

        for (key, of) in previous.iter().filter(|(key, _)| !self.current.contains_key(key)) {
            // Plugins name classes after their hardware, so the only new class of a pool replaces those that left.
            let class = match added.get(of.class.pool.as_str()).map(Vec::as_slice) {
                Some([only]) if !now.contains(&of.class) => (*only).clone(),
                _ => of.class.clone(),
            };
            self.departed.insert(*key, class);
        }
    }

    /// The successors of those `obsolete` identifiers that have one.
    pub(super) fn of(&self, obsolete: &[Cpi], place: &RegionPlace) -> BTreeMap<StableKey, StableKey> {
        if obsolete.is_empty() {
            return BTreeMap::new();
        }

        let keys: BTreeMap<&ClassService, StableKey> = self.current.iter().map(|(key, of)| (of, *key)).collect();
        let mut partitions = None;
        let mut successors = BTreeMap::new();

        for cpi in obsolete {
            let key = cpi.stable_key();
            let class = self.departed.get(&key).or_else(|| {
                let partitions = partitions.get_or_insert_with(|| self.partitions(place));
                partitions.get(cpi.extension("PN")?).copied()
            });
            let Some(class) = class else { continue };

            let wanted = ClassService { class: class.clone(), service: cpi.service_type().to_owned() };
            successors.extend(keys.get(&wanted).map(|successor| (key, *successor)));
        }
        successors
    }

    /// The current classes, by the partitions of their first generations.
    fn partitions(&self, place: &RegionPlace) -> BTreeMap<String, &ClassName> {
        let classes: BTreeSet<&ClassName> = self.current.values().map(|of| &of.class).collect();
        let mut partitions = BTreeMap::new();
        for name in classes {
            for generation in 0..GENERATIONS_MAX {
                partitions.insert(partition(place, &name.pool, &name.class, generation, name.is_stored), name);
            }
        }
        partitions
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place() -> RegionPlace {
        RegionPlace { region: "dalian".parse().unwrap(), city: "G210200".to_owned(), country: "CN".to_owned() }
    }

    fn identifier(class: &str, cpu: &str) -> Cpi {
        let partition = partition(&place(), "p", class, 0, true);
        Cpi::seal(&format!("cpi:1:PTEST0001-GI6450-G210200-A01.GC-JB-U-U-U-0.RS-{cpu}-8-8G-U-1~PN{partition}")).unwrap()
    }

    /// The successor of class `a` with the CPU `OLD`, after the pool has had each list of classes in turn.
    fn successor(states: &[&[(&str, &str)]]) -> Option<StableKey> {
        let entry = |&(class, cpu): &(&str, &str)| {
            let name = ClassName { pool: "p".to_owned(), class: class.to_owned(), is_stored: true };
            (identifier(class, cpu).stable_key(), ClassService { class: name, service: "JB".to_owned() })
        };

        let mut successors = Successors::default();
        for classes in states {
            successors.observe(classes.iter().map(entry).collect());
        }
        successors.of(&[identifier("a", "OLD")], &place()).into_values().next()
    }

    #[test]
    fn other_hardware_succeeds_a_class_even_after_a_restart() {
        let expected = Some(identifier("a", "NEW").stable_key());
        assert_eq!(successor(&[&[("a", "OLD")], &[("a", "NEW"), ("b", "NEW")]]), expected);
        assert_eq!(successor(&[&[("a", "NEW")]]), expected);
    }

    #[test]
    fn a_renamed_class_has_a_successor_and_a_removed_one_has_none() {
        assert_eq!(successor(&[&[("a", "OLD")], &[("b", "NEW")]]), Some(identifier("b", "NEW").stable_key()));
        assert_eq!(successor(&[&[("a", "OLD"), ("b", "NEW")], &[("b", "NEW")]]), None);
    }
}
