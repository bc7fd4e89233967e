//! The backends behind the pools: built-in ones, and plugins, which can be added and removed at runtime.
//!
//! - `plugins` owns the plugin host, which `settings` configures.
//! - `watching` reports pool health and inventory to the negotiator; `inventory_state` detects changes and
//!   `inventories` schedules the polls.
//! - `registering` adds and removes plugins, and `rows` persists them.
//! - `added` and `added_gateway` keep what `causeway adapter add` creates, and `ssh_masters` closes its connections.
//! - `builtin` starts the built-in backends, and `stored` applies the pools that are defined at run time.
//! - `attributes` has what the operator states about a pool, and the service types of each backend.
//! - `manual` connects the backend of work orders, whose machines download the `runner_program`.
//! - `worker_pools` connects the backend of plain machines that dial in.
//! - `observed` derives the classes that a pool offers from the servers that its plugin lists.
//! - `discovery` exposes what plugins report, for comparison with what was declared.
//! - `market` stores spot terms, and series of prices and carbon intensity.
//! - `price_terms` finds the prices that pools lack, and stores what decides whether guests are then declined.
//! - `platform` reads a backend's servers, and `others` computes how much of them other users occupy.

mod added;
mod added_gateway;
mod attributes;
mod builtin;
mod dead_servers;
mod dependants;
mod discovery;
mod inventories;
mod inventory_state;
mod logins;
mod manager;
mod manual;
mod market;
mod observed;
mod others;
mod platform;
mod price_terms;
mod registering;
mod rows;
mod runner_program;
mod settings;
mod software;
mod ssh_masters;
mod stored;
mod watching;
mod worker_pools;

pub(crate) use added::installed_program;
pub use added_gateway::serve_added_gateway_at;
pub(crate) use added_gateway::{OpenGateway, check_address};
pub use attributes::PoolAttributes;
pub use discovery::{Discovered, ObservedPool};
pub(crate) use inventory_state::InventorySource;
pub use logins::LostLogin;
pub use manager::{Plugins, PluginsError};
pub use manual::{MANUAL, ManualBackend, NO_GATEWAY};
pub use node_runs::backends::Backends;
pub use platform::Platform;
pub use registering::RegisterError;
pub use rows::{PluginRows, PluginRowsError, Registration, Swapped};
pub use runner_program::RunnerProgram;
pub use stored::{PoolProblem, StoredPools, StoredPoolsError};
