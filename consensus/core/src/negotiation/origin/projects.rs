//! What each project uses at this origin. A task is charged from the start of a placement round, so that concurrent
//! rounds cannot exceed a limit together, until the round fails or its run is over.
//!
//! Nothing here is stored. After a restart, use is rebuilt from the custody records, and past use from `history`.

use super::Origin;
use super::fair_queue::{ProjectId, Rank};
use super::spending::Allowance;
use crate::custody::{Binding, Custodian, CustodyRecord};
use crate::negotiation::amount::most;
use crate::negotiation::class_price::ClassPrice;
use crate::negotiation::digest::ClassDigest;
use crate::negotiation::directory::Directory;
use crate::negotiation::need::{ChipNeed, Need, VariantNeed};
use crate::negotiation::quota::{Limit, Usage};
use crate::negotiation::record::RestoredTask;
use crate::negotiation::region::Region;
use crate::negotiation::share::{Account, sample_due};
use crate::negotiation::target::Target;
use consensus_base::time::Monotonic;
use cpi::ids::{MemberId, TaskId};
use cpi::resource::Quantity;
use std::collections::{BTreeMap, BTreeSet};

/// The account of tasks adopted from other origins. No project has this name, so it has no limits.
const ADOPTED: &str = "@adopted";

/// The project in a principal of the form `USER/PROJECT`.
pub(super) fn project_of(principal: &str) -> &str {
    crate::admission::split_owner(principal).1
}

/// One project.
#[derive(Debug, Default)]
pub(in crate::negotiation) struct Project {
    pub name: String,
    pub account: Account,
    /// Tasks that wait for room under a limit. Those under `None` are larger than a limit itself, or wait for a budget.
    pub held: BTreeMap<Option<Limit>, BTreeSet<Rank>>,
    /// Present if it has a hard budget.
    pub allowance: Option<Allowance>,
    /// What its hard budgets leave for new runs, in millionths by currency.
    pub funds: BTreeMap<String, u64>,
    /// The servers of its active bookings. They are part of its account's use.
    pub booked: Quantity,
    /// Its machines, which are part of that use too.
    pub rented: Quantity,
}

/// A task's entry in its project's account.
#[derive(Debug, Clone, Copy)]
pub struct Charge {
    pub project: ProjectId,
    /// The capacity that it holds or is asking for.
    pub size: Option<Quantity>,
}

/// All projects that have had a task or a quota since the start.
#[derive(Debug, Default)]
pub(in crate::negotiation) struct Projects {
    ids: BTreeMap<String, ProjectId>,
    pub all: Vec<Project>,
    /// This origin's open tasks that it does not hold: another custodian does, or they have not resumed yet.
    away: BTreeMap<TaskId, (Charge, Need)>,
    /// Resumed runs whose size is an upper bound until their provider's digest names the chip.
    estimated: BTreeSet<TaskId>,
    sampled: Monotonic,
}

impl Projects {
    pub fn find(&self, name: &str) -> Option<ProjectId> {
        self.ids.get(name).copied()
    }

    pub fn intern(&mut self, name: &str) -> ProjectId {
        self.find(name).unwrap_or_else(|| {
            self.ids.insert(name.to_owned(), self.all.len());
            self.all.push(Project { name: name.to_owned(), ..Project::default() });
            self.all.len() - 1
        })
    }

    /// This origin's open tasks that it does not hold, each with its project.
    pub fn away(&self) -> impl Iterator<Item = (TaskId, ProjectId)> {
        self.away.iter().map(|(id, (charge, _))| (*id, charge.project))
    }

    /// The number of tasks that a quota holds back.
    pub fn held(&self) -> usize {
        self.all.iter().flat_map(|project| project.held.values()).map(BTreeSet::len).sum()
    }

    fn open(&mut self, project: ProjectId) -> Charge {
        self.all[project].account.usage.open_tasks += 1;
        Charge { project, size: None }
    }
}

/// The smallest and largest size of a variant over all ranks. They differ if several chip models qualify.
pub(super) fn size_range(way: &VariantNeed) -> [Quantity; 2] {
    let chips = match &way.chips {
        ChipNeed::None => [None, None],
        ChipNeed::Milli { milli, .. } => [Some(*milli); 2],
        ChipNeed::AnyOf(options) => {
            let amounts = options.iter().map(|(_, milli)| *milli);
            [amounts.clone().min(), amounts.max()]
        }
    };
    chips.map(|milli| way.in_all(&Quantity { chip_milli: milli.unwrap_or(0), ..way.base }))
}

/// The list prices of a target.
#[derive(Clone, Copy)]
pub(super) struct TargetPrice<'a> {
    pub currency: &'a str,
    price: ClassPrice,
    server: &'a Quantity,
}

impl TargetPrice<'_> {
    pub fn hour_micro(&self, size: &Quantity) -> u64 {
        self.price.hour_micro(self.server, size)
    }
}

/// A target's class and prices in a region's digest.
pub(super) fn class_at<'a>(region: &'a Region, target: &Target) -> Option<(&'a ClassDigest, TargetPrice<'a>)> {
    let pool = region.pool(&target.pool)?;
    let class = pool.classes.iter().find(|class| class.name == target.class)?;
    Some((
        class,
        TargetPrice { currency: &pool.price.currency, price: region.price(pool, class), server: &class.per_server },
    ))
}

/// A task's size at a target, over all ranks.
pub(super) fn size_at(region: &Region, need: &Need, target: &Target) -> Option<Quantity> {
    let (way, (class, _)) = (need.variants.get(usize::from(target.variant))?, class_at(region, target)?);
    Some(way.in_all(&way.at(class.chip.as_ref(), class.volumes)?))
}

/// The size of a task's bound run, or an upper bound if the provider's digest is missing.
fn bound_size(directory: &Directory, need: &Need, custody: &CustodyRecord) -> Option<Quantity> {
    let Binding { provider, target, .. } = custody.binding.as_deref().filter(|_| custody.end.is_none())?;
    let exact = directory.get(*provider).and_then(|region| size_at(region, need, target));
    exact.or_else(|| need.variants.get(usize::from(target.variant)).map(|way| size_range(way)[1]))
}

impl Origin {
    /// A project's current use, without stored bytes.
    pub fn project_usage(&self, name: &str) -> Usage {
        self.projects.find(name).map(|project| self.projects.all[project].account.usage).unwrap_or_default()
    }

    pub(in crate::negotiation) fn past_use(&self) -> Vec<(String, u128)> {
        self.projects.all.iter().filter_map(|it| it.account.past_use().map(|used| (it.name.clone(), used))).collect()
    }

    pub(in crate::negotiation) fn restore_use(&mut self, projects: Vec<(String, u128)>, age_ms: u64) {
        for (name, used) in projects {
            let project = self.projects.intern(&name);
            self.projects.all[project].account.restore_use(used, age_ms);
            self.reorder(project);
        }
    }

    /// Counts a task that is submitted or resumed as open.
    pub(super) fn open_charge(&mut self, id: TaskId, principal: &str, origin: MemberId) -> Charge {
        if let Some((charge, _)) = self.projects.away.remove(&id) {
            return charge;
        }
        let project = self.projects.intern(if origin == self.me { project_of(principal) } else { ADOPTED });
        self.projects.open(project)
    }

    pub(super) fn close_charge(&mut self, mut charge: Charge) {
        self.projects.all[charge.project].account.usage.open_tasks -= 1;
        self.resize(&mut charge, None);
    }

    /// Sets the capacity that a held task counts with.
    pub(super) fn charge(&mut self, id: TaskId, size: Option<Quantity>) {
        let Some(task) = self.tasks.get_mut(&id) else { return };
        let size = size.map(|size| task.counted(size));
        let mut before = task.charge;
        task.charge.size = size;
        self.resize(&mut before, size);
    }

    fn resize(&mut self, charge: &mut Charge, size: Option<Quantity>) {
        let before = std::mem::replace(&mut charge.size, size);
        if before != size {
            self.projects.all[charge.project].account.exchange(before, size);
            self.reorder(charge.project);
            self.release_held(charge.project);
        }
    }

    /// Raises a task's charge to cover a counter-offer. Returns false if its project has no room for that.
    pub(super) fn charge_also(&mut self, id: TaskId, member: MemberId, target: &Target) -> bool {
        let Some(task) = self.tasks.get(&id) else { return false };
        if task.is_booked() {
            return true;
        }

        let account = &self.projects.all[task.charge.project].account;
        let size = self.directory.get(member).and_then(|region| size_at(region, &task.need, target));
        let Some((size, before)) = size.zip(task.charge.size) else { return !account.quota.limits_runs() };
        let after = most(&size, &before);
        let more = Usage { running_tasks: 0, ..Usage::of_run(&after.checked_sub(&before).unwrap_or_default()) };
        let fits = account.quota.exceeded(&account.usage, &more).is_none();
        if fits {
            self.charge(id, Some(after));
        }
        fits
    }

    /// Charges a resumed task for its bound run, if it has one.
    pub(super) fn charge_resumed(&mut self, id: TaskId) {
        let Some(task) = self.tasks.get(&id) else { return };
        let provider = task.bound().and_then(|bound| self.directory.get(bound.provider));
        if task.bound().is_some() && provider.is_none_or(|region| region.digest.is_none()) {
            self.projects.estimated.insert(id);
        }
        self.charge(id, bound_size(&self.directory, &task.need, &task.custody));
    }

    /// Updates a project's place in the queues.
    pub(super) fn reorder(&mut self, project: ProjectId) {
        let load = self.projects.all[project].account.load();
        self.ready.set_load(project, load);
        self.waiting.set_load(project, load);
    }

    /// Counts this origin's stored tasks at once, because each resumes only when its custodians have responded.
    pub fn count_stored(&mut self, tasks: &[RestoredTask]) {
        let me = self.me;
        for task in tasks.iter().filter(|task| task.custody.origin == me && !task.custody.closed) {
            let project = self.projects.intern(project_of(&task.record.principal));
            let size = bound_size(&self.directory, &task.record.need, &task.custody);
            self.count_away(task.record.task, Charge { project, size }, task.record.need.clone());
        }
    }

    /// Counts a task of this origin that it does not hold.
    pub(super) fn count_away(&mut self, id: TaskId, Charge { project, size }: Charge, need: Need) {
        let mut charge = self.projects.open(project);
        self.resize(&mut charge, size);
        self.projects.away.insert(id, (charge, need));
    }

    /// At most once a second, updates the projects' averages and the charges that depend on other members. Call it
    /// before each input.
    pub fn sample(&mut self, now: Monotonic, custodian: &Custodian) {
        let Some(elapsed_ms) = sample_due(&mut self.projects.sampled, now) else { return };
        for project in 0..self.projects.all.len() {
            self.projects.all[project].account.sample(elapsed_ms);
            self.reorder(project);
        }
        let mut away = std::mem::take(&mut self.projects.away);
        away.retain(|id, (charge, need)| {
            let custody = custodian.record(*id).filter(|custody| !custody.closed);
            match custody {
                Some(custody) => self.resize(charge, bound_size(&self.directory, need, custody)),
                None => self.close_charge(*charge),
            }
            custody.is_some()
        });
        self.projects.away = away;
        for id in std::mem::take(&mut self.projects.estimated) {
            if self.tasks.get(&id).is_some_and(|task| task.bound().is_some()) {
                self.charge_resumed(id);
            }
        }
    }
}
