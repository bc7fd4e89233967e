//! Decides which registry writes bring the pools' identifiers up to date, and delays those that may be transient.

use consensus_registry::{IdentifierRecord, IdentifierState};
use cpi::identifier::Cpi;
use cpi::ids::StableKey;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// An identifier that a pool should have.
#[derive(Debug, Clone)]
pub(super) struct Desired {
    pub(super) text: String,
    /// Whether it comes from a plugin's inventory, which changes whenever a server is down.
    pub(super) volatile: bool,
}

/// A derived identifier that no class needs any more.
#[derive(Debug, Clone, Copy)]
pub(super) struct Obsolete {
    /// Whether its class may only be missing for a while.
    pub(super) may_return: bool,
    /// The identifier that replaces it.
    pub(super) successor: Option<StableKey>,
}

/// A write to the registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Write {
    Register { text: String },
    Revise { revision: u64, text: String },
    Retire { revision: u64, successor: Option<StableKey> },
}

/// Remembers since when each write has been due.
pub(super) struct Planner {
    settle: Duration,
    due: BTreeMap<StableKey, (Write, Instant)>,
}

impl Planner {
    pub(super) fn new(settle: Duration) -> Self {
        Self { settle, due: BTreeMap::new() }
    }

    /// Returns the writes to make now.
    ///
    /// A volatile revision, and the retirement of a class that may return, are returned only once the same write has
    /// been due for the settling time. A retirement also waits until its successor is registered.
    pub(super) fn plan(
        &mut self,
        desired: &BTreeMap<StableKey, Desired>,
        obsolete: &BTreeMap<StableKey, Obsolete>,
        registered: impl Fn(&StableKey) -> Option<IdentifierRecord>,
        now: Instant,
    ) -> Vec<(StableKey, Write)> {
        let updates = desired.iter().filter_map(|(key, Desired { text, volatile })| match registered(key) {
            None => Some((*key, Write::Register { text: text.clone() }, false)),
            Some(record) if record.text == *text => None,
            Some(record) => {
                let settles = *volatile && !changes_stated_fields(&record.text, text);
                Some((*key, Write::Revise { revision: record.revision, text: text.clone() }, settles))
            }
        });
        let retirements = obsolete.iter().filter_map(|(key, &Obsolete { may_return, successor })| {
            let record = registered(key).filter(|record| record.state == IdentifierState::Registered)?;
            let is_ready = successor.is_none_or(|successor| registered(&successor).is_some());
            is_ready.then_some((*key, Write::Retire { revision: record.revision, successor }, may_return))
        });
        let before = std::mem::take(&mut self.due);
        let mut ready = Vec::new();
        for (key, write, settles) in updates.chain(retirements) {
            let since = before.get(&key).filter(|(earlier, _)| *earlier == write).map_or(now, |(_, since)| *since);
            if !settles || now.duration_since(since) >= self.settle {
                ready.push((key, write.clone()));
            }
            self.due.insert(key, (write, since));
        }
        ready
    }
}

/// Whether the texts differ in a field that the operator states. Such a change does not flap.
fn changes_stated_fields(old: &str, new: &str) -> bool {
    let (Ok(old), Ok(new)) = (Cpi::parse(old), Cpi::parse(new)) else { return false };
    old.bandwidth() != new.bandwidth() || old.path() != new.path()
}

#[cfg(test)]
mod tests {
    use super::*;
    use consensus_base::time::Timestamp;
    use cpi::ids::MemberId;

    const KEY: StableKey = StableKey([1; 16]);

    /// Plans at each `(second, desired text)` against a registry that has `registered`. No text means obsolete.
    fn plan(registered: Option<&str>, volatile: bool, moments: &[(u64, Option<&str>)]) -> Vec<(u64, Write)> {
        let record = registered.map(|text| IdentifierRecord {
            key: KEY,
            revision: 3,
            text: text.to_owned(),
            owner: MemberId(1),
            state: IdentifierState::Registered,
            release: 1,
            committed_at: Timestamp(0),
            index: 1,
            signer: [0; 32],
            statement: [0; 32],
        });
        let (mut planner, start, mut writes) = (Planner::new(Duration::from_secs(60)), Instant::now(), Vec::new());
        for &(second, text) in moments {
            let desired = text.map(|text| (KEY, Desired { text: text.to_owned(), volatile })).into_iter().collect();
            let obsolete =
                text.is_none().then_some((KEY, Obsolete { may_return: true, successor: None })).into_iter().collect();
            let ready = planner.plan(&desired, &obsolete, |_| record.clone(), start + Duration::from_secs(second));
            writes.extend(ready.into_iter().map(|(_, write)| (second, write)));
        }
        writes
    }

    #[test]
    fn new_and_reconfigured_identifiers_are_written_at_once() {
        let text = "new".to_owned();
        assert_eq!(plan(None, true, &[(0, Some("new"))]), [(0, Write::Register { text: text.clone() })]);
        assert_eq!(plan(Some("old"), false, &[(0, Some("new"))]), [(0, Write::Revise { revision: 3, text })]);
        assert_eq!(plan(Some("new"), false, &[(0, Some("new")), (999, Some("new"))]), []);
    }

    #[test]
    fn an_inventory_that_flaps_causes_no_write() {
        let moments = [(0, Some("b")), (59, Some("a")), (61, Some("b")), (120, None), (179, None), (181, Some("c"))];
        assert_eq!(plan(Some("a"), true, &moments), []);
    }

    #[test]
    fn a_change_that_lasts_is_written() {
        let revised = plan(Some("a"), true, &[(0, Some("b")), (60, Some("b"))]);
        assert_eq!(revised, [(60, Write::Revise { revision: 3, text: "b".to_owned() })]);
        assert_eq!(
            plan(Some("a"), false, &[(0, None), (60, None)]),
            [(60, Write::Retire { revision: 3, successor: None })]
        );
    }

    #[test]
    fn a_stated_bandwidth_is_written_at_once_in_the_pool_of_a_plugin() {
        let text = |bandwidth: &str| {
            let text = format!("cpi:1:PTEST0001-GI6450-G210200-B01.GC-JB-U-U-{bandwidth}-0.RS-INX8480P-8-8G-U-1");
            Cpi::seal(&text).unwrap().as_str().to_owned()
        };
        assert_eq!(plan(Some(&text("U")), true, &[(0, Some(&text("400G")))]).len(), 1);
    }
}
