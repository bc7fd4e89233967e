//! The workers that elastic pools do not have yet: their server class, and the tokens with which they join.

use super::Workers;
use super::roster::{Hardware, Slot, WorkerClass, assign};
use adapter_contract::sync::lock;
use adapter_host::WORKERS_MAX;
use cpi::ids::ContentDigest;
use cpi::resource::{Quantity, ServerClass};
use cpi::task::job::JobFeatures;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// A worker counts as busy for this long after a call about a volume, which may not be stored as its own yet.
const VOLUME_CALL_BUSY: Duration = Duration::from_secs(60);

/// What an elastic pool can have.
#[derive(Debug, Clone)]
pub(crate) struct Vacancies {
    pub hardware: Hardware,
    pub max: u32,
    /// What its workers support, and whether they run images, once one has joined.
    pub abilities: Option<(JobFeatures, bool)>,
    /// Its machines, each with the digest of its token's secret while it boots.
    pub machines: BTreeMap<String, Option<ContentDigest>>,
}

#[derive(Default)]
pub(super) struct ElasticPools {
    pub(super) pools: BTreeMap<String, Vacancies>,
    /// The pools that had no worker for a new volume.
    volume_requests: BTreeSet<String>,
    volume_calls: BTreeMap<String, Instant>,
}

/// A worker of an elastic pool.
pub(crate) struct Member {
    /// Its class and server number.
    pub slot: Option<(String, u32)>,
    pub offline_for: Option<Duration>,
    pub is_drained: bool,
    /// Whether it may be getting a volume.
    pub is_busy: bool,
    pub problem: Option<String>,
    pub abilities: (JobFeatures, bool),
}

fn in_words(Hardware { capacity, chip }: &Hardware) -> String {
    let Quantity { cpu_milli, memory_bytes, storage_bytes, chip_milli } = *capacity;
    let (cores, memory, storage) = (cpu_milli / 1000, memory_bytes >> 20, storage_bytes >> 20);
    let chips = chip.as_ref().map_or("no chips".to_owned(), |chip| format!("{} {}", chip_milli / 1000, chip.model));
    format!("{cores} cores, {memory} MiB of memory, {storage} MiB of scratch space and {chips}")
}

impl Workers {
    pub(crate) fn set_vacancies(&self, pool: &str, vacancies: Option<Vacancies>) {
        let pools = &mut lock(&self.elastic).pools;
        match vacancies {
            Some(vacancies) => pools.insert(pool.to_owned(), vacancies),
            None => pools.remove(pool),
        };
    }

    /// How many machines `pool` may have, besides the other elastic pools at their largest and the invited workers.
    pub(crate) fn room_for(&self, pool: &str) -> usize {
        let (all, pools) = (lock(&self.workers).len(), lock(&self.elastic).pools.clone());
        let others =
            pools.iter().filter(|(name, _)| *name != pool).map(|(_, it)| it.machines.len().max(it.max as usize));
        WORKERS_MAX.saturating_sub(all.saturating_sub(self.members().len()) + others.sum::<usize>())
    }

    /// The workers of all elastic pools.
    pub(crate) fn members(&self) -> BTreeMap<String, Member> {
        let (names, busy): (Vec<String>, BTreeSet<String>) = {
            let mut elastic = lock(&self.elastic);
            elastic.volume_calls.retain(|_, at| at.elapsed() < VOLUME_CALL_BUSY);
            let names = elastic.pools.values().flat_map(|pool| pool.machines.keys().cloned()).collect();
            (names, elastic.volume_calls.keys().cloned().collect())
        };
        let member = |name: String| {
            let worker = self.get(&name)?;
            let member = Member {
                slot: worker.record.slot.as_ref().map(|slot| (slot.class.clone(), slot.server)),
                offline_for: worker.adapter.connection().is_none().then(|| worker.seen_at.elapsed()),
                is_drained: worker.record.is_drained,
                is_busy: busy.contains(&name),
                problem: worker.problem.clone(),
                abilities: (worker.record.features, worker.record.runs_images),
            };
            Some((name, member))
        };
        names.into_iter().filter_map(member).collect()
    }

    /// The class in which a pool's new machines would be, with the number of its servers when the pool is full.
    fn full_class(&self, pool: &str) -> Option<ServerClass> {
        let vacancies = lock(&self.elastic).pools.get(pool).filter(|it| it.max > 0).cloned()?;
        let workers = lock(&self.workers);
        let here = workers.values().map(|worker| &worker.record).filter(|record| record.pool == pool);
        let slots: Vec<Slot> = here.clone().filter_map(|record| record.slot.clone()).collect();
        let Slot { class, hardware, .. } = assign(vacancies.hardware, &slots);
        let invited = here.filter(|record| !vacancies.machines.contains_key(&record.name));
        let invited = invited.filter(|record| record.slot.as_ref().is_some_and(|slot| slot.class == class)).count();
        let servers = vacancies.max + invited as u32;
        Some(ServerClass {
            name: class,
            cpu_model: String::new(),
            chip: hardware.chip,
            per_server: hardware.capacity,
            servers,
        })
    }

    /// The class in which a pool's new machines would be.
    pub(crate) fn vacant_class(&self, pool: &str) -> Option<String> {
        self.full_class(pool).map(|class| class.name)
    }

    /// Adds the missing servers of an elastic pool to its `classes`, as closed ones.
    pub(super) fn with_vacancies(&self, pool: &str, mut classes: Vec<WorkerClass>) -> Vec<WorkerClass> {
        let Some(full) = self.full_class(pool) else { return classes };
        match classes.iter_mut().find(|class| class.enrolled.name == full.name) {
            Some(class) => {
                class.closed.extend(class.slots..full.servers);
                class.slots = class.slots.max(full.servers);
                class.enrolled.servers = class.enrolled.servers.max(full.servers);
            }
            None => {
                classes.push(WorkerClass { slots: full.servers, closed: (0..full.servers).collect(), enrolled: full });
                classes.sort_by(|a, b| a.enrolled.name.cmp(&b.enrolled.name));
            }
        }
        classes
    }

    /// The class and the numbers of the servers that an elastic pool lacks.
    pub(super) fn vacant_servers(&self, pool: &str) -> Option<(String, BTreeSet<u32>)> {
        let full = self.full_class(pool)?;
        let mut servers: BTreeSet<u32> = (0..full.servers).collect();
        for worker in lock(&self.workers).values().filter(|worker| worker.record.pool == pool) {
            if let Some(slot) = worker.record.slot.as_ref().filter(|slot| slot.class == full.name) {
                servers.remove(&slot.server);
            }
        }
        Some((full.name, servers))
    }

    /// What the workers of each elastic pool support. Until one has joined, that is assumed to be everything.
    pub(super) fn vacant_abilities(&self) -> Vec<(JobFeatures, bool)> {
        let elastic = lock(&self.elastic);
        let growing = elastic.pools.values().filter(|pool| pool.max > 0);
        growing.map(|pool| pool.abilities.unwrap_or((JobFeatures(u32::MAX), true))).collect()
    }

    /// The pool of the booting machine `name`, if `digest` is that of its secret.
    pub(super) fn awaited_pool(&self, name: &str, digest: ContentDigest) -> Option<String> {
        let elastic = lock(&self.elastic);
        let found = elastic.pools.iter().find(|(_, pool)| pool.machines.get(name) == Some(&Some(digest)));
        found.map(|(pool, _)| pool.clone())
    }

    /// Refuses a booting machine that is not what its pool offers. Its chips may yet appear when their driver has loaded.
    pub(super) fn check_new_hardware(&self, pool: &str, name: &str, hardware: &Hardware) -> Result<(), String> {
        let elastic = lock(&self.elastic);
        match elastic.pools.get(pool).filter(|pool| pool.machines.get(name).is_some_and(Option::is_some)) {
            Some(pool) if pool.hardware != *hardware => {
                Err(format!("it has {}, but its pool offers {}", in_words(hardware), in_words(&pool.hardware)))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn note_volume_call(&self, worker: &str) {
        let mut elastic = lock(&self.elastic);
        if elastic.pools.values().any(|pool| pool.machines.contains_key(worker)) {
            elastic.volume_calls.insert(worker.to_owned(), Instant::now());
        }
    }

    /// Asks for a machine on which to create a volume. Returns false unless the pool is elastic.
    pub(super) fn request_volume_host(&self, pool: &str) -> bool {
        let mut elastic = lock(&self.elastic);
        let is_elastic = elastic.pools.get(pool).is_some_and(|pool| pool.max > 0);
        elastic.volume_requests.extend(is_elastic.then(|| pool.to_owned()));
        is_elastic
    }

    /// Whether a volume has found no worker in `pool` since the last call.
    pub(crate) fn take_volume_request(&self, pool: &str) -> bool {
        lock(&self.elastic).volume_requests.remove(pool)
    }
}
