//! The machines of this region's projects, wherever they run.
//!
//! This file has users' changes to them. `ordering` chooses an offer for a new one, `sync` calls their providers, `watch`
//! enforces budgets and raises alerts, and `orphans` finds the machines that a restore has lost.

mod ordering;
mod orphans;
mod quotes;
mod record;
mod sync;
mod watch;

pub(crate) use record::Owned;

use crate::hosting::{Hosted, Hosting};
use crate::protocol::{Action, Price, QUOTE, growth};
use crate::store::{Store, Turn, Turns};
use crate::{MachineParts, busy, failed, of_growth, refused, terms, words};
use consensus_base::shared::Shared;
use cpi::ids::TaskId;
use cpi::reason::Reason;
use cpi::resource::Quantity;
use cpi::units::ByteSize;
use futures::FutureExt as _;
use node_api::access::Owner;
use node_api::machines::{MachineSize, MachineState, RentedMachine};
use node_api::problem::{ApiError, Code, FieldError};
use node_api::quotes::QuoteTerms;
use node_api::spending::{CostEstimate, SpendKind};
use node_api::time::{now, rfc3339};
use node_storage::{Table, restore, tables};
use node_supply::operations::service::MachineGate;
use node_tasks::places::Policy;
use node_tasks::spending::{Payer, Reservation, Spend};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;

const MACHINES: Table<TaskId, Owned> = Table::versioned::<1>(tables::MACHINES);

/// The service. Clones share it.
#[derive(Clone)]
pub struct Machines {
    pub(crate) parts: Shared<MachineParts>,
    pub(crate) hosting: Shared<Arc<Hosting>>,
    pub(crate) owned: Shared<Store<Owned>>,
    /// Held during a call about a machine, so that its reports arrive in order.
    calls: Arc<Turns>,
    /// What the negotiator was last sent.
    counted: Arc<Mutex<BTreeMap<String, Quantity>>>,
}

pub(crate) fn invalid(field: &str, message: impl Into<String>) -> ApiError {
    ApiError::field(FieldError::new(field, message))
}

impl Machines {
    /// Adopts the machines of earlier releases, serves other regions, and keeps the records true until `stop`.
    ///
    /// Unless it `is_first_start` of the node, the pools that exist when this first runs rent nothing to guests.
    pub async fn start(
        parts: MachineParts,
        streams: &node_streams::Provider,
        is_first_start: bool,
        stop: &CancellationToken,
    ) -> Result<Self, Reason> {
        let parts = Shared::new(parts);
        let hosting = Arc::new(Hosting::open(parts.clone())?);
        let owned = Shared::new(Store::open(MACHINES, parts.records.clone())?);
        let machines = Self {
            parts,
            hosting: Shared::new(Arc::clone(&hosting)),
            owned,
            calls: Arc::default(),
            counted: Arc::default(),
        };

        let is_introduced = terms::is_introduced(&machines.parts.records)?;
        machines.adopt_earlier(is_introduced).await?;
        if !is_introduced {
            let pools = machines.parts.operations.plugins.backends().pools().into_iter().map(|pool| pool.name);
            let earlier: Vec<String> = pools.filter(|_| !is_first_start).collect();
            terms::introduce(&machines.parts.records, &earlier).await?;
        }

        let was_restored = restore::last(&machines.parts.records).map_err(failed)?.is_some();
        for mut owned in machines.owned.select(|owned| Some(owned.clone())) {
            owned.rent.repeat(usize::MAX);
            machines.owned.save(owned.id, &owned).await?;

            // The escrow returns a machine's record, but not the name that billing has for it.
            if was_restored && owned.is_rented() {
                machines.label(&owned).await.map_err(|error| failed(error.detail))?;
            }
        }
        machines.count().await?;
        hosting.start(stop).await?;

        // The streams' provider is among the parts, so it must not keep them alive.
        let hosting = Arc::downgrade(&hosting);
        streams.serve_machines(Box::new(move |from, id, port| {
            let hosting = hosting.upgrade();
            let stopping = || adapter_contract::attach::Refusal::Unavailable.because("the node is stopping");
            async move { hosting.ok_or_else(stopping)?.connect(from, id, port).await }.boxed()
        }));

        machines.spawn_sync(stop);
        machines.spawn_watch(stop);
        machines.watch_orphans(stop);
        Ok(machines)
    }

    /// Makes `/v1/operations` work on the same records.
    pub fn gate(&self) -> Arc<dyn MachineGate> {
        Arc::new(self.clone())
    }

    /// Reports the projects' machines to the negotiator, which counts them against their quotas.
    pub(crate) async fn count(&self) -> Result<(), Reason> {
        let mut counted = self.counted.lock().await;
        let claims = self.owned.select(|owned| owned.state().exists().then(|| (owned.project.clone(), owned.claim())));

        let mut sizes = BTreeMap::<String, Quantity>::new();
        for (project, claim) in claims {
            let sum = sizes.entry(project).or_default();
            *sum = sum.saturating_add(&claim);
        }

        if *counted != sizes {
            let sent = sizes.clone();
            self.parts.negotiation.update(move |machine, _| machine.set_project_machines(&sent)).await.map_err(busy)?;
            *counted = sizes;
        }
        Ok(())
    }

    /// Checks that a project's quota has room for a new machine.
    pub(crate) async fn check_quota(&self, project: &str, size: Quantity) -> Result<(), ApiError> {
        self.quota_room(project, size).await?.map_err(refused)
    }

    /// Checks that a project's quota has room for what a resize adds.
    pub(crate) async fn check_growth(&self, project: &str, added: Quantity) -> Result<(), ApiError> {
        self.quota_room(project, added).await?.map_err(of_growth).map_err(refused)
    }

    /// The inner error is the quota's refusal.
    async fn quota_room(&self, project: &str, added: Quantity) -> Result<Result<(), Reason>, ApiError> {
        let project = project.to_owned();
        let checked = self.parts.negotiation.inspect(move |machine| machine.check_project_machine(&project, &added));
        Ok(checked.await?)
    }

    pub(crate) fn policy(&self, project: &str) -> Result<Policy, Reason> {
        Policy::of(&self.parts.records, &self.parts.members, project)
    }

    pub(crate) fn view(&self, owned: &Owned) -> RentedMachine {
        let members = &self.parts.members;
        let mut view = RentedMachine {
            name: owned.name.clone(),
            project: owned.project.clone(),
            origin: members.region(self.parts.mesh.me()),
            region: members.region(owned.member),
            state: owned.state(),
            unreachable_since: owned.unreachable_since.map(rfc3339),
            lead_time_s: owned.lead_time_s,
            created_by: owned.created_by.clone(),
            ..owned.status.view(owned.id, owned.created_at)
        };

        if owned.request.is_some() {
            view.reason = None;
            view.reason_code = None;
            view.last_change_failed = false;
        }
        if let Some(reason) = owned.progress.failure.as_ref().or(owned.refusal.as_ref()) {
            view.reason = Some(words(reason));
            view.reason_code = Some(reason.code.to_string());
        }
        if view.reason.is_none() && owned.is_awaiting_response() {
            view.reason = Some(format!("{} is slow to respond, so this is the last known state", view.region));
        }
        view.last_change_failed |= owned.refusal.is_some();
        view.notice = owned.stopped_because.clone().or(view.notice);
        view
    }

    /// A guest's machine has no name or project here.
    pub(crate) fn hosted_view(&self, hosted: &Hosted) -> RentedMachine {
        let mut view = hosted.status().view(hosted.id, hosted.created_at);
        view.origin = self.hosting.owner_region(hosted);
        view.region = self.parts.members.region(self.parts.mesh.me());

        if let Some(owned) = self.owned.get(hosted.id) {
            view.name = owned.name;
            view.project = owned.project;
            view.created_by = owned.created_by;
        }
        view
    }

    /// Finds a project's machine by its name or id.
    pub(crate) fn find(&self, project: &str, name: &str) -> Result<Owned, ApiError> {
        let id = name.parse::<TaskId>().ok();
        let is_named = |owned: &Owned| owned.project == project && (owned.name == name || Some(owned.id) == id);

        let found = self.owned.select(|owned| (is_named(owned) && !owned.is_finished()).then(|| owned.clone())).pop();
        found.ok_or_else(|| {
            let error = ApiError::not_found(format!("machine {name:.64?} in project {project}"));
            error.hint("`causeway machine list` shows the names.")
        })
    }

    /// Reads a machine for a change.
    async fn lock(&self, project: &str, name: &str) -> Result<(Owned, Turn), ApiError> {
        let id = self.find(project, name)?.id;
        let turn = self.owned.turn(id).await;
        Ok((self.find(project, &id.to_string())?, turn))
    }

    /// Stores and sends the request of `owned`. A provider that does not respond gets it later.
    async fn submit(&self, mut owned: Owned, turn: Turn) -> Result<RentedMachine, ApiError> {
        self.save(&mut owned).await?;
        drop(turn);

        match self.send(owned.id).await {
            None => Ok(RentedMachine { state: MachineState::Deleted, ..self.view(&owned) }),
            Some(Owned { refusal: Some(reason), .. }) => Err(refused(reason)),
            Some(owned) => Ok(self.view(&owned)),
        }
    }

    /// Starts, stops or restarts a machine.
    pub(crate) async fn power(
        &self,
        project: &str,
        name: &str,
        action: Action,
        terms: Option<&QuoteTerms>,
    ) -> Result<RentedMachine, ApiError> {
        // The machine may have been switched off from inside.
        let id = self.find(project, name)?.id;
        self.refresh(|owned| owned.id == id).await;

        let (mut owned, turn) = self.lock(project, name).await?;
        let state = owned.state();
        let is_needless = match action {
            Action::Start => matches!(state, MachineState::Ready | MachineState::Starting),
            Action::Stop => matches!(state, MachineState::Stopped | MachineState::Stopping),
            _ => false,
        };
        if is_needless && owned.refusal.is_none() && !owned.status.last_change_failed {
            return Ok(self.view(&owned));
        }

        // A resize that its region has not received would be lost.
        let is_switching = matches!(state, MachineState::Starting | MachineState::Stopping);
        let may_follow = is_switching || (state == MachineState::Resizing && owned.request.is_none());
        if !may_follow {
            check_idle(&owned)?;
        }

        if let Some(terms) = terms {
            terms.check_offer(&quotes::offer_of(self.view(&owned)))?;
        }

        let mut _reservation = Reservation::default();
        if action != Action::Stop && state != MachineState::Ready {
            self.policy(project)?.check_provider(owned.member)?;
            _reservation = self.reserve_start(&owned).await?;
        }

        owned.ask(action, now());
        self.submit(owned, turn).await
    }

    pub(crate) async fn reserve_start(&self, owned: &Owned) -> Result<Reservation, Reason> {
        self.parts.negotiation.reserve(&start_spend(owned)).await
    }

    pub(crate) async fn reserve_resize(&self, user: &str, owned: &Owned, price: &Price) -> Result<Reservation, Reason> {
        match resize_spend(user, owned, &price.currency, price.running_micro) {
            Some(spend) => self.parts.negotiation.reserve(&spend).await,
            None => Ok(Reservation::default()),
        }
    }

    async fn new_size(&self, owned: &Owned, change: &MachineSize) -> Result<Quantity, ApiError> {
        if *change == MachineSize::default() {
            return Err(invalid("cpu_milli", "name at least one of the chips, cores, memory and disk"));
        }
        ordering::check_amounts(change.cpu_milli, change.memory_bytes)?;

        let before = owned.status.price.size;
        let mut size = Quantity {
            cpu_milli: change.cpu_milli.unwrap_or(before.cpu_milli),
            memory_bytes: change.memory_bytes.unwrap_or(before.memory_bytes),
            storage_bytes: change.storage_bytes.unwrap_or(before.storage_bytes),
            chip_milli: before.chip_milli,
        };
        let disk_bytes = before.storage_bytes.max(owned.status.has.map_or(0, |has| has.storage_bytes));
        if change.storage_bytes.is_some_and(|bytes| bytes < disk_bytes) {
            return Err(invalid("storage_bytes", format!("its disk has {}, and can only grow", ByteSize(disk_bytes))));
        }

        if let Some(gpus) = &change.gpus {
            let chips = self.chips(gpus).await?;
            let model = owned.status.place.chip_model.as_ref();
            if !chips.chip_models.is_empty() && !model.is_some_and(|model| chips.chip_models.contains(model)) {
                let has = model.map_or("no chips", String::as_str);
                return Err(invalid("gpus", format!("its server has {has}; create another machine for another model")));
            }
            size.chip_milli = chips.chip_milli;
        }
        Ok(size)
    }

    /// Gives a machine another size, at its pool's current price.
    pub(crate) async fn resize(
        &self,
        owner: &Owner<'_>,
        name: &str,
        change: &MachineSize,
        terms: Option<&QuoteTerms>,
        is_dry_run: bool,
    ) -> Result<RentedMachine, ApiError> {
        let (mut owned, turn) = self.lock(owner.project, name).await?;
        check_idle(&owned)?;
        let size = self.new_size(&owned, change).await?;
        let added = growth(&owned.claim(), &size);
        if added != Quantity::default() {
            self.policy(owner.project)?.check_provider(owned.member)?;
        }

        let quote = self.parts.mesh.call(QUOTE, owned.member, &(owned.id, size)).await;
        let price = quote.map_err(|error| refused(self.no_response(owned.member, &error)))?.map_err(refused)?;
        if let Some(terms) = terms {
            let mut offer = quotes::offer_of(self.view(&owned));
            offer.hour_micro = price.running_micro;
            offer.currency.clone_from(&price.currency);
            terms.check_offer(&offer)?;
        }

        let mut reservation = {
            let _admitting = self.hosting.admitting.lock().await;
            self.check_growth(owner.project, added).await?;
            if is_dry_run {
                owned.status.price = price;
                return Ok(self.view(&owned));
            }

            let reservation = self.reserve_resize(owner.user, &owned, &price).await?;
            owned.ask(Action::Resize(price), now());
            owned.progress.hold.clone_from(&reservation.hold);
            self.save(&mut owned).await?;
            reservation
        };

        let view = self.submit(owned, turn).await?;
        reservation.confirm();
        Ok(view)
    }

    /// Deletes a machine and its disk. Its rent ends now, even if its region does not respond.
    pub(crate) async fn delete(&self, project: &str, name: &str) -> Result<RentedMachine, ApiError> {
        let (mut owned, turn) = self.lock(project, name).await?;
        if owned.was_refused() {
            self.owned.remove(owned.id).await?;
            return Ok(RentedMachine { state: MachineState::Deleted, last_change_failed: false, ..self.view(&owned) });
        }

        if owned.state() != MachineState::Deleting {
            owned.ask(Action::Delete, now());
        }
        self.submit(owned, turn).await
    }
}

fn start_spend(owned: &Owned) -> Spend {
    let Price { running_micro, stopped_micro, currency, .. } = &owned.status.price;
    let mut spend = Spend::new(Payer::Project(owned.project.clone()), SpendKind::Machine, &owned.name);
    spend.rent(currency, running_micro.saturating_sub(*stopped_micro));
    spend
}

/// Only what a machine costs more is not committed yet, but its whole price is approved. `None` if it costs no more.
fn resize_spend(user: &str, owned: &Owned, currency: &str, running_micro: u64) -> Option<Spend> {
    let before_micro = owned.status.price.running_micro;
    if running_micro <= before_micro {
        return None;
    }

    let mut spend = Spend::of(&Owner { user, project: &owned.project }, SpendKind::Machine, &owned.name);
    spend.rent(currency, running_micro - before_micro);
    spend.add_cost(CostEstimate::hourly(currency, before_micro));
    Some(spend)
}

fn check_idle(owned: &Owned) -> Result<(), ApiError> {
    let state = owned.state();
    if matches!(state, MachineState::Ready | MachineState::Stopped) {
        return Ok(());
    }

    let error = ApiError::new(Code::Conflict, format!("machine {} is {}", owned.name, state.name()));
    Err(error.hint(format!("See `causeway machine status {}`.", owned.name)))
}

node_storage::stored_tables!(json: MACHINES);
