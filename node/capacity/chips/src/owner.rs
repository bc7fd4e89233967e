//! Answers for this region's chips, to itself and to other regions.

use crate::Chips;
use crate::naming::{Parent, Parents};
use crate::protocol::{
    FIND, Found, FoundServer, LIST, LOOKUP, List, Listing, Lookup, RUNS, Refusal, RunOnHost, Selection,
};
use cpi::filter::{FieldSource, Filter, FilterField, IdentifierSource, StatusSource, Value};
use cpi::identifier::Cpi;
use cpi::ids::{MemberId, TaskId};
use node_api::chips::{AssignedChipView, ChipHistoryView, ChipPrivacy, ChipView, HEALTHY};
use node_api::page::LIMIT_MAX;
use node_api::problem::{ApiError, Code};
use node_mesh::Endpoint;
use node_registry::chips::parent_keys;
use node_storage::{Table, tables};
use node_supply::hosts::{HostChip, HostPlace, host_address};
use node_telemetry::spawn::spawn_blocking;
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

/// By pool. Only private pools have a row.
const CHIP_PRIVACY: Table<String, ChipPrivacy> = Table::versioned::<1>(tables::CHIP_PRIVACY);

/// Enough to show that a selection is ambiguous.
const SERVERS_FOUND_MAX: usize = 3;

pub(crate) fn serve(chips: &Arc<Chips>) {
    serve_one(chips, LOOKUP, Chips::answer_lookup);
    serve_one(chips, LIST, Chips::answer_list);
    serve_one(chips, FIND, Chips::answer_find);
    serve_one(chips, RUNS, Chips::answer_runs);
}

/// Handlers read the disk or visit every chip, so they run on a blocking thread.
fn serve_one<Q: Send + 'static, R: Send + 'static>(
    chips: &Arc<Chips>,
    endpoint: Endpoint<Q, R>,
    handler: fn(&Chips, &Viewer, Q) -> Result<R, String>,
) {
    chips.parts.mesh.serve(endpoint, Arc::downgrade(chips), move |chips: Weak<Chips>, from, request| async move {
        let chips = chips.upgrade().ok_or_else(|| "the node is stopping".to_owned())?;
        let answered = spawn_blocking(move || handler(&chips, &chips.viewer(from)?, request));
        answered.await.map_err(|error| error.to_string())?
    });
}

/// The pools as one caller may see them.
struct Viewer {
    parents: Arc<Parents>,
    hidden_pools: BTreeSet<String>,
}

impl Viewer {
    fn check(&self, pool: &str) -> Result<(), Refusal> {
        if self.hidden_pools.contains(pool) { Err(Refusal::Private(pool.to_owned())) } else { Ok(()) }
    }
}

/// Lets filters name a server and a device as `host show` prints them.
struct Aliases<'a>(&'a ChipView);

impl FieldSource for Aliases<'_> {
    fn values(&self, field: FilterField, each: &mut dyn FnMut(Value<'_>)) {
        // Filters convert their literals for these fields to upper case.
        match field {
            FilterField::Address => each(Value::Text(&self.0.server.to_ascii_uppercase())),
            FilterField::ChipUid => {
                let device = self.0.device.to_ascii_uppercase();
                each(Value::Text(&device));
                each(Value::Text(device.strip_prefix("GPU-").unwrap_or(&device)));
            }
            _ => {}
        }
    }
}

/// A host with some of its chips.
struct SelectedChips {
    place: HostPlace,
    chips: Vec<ChipView>,
    has_others: bool,
}

impl Chips {
    pub(crate) fn privacy(&self, pool: &str) -> Result<ChipPrivacy, ApiError> {
        let private = CHIP_PRIVACY.contains(&self.parts.records, pool);
        let private = private.map_err(|error| ApiError::new(Code::Internal, error.to_string()))?;

        if !private {
            self.check_own_pool(pool)?;
        }
        Ok(ChipPrivacy { private })
    }

    pub(crate) async fn set_privacy(&self, pool: &str, privacy: &ChipPrivacy) -> Result<(), ApiError> {
        // The row of a pool that is gone can still be removed.
        self.privacy(pool)?;

        let stored =
            CHIP_PRIVACY.write(&self.parts.records, pool, Some(privacy).filter(|privacy| privacy.private)).await;
        stored.map_err(|error| ApiError::new(Code::DiskFull, format!("failed to store the change: {error}")))?;
        Ok(())
    }

    fn check_own_pool(&self, pool: &str) -> Result<(), ApiError> {
        if self.parts.plugins.own_pools().iter().any(|own| own.spec.name == pool) {
            return Ok(());
        }
        Err(ApiError::not_found(format!("pool {pool:?} in this region")).hint("`causeway pool list` shows the pools."))
    }

    fn viewer(&self, from: MemberId) -> Result<Viewer, String> {
        let mut hidden_pools = BTreeSet::new();
        if from != self.parts.me {
            let private = CHIP_PRIVACY.rows(&self.parts.records).keys().collect::<Result<_, _>>();
            hidden_pools = private.map_err(|error| error.to_string())?;
        }
        Ok(Viewer { parents: self.parents.get(&self.parts.plugins), hidden_pools })
    }

    fn view(&self, parent: &Parent, chip: HostChip) -> Option<(Cpi, ChipView)> {
        let cpi = parent.chip(&chip.host, &chip.device, &chip.model, &self.parts.dictionary.current())?;
        let view = ChipView {
            cpi: cpi.to_string(),
            chip_uid: chip.uid,
            region: self.parts.members.region(self.parts.me),
            pool: parent.pool.clone(),
            server: chip.host,
            device: chip.device,
            model: chip.model,
            health: chip.fault.as_ref().map_or(HEALTHY, |(state, _)| state.name()).to_owned(),
            reason: chip.fault.map(|(_, reason)| reason).filter(|reason| !reason.is_empty()),
            in_use: chip.is_in_use,
        };
        Some((cpi, view))
    }

    fn answer_lookup(&self, viewer: &Viewer, lookup: Lookup) -> Result<Vec<Result<ChipHistoryView, Refusal>>, String> {
        let mut results = Vec::new();
        for text in lookup.identifiers.iter().take(LIMIT_MAX) {
            let asked = Cpi::parse(text).map_err(|error| error.to_string())?;
            let found = self.look_up(viewer, &asked);

            let faults = match &found {
                Ok(chip) if lookup.with_faults => self.parts.hosts.chip_faults(&chip.chip_uid),
                _ => Ok(Vec::new()),
            };
            let faults = faults.map_err(|error| error.to_string())?;
            results.push(found.map(|chip| ChipHistoryView { chip, faults }));
        }
        Ok(results)
    }

    /// Locks only the hosts that have had the chip, so it does not wait for work on the others.
    fn look_up(&self, viewer: &Viewer, asked: &Cpi) -> Result<ChipView, Refusal> {
        let orphaned = || Refusal::Unknown("the identifier is not under a pool of workers or a `local` one".to_owned());
        let path = asked.path().ok_or_else(orphaned)?;
        let parent = parent_keys(asked).find_map(|key| viewer.parents.by_key.get(&key));
        parent.map_or(Ok(()), |parent| viewer.check(&parent.pool))?;

        let mut chips = self.parts.hosts.chips_with_uid(path.chip_uid);
        chips.sort_by_key(|chip| (!chip.is_present, host_address(&chip.host) != path.address));

        let mut successor = None;
        for chip in chips {
            let place = self.parts.hosts.place_of(&chip.host).unwrap_or_default();
            let Some(own) = viewer.parents.of(&place, &chip.model) else { continue };

            if let Some(parent) = parent.filter(|parent| parent.pool == own.pool)
                && let Some((cpi, view)) = self.view(parent, chip.clone())
                && cpi.stable_key() == asked.stable_key()
            {
                return Ok(view);
            }

            // Its worker has a new class, as after chips were added, or it was moved to another pool.
            if successor.is_none() && viewer.check(&own.pool).is_ok() {
                successor = self.view(own, chip).map(|(cpi, _)| cpi);
            }
        }

        let chip = format!("{} chip {}", path.chip_model, path.chip_uid);
        Err(match (successor, parent) {
            (Some(successor), _) => {
                Refusal::Unknown(format!("this identifier was replaced; its successor is {successor}"))
            }
            (None, Some(parent)) => Refusal::Unknown(format!("pool {} has no {chip}", parent.pool)),
            (None, None) => orphaned(),
        })
    }

    /// The hosts with visible chips that match `selection`, by name from `first_host`.
    fn select<'a>(
        &'a self,
        viewer: &'a Viewer,
        selection: &'a Selection,
        first_host: &'a str,
    ) -> Result<impl Iterator<Item = SelectedChips> + 'a, String> {
        let filter = selection.filter.as_deref().map(Filter::parse).transpose().map_err(|error| error.to_string())?;
        let dictionary = self.parts.dictionary.current();
        let matches = move |cpi: &Cpi, view: &ChipView| {
            let status = StatusSource { region: Some(&view.region), pool: Some(&view.pool), ..StatusSource::default() };
            let fields = (IdentifierSource { cpi, dictionary: &dictionary }, (status, Aliases(view)));

            selection.prefix.as_ref().is_none_or(|prefix| view.cpi.starts_with(prefix.as_str()))
                && filter.as_ref().is_none_or(|filter| filter.matches(&fields))
        };

        let hosts = self.parts.hosts.chips_by_host().skip_while(move |(name, _)| name.as_str() < first_host);
        Ok(hosts.filter_map(move |(name, all)| {
            let place = self.parts.hosts.place_of(&name)?;
            let count = all.len();

            let mut chips = Vec::new();
            for chip in all.into_iter().filter(|chip| !self.has_moved(chip)) {
                let parent = viewer.parents.offering(&place, &chip.model);
                let parent = parent.filter(|parent| viewer.check(&parent.pool).is_ok());
                let named = parent.and_then(|parent| self.view(parent, chip));
                chips.extend(named.filter(|(cpi, view)| matches(cpi, view)).map(|(_, view)| view));
            }
            (!chips.is_empty()).then_some(SelectedChips { place, has_others: chips.len() < count, chips })
        }))
    }

    fn has_moved(&self, chip: &HostChip) -> bool {
        !chip.is_present && self.parts.hosts.chips_with_uid(&chip.uid).iter().any(|other| other.is_present)
    }

    fn answer_list(&self, viewer: &Viewer, list: List) -> Result<Result<Listing, Refusal>, String> {
        if let Some(pool) = &list.pool
            && let Err(refusal) = viewer.check(pool).and_then(|()| check_named(&viewer.parents, pool))
        {
            return Ok(Err(refusal));
        }

        let (host, device) = list.after.unwrap_or_default();
        let is_wanted = |chip: &ChipView| {
            (&chip.server, &chip.device) > (&host, &device) && list.pool.as_ref().is_none_or(|pool| *pool == chip.pool)
        };

        let limit = list.limit.min(LIMIT_MAX);
        let selected = self.select(viewer, &list.selection, &host)?.flat_map(|host| host.chips);
        let mut chips: Vec<ChipView> = selected.filter(is_wanted).take(limit + 1).collect();

        let has_more = chips.len() > limit;
        chips.truncate(limit);
        Ok(Ok(Listing { chips, has_more }))
    }

    fn answer_find(&self, viewer: &Viewer, selection: Selection) -> Result<Found, String> {
        let server = |SelectedChips { place, chips, has_others }| FoundServer {
            name: chips[0].server.clone(),
            pool: chips[0].pool.clone(),
            class: place.class.map(|(name, _)| name),
            can_confine: place.can_confine,
            model: chips[0].model.clone(),
            uids: chips.into_iter().map(|chip| chip.chip_uid).collect(),
            has_other_chips: has_others,
        };

        let servers = self.select(viewer, &selection, "")?.take(SERVERS_FOUND_MAX).map(server).collect();
        Ok(Found { servers, has_private_pools: !viewer.hidden_pools.is_empty() })
    }

    fn answer_runs(&self, viewer: &Viewer, task: TaskId) -> Result<Vec<RunOnHost>, String> {
        let dictionary = self.parts.dictionary.current();
        let mut runs = Vec::new();

        for run in self.parts.hosts.chips_of_task(task).map_err(|error| error.to_string())? {
            // The worker may have left, or have joined another pool.
            let mut place = self.parts.hosts.place_of(&run.host).unwrap_or_default();
            if let Some(pool) = &run.pool {
                place.pools = vec![pool.clone()];
            }

            let assigned = |(device, model): (&String, &String)| -> Result<AssignedChipView, Refusal> {
                let parent = viewer.parents.of(&place, model);
                match parent {
                    Some(parent) => viewer.check(&parent.pool)?,
                    None => place.pools.iter().try_for_each(|pool| viewer.check(pool))?,
                }

                let cpi = parent.and_then(|parent| parent.chip(&run.host, device, model, &dictionary));
                let cpi = cpi.map(|cpi| cpi.to_string());
                Ok(AssignedChipView { cpi, server: run.host.clone(), device: device.clone(), model: model.clone() })
            };
            runs.push(RunOnHost { fence: run.fence.clone(), chips: run.models.iter().map(assigned).collect() });
        }
        Ok(runs)
    }
}

/// Refuses a pool whose chips cannot have identifiers.
fn check_named(parents: &Parents, pool: &str) -> Result<(), Refusal> {
    let why = match parents.by_pool.get(pool) {
        Some(identifiers) if !identifiers.is_empty() => return Ok(()),
        Some(_) => format!("pool {pool} has no identifier, so its chips have none; see `identifiers.automatic`"),
        None => format!("there is no pool {pool} of workers or of the `local` backend"),
    };
    Err(Refusal::Unknown(why))
}

node_storage::stored_tables!(json: CHIP_PRIVACY);
