//! Checks before each element starts that no restore holds it, that its user may still submit, and that its array's budget has money left.

use super::driver::stored_document;
use crate::deferred::ArrayBudget;
use crate::service::TaskService;
use consensus_core::admission::TaskKind;
use consensus_core::negotiation::TaskState;
use cpi::ids::TaskId;
use cpi::reason::{Reason, ReasonCode};
use node_api::access::{Owner, Permission};
use node_api::spending::amount_in_words;
use node_http::authenticate::Authority;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Why the tasks of `principal` may not start.
fn rights_refusal(authority: &dyn Authority, principal: &str) -> Option<Reason> {
    let Owner { user, project } = Owner::parse(principal);
    let cause = match authority.current_rights(user) {
        Ok(rights) if rights.in_project(project).has(Permission::Submit) => return None,
        Ok(_) => format!("user {user} may no longer submit tasks in project {project}"),
        Err(error) => error.detail.clone(),
    };

    let detail = format!("{cause}; nothing more starts until this region restores the user's rights");
    Some(Reason::new(ReasonCode::NotPermitted, detail))
}

fn rest_in_words(budget: &ArrayBudget, left_micro: u64) -> String {
    format!("the array's budget of {} leaves {}", budget.in_words(), amount_in_words(left_micro, &budget.currency))
}

impl TaskService {
    /// No array or waiting task is released before this is called. Only the first call counts.
    pub fn check_users_with(&self, authority: Arc<dyn Authority>) {
        let _ = self.authority.set(authority);
    }

    /// Why the element at `position` of the deferred task `id`, which `principal` submitted, must wait.
    pub(super) fn check_release(&self, id: TaskId, position: u32, principal: &str) -> Result<(), Reason> {
        match crate::holds::of_task(self.store_of_records(), id) {
            Ok(None) => {}
            Ok(Some(explanation)) => return Err(Reason::new(ReasonCode::Queued, explanation)),
            Err(error) => return Err(Reason::new(ReasonCode::Busy, error.to_string())),
        }
        self.check_inputs_at_home(id)?;

        let admission =
            self.deferred_admission(id).map_err(|error| Reason::new(ReasonCode::Busy, error.to_string()))?;

        // The task of a workspace or a service belongs to that object, and not to a user's request.
        if admission.as_ref().is_none_or(|admission| matches!(admission.kind, TaskKind::Batch)) {
            let authority = self.authority.get();
            let authority = authority.ok_or_else(|| Reason::new(ReasonCode::Queued, "the node is starting"))?;
            rights_refusal(authority.as_ref(), principal).map_or(Ok(()), Err)?;
        }

        match admission.and_then(|admission| admission.budget) {
            Some(budget) if self.parts.is_billed => {
                self.check_funds(id, position, &self.read_model().current_budget(id, budget))
            }
            _ => Ok(()),
        }
    }

    fn check_funds(&self, array: TaskId, position: u32, budget: &ArrayBudget) -> Result<(), Reason> {
        let unchecked = || Reason::new(ReasonCode::Queued, "the array's cost is being counted");
        let left_micro = self.read_model().array_funds(array).ok_or_else(unchecked)?;

        let ahead = self.deferred().read(array, |array| array.schedule.ahead_of(position)).unwrap_or(0);
        if (ahead as u64) < budget.elements_max(left_micro) {
            return Ok(());
        }

        // The amount that is left changes every second, so it is not named.
        let detail = format!(
            "the rest of the array's budget of {} is kept for the elements in progress; the next one waits for their end",
            budget.in_words()
        );
        Err(Reason::new(ReasonCode::BudgetExceeded, detail))
    }

    /// Applies both checks to the elements that were released earlier, and are still queued.
    pub(super) fn review_arrays(&self) {
        let mut arrays = Vec::new();
        self.deferred().each_open(|task| {
            if task.array.is_some() {
                arrays.push((task.row.id, task.row.principal.clone(), task.schedule.is_suspended()));
            }
        });

        for (id, principal, is_suspended) in arrays {
            let refusal = self.authority.get().and_then(|authority| rights_refusal(authority.as_ref(), &principal));
            if refusal.is_some() || is_suspended {
                self.deferred().update(self.read_model(), id, |array| array.schedule.suspend(refusal));
            }

            if let Some(detail) = self.used_up_budget(id) {
                self.deferred().update(self.read_model(), id, |array| array.schedule.stop_unpaid(&detail));
            }
        }
    }

    /// Prices the elements of the arrays with a budget again. An array that had no price at its admission, or a lower one,
    /// would otherwise release too many, and wait for ever once its rest starts no run.
    pub(super) async fn reprice_arrays(&self) {
        let mut arrays = Vec::new();
        self.deferred().each_open(|task| {
            let waiting = task.schedule.count(TaskState::Pending) + task.schedule.count(TaskState::Placing);
            if task.array.is_some() && waiting > 0 {
                let row = &task.row;
                arrays.push((row.id, row.principal.clone(), row.prepared.as_ref().unwrap_or(&row.document).clone()));
            }
        });

        let mut budgets = BTreeMap::new();
        for (id, principal, document) in arrays {
            // Billing reports only on the arrays that have a budget.
            if self.read_model().array_funds(id).is_none() {
                continue;
            }

            let Ok(mut spec) = stored_document(&document) else { continue };
            if self.apply_extension(id, &mut spec).is_err() {
                continue;
            }

            let prices = self.list_prices(Owner::parse(&principal).project, &spec).await.unwrap_or_default();
            if !prices.is_empty() {
                budgets.extend(ArrayBudget::of(&spec, &prices).map(|budget| (id, budget)));
            }
        }
        self.read_model().set_repriced_budgets(budgets);
    }

    /// Describes the budget of `array` if its rest starts no run.
    fn used_up_budget(&self, array: TaskId) -> Option<String> {
        let left_micro = self.read_model().array_funds(array)?;
        let admitted = self.deferred_admission(array).ok()??.budget?;
        let budget = self.read_model().current_budget(array, admitted);

        let is_short = left_micro < budget.start_micro;
        if budget.elements_max(left_micro) > 0 && !(is_short && self.is_refused_for_money(array)) {
            return None;
        }

        let needed = amount_in_words(budget.start_micro, &budget.currency);
        let rest = rest_in_words(&budget, left_micro);
        Some(format!("{rest}, which starts no further element: a run needs {needed} to start, with its egress"))
    }

    /// Whether the first element in progress waits because of a budget.
    fn is_refused_for_money(&self, array: TaskId) -> bool {
        let first = self.deferred().read(array, |array| array.schedule.live().next().map(|at| array.element_id(at)));
        let task = first.flatten().and_then(|element| self.read_model().task(element).ok()?);

        task.and_then(|task| task.summary.reason).is_some_and(|reason| reason.code == ReasonCode::BudgetExceeded)
    }
}
