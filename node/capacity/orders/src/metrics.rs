//! Metrics of work orders.

use crate::service::{Orders, now};
use node_api::orders::{OrderKind, OrderState};
use node_telemetry::metrics::Metrics;
use prometheus_client::metrics::{counter::Counter, family::Family, gauge::Gauge};

type Labels = [(&'static str, &'static str); 2];
/// Counts events by `kind` and `event`.
pub(crate) type EventCounter = Family<Labels, Counter>;

pub(crate) fn register(metrics: &Metrics, orders: Orders) -> EventCounter {
    let (events, open, oldest) = (EventCounter::default(), Family::<Labels, Gauge>::default(), Gauge::<i64>::default());
    metrics.with_registry(|registry| {
        registry.register("order_events", "Events of work orders, by kind and event", events.clone());
        registry.register("orders", "Work orders that have not ended, by kind and state", open.clone());
        registry.register(
            "order_waiting_age_seconds",
            "Age of the oldest order that waits for a person",
            oldest.clone(),
        );
    });
    metrics.on_scrape(move |_| {
        let orders = orders.all();
        for (kind, state) in
            OrderKind::ALL.iter().flat_map(|kind| OrderState::ALL.iter().map(move |state| (*kind, *state)))
        {
            if !state.has_ended() {
                let count = orders.iter().filter(|order| (order.view.kind, order.view.state) == (kind, state)).count();
                open.get_or_create(&[("kind", kind.name()), ("state", state.name())]).set(count as i64);
            }
        }
        let waiting = orders.iter().filter(|order| order.view.state.is_waiting());
        oldest.set(waiting.map(|order| now().duration_since(order.view.times.opened_at).as_secs()).max().unwrap_or(0));
    });
    events
}
