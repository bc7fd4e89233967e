//! The `vmware` backend. Each run gets a virtual machine, cloned from a template whose `causeway-runner` connects to
//! the node. A machine is identified by an instance UUID derived from its tag, and by the tag in its extra
//! configuration.
//!
//! - `soap` keeps the vim25 session, `vim` wraps the methods in use, and `xml` parses responses.
//! - `adapter` implements the contract, `inventory` lists servers, `resources` manages standalone machines, `runs` derives
//!   run states, `power` switches machines, and `waiting` explains a run that has not started.
//! - `cloning` clones machines, `provisioning` resumes provisioning that outlasts a call, and `disks` sizes disks.
//! - `convert` applies the rules in `configs/rules/vmware.toml` to vCenter data, sizes and devices.
//! - `updates` receives change notifications, `chips` finds accelerators, and `history` reads events to explain
//!   why a machine is off or gone.

mod adapter;
mod backend;
mod chips;
mod cloning;
mod config;
mod convert;
mod disks;
mod history;
mod inventory;
mod machine;
mod power;
mod provisioning;
mod resources;
mod runs;
mod soap;
mod updates;
mod vim;
mod waiting;
mod xml;

pub use backend::VmwareBackend;

#[cfg(test)]
mod tests;
