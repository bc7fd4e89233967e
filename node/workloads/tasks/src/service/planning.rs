//! Makes plans: asks the regions about an admitted task without submitting it.

use super::admit::{AdmittedTask, Candidate, Purpose, expanded};
use super::ids::new_id;
use super::plans::plan_view;
use super::purchase::unplaced;
use super::quotes::can_take_hold;
use super::{TaskError, TaskService};
use consensus_core::admission::Quote;
use consensus_core::negotiation::{
    ListPrice, NegotiationConfig, PlanRequest, PlanResult, Scores, StartOption, TaskPrice, declared_result_bytes,
};
use cpi::ids::{ContentDigest, PlanId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::TaskDocument;
use cpi::task::job::CapacityKind;
use node_api::access::Owner;
use node_api::spot::{StartView, StartsView};
use node_api::tasks::PlanView;
use node_api::tasks::purchase::{PurchasePrice, PurchaseView};
use std::collections::BTreeMap;

impl TaskService {
    /// Makes a plan that only its project can submit, and holds its best offer. `hidden` are the inputs that the caller may not
    /// read; the plan reveals neither their sizes nor which regions have them. If the project's quota has no room for
    /// the task, or this region may not store it, the plan is not feasible and holds nothing. Every plan ends the earlier
    /// holds of its user.
    pub(crate) async fn plan_in(
        &self,
        owner: Owner<'_>,
        spec: TaskDocument,
        hidden: &[ContentDigest],
    ) -> Result<PlanView, TaskError> {
        let refusal = match self.check_origin(owner.project, &spec).await {
            Err(TaskError::OriginExcluded(why)) => Some(Reason::new(ReasonCode::ResidencyViolated, why)),
            checked => checked.map(|()| None)?,
        };

        let mut plan = self.make_plan(owner, spec, hidden, refusal.is_none()).await?;
        if let Some(refusal) = &refusal {
            plan.feasible = false;
            plan.reason = Some(refusal.into());
        }
        Ok(plan)
    }

    /// A plan that will not be submitted. It holds nothing, so the task that follows it need not wait for its capacity.
    pub async fn plan_without_hold(&self, owner: Owner<'_>, spec: TaskDocument) -> Result<PlanView, TaskError> {
        self.make_plan(owner, spec, &[], false).await
    }

    pub(super) async fn make_plan(
        &self,
        owner: Owner<'_>,
        mut spec: TaskDocument,
        hidden: &[ContentDigest],
        may_hold: bool,
    ) -> Result<PlanView, TaskError> {
        let project = owner.project;
        self.parts.negotiation.release_holds(owner.user, None).await;
        self.pin_datasets(project, &mut spec).await?;
        self.plan_environment(project, &mut spec, hidden).await?;

        let admitted = self.admit(Candidate::of_user(owner, &spec, Purpose::Preview { hidden })).await?;

        let name = project.to_owned();
        let document = admitted.document.clone();
        let refusal = self.parts.negotiation.inspect(move |machine| machine.booking_refusal(&name, &document)).await?;
        if let Some(refusal) = refusal {
            return Err(TaskError::Refused(refusal));
        }

        let name = project.to_owned();
        let need = admitted.least_need.clone();
        let quota = self.parts.negotiation.inspect(move |machine| machine.quota_obstacle(&name, &need)).await?;
        // A booking is paid for, and counts against the quota in place of its tasks.
        let quota = quota.filter(|_| spec.job.booking.is_none());
        let quota = quota.or_else(|| self.parts.store.project_bytes().check(project).err());
        let quota = quota.or_else(|| self.check_secrets(project, &spec).err());

        let hold = may_hold && quota.is_none() && can_take_hold(&spec);
        let starts = self.compare_starts(&spec, &admitted).await?;
        let (result, purchase) = Box::pin(self.await_offers(&spec, &admitted, hold)).await?;

        let mut plan = plan_view(&result, &self.parts.members, admitted.wishes.filter.as_ref(), spec.max_runtime.ms);
        let egress = self.egress_of(&spec, &result).await?;
        let mut offered = None;
        for offer in &mut plan.offers {
            let egress_micro = egress.get(&offer.region).copied().unwrap_or(0);
            let price =
                TaskPrice::of(&spec, &ListPrice::offered(&offer.currency, offer.price_hour_micro, egress_micro));

            offer.cost_max_micro = price.run_micro;
            if offer.chosen {
                offered = Some(Quote::of(&[price]));
            }
        }
        self.plans.insert(result.plan, project, offered);

        plan.weights = Some(self.weights(spec.objective).await?);
        if let Some(quota) = quota {
            (plan.feasible, plan.reason) = (false, Some((&quota).into()));
        }
        plan.purchase = Some(purchase);
        plan.declared_chips = self.with_declared_chips(&result).await?;
        plan.starts = starts.filter(|_| spec.job.booking.is_none());
        Ok(plan)
    }

    async fn compare_starts(
        &self,
        spec: &TaskDocument,
        admitted: &AdmittedTask,
    ) -> Result<Option<StartsView>, TaskError> {
        let project = admitted.record.owner.project.clone();
        let PlanRequest { document, need: ceiling, wishes, deadline_ms, .. } = self.plan_request(spec, admitted);

        let compared = self.parts.negotiation.update(move |machine, now| {
            let need = machine.available_need(&project, &document, (&ceiling, &wishes));
            machine.compare_starts(now, &document, (&need, &wishes), deadline_ms)
        });
        let view_of = |start: StartOption| {
            let mut view = StartView::default();
            (view.at, view.region) = (node_api::time::rfc3339(start.at), self.parts.members.region(start.member));
            (view.pool, view.currency) = (start.pool.to_string(), start.currency.to_string());
            (view.cost_micro, view.co2e_g) = (start.cost_micro, start.co2e_g);
            view
        };
        Ok(compared.await?.map(|starts| {
            let mut view = StartsView::default();
            (view.now, view.best) = (starts.now.map(view_of), view_of(starts.best));
            view
        }))
    }

    /// The request for a new plan that holds nothing.
    fn plan_request(&self, spec: &TaskDocument, admitted: &AdmittedTask) -> PlanRequest {
        PlanRequest {
            plan: PlanId(new_id(self.parts.mesh.me())),
            document: admitted.document.clone(),
            need: admitted.need.clone(),
            wishes: admitted.wishes.clone(),
            deadline_ms: spec.deadline.map(|deadline| deadline.ms),
            hold: false,
            scores: Scores::NotAsked,
        }
    }

    /// Like [`Self::collect_offers`], but asks again if no region made an offer and one responded too late. One round waits
    /// only for the usual response time, so a brief stall would otherwise show the task as impossible to place.
    async fn await_offers(
        &self,
        spec: &TaskDocument,
        admitted: &AdmittedTask,
        hold: bool,
    ) -> Result<(PlanResult, PurchaseView), TaskError> {
        let NegotiationConfig { ask_deadline_ms_min, ask_deadline_ms_max, .. } = NegotiationConfig::default();
        let mut waited_ms = 0;

        loop {
            let (mut result, purchase) = self.collect_offers(spec, admitted, hold).await?;
            waited_ms += result.took_ms;

            // A region whose circuit breaker is open has the same reason, but no round waits for it.
            let has_timed_out = result.took_ms >= ask_deadline_ms_min
                && result.refusals.iter().any(|refused| refused.reason.code == ReasonCode::PeerTimeout);
            if result.choice.is_some() || !has_timed_out || waited_ms >= ask_deadline_ms_max {
                result.took_ms = waited_ms;
                return Ok((result, purchase));
            }
        }
    }

    /// Asks the regions, and again with smaller default amounts for as long as that may get an offer.
    pub(super) async fn collect_offers(
        &self,
        spec: &TaskDocument,
        admitted: &AdmittedTask,
        hold: bool,
    ) -> Result<(PlanResult, PurchaseView), TaskError> {
        let negotiation = &self.parts.negotiation;
        let project = admitted.record.owner.project.as_str();
        let ceiling = admitted.need.clone();

        let mut request = PlanRequest { hold, ..self.plan_request(spec, admitted) };
        if ceiling != admitted.least_need {
            let (name, need, PlanRequest { document, wishes, .. }) =
                (project.to_owned(), ceiling.clone(), request.clone());
            request.need = negotiation.inspect(move |it| it.available_need(&name, &document, (&need, &wishes))).await?;
        }
        // A plan's id becomes the task's.
        let with_paths = |request: &PlanRequest| {
            expanded(spec, TaskId(request.plan.0), None).map(|document| PlanRequest { document, ..request.clone() })
        };
        let mut result = negotiation.plan_in(project, admitted.record.guest, with_paths(&request)?).await?;
        while let Some(need) = result.smaller_need(&ceiling, &request.need, &request.wishes) {
            (request.plan, request.need) = (PlanId(new_id(self.parts.mesh.me())), need);
            result = negotiation.plan_in(project, admitted.record.guest, with_paths(&request)?).await?;
        }
        let Some(choice) = &result.choice else {
            let mut purchase = unplaced(spec, &ceiling, 0);
            let refused = result.clone();
            let refusal = negotiation.inspect(move |machine| refused.lasting_refusal(machine.directory())).await?;
            purchase.refusal = refusal.as_ref().map(Into::into);
            return Ok((result, purchase));
        };
        let mut purchase = unplaced(spec, &request.need, choice.target.variant);
        if let Some(chosen) = result.offers.iter().find(|offer| offer.member == choice.member) {
            purchase.chip_milli = chosen.offer.quantity.chip_milli / u64::from(spec.ranks);
        }
        let region = self.parts.members.region(choice.member);
        let egress_micro = self.egress_of(spec, &result).await?.remove(&region).unwrap_or(0);
        purchase.declared_chips = self.with_declared_chips(&result).await?.contains(&region);
        purchase.region = Some(region);
        if spec.job.capacity == Some(CapacityKind::Spot) {
            let (member, pool) = (choice.member, choice.target.pool.clone());
            let listed = negotiation.inspect(move |machine| {
                machine.directory().get(member)?.catalogue()?.terms().find(|(name, _)| *name == pool.as_str())?.1.spot
            });
            purchase.spot = listed.await?.map(Into::into);
        }
        purchase.price = Some(PurchasePrice::new(choice.price_hour_micro, egress_micro, &choice.currency, spec));
        Ok((result, purchase))
    }

    /// The regions whose offers have chips that are only declared.
    async fn with_declared_chips(&self, plan: &PlanResult) -> Result<Vec<String>, TaskError> {
        let mut offers = plan.offers.clone();
        let declared = self.parts.negotiation.inspect(move |machine| {
            offers.retain(|it| machine.offers_declared_chips(it.member, &it.offer));
            offers
        });
        Ok(declared.await?.iter().map(|it| self.parts.members.region(it.member)).collect())
    }

    /// The most that a run's results cost under the offer of each region.
    async fn egress_of(&self, spec: &TaskDocument, plan: &PlanResult) -> Result<BTreeMap<String, u64>, TaskError> {
        if declared_result_bytes(spec) == 0 {
            return Ok(BTreeMap::new());
        }

        let named = plan.offers.iter().map(|it| (self.parts.members.region(it.member), it.member, it.offer.clone()));
        let named: Vec<_> = named.collect();
        let priced = self.parts.negotiation.inspect(move |machine| {
            named
                .into_iter()
                .map(|(name, member, offer)| (name, machine.offered_egress_micro(member, &offer)))
                .collect()
        });
        Ok(priced.await?)
    }
}
