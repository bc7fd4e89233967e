//! The clock's guard: keeps the node's time, and judges whether the system's clock is credible.
//!
//! `guard` is the sans-IO state machine. `service` feeds it the clocks every second and `exchange` the peers' times,
//! as in CockroachDB's check of clock offsets. Its verdict goes to `node_api::time`, where everything reads the time,
//! and to `node_storage::gate`, which holds up what cannot be undone. `stored` carries it across restarts.

mod exchange;
mod guard;
mod routes;
mod service;
mod stored;
mod view;

pub use routes::router;
pub use service::{Clock, ClockParts};
