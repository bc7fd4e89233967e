//! The one figure for committed money. Admission, stopping, budgets, balances and the ledger all read it.
//!
//! It has what is left of each booking, reservation and unanswered order, and a day of stored data and of machines. What
//! open runs need to stop is added where it matters, because it depends on what they are doing.

use super::prepaid::Key;
use super::snapshot::Snapshot;
use super::{Budgets, StoredBudgets};
use crate::bookings::committed::Booked;
use crate::inbox::Decision;
use crate::store::NodeStore;
use consensus_base::time::Timestamp;
use consensus_billing::allocation::Subject;
use consensus_billing::commitment::{Commitment, Obligation};
use consensus_billing::money::Currency;
use consensus_billing::period::Calendar;
use consensus_billing::prepaid::{Holder, Position};
use consensus_billing::rental::is_rental;
use consensus_billing::spending::Spending;
use consensus_billing::store::ReadError;
use consensus_billing::{Billing, SettleError};
use node_api::problem::ApiError;
use std::collections::BTreeMap;

pub(super) struct Committed {
    /// The projects' spending, with their commitments in the months in which they will be charged.
    pub figure: Spending,
    /// A region's include tax, as its balance does.
    by_holder: BTreeMap<Key, Vec<Commitment>>,
    /// Those for which no open run has a reserve in the ledger.
    for_ledger: Vec<Obligation>,
    /// A day of each volume, copy and machine.
    rent: Vec<Obligation>,
    pub calendar: Calendar,
    pub tax_ppm: u64,
}

impl Committed {
    pub fn gather(
        billing: &Billing<NodeStore>,
        booked: &Booked,
        spending: &Spending,
        positions: &BTreeMap<Key, Position>,
        now: Timestamp,
    ) -> Result<Self, ReadError> {
        let (mut rent, reservations): (Vec<_>, Vec<_>) =
            billing.allocations_ahead(now)?.into_iter().partition(|it| Subject::of(it.run) == Subject::Machine);
        rent.extend(billing.rent_ahead(now));

        let not_begun = booked.bought.iter().filter(|period| period.commitment.from > now);
        let for_ledger = not_begun.chain(&booked.ordered).chain(&rent).filter(|it| it.commitment.micro > 0);

        let mut committed = Self {
            figure: spending.clone(),
            by_holder: BTreeMap::new(),
            for_ledger: for_ledger.cloned().collect(),
            rent: Vec::new(),
            calendar: billing.calendar().clone(),
            tax_ppm: billing.tax_ppm(),
        };

        let of_projects = booked.bought.iter().chain(&booked.ordered).chain(&reservations).chain(&rent);
        for Obligation { project, commitment, .. } in of_projects {
            committed.add(Holder::Project(project.clone()), commitment.rest(now));
        }
        for (buyer, period) in &booked.sold {
            committed.add(Holder::Region(*buyer), period.rest(now));
        }
        for ((buyer, currency), position) in positions {
            for rental in position.runs.iter().filter(|sale| is_rental(sale.run)) {
                committed.add(buyer.clone(), Commitment::storage(currency.as_str(), rental.price_hour_micro, now));
            }
        }
        Ok(Self { rent, ..committed })
    }

    /// What a project pays in a day for what no limit ends, in millionths.
    pub fn daily_rent(&self, project: &str, currency: &Currency) -> u64 {
        let own = self.rent.iter().filter(|it| it.project == project && it.commitment.currency == *currency);
        own.map(|it| it.commitment.micro).fold(0, u64::saturating_add)
    }

    fn add(&mut self, holder: Holder, commitment: Commitment) {
        if commitment.micro == 0 {
            return;
        }

        let commitment = self.as_charged(&holder, commitment);
        if let Holder::Project(project) = &holder {
            self.figure.add(project, &commitment, &self.calendar);
        }
        self.by_holder.entry((holder, commitment.currency.clone())).or_default().push(commitment);
    }

    /// `commitment` as it counts against the limits of `holder`.
    pub fn as_charged(&self, holder: &Holder, commitment: Commitment) -> Commitment {
        match holder {
            Holder::Project(_) => commitment,
            Holder::Region(_) => commitment.taxed(self.tax_ppm),
        }
    }

    pub fn of(&self, key: &Key) -> &[Commitment] {
        self.by_holder.get(key).map_or(&[], Vec::as_slice)
    }
}

impl Budgets {
    /// Brings the ledger's account `commitments` up to date.
    pub(super) async fn post_commitments(
        &self,
        stored: &mut StoredBudgets,
        snapshot: &Snapshot,
    ) -> Result<(), ApiError> {
        let obligations = &snapshot.committed.for_ledger;
        let amounts = Some(obligations.iter().map(|it| (it.run, it.commitment.micro)).collect());
        if stored.posted == amounts {
            return Ok(());
        }

        let obligations = obligations.clone();
        let post =
            move |billing: &mut Billing<NodeStore>| billing.post_commitments(&obligations).map_err(SettleError::from);
        self.accounts.decide(Decision::Recover(Box::new(post))).await?;
        stored.posted = amounts;
        Ok(())
    }
}
