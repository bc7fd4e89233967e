//! The `kubernetes` backend. Each run is a Job with one pod per rank, identified by its tag.
//!
//! ```text
//! request -> rules (south.submit) -> pod defaults and overlay -> Job -> the cluster's controllers and kubelets
//! Jobs, pods, nodes, devices, quotas -> watches -> cache -> rules (north.*) -> states, servers, volumes
//! ```
//!
//! Calls are served from the watch cache. If a watch is down, they query the API server or fail. All state can be
//! recovered from the cluster: a cancellation, for example, is an annotation on the Job. A reservation is a sleeping
//! placeholder pod. Scratch volumes are claims that are deleted with their run. Machines are not supported; see
//! `docs/platforms/kubernetes.md` for the other limits.

mod adapter;
mod admission;
mod allowances;
mod backend;
mod cache;
mod causes;
mod client;
mod config;
mod credentials;
mod devices;
mod dra;
mod facts;
mod health;
mod hold;
mod inner;
mod installed;
mod inventory;
mod job;
mod lasting;
mod logs;
mod overlay;
mod placement;
mod pod;
mod quantity;
mod quota;
mod runs;
mod servers;
mod shared;
mod state_rules;
mod tag;
mod timeouts;
mod user;
mod volumes;
mod waiting;
mod watching;

pub use adapter::KubernetesAdapter;
pub use backend::KubernetesBackend;
pub use quantity::milli;

#[cfg(test)]
mod tests;
