//! The elapsed time of each step of the stored orders.

use crate::service::Orders;
use jiff::Timestamp;
use node_api::orders::{OrderKind, OrderReport, OrderStep, OrderView, StepTimes};
use node_http::caller::Caller;
use serde::Deserialize;
use std::collections::BTreeMap;

/// How the orders of a report are grouped.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Grouping {
    #[default]
    Pool,
    Partner,
    Region,
}

/// Which orders to count.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReportQuery {
    /// The grouping. Default: `pool`.
    #[param(inline)]
    by: Option<Grouping>,
    /// Only those that were opened at or after this time.
    #[param(value_type = Option<String>, format = DateTime)]
    since: Option<Timestamp>,
    /// Only those that were opened before this time.
    #[param(value_type = Option<String>, format = DateTime)]
    until: Option<Timestamp>,
}

/// The steps that an order has finished, each with its milliseconds.
fn steps(order: &OrderView) -> impl Iterator<Item = (OrderStep, i64)> + use<> {
    let (times, opened_at) = (order.times, Some(order.times.opened_at));
    let steps = [
        (OrderStep::Approval, opened_at, times.approved_at),
        (OrderStep::Pickup, times.approved_at.or(opened_at), times.claimed_at),
        (OrderStep::Work, times.claimed_at, times.ready_at),
        (OrderStep::LeadTime, opened_at, times.ready_at),
        (OrderStep::Use, times.ready_at.filter(|_| order.kind != OrderKind::TearDown), times.ended_at),
    ];
    let elapsed = |from: Timestamp, until: Timestamp| (until.as_millisecond() - from.as_millisecond()).max(0);
    steps.into_iter().filter_map(move |(step, from, until)| Some((step, elapsed(from?, until?))))
}

fn report<'a>(orders: impl Iterator<Item = &'a OrderView>, by: Grouping) -> OrderReport {
    let mut groups = BTreeMap::<_, Vec<(i64, bool)>>::new();
    for order in orders {
        let partner = order.partner.as_ref().filter(|_| by != Grouping::Region);
        let pool = (by == Grouping::Pool).then_some(&order.pool);
        for (step, ms) in steps(order) {
            groups.entry((partner, pool, order.kind, step)).or_default().push((ms, order.scripted));
        }
    }
    let rows = groups.into_iter().map(|((partner, pool, kind, step), mut samples)| {
        samples.sort_unstable();
        // By nearest rank, so each figure is the time of a real order.
        let percentile = |percent: usize| samples[(samples.len() * percent).div_ceil(100) - 1].0 as f64 / 1_000.0;
        StepTimes {
            partner: partner.cloned(),
            pool: pool.cloned(),
            kind,
            step,
            count: samples.len() as u64,
            scripted: samples.iter().filter(|(_, is_scripted)| *is_scripted).count() as u64,
            median_s: percentile(50),
            p90_s: percentile(90),
            max_s: percentile(100),
        }
    });
    OrderReport { items: rows.collect() }
}

impl Orders {
    /// Reports on the orders that `caller` may work on.
    pub(crate) fn report(&self, caller: &Caller, query: &ReportQuery) -> OrderReport {
        let (orders, period) =
            (self.all(), query.since.unwrap_or(Timestamp::MIN)..query.until.unwrap_or(Timestamp::MAX));
        let counted =
            orders.iter().filter(|one| period.contains(&one.view.times.opened_at) && self.actor(caller, one).works);
        report(counted.map(|order| &order.view), query.by.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::order::Input;
    use crate::order::tests::{ANN, at, opened};

    #[test]
    fn only_finished_steps_count_and_percentiles_are_by_nearest_rank() {
        let mut orders: Vec<_> = (1..=10).map(|_| opened(OrderKind::Task, false)).collect();
        for (second, order) in (1..).zip(&mut orders) {
            order.apply(ANN, Input::Claim, at(second)).unwrap();
        }
        orders[0].start(at(5));
        orders[0].view.pool = "other".to_owned();
        let rows = |by| report(orders.iter().map(|order| &order.view), by).items;
        let figures = rows(Grouping::Region).into_iter().map(|row| (row.step, row.count, row.median_s, row.p90_s));
        let expected =
            [(OrderStep::Pickup, 10, 5.0, 9.0), (OrderStep::Work, 1, 4.0, 4.0), (OrderStep::LeadTime, 1, 5.0, 5.0)];
        assert_eq!(figures.collect::<Vec<_>>(), expected);
        assert_eq!(rows(Grouping::Pool).iter().map(|row| row.count).collect::<Vec<_>>(), [1, 1, 1, 9]);
    }
}
