//! Reports what a task buys: from its latest run or, before that, as an estimate.

use super::admit::{Candidate, Purpose};
use super::{TaskError, TaskService};
use crate::negotiation::TaskEntry;
use consensus_core::negotiation::{Attempt, ChipNeed, Need, TaskPrice, TaskState, read_document};
use cpi::ids::TaskId;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::TaskDocument;
use node_api::access::Owner;
use node_api::tasks::purchase::{PurchasePrice, PurchaseView};
use tokio::sync::broadcast::error::RecvError;

/// The amounts of one variant of `need`, without a region or a price.
pub(super) fn unplaced(spec: &TaskDocument, need: &Need, variant: u16) -> PurchaseView {
    let (mut view, variant) = (PurchaseView::default(), usize::from(variant));
    (view.ranks, view.max_runtime_s) = (spec.ranks, spec.max_runtime.ms.div_ceil(1000));
    view.defaults = spec.omitted_amounts().filter(|(of, _)| *of == variant).map(|(_, amount)| amount).collect();
    view.chip_model = spec.all_resources().nth(variant).and_then(|resources| resources.chips.as_ref()?.model.clone());
    if let Some(way) = need.variants.get(variant) {
        (view.cpu_milli, view.memory_bytes, view.storage_bytes) =
            (way.base.cpu_milli, way.base.memory_bytes, way.base.storage_bytes);
        view.chip_milli = match &way.chips {
            ChipNeed::None => 0,
            ChipNeed::Milli { milli, .. } => *milli,
            ChipNeed::AnyOf(options) => options.iter().map(|(_, milli)| *milli).min().unwrap_or(0),
        };
    }
    view
}

/// Why no region accepted a task, if it ended for that.
fn refusal(task: &TaskEntry) -> Option<&Reason> {
    let reason = task.custody.end.as_ref().filter(|_| task.custody.runs == 0)?.reason.as_ref()?;
    let is_other = matches!(reason.code, ReasonCode::Cancelled | ReasonCode::DeadlinePassed | ReasonCode::PlanChanged);
    (!is_other).then_some(reason)
}

impl TaskService {
    /// Returns what a task buys. With `quote`, the origin asks the regions about a task that is still to be placed.
    pub(crate) async fn purchase(&self, id: TaskId, quote: bool) -> Result<PurchaseView, TaskError> {
        let mut spec = read_document(&self.document(id)?).map_err(|error| {
            TaskError::Refused(Reason::new(ReasonCode::InvalidTask, format!("cannot parse the document: {error}")))
        })?;
        self.apply_extension(id, &mut spec)?;

        let is_decided = |task: &TaskEntry| task.custody.binding.is_some() || task.custody.end.is_some();
        // An element's document has variables that a submitted one may not set, so it cannot be planned.
        let may_quote = |task: &TaskEntry| {
            quote && task.custody.origin == self.parts.mesh.me() && self.element_view(id).is_none() && !is_decided(task)
        };
        if let Some(task) = self.read_model().task(id)?.filter(|task| !may_quote(task)) {
            return self.recorded_purchase(&spec, &task);
        }

        let task = self.get(id)?;
        let owner = Owner { user: Owner::parse(&task.principal).user, project: &task.project };
        let purpose = if quote { Purpose::Preview { hidden: &[] } } else { Purpose::Estimate { hidden: &[] } };
        let admitted = self.admit(Candidate::of_user(owner, &spec, purpose)).await?;
        if !quote {
            return Ok(unplaced(&spec, &admitted.need, 0));
        }

        let (_, quoted) = self.collect_offers(&spec, &admitted, false).await?;
        // The task may have been placed meanwhile.
        let decided = self.read_model().task(id)?.filter(is_decided);
        decided.map_or(Ok(quoted), |task| self.recorded_purchase(&spec, &task))
    }

    /// Waits until a new task has been bound, has ended or has a reason to wait.
    pub(crate) async fn await_first_round(&self, id: TaskId) {
        let mut events = self.watch();
        let is_undecided = |task: TaskEntry| {
            let is_waiting = task.summary.state == TaskState::Pending && task.summary.reason.is_some();
            task.custody.runs == 0 && task.custody.end.is_none() && !is_waiting
        };
        while self.find(id).is_ok_and(is_undecided) && !matches!(events.recv().await, Err(RecvError::Closed)) {}
    }

    fn recorded_purchase(&self, spec: &TaskDocument, task: &TaskEntry) -> Result<PurchaseView, TaskError> {
        let binding = task.custody.binding.as_deref();
        let mut view = unplaced(spec, &task.record.need, binding.map_or(0, |binding| binding.target.variant));
        view.refusal = refusal(task).map(Into::into);
        let history = task.custody.facts.spot;
        view.preemptions = history.preemptions;
        let Some(binding) = binding else { return Ok(view) };
        view.spot = history.terms.map(Into::into);
        view.region = Some(self.parts.members.region(binding.provider));
        let charged =
            self.read_model().records().charged_run(Attempt { task: task.record.task, fence: binding.fence })?;
        view.declared_chips = charged.as_ref().is_some_and(|run| run.terms.has_declared_chips());
        let egress_micro = charged.map_or(0, |run| TaskPrice::egress_micro(spec, &run.terms));
        view.price = Some(PurchasePrice::new(binding.price_hour_micro, egress_micro, &binding.currency, spec));
        // Only the node that bound the run knows its amounts.
        let stay = self.read_model().records().stay(&Attempt { task: task.record.task, fence: binding.fence })?;
        if let Some(all) = stay.and_then(|stay| Some(stay.run?.quantity)) {
            let each = |amount: u64| amount / u64::from(spec.ranks.max(1));
            (view.cpu_milli, view.memory_bytes) = (each(all.cpu_milli), each(all.memory_bytes));
            view.storage_bytes = view.storage_bytes.min(each(all.storage_bytes));
            (view.chip_milli, view.placed) = (each(all.chip_milli), true);
        }
        Ok(view)
    }
}
