//! Prometheus metrics, W3C trace ids and supervised background tasks.

pub mod background;
#[doc(hidden)]
pub mod internal;
pub mod metrics;
pub mod trace;
