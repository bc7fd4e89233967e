//! Estimates other users' usage of shared platforms: total usage minus that of our own runs.

use super::platform::Platform;
use adapter_contract::resources::Server;
use consensus_core::negotiation::{Attempt, Input, LeasePhase};
use cpi::resource::{PoolSpec, Quantity};
use node_tasks::negotiation::ProviderRun;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Tracks other users' usage.
#[derive(Default)]
pub(super) struct Others {
    /// Our runs at the previous poll, by adapter. A platform still counts a run briefly after it ends.
    ours: BTreeMap<String, BTreeMap<Attempt, ProviderRun>>,
    /// Usage last sent to the negotiator, by pool and class.
    sent: BTreeMap<(String, String), Vec<Quantity>>,
}

impl Others {
    /// Returns the usage changes to send to the negotiator. `platform` is the adapter's current inventory, `pools` are
    /// its shared pools, and `runs` are all of our runs.
    pub(super) fn update(
        &mut self,
        adapter: &str,
        pools: &[PoolSpec],
        platform: &Platform,
        runs: Vec<ProviderRun>,
    ) -> Vec<Input> {
        let on_platform = |run: &ProviderRun| run.phase == LeasePhase::Started;
        let now: BTreeMap<Attempt, ProviderRun> =
            runs.into_iter().filter(on_platform).map(|run| (run.attempt, run)).collect();
        let mut ours = self.ours.insert(adapter.to_owned(), now.clone()).unwrap_or_default();
        ours.extend(now);
        let mut changes = Vec::new();
        for pool in pools {
            for class in &pool.classes {
                let here = |server: &&Server| server.pool == pool.name && server.class == class.name;
                let servers: Vec<&Server> =
                    platform.servers.values().filter(here).take(class.servers as usize).collect();
                let ours = ours.values().filter(|run| run.pool == pool.name && run.class == class.name);
                let taken = taken_by_others(&class.per_server, &servers, ours.map(|run| run.quantity).collect());
                let key = (pool.name.clone(), class.name.clone());
                if self.sent.get(&key) != Some(&taken) {
                    self.sent.insert(key, taken.clone());
                    changes.push(Input::Others { pool: pool.name.clone(), class: class.name.clone(), taken });
                }
            }
        }
        changes
    }

    /// Forces a full resend, because the negotiator may have missed an update.
    pub(super) fn force_resend(&mut self) {
        self.sent.clear();
    }
}

/// For each of `servers`, returns how much of the class's per-server capacity `each` other users occupy, given our
/// runs' allocations `ours`. A server's capacity beyond `each` is attributed to other users first.
///
/// Platforms do not report which server a run is on, so runs are matched to usage by best fit, largest first. An
/// unschedulable server counts as fully occupied.
fn taken_by_others(each: &Quantity, servers: &[&Server], mut ours: Vec<Quantity>) -> Vec<Quantity> {
    let in_use = |server: &&Server| if server.schedulable { less(&server.total, &server.free) } else { server.total };
    let mut used: Vec<Quantity> = servers.iter().map(in_use).collect();
    ours.sort_by_key(|run| Reverse((run.chip_milli, run.cpu_milli)));
    for mut run in ours {
        // Not every platform accounts for memory and storage.
        let holds = |used: &Quantity| used.cpu_milli >= run.cpu_milli && used.chip_milli >= run.chip_milli;
        let fitting = (0..used.len()).filter(|at| holds(&used[*at]));
        if let Some(at) = fitting.min_by_key(|at| (used[*at].chip_milli, used[*at].cpu_milli)) {
            used[at] = less(&used[at], &run);
            continue;
        }
        // The run spans several servers, or the platform does not show it yet.
        for used in &mut used {
            let before = *used;
            *used = less(&before, &run);
            run = less(&run, &before);
        }
    }
    let taken = |(server, others): (&&Server, &Quantity)| less(others, &less(&server.total, each));
    servers.iter().zip(&used).map(taken).collect()
}

/// Saturating `a - b` for each resource.
fn less(a: &Quantity, b: &Quantity) -> Quantity {
    Quantity {
        cpu_milli: a.cpu_milli.saturating_sub(b.cpu_milli),
        memory_bytes: a.memory_bytes.saturating_sub(b.memory_bytes),
        storage_bytes: a.storage_bytes.saturating_sub(b.storage_bytes),
        chip_milli: a.chip_milli.saturating_sub(b.chip_milli),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::ids::{Epoch, Fence, MemberId, TaskId};
    use cpi::resource::{ComputeClass, Firmness, PriceList, ServerClass};

    fn cores(cores: u64) -> Quantity {
        Quantity { cpu_milli: cores * 1000, ..Quantity::default() }
    }

    fn server(id: &str, free: u64) -> Server {
        Server {
            id: id.to_owned(),
            pool: "p".to_owned(),
            class: "c".to_owned(),
            total: cores(8),
            free: cores(free),
            chip: None,
            partitions: Vec::new(),
            topology: Vec::new(),
            schedulable: true,
            note: String::new(),
        }
    }

    /// Cores that others use on two servers with `free` cores free, while our runs use `ours`.
    fn taken(free: [u64; 2], ours: &[u64]) -> Vec<u64> {
        let servers = free.map(|free| server("s", free));
        let servers: Vec<&Server> = servers.iter().collect();
        let taken = taken_by_others(&cores(8), &servers, ours.iter().copied().map(cores).collect());
        taken.iter().map(|taken| taken.cpu_milli / 1000).collect()
    }

    #[test]
    fn the_only_user_of_a_platform_sees_no_usage_by_others() {
        assert_eq!(taken([8, 8], &[]), [0, 0]);
        assert_eq!(taken([2, 5], &[3, 2, 4]), [0, 0]);
        // A run that spans both servers, then one that the platform does not show yet.
        assert_eq!(taken([3, 3], &[10]), [0, 0]);
        assert_eq!(taken([8, 8], &[4]), [0, 0]);
    }

    #[test]
    fn usage_by_others_is_reported_per_server() {
        assert_eq!(taken([0, 7], &[]), [8, 1]);
        assert_eq!(taken([0, 4], &[4]), [8, 0]);
        let mut drained = server("s", 8);
        drained.schedulable = false;
        assert_eq!(taken_by_others(&cores(8), &[&drained], Vec::new()), [cores(8)]);
        // A class's capacity is that of its smallest server.
        assert_eq!(taken_by_others(&cores(6), &[&server("s", 5)], Vec::new()), [cores(1)]);
        // Declared capacity that a server lacks does not count as used.
        assert_eq!(taken_by_others(&cores(9), &[&server("s", 8)], Vec::new()), [cores(0)]);
    }

    #[test]
    fn only_changes_are_reported_and_a_run_that_just_ended_is_still_ours() {
        let (name, cpu_model) = ("c".to_owned(), String::new());
        let class = ServerClass { name, cpu_model, chip: None, per_server: cores(8), servers: 1 };
        let pool = PoolSpec {
            name: "p".to_owned(),
            backend: "a".to_owned(),
            class: ComputeClass::General,
            identifiers: Vec::new(),
            classes: vec![class],
            firmness: Firmness::Estimate,
            price: PriceList::default(),
            carbon_g_per_kwh: None,
            cordoned: false,
        };
        let run = ProviderRun {
            attempt: Attempt {
                task: TaskId([1; 16]),
                fence: Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt: 1 },
            },
            origin: MemberId(1),
            pool: "p".to_owned(),
            class: "c".to_owned(),
            server: 0,
            quantity: cores(3),
            phase: LeasePhase::Started,
        };
        let mut others = Others::default();
        let mut poll = |free: u64, runs: Vec<ProviderRun>| {
            let servers = [("s".to_owned(), server("s", free))].into();
            let platform = Platform { servers, ..Platform::default() };
            let changes = others.update("a", std::slice::from_ref(&pool), &platform, runs);
            changes.into_iter().find_map(|input| match input {
                Input::Others { taken, .. } => Some(taken),
                _ => None,
            })
        };
        assert_eq!(poll(5, vec![run]), Some(vec![cores(0)]));
        assert_eq!(poll(5, Vec::new()), None, "the platform still counts the ended run");
        assert_eq!(poll(5, Vec::new()), Some(vec![cores(3)]), "it is not ours any more");
        assert_eq!(poll(8, Vec::new()), Some(vec![cores(0)]));
    }
}
