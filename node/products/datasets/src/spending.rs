//! What copies and downloads commit a project to: egress when an output first leaves its region, and rent in any region
//! but the home. A region that sells either checks its buyer's account in the same way.

use crate::Datasets;
use crate::catalogue::{Entry, reference};
use crate::protocol::{EGRESS, PRICE};
use crate::rows::{ORDERS, Version};
use consensus_billing::rental::RentalPeriod;
use consensus_core::negotiation::ChargingTerms;
use cpi::ids::{MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use node_api::spending::{Commitment, SpendKind};
use node_api::time::now;
use node_mesh::CallError;
use node_tasks::spending::{Payer, Reservation, Spend};

/// The reservations for a copy that is being made.
pub(crate) struct ReservedCopy {
    _egress: Reservation,
    _rent: Reservation,
}

pub(crate) fn egress_commitment(period: &RentalPeriod) -> Commitment {
    let terms = ChargingTerms::default().with_egress(period.egress_gib_micro, period.size_bytes);
    Commitment::once(&period.currency, terms.egress_micro_max(), now())
}

pub(crate) fn spend_of(project: &str, name: &str) -> Spend {
    Spend::new(Payer::Project(project.to_owned()), SpendKind::Dataset, name)
}

impl Datasets {
    /// The region that charges if `version` is sent to `reader`. Once it has a second copy, it has left that region.
    pub(crate) fn writer_of(&self, version: &Version, reader: MemberId) -> Option<MemberId> {
        let &[writer] = version.stored_in.as_slice() else { return None };
        let is_charged = version.task.is_some() || version.loan.is_some();
        (is_charged && writer != reader && writer != self.me).then_some(writer)
    }

    /// Whether anything can refuse what `project` spends. Otherwise no region is asked for a price.
    pub(crate) fn is_limited(&self, project: &str) -> bool {
        let negotiation = &self.parts.negotiation;
        !negotiation.funds_of(project).is_empty() || negotiation.requires_approvals(project)
    }

    async fn add_rent(&self, spend: &mut Spend, member: MemberId, size_bytes: u64) {
        if member == self.me {
            return;
        }
        if self.is_reachable(member)
            && let Ok(period) = self.parts.mesh.call(PRICE, member, &size_bytes).await
        {
            return spend.rent(&period.currency, period.price_hour_micro);
        }
        spend.is_priced = false;
    }

    /// Fails if the region that has the only copy refuses to send it.
    async fn add_egress(&self, spend: &mut Spend, version: &Version, reader: MemberId) -> Result<(), Reason> {
        let Some(writer) = self.writer_of(version, reader) else { return Ok(()) };
        if !self.is_reachable(writer) {
            spend.is_priced = false;
            return Ok(());
        }

        match self.parts.mesh.call(EGRESS, writer, &version.id).await {
            Ok(due) => due.iter().for_each(|period| spend.commit(egress_commitment(period))),
            Err(CallError::Refused { message, .. }) => {
                let detail = format!("{} does not send it now: {message}", self.region(writer));
                return Err(Reason::new(ReasonCode::PeerUnreachable, detail));
            }
            Err(_) => spend.is_priced = false,
        }
        Ok(())
    }

    /// What a copy in `member` costs. A download is a copy in the home.
    pub(crate) async fn price_copy(
        &self,
        (key, version): &Entry,
        member: MemberId,
        user: Option<&str>,
    ) -> Result<Spend, Reason> {
        let mut spend = spend_of(&key.0, &format!("{} to {}", reference(key), self.region(member)));
        spend.user = user.map(str::to_owned);

        if let Some(content) = version.content.filter(|_| !version.stored_in.contains(&member)) {
            self.add_rent(&mut spend, member, content.size_bytes).await;
            self.add_egress(&mut spend, version, member).await?;
        }
        Ok(spend)
    }

    /// Reserves a copy in `member`. `None` if it is ordered already, or nothing limits its project.
    pub(crate) async fn reserve_copy(
        &self,
        entry: &Entry,
        member: MemberId,
        user: Option<&str>,
    ) -> Result<Option<ReservedCopy>, Reason> {
        let ((project, _), version) = entry;
        let order = ORDERS.get(self.records(), &(version.id, member)).map_err(crate::failed)?;
        if order.is_some_and(|order| order.failure.is_none()) || !self.is_limited(project) {
            return Ok(None);
        }

        // Both are held until the copy is complete. The second approves both.
        let mut whole = self.price_copy(entry, member, user).await?;
        let (once, lasting): (Vec<_>, Vec<_>) = whole.commitments.iter().cloned().partition(|it| it.from == it.until);
        let rent = Spend { user: None, commitments: lasting, ..whole.clone() };
        whole.commitments = once;

        let negotiation = &self.parts.negotiation;
        let rent = negotiation.reserve(&rent).await?;
        Ok(Some(ReservedCopy { _egress: negotiation.reserve(&whole).await?, _rent: rent }))
    }

    /// Reserves the egress of a version that a run in `reader` is about to fetch.
    pub(crate) async fn reserve_reading(
        &self,
        project: &str,
        version: &Version,
        reader: MemberId,
    ) -> Result<Reservation, Reason> {
        let mut spend = spend_of(project, "");
        if self.is_limited(project) {
            self.add_egress(&mut spend, version, reader).await?;
        }
        self.parts.negotiation.reserve(&spend).await
    }

    /// Refuses `size_bytes` more in `member` if the project cannot pay for them.
    pub(crate) async fn check_funds(&self, project: &str, member: MemberId, size_bytes: u64) -> Result<(), Reason> {
        let mut spend = spend_of(project, "");
        if self.is_limited(project) {
            self.add_rent(&mut spend, member, size_bytes).await;
        }
        self.parts.negotiation.reserve(&spend).await.map(drop)
    }

    /// As a seller: the charge for sending a copy of `home`, if the buyer's account covers it.
    pub(crate) async fn due_egress(&self, home: MemberId, id: TaskId) -> Result<Option<RentalPeriod>, Reason> {
        let period = self.copy(home, id)?.and_then(|copy| copy.egress);
        let Some(period) = period.filter(|period| period.sent_bytes.is_none()) else { return Ok(None) };

        let mut spend = Spend::new(Payer::Partner(home), SpendKind::Dataset, "");
        spend.commit(egress_commitment(&period));
        self.parts.negotiation.reserve(&spend).await.map(|_| Some(period))
    }

    /// As a seller: the rent for a new copy of `home`, if it has a price now. Fails if the buyer's account does not cover
    /// it, or if it is not known to be at most `hour_micro_max`.
    pub(crate) async fn price_guest_copy(
        &self,
        home: MemberId,
        size_bytes: u64,
        hour_micro_max: Option<u64>,
    ) -> Result<Option<RentalPeriod>, Reason> {
        if home == self.me {
            return Ok(None);
        }

        let period = match self.price(home, size_bytes).await {
            Ok(period) => period,
            Err(reason) if reason.code == ReasonCode::BudgetExceeded || hour_micro_max.is_some() => return Err(reason),
            // It is stored, and charged once it has a price.
            Err(_) => return Ok(None),
        };
        if hour_micro_max.is_some_and(|most| period.price_hour_micro > most) {
            let detail = format!("the price in {} has risen since it was quoted", self.region(self.me));
            return Err(Reason::new(ReasonCode::BudgetExceeded, detail));
        }

        let mut spend = Spend::new(Payer::Partner(home), SpendKind::Dataset, "");
        spend.rent(&period.currency, period.price_hour_micro);
        self.parts.negotiation.reserve(&spend).await.map(|_| Some(period))
    }
}
