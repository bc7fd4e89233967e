//! Applies projects' hard budgets to placement. Billing counts the money, and reports where a project may still spend.

use super::Origin;
use super::projects::{Project, class_at, size_at};
use crate::negotiation::cost::RunTime;
use crate::negotiation::decision::{Clause, Refused};
use crate::negotiation::directory::Directory;
use crate::negotiation::need::Need;
use crate::negotiation::ranking::rank::{Ranking, rank_with};
use crate::negotiation::ranking::request::RankingRequest;
use crate::negotiation::target::Target;
use cpi::ids::MemberId;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::JobFeatures;

/// Starts the principal of a cancellation by a budget. No user's name contains a space.
pub const BUDGET_PRINCIPAL: &str = "budget of ";

/// Where a project that has a hard budget may place tasks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Allowance {
    /// The currencies in which it has money left. If there is none, its tasks are refused or held.
    pub currencies: Vec<String>,
    /// Why other currencies are not allowed.
    pub detail: String,
}

impl Project {
    /// Why the project may not start a run at this price.
    pub(super) fn budget_refusal(&self, currency: &str, price_hour_micro: u64) -> Option<Reason> {
        let Allowance { currencies, detail } = self.allowance.as_ref()?;
        let is_allowed = price_hour_micro == 0 || currencies.iter().any(|allowed| allowed == currency);
        (!is_allowed)
            .then(|| Reason::new(ReasonCode::BudgetExceeded, format!("{detail}; this pool charges {currency}")))
    }

    /// Why the project may not start any run.
    pub(super) fn exhausted(&self) -> Option<Reason> {
        let allowance = self.allowance.as_ref().filter(|allowance| allowance.currencies.is_empty())?;
        Some(Reason::new(ReasonCode::BudgetExceeded, allowance.detail.clone()))
    }
}

/// Adds the time to stop to the amounts that refusals by a task's budget name. Ranking counts only `max_runtime`, and a
/// budget of that amount would be refused again.
pub(super) fn name_whole_costs(
    directory: &Directory,
    request: &RankingRequest<'_>,
    features: JobFeatures,
    time: RunTime,
    ranking: &mut Ranking,
) {
    for refused in ranking.refusals.iter_mut().filter(|refused| request.verbose && refused.clause == Clause::Budget) {
        let Some(region) = directory.get(refused.member) else { continue };
        let need = Need { max_runtime_ms: time.total_ms(), ..request.need.clone() };
        let longer = RankingRequest { need: &need, ..*request };

        let mut again = rank_with(&longer, features, std::iter::once((&refused.member, region)));
        if let Some(whole) = again.refusals.pop().filter(|whole| whole.clause == Clause::Budget) {
            *refused = whole;
        }
    }
}

/// Drops the targets at whose currency and listed price `refuse` objects. A region that has no other becomes a refusal.
pub(super) fn keep_payable(
    task: (&Directory, &Need, JobFeatures),
    ranking: &mut Ranking,
    refuse: impl Fn(&str, u64) -> Option<Reason>,
) {
    keep_targets(task, ranking, |_, _, currency, price| refuse(currency, price));
}

/// Like [`keep_payable`], but `refuse` also gets the region and the target.
pub(super) fn keep_targets(
    (directory, need, features): (&Directory, &Need, JobFeatures),
    ranking: &mut Ranking,
    refuse: impl Fn(MemberId, &Target, &str, u64) -> Option<Reason>,
) {
    let Ranking { candidates, refusals } = ranking;
    candidates.retain_mut(|candidate| {
        let Some(region) = directory.get(candidate.member) else { return false };
        let (member, mut first, mut refusal) = (candidate.member, None, None);
        candidate.targets.retain(|target| {
            let Some((size, (_, prices))) = size_at(region, need, target).zip(class_at(region, target)) else {
                return false;
            };
            let price = region.price_for(&target.pool, features, prices.hour_micro(&size));
            refusal = refuse(member, target, prices.currency, price);
            first = first.or(refusal.is_none().then_some((size, price, prices.currency)));
            refusal.is_none()
        });
        let Some((size, price, currency)) = first else {
            refusals.extend(refusal.map(|reason| Refused { member: candidate.member, reason, clause: Clause::Budget }));
            return false;
        };
        (candidate.quantity, candidate.price_hour_micro) = (size, price);
        candidate.currency = currency.into();
        true
    });
    refusals.sort_by_key(|refused| refused.member);
}

impl Origin {
    /// Why a project's budgets do not allow something new at this price.
    pub fn budget_refusal(&self, project: &str, currency: &str, price_hour_micro: u64) -> Option<Reason> {
        let project = &self.projects.all[self.projects.find(project)?];
        project.exhausted().or_else(|| project.budget_refusal(currency, price_hour_micro))
    }

    /// Replaces a project's allowance, and checks its held tasks again. `None` removes all restrictions.
    pub fn set_allowance(&mut self, name: &str, allowance: Option<Allowance>) {
        let id = self.projects.intern(name);
        self.projects.all[id].allowance = allowance;
        self.recheck_held(id);
    }
}
