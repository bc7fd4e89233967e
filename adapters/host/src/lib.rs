//! The plugin host: discovers plugin programs, starts them on demand, supervises them, and gives the node an
//! [`Adapter`](adapter_contract::contract::Adapter) for each.
//!
//! ```text
//!  PluginAdapter --call--> Unit (one per plugin) --picks--> Instance (one per process) --gRPC, Unix socket--> plugin
//!                           |  gate, versions, quarantine      |  heartbeat, memory, run events
//!                           `- supervisor task per replica ----'  reaper task
//! ```
//!
//! A remote plugin dials the plugin listener with a client certificate from this node's CA. From then on it is an
//! ordinary instance, on the connection that it opened.
//!
//! A program is hashed while it is copied, and the copy is executed. So the verified bytes are the ones that run, and a
//! rollback works even if the original file was overwritten. A plugin that uses an unsupported protocol version, hangs,
//! floods the node or violates the protocol is quarantined with a reason; the node and other plugins are unaffected.
//!
//! A plugin may also be a container image, with the same socket and the same supervision.
//!
//! Open files are limited by rlimit. Memory and CPU are limited by a cgroup or, without one, by checking the process's
//! usage at each heartbeat. A plugin that starts processes which outlive it (`local`, with its run supervisors) gets no
//! cgroup, because those processes would share its limits and be killed with it.

mod announce;
mod attach;
mod authority;
mod by_runner;
mod call;
mod chunks;
mod client;
mod config;
pub mod conformance;
mod container;
mod copies;
mod credentials;
mod declared_chips;
mod dictionary;
mod engine;
pub mod enrolment;
mod fills;
mod gateway_runs;
mod group;
mod instance;
mod jobs;
mod life;
mod link;
mod listener;
mod output;
mod plugins;
mod privileged;
mod process;
mod program;
mod remote;
pub mod sdk;
mod setting;
mod supervisor;
mod traffic;
mod transfers;
mod unit;
mod version;
mod view;
mod workers;

pub use adapter_machine::{FoundPlugin, discover};
pub use adapter_protocol::plugin::NODE_NAME;
pub use authority::use_clock;
pub use authority::{Authority, AuthorityError, ClientCertificate, NewCertificate, PASS_DAYS_MAX};
pub use config::{ImageSpec, Launch, Limits, PluginSpec, ProgramSpec, Timing, Versions, is_name};
pub use copies::{CopyEvidence, CopyGuard, Lineage, RefusedCopy};
pub use engine::ContainersConfig;
pub use listener::{ListenerView, OpenListenerError};
pub use plugins::{AddPluginError, HostConfig, PLUGINS_MAX, PluginHost, UnknownPlugin};
pub use privileged::restrict_config;
pub use remote::{NOT_STARTED, PluginAdapter};
pub use unit::SwapError;
pub use view::{InstanceView, PluginState, PluginView};
pub use workers::WorkerSettings;
pub use workers::{WORKER_POOL, WORKERS_MAX};
