//! Keeps the registry's identifiers in line with this region's pools: those defined at run time, and with
//! `identifiers.automatic` all others.
//!
//! A pool's definition, its attributes and its backend's reports are the only source of these identifiers, so `guard`
//! refuses users' changes to them.
//!
//! The driver stores nothing: it compares the pools with the local replica. It writes only after a linearizable read
//! has succeeded, so a stale replica causes no wrong writes, and a lost quorum queues none.

mod derive;
mod guard;
mod plan;
mod successors;

pub use guard::IdentifierGuard;

use crate::plugins::{InventorySource, Plugins};
use consensus_registry::{IdentifierRecord, IdentifierState, MemberRecord, RegistryReader, SearchQuery};
use cpi::identifier::{Cpi, CpiError};
use cpi::ids::StableKey;
use cpi::resource::{PoolSpec, ServerClass};
use derive::{Deriver, is_derived, is_of_stored_pool};
use node_config::IdentifiersSection;
use node_registry::dictionary::DictionaryService;
use node_registry::identifiers::IdentifierService;
use node_registry::identifiers::derived::{PRIMARY_SERVICE, primary_key};
use node_registry::interface::Registry;
use plan::{Desired, Obsolete, Planner, Write};
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;
use std::time::{Duration, Instant};
use successors::{ClassName, ClassService, Successors};

/// Interval between comparisons of the pools with the replica.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Concurrent writes, which share a signature and a round trip.
const WRITES_AT_ONCE: usize = 64;
/// Initial and maximum delay after a failed write. The delay doubles while writes keep failing.
const RETRY_DELAY: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(600));

/// Registers, revises and retires the identifiers of this region's pools.
pub struct IdentifierDriver {
    settings: IdentifiersSection,
    plugins: Arc<Plugins>,
    registry: Arc<dyn Registry>,
    dictionary: DictionaryService,
    planner: Planner,
    successors: Successors,
    /// Keys of this member's derived identifiers, including those of earlier configurations.
    derived: BTreeSet<StableKey>,
    /// The pool of each key that was derived for a pool defined at run time, since the node started.
    stored: BTreeMap<StableKey, String>,
    /// The current problems, so that each is logged once.
    problems: BTreeSet<String>,
}

/// The identifiers that the pools should have.
#[derive(Default)]
struct Target {
    desired: BTreeMap<StableKey, Desired>,
    /// Texts of primary identifiers by pool, in the order of its classes.
    derived: BTreeMap<String, Vec<String>>,
    /// Texts of further identifiers by pool.
    further: BTreeMap<String, Vec<String>>,
    /// What each derived key in `desired` describes.
    classes: BTreeMap<StableKey, ClassService>,
    /// The primary identifiers whose further ones are all in `desired`.
    complete: BTreeSet<StableKey>,
    /// Pools whose classes may be missing from `desired` only for a while.
    uncertain: BTreeSet<String>,
    /// Whether a class may be missing from `desired`, in which case only explicit removals are retired.
    incomplete: bool,
    problems: BTreeSet<String>,
}

impl Target {
    fn add(&mut self, class: &ClassName, cpi: &Cpi, volatile: bool) {
        let key = cpi.stable_key();
        let service = cpi.service_type().to_owned();

        let texts = if service == PRIMARY_SERVICE { &mut self.derived } else { &mut self.further };
        texts.entry(class.pool.clone()).or_default().push(cpi.as_str().to_owned());

        self.desired.insert(key, Desired { text: cpi.as_str().to_owned(), volatile });
        self.classes.insert(key, ClassService { class: class.clone(), service });
    }
}

impl IdentifierDriver {
    /// Creates the driver for the pools of `plugins`.
    pub fn new(
        settings: IdentifiersSection,
        plugins: Arc<Plugins>,
        registry: Arc<dyn Registry>,
        dictionary: DictionaryService,
    ) -> Self {
        let planner = Planner::new(Duration::from_millis(settings.settle_ms));
        let (successors, derived, stored, problems) = Default::default();
        Self { settings, plugins, registry, dictionary, planner, successors, derived, stored, problems }
    }

    /// Runs until it is dropped, which is safe at any point.
    pub async fn run(mut self) {
        while !self.settings.automatic && !self.plugins.stored().in_use {
            node_telemetry::background::pause(POLL_INTERVAL).await;
        }
        let mut scanned = false;
        let (mut retry_at, mut delay) = (Instant::now(), RETRY_DELAY.0);
        loop {
            let began = Instant::now();
            let is_due = !self.plan().is_empty() || !scanned;
            // With thousands of classes, poll less often.
            let pause = POLL_INTERVAL.max(began.elapsed() * 20);
            if is_due && Instant::now() >= retry_at && self.registry.catch_up().await.is_ok() {
                scanned = scanned || self.scan().await;
                if self.write().await {
                    delay = RETRY_DELAY.0;
                } else {
                    (retry_at, delay) = (Instant::now() + delay, (delay * 2).min(RETRY_DELAY.1));
                }
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Finds the identifiers that this member derived before it last started. Returns whether it could search.
    async fn scan(&mut self) -> bool {
        let Some(me) = self.registry.reader().member(self.registry.me()) else { return false };
        for enterprise in &me.enterprises {
            let prefix = Some(format!("{enterprise}-"));
            let mut query = SearchQuery { prefix, owner: Some(me.member), limit: 1000, ..SearchQuery::default() };
            loop {
                let page = self.registry.reader().search(&query, &self.dictionary.current());
                let is_managed = |cpi: Cpi| is_of_stored_pool(&cpi) || self.settings.automatic && is_derived(&cpi);
                let derived = page.items.iter().filter(|record| Cpi::parse(&record.text).is_ok_and(is_managed));
                self.derived.extend(derived.map(|record| record.key));
                query.after = page.next;
                if query.after.is_none() {
                    break;
                }
                tokio::task::yield_now().await;
            }
        }
        true
    }

    /// Gives the pools their derived identifiers, and returns the writes that are due.
    fn plan(&mut self) -> Vec<(StableKey, Write)> {
        let reader = self.registry.reader();
        let release = self.dictionary.current().release();
        let is_loaded = reader.summary().is_some_and(|summary| summary.release == release);
        let Some(me) = reader.member(self.registry.me()).filter(|_| is_loaded) else { return Vec::new() };
        let mut target = self.target(&reader, &me);
        for problem in target.problems.difference(&self.problems) {
            tracing::warn!(problem, "cannot register an identifier of a pool");
        }
        self.problems = take(&mut target.problems);

        self.derived.extend(target.classes.keys());
        self.plugins.set_derived_identifiers(take(&mut target.derived), take(&mut target.further));
        let stored = target.classes.iter().filter(|(_, of)| of.class.is_stored);
        self.stored.extend(stored.map(|(key, of)| (*key, of.class.pool.clone())));
        self.successors.observe(take(&mut target.classes));

        let obsolete = self.obsolete(&target, &reader, &me);
        let mut writes = self.planner.plan(&target.desired, &obsolete, |key| reader.identifier(key), Instant::now());
        // The registry client resends a pending write by itself.
        writes.retain(|(key, _)| self.registry.pending_of(key).iter().all(|claim| claim.issuer != me.member));
        writes
    }

    /// The registered identifiers that are to be retired.
    fn obsolete(&self, target: &Target, reader: &RegistryReader, me: &MemberRecord) -> BTreeMap<StableKey, Obsolete> {
        let unwanted = self.derived.iter().filter(|key| !target.desired.contains_key(key));
        let records = unwanted.filter_map(|key| reader.identifier(key));
        let registered = records.filter(|record| record.state == IdentifierState::Registered);
        let unwanted: Vec<Cpi> = registered.filter_map(|record| Cpi::parse(&record.text).ok()).collect();
        let successors = self.successors.of(&unwanted, &me.place);

        let mut obsolete = BTreeMap::new();
        for cpi in &unwanted {
            let key = cpi.stable_key();
            let lost_class = self.stored.get(&key).is_some_and(|pool| !target.uncertain.contains(pool));
            let lost_service = primary_key(cpi).is_some_and(|primary| target.complete.contains(&primary));

            let is_removed = lost_class || lost_service;
            if is_removed || !target.incomplete {
                obsolete.insert(key, Obsolete { may_return: !is_removed, successor: successors.get(&key).copied() });
            }
        }
        obsolete
    }

    fn target(&self, reader: &RegistryReader, me: &MemberRecord) -> Target {
        let is_ours =
            |record: IdentifierRecord| record.owner == me.member && record.state == IdentifierState::Registered;
        let is_available = |cpi: &Cpi| reader.identifier(&cpi.stable_key()).is_none_or(is_ours);
        let dictionary = self.dictionary.current();
        let enterprise = me.enterprises.iter().find(|code| ["", code.as_str()].contains(&&*self.settings.enterprise));
        let mut target = Target::default();
        let (inventory, stored) = self.plugins.inventory();
        for (pool, source) in inventory {
            let is_stored = stored.pools.contains_key(&pool.name);
            if !is_stored && !self.settings.automatic {
                continue;
            }
            // A partner's code is used only if the federation lets this member register under it.
            let of_partner = stored.enterprises.get(&pool.name).filter(|code| me.enterprises.contains(*code));
            let attributes = self.plugins.attributes(&pool.name);
            let deriver = of_partner.or(enterprise).map(|enterprise| Deriver {
                place: &me.place,
                enterprise,
                settings: &self.settings,
                dictionary: &dictionary,
                is_stored,
                attributes: &attributes,
            });
            if source != InventorySource::Declared {
                target.uncertain.insert(pool.name.clone());
            }
            for cpi in pool.identifiers.iter().filter_map(|text| Cpi::parse(text).ok()) {
                if is_available(&cpi) {
                    target.desired.insert(cpi.stable_key(), Desired { text: cpi.as_str().to_owned(), volatile: false });
                } else {
                    let key = cpi.stable_key();
                    target
                        .problems
                        .insert(format!("pool {}: {key} is retired or belongs to another member", pool.name));
                }
            }
            if !pool.identifiers.is_empty() {
                continue;
            }
            if source == InventorySource::Awaited {
                target.incomplete = true;
                continue;
            }

            // A plugin that has not started has no known service types, so its further identifiers must stay.
            let services = self.plugins.further_services(&pool.backend, &attributes);
            if services.is_none() {
                target.incomplete = true;
                target.uncertain.insert(pool.name.clone());
            }

            target.derived.entry(pool.name.clone()).or_default();
            let volatile = source == InventorySource::Reported;
            for class in &pool.classes {
                let mut identifiers = Vec::new();
                let wanted = services.as_deref().unwrap_or_default();
                let result = derive_all(deriver.as_ref(), &pool, class, wanted, is_available, &mut identifiers);

                match result {
                    Ok(()) if services.is_some() => target.complete.extend(identifiers.first().map(Cpi::stable_key)),
                    Ok(()) => {}
                    Err(problem) => {
                        target.incomplete = true;
                        target.uncertain.insert(pool.name.clone());
                        target.problems.insert(format!("pool {}, class {}: {problem}", pool.name, class.name));
                    }
                }

                let owner = ClassName { pool: pool.name.clone(), class: class.name.clone(), is_stored };
                for cpi in &identifiers {
                    target.add(&owner, cpi, volatile);
                }
            }
        }
        target
    }

    /// Makes the writes that are due. Returns whether all succeeded.
    async fn write(&mut self) -> bool {
        let service = IdentifierService::new(Arc::clone(&self.registry), self.dictionary.clone(), None);
        let mut succeeded = true;
        for batch in self.plan().chunks(WRITES_AT_ONCE) {
            let (service, mut requests) = (&service, Vec::new());
            for (key, write) in batch {
                requests.push(async move {
                    match write {
                        Write::Register { text } => service.register(text, None).await,
                        Write::Revise { revision, text } => service.revise(*key, text, *revision).await,
                        Write::Retire { revision, successor } => service.retire(*key, *revision, *successor).await,
                    }
                });
            }
            let results = futures::future::join_all(requests).await;
            for ((key, write), written) in batch.iter().zip(results) {
                match written {
                    Ok(written) if written.committed => tracing::info!(%key, ?write, "updated an identifier of a pool"),
                    // The quorum is lost. The remaining writes wait for it here rather than in the pending queue.
                    Ok(_) => return succeeded,
                    Err(error) => {
                        tracing::warn!(%key, ?write, %error, "failed to update an identifier of a pool; will retry");
                        succeeded = false;
                    }
                }
            }
        }
        succeeded
    }
}

/// Why a class has no identifier.
#[derive(Debug, thiserror::Error)]
enum DeriveError {
    #[error(
        "this member has no enterprise code, or not the one in `identifiers.enterprise`; see `causeway member enterprises`"
    )]
    Enterprise,
    #[error("{0}; if a generic code is missing, run `causeway dict upgrade`")]
    Identifier(#[from] CpiError),
}

/// Appends the primary identifier of `class` to `identifiers`, and then one for each of `services`. Each is the first
/// generation whose key is neither retired nor another member's.
fn derive_all(
    deriver: Option<&Deriver<'_>>,
    pool: &PoolSpec,
    class: &ServerClass,
    services: &[String],
    is_available: impl Fn(&Cpi) -> bool,
    identifiers: &mut Vec<Cpi>,
) -> Result<(), DeriveError> {
    let deriver = deriver.ok_or(DeriveError::Enterprise)?;
    let (primary, first) = first_available(0, &is_available, |generation| deriver.derive(pool, class, generation))?;
    identifiers.push(primary.clone());

    for service in services {
        let derive = |generation| deriver.further(&primary, &pool.name, &class.name, service, generation);
        let (further, _) = first_available(first, &is_available, derive)?;
        identifiers.push(further);
    }
    Ok(())
}

fn first_available(
    mut generation: u32,
    is_available: impl Fn(&Cpi) -> bool,
    derive: impl Fn(u32) -> Result<Cpi, CpiError>,
) -> Result<(Cpi, u32), CpiError> {
    loop {
        let cpi = derive(generation)?;
        if is_available(&cpi) {
            return Ok((cpi, generation));
        }
        generation += 1;
    }
}
