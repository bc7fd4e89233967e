//! Prometheus metrics, W3C trace ids and supervised background tasks.

pub mod background;
pub mod metrics;
pub mod spawn;
pub mod trace;
