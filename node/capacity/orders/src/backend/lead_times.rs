//! Each pool's lead time in wall-clock time, from its template and its past orders.

use crate::lead_time::{SAMPLES_MAX, Sample, WorkingHours, estimate};
use crate::service::now;
use crate::{Orders, templates};
use jiff::Timestamp;
use node_api::orders::{OrderKind, OrderState, OrderView};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Longer lead times are rounded up to whole minutes, so that they change the capacity digest at most once a minute.
const EXACT_MS_MAX: u64 = 600_000;

/// For each pool, the time from now until an order of this kind is expected to be fulfilled.
pub(super) fn ready_in_ms(orders: &Orders, kind: OrderKind, pools: &[&str]) -> BTreeMap<String, u64> {
    let (mut all, now) = (orders.all(), now());
    all.retain(|order| order.view.kind == kind);
    all.sort_by_key(|order| Reverse(order.view.times.opened_at));
    let mut by_pool: BTreeMap<&str, Vec<&OrderView>> = BTreeMap::new();
    for order in &all {
        by_pool.entry(&order.view.pool).or_default().push(&order.view);
    }
    let lead_time = |pool: &&str| {
        let template = orders.template(kind, pool);
        let hours = templates::working_hours(&template);
        let past = by_pool.get(pool).into_iter().flatten().filter_map(|order| sample(order, &hours, now));
        let samples: Vec<Sample> = past.take(SAMPLES_MAX).collect();
        let working_ms = estimate(template.lead_time_s.saturating_mul(1_000), &samples);
        let ms = hours.add(unix_ms(now), working_ms).saturating_sub(unix_ms(now));
        ((*pool).to_owned(), ms.next_multiple_of(if ms > EXACT_MS_MAX { 60_000 } else { 1_000 }))
    };
    pools.iter().map(lead_time).collect()
}

/// When an order that is opened now in `pool` is expected to be fulfilled.
pub(super) fn promise(orders: &Orders, kind: OrderKind, pool: &str) -> Option<Timestamp> {
    let ms = ready_in_ms(orders, kind, &[pool]).remove(pool)?;
    now().checked_add(std::time::Duration::from_millis(ms)).ok()
}

/// The lead-time sample that an order provides. A rejected order provides none.
fn sample(order: &OrderView, hours: &WorkingHours, now: Timestamp) -> Option<Sample> {
    let working_ms = |until| hours.between(unix_ms(order.times.opened_at), unix_ms(until));
    match order.times.ready_at {
        Some(ready_at) => Some(Sample::Took(working_ms(ready_at))),
        None if order.state == OrderState::Rejected => None,
        None => Some(Sample::Exceeded(working_ms(order.times.ended_at.unwrap_or(now)))),
    }
}

fn unix_ms(at: Timestamp) -> u64 {
    at.as_millisecond().cast_unsigned()
}
