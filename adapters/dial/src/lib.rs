//! Opens outbound TCP connections for nodes, workers, plugins and runners.
//!
//! A [`Proxy`] opens one CONNECT tunnel. A [`Dialler`] reads the proxy from the environment, and races it against the
//! direct path, so one setting serves both the peers inside a site and those outside. The caller's TLS or Noise runs
//! inside the tunnel, from end to end.
#![doc(hidden)]

mod dialler;
mod proxy;
#[cfg(test)]
mod tests;
pub mod tls;

pub use dialler::{Connection, DialError, Dialler, EXCEPTION_VARIABLES, PROXY_VARIABLES};
pub use proxy::{InvalidProxy, Proxy, ProxyError};
