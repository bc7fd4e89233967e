//! Checks and records payments, and lists them.

use super::Settlements;
use crate::inbox::{Decision, now};
use crate::service::{internal, money};
use consensus_base::time::Timestamp;
use consensus_billing::payment::{Payment, PaymentKey, PaymentState, SignedPayment};
use consensus_billing::store;
use cpi::ids::MemberId;
use node_api::billing::payment::{NewPayment, PaymentClaim, PaymentDirection, PaymentStatus, PaymentView};
use node_api::problem::{ApiError, FieldError};
use node_api::time::{rfc3339, timestamp};
use std::collections::BTreeSet;

fn invalid(field: &str, message: String) -> ApiError {
    ApiError::field(FieldError::new(field, message))
}

/// The key of the list: the latest payment first.
fn list_order(Payment { key, paid_at, .. }: &Payment) -> String {
    format!("{:020} {} {} {}", u64::MAX - paid_at.0, key.payer, key.payee, key.reference)
}

impl Settlements {
    fn payment_view(&self, signed: &SignedPayment) -> PaymentView {
        let Payment { key, amount, paid_at } = &signed.payment;
        PaymentView {
            payer: self.region(key.payer),
            payee: self.region(key.payee),
            reference: key.reference.to_string(),
            amount_micro: amount.micro(),
            currency: amount.currency().to_string(),
            paid_at: rfc3339(*paid_at),
            state: match signed.state {
                PaymentState::Claimed => PaymentStatus::Claimed,
                PaymentState::Rejected => PaymentStatus::Rejected,
                PaymentState::Received => PaymentStatus::Received,
            },
            countersigned: signed.is_agreed(),
        }
    }

    /// The payments to and from `partner`, or all, sorted by the keys that come with them.
    pub(super) fn payments(&self, partner: Option<MemberId>) -> Result<Vec<(String, PaymentView)>, ApiError> {
        let mut all = store::payments(&self.accounts.store).map_err(internal)?;
        all.retain(|key, _| partner.is_none_or(|partner| [key.payer, key.payee].contains(&partner)));
        let mut views: Vec<_> = all.values().map(|it| (list_order(&it.payment), self.payment_view(it))).collect();
        views.sort_by(|a, b| a.0.cmp(&b.0));
        Ok(views)
    }

    /// The currency of a payment. It must be one of the charges, payments or accounts between the two regions.
    fn currency(&self, partner: MemberId, given: Option<&str>) -> Result<String, ApiError> {
        let months = self.months()?;
        let mut known = BTreeSet::new();
        for (_, month) in months.iter().filter(|(key, _)| key.partner == partner) {
            known.extend(month.summary().lines.iter().map(|line| line.item.currency.to_string()));
        }
        known.extend(self.debts(&months)?.keys().filter(|key| key.0 == partner).map(|key| key.1.to_string()));
        known.extend(crate::budgets::prepaid::currencies(&self.accounts.store.records, partner)?);
        known.remove("XXX");
        let (known, region) = (Vec::from_iter(known), self.region(partner));
        let problem = match (given, known.as_slice()) {
            (Some(given), _) if known.iter().any(|known| known == given) => return Ok(given.to_owned()),
            (None, [only]) => return Ok(only.clone()),
            (_, []) => return Err(invalid("partner", format!("this region has no charges to or from {region}"))),
            (Some(given), _) => format!("not {given:?}"),
            (None, _) => "so name one".to_owned(),
        };
        Err(invalid("currency", format!("charges with {region} are in {}, {problem}", known.join(" and "))))
    }

    /// Noon of a day in this region's time zone, so that the date is the same in most others.
    fn noon(&self, day: &str) -> Result<Timestamp, ApiError> {
        let today = self.calendar.0.to_datetime(timestamp()).date();
        let date = day.parse::<jiff::civil::Date>().ok().filter(|date| date.year() >= 2000 && *date <= today);
        let noon = date.and_then(|date| self.calendar.0.to_timestamp(date.at(12, 0, 0, 0)).ok());
        let noon = noon.ok_or_else(|| invalid("paid_on", format!("expected a date from 2000-01-01 to {today}")))?;
        Ok(Timestamp(noon.as_millisecond().cast_unsigned()))
    }

    /// Returns the payment once it is on disk.
    pub(super) async fn record_payment(&self, request: NewPayment) -> Result<PaymentView, ApiError> {
        let (me, partner) = (self.accounts.me, self.member(&request.partner)?);
        if partner == me {
            return Err(invalid("partner", "that is this region; name the other party".to_owned()));
        }
        let paid_at = request.paid_on.as_deref().map_or(Ok(now()), |day| self.noon(day))?;
        let (payer, payee) = if request.direction == PaymentDirection::Sent { (me, partner) } else { (partner, me) };
        let key = PaymentKey { payer, payee, reference: request.reference.trim().into() };
        let given = request.currency;
        let currency = self.query(move |this| this.currency(partner, given.as_deref())).await?;
        let payment = Payment { key: key.clone(), amount: money(request.amount_micro, &currency)?, paid_at };
        self.accounts.decide(Decision::RecordPayment(payment)).await?;
        self.payment(key).await
    }

    /// As the payee, confirms or rejects a claim. Returns the payment once the decision is on disk.
    pub(super) async fn decide_payment(&self, claim: PaymentClaim, is_received: bool) -> Result<PaymentView, ApiError> {
        let (payer, payee) = (self.member(&claim.payer)?, self.accounts.me);
        let key = PaymentKey { payer, payee, reference: claim.reference.trim().into() };
        self.accounts.decide(Decision::DecidePayment(key.clone(), is_received)).await?;
        self.payment(key).await
    }

    async fn payment(&self, key: PaymentKey) -> Result<PaymentView, ApiError> {
        self.query(move |this| {
            let all = store::payments(&this.accounts.store).map_err(internal)?;
            all.get(&key).map(|signed| this.payment_view(signed)).ok_or_else(|| internal("the payment was not stored"))
        })
        .await
    }
}
