//! Derives the server classes that a pool offers from the servers that its plugin lists.
//!
//! A plugin's `ListPools` may only repeat the declaration, so the listed servers decide each class's number of servers and
//! its chip model. The reported size of a server is an upper limit, because an operator may offer part of a server. A
//! platform that creates servers on demand lists those that it can still create.

use adapter_contract::resources::Server;
use cpi::dictionary::generic_model;
use cpi::resource::{ChipModel, Quantity, ServerClass};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// How long the servers must contradict the offer, so that one incomplete listing changes nothing.
const CHANGE_AFTER: Duration = Duration::from_secs(10);
/// The same for a listing without any server, which a platform that is starting may return.
const WITHDRAW_AFTER: Duration = Duration::from_secs(60);

/// What one pool offers, given its plugin's polls so far.
#[derive(Default)]
pub(super) struct Offer {
    pub(super) classes: Vec<ServerClass>,
    /// The ids of the listed servers that are not offered.
    pub(super) left_out: BTreeSet<String>,
    /// What the operator should know about the latest listing.
    pub(super) problems: Vec<String>,
    /// The classes in the latest `ListPools`.
    reported: Vec<ServerClass>,
    contradicted_since: Option<Instant>,
    was_polled: bool,
    has_had_servers: bool,
}

impl Offer {
    /// Applies one poll: the `reported` classes, and the pool's `servers` if they were listed. If the plugin
    /// `provisions` machines, a pool that lists no server keeps its offer.
    pub(super) fn update(
        &mut self,
        reported: Vec<ServerClass>,
        servers: Option<&[&Server]>,
        provisions: bool,
        now: Instant,
    ) {
        let is_new_report = !std::mem::replace(&mut self.was_polled, true) || reported != self.reported;
        if is_new_report {
            self.classes.clone_from(&reported);
            self.reported = reported;
            self.contradicted_since = None;
        }
        let Some(servers) = servers else { return };

        let observed = self.observe(servers);
        let is_emptied = observed.is_empty() && !self.reported.is_empty();
        self.has_had_servers |= !observed.is_empty();
        if is_emptied && (self.has_had_servers || !provisions) {
            self.problems.push("its plugin lists no server with this pool's name".to_owned());
        }

        if observed == self.classes || (is_emptied && provisions) {
            self.contradicted_since = None;
            return;
        }
        let delay = if is_emptied {
            WITHDRAW_AFTER
        } else if is_new_report || observed == self.reported {
            Duration::ZERO
        } else {
            CHANGE_AFTER
        };
        if now.duration_since(*self.contradicted_since.get_or_insert(now)) >= delay {
            self.classes = observed;
            self.contradicted_since = None;
        }
    }

    /// The classes that `servers` make up, the reported ones first. Also replaces `left_out` and `problems`.
    fn observe(&mut self, servers: &[&Server]) -> Vec<ServerClass> {
        self.left_out.clear();
        self.problems.clear();

        let mut by_class: BTreeMap<&str, Vec<&Server>> = BTreeMap::new();
        for &server in servers {
            // A disconnected host reports no hardware.
            if server.schedulable || server.total.cpu_milli > 0 {
                by_class.entry(&server.class).or_default().push(server);
            } else {
                self.left_out.insert(server.id.clone());
            }
        }

        let mut groups = Vec::new();
        for class in &self.reported {
            groups.extend(by_class.remove(class.name.as_str()).map(|all| (class.name.as_str(), Some(class), all)));
        }
        groups.extend(by_class.into_iter().map(|(name, all)| (name, None, all)));

        let mut classes = Vec::new();
        for (name, reported, all) in groups {
            let (chip, chip_milli) = offered_chips(reported, &all);
            let is_member = |server: &&Server| {
                chip_milli == 0 || (model_of(server, reported) == chip && server.total.chip_milli >= chip_milli)
            };
            let (members, others): (Vec<&Server>, Vec<&Server>) = all.into_iter().partition(is_member);

            if let Some(server) = others.iter().find(|server| server.total.chip_milli > 0) {
                self.problems.push(format!(
                    "class {name} mixes chips, so {} of its servers, such as {}, are not offered; they need a class \
                     of their own",
                    others.len(),
                    server.id
                ));
            }
            if chip.as_ref().is_some_and(is_generic) && reported.is_some_and(|class| class.chip != chip) {
                self.problems.push(format!("the chips of class {name} are not recognised; name them in `chip_names`"));
            }
            self.left_out.extend(others.iter().map(|server| server.id.clone()));

            let per_server = Quantity { chip_milli, ..offered_size(reported, &members) };
            classes.push(ServerClass {
                name: name.to_owned(),
                cpu_model: reported.map(|class| class.cpu_model.clone()).unwrap_or_default(),
                chip,
                per_server,
                servers: u32::try_from(members.len()).unwrap_or(u32::MAX),
            });
        }
        classes
    }
}

fn is_generic(chip: &ChipModel) -> bool {
    chip.model == generic_model(chip.kind)
}

/// The model under which a server's chips would be offered. A class with a generic code takes any model of its kind.
fn model_of(server: &Server, reported: Option<&ServerClass>) -> Option<ChipModel> {
    let reported = reported.and_then(|class| class.chip.as_ref());
    let model = match (&server.chip, reported) {
        (Some(own), Some(reported)) if is_generic(reported) && own.kind == reported.kind => Some(reported),
        (Some(own), _) => Some(own),
        (None, _) => reported,
    };
    model.filter(|_| server.total.chip_milli > 0).cloned()
}

/// The model and the amount of chips in each server of a class. If the servers differ, what was reported wins as long as
/// one server has it, and otherwise what offers the most chips.
fn offered_chips(reported: Option<&ServerClass>, servers: &[&Server]) -> (Option<ChipModel>, u64) {
    if let Some(class) = reported.filter(|class| class.per_server.chip_milli == 0) {
        return (class.chip.clone(), 0);
    }

    let mut by_model: BTreeMap<ChipModel, Vec<u64>> = BTreeMap::new();
    for server in servers {
        if let Some(model) = model_of(server, reported) {
            by_model.entry(model).or_default().push(server.total.chip_milli);
        }
    }
    let rank = |(model, amounts): &(ChipModel, Vec<u64>)| {
        let is_reported = reported.is_some_and(|class| class.chip.as_ref() == Some(model));
        (is_reported, amounts.iter().copied().fold(0, u64::saturating_add))
    };
    let Some((model, mut amounts)) = by_model.into_iter().max_by_key(rank) else { return (None, 0) };

    amounts.sort_unstable_by(|a, b| b.cmp(a));
    if let Some(class) = reported.filter(|class| amounts[0] >= class.per_server.chip_milli) {
        return (Some(model), class.per_server.chip_milli);
    }

    // In descending order, the first `count` servers have at least `amount`.
    let best = amounts.into_iter().zip(1_u64..).max_by_key(|(amount, count)| amount.saturating_mul(*count));
    (Some(model), best.map_or(0, |(amount, _)| amount))
}

/// The cores, memory and storage that every server has. An amount of zero counts as not reported.
fn offered_size(reported: Option<&ServerClass>, servers: &[&Server]) -> Quantity {
    let least = |amount: fn(&Quantity) -> u64| {
        let sizes = servers.iter().map(|server| &server.total).chain(reported.map(|class| &class.per_server));
        sizes.map(amount).filter(|amount| *amount > 0).min().unwrap_or(0)
    };

    Quantity {
        cpu_milli: least(|size| size.cpu_milli),
        memory_bytes: least(|size| size.memory_bytes),
        // Scratch space is often on shared storage, which a server's total omits.
        storage_bytes: reported
            .map_or_else(|| least(|size| size.storage_bytes), |class| class.per_server.storage_bytes),
        chip_milli: 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::resource::ChipKind;

    fn gpu(model: &str) -> Option<ChipModel> {
        Some(ChipModel { model: model.to_owned(), kind: ChipKind::Gpu })
    }

    fn size(cores: u64, chips: u64) -> Quantity {
        Quantity { cpu_milli: cores * 1000, chip_milli: chips * 1000, ..Quantity::default() }
    }

    /// Two servers with 64 cores and eight A100.
    fn declared() -> Vec<ServerClass> {
        let name = "c".to_owned();
        vec![ServerClass { name, cpu_model: String::new(), chip: gpu("A100"), per_server: size(64, 8), servers: 2 }]
    }

    /// Reads `model:chips:cores`, separated by spaces.
    fn servers(text: &str) -> Vec<Server> {
        let server = |(number, text): (usize, &str)| {
            let [model, chips, cores] = text.split(':').collect::<Vec<_>>()[..] else { panic!("{text}") };
            let total = size(cores.parse().unwrap(), chips.parse().unwrap());
            Server {
                id: format!("s{number}"),
                pool: "p".to_owned(),
                class: "c".to_owned(),
                total,
                free: total,
                chip: gpu(model),
                partitions: Vec::new(),
                topology: Vec::new(),
                schedulable: true,
                note: String::new(),
            }
        };
        text.split_whitespace().enumerate().map(server).collect()
    }

    /// Applies a poll, and returns the offer as `servers x model:chips:cores`.
    fn poll(
        offer: &mut Offer,
        reported: Vec<ServerClass>,
        listed: Option<&str>,
        provisions: bool,
        at: Instant,
    ) -> String {
        let listed = listed.map(servers);
        let listed: Option<Vec<&Server>> = listed.as_ref().map(|all| all.iter().collect());
        offer.update(reported, listed.as_deref(), provisions, at);

        let text = |class: &ServerClass| {
            let model = class.chip.as_ref().map_or("", |chip| chip.model.as_str());
            let each = class.per_server;
            format!("{} x {model}:{}:{}", class.servers, each.chip_milli / 1000, each.cpu_milli / 1000)
        };
        offer.classes.iter().map(text).collect()
    }

    #[test]
    fn the_listed_servers_decide_the_offer() {
        for (listed, expected, problems) in [
            ("A100:8:64 A100:8:64", "2 x A100:8:64", 0),
            ("H20:8:64", "1 x H20:8:64", 0),
            ("A100:8:64 A100:8:64 A100:8:64", "3 x A100:8:64", 0),
            ("A100:4:32 A100:4:48", "2 x A100:4:32", 0),
            ("A100:16:128 A100:16:128", "2 x A100:8:64", 0),
            ("A100:8:0 A100:8:0", "2 x A100:8:64", 0),
            ("A100:0:64", "1 x :0:64", 0),
            ("A100:8:64 A100:7:64", "1 x A100:8:64", 1),
            ("H20:8:64 A100:8:64 H20:8:64", "1 x A100:8:64", 1),
            ("H20:8:64 T4:8:64 H20:8:64", "2 x H20:8:64", 1),
            ("GENGPU:8:64", "1 x GENGPU:8:64", 1),
        ] {
            let mut offer = Offer::default();
            assert_eq!(poll(&mut offer, declared(), Some(listed), false, Instant::now()), expected, "{listed}");
            assert_eq!(offer.problems.len(), problems, "{listed}");
        }
    }

    #[test]
    fn a_pool_without_classes_gets_those_of_its_servers() {
        let offered = poll(&mut Offer::default(), Vec::new(), Some("H20:8:64 H20:8:64"), false, Instant::now());
        assert_eq!(offered, "2 x H20:8:64");
    }

    #[test]
    fn only_a_lasting_difference_changes_the_offer() {
        let start = Instant::now();
        let mut offer = Offer::default();
        let all = Some("A100:8:64 A100:8:64");

        for (second, listed, expected) in [
            (0, all, "2 x A100:8:64"),
            (5, Some("A100:8:64"), "2 x A100:8:64"),
            (10, all, "2 x A100:8:64"),
            (15, Some("H20:8:64"), "2 x A100:8:64"),
            (25, Some("H20:8:64"), "1 x H20:8:64"),
            (100, None, "1 x H20:8:64"),
            (105, Some(""), "1 x H20:8:64"),
            (160, Some(""), "1 x H20:8:64"),
            (165, Some(""), ""),
            (170, all, "2 x A100:8:64"),
        ] {
            let at = start + Duration::from_secs(second);
            assert_eq!(poll(&mut offer, declared(), listed, false, at), expected, "at {second} s");
        }
    }

    #[test]
    fn a_cloud_without_servers_stays_on_offer() {
        let start = Instant::now();
        let mut offer = Offer::default();

        for at in [start, start + 10 * WITHDRAW_AFTER] {
            assert_eq!(poll(&mut offer, declared(), Some(""), true, at), "2 x A100:8:64");
            assert!(offer.problems.is_empty());
        }
    }
}
