//! The `openstack` backend. Machines and runs are Nova servers, capacity comes from Placement, and accelerators are
//! requested through PCI aliases, Placement resource classes or Cyborg device profiles.
//!
//! `cloud` is the authenticated HTTP client, `inventory` maps Placement providers to servers and classes, and `sizing`
//! chooses a flavour and a disk for a request, and `firewall` its
//! security group. `machines` and `runs` implement the adapter's operations, and `monitor`
//! polls in the background. A server's metadata holds its tag and the run's result, so a new process can take over.
//! Platform names are mapped by `configs/rules/openstack.toml`.

mod adapter;
mod backend;
mod chips;
mod cloud;
mod config;
mod create;
mod firewall;
mod flavours;
mod inventory;
mod keystone;
mod lookup;
mod machines;
mod monitor;
mod names;
mod nova;
mod parts;
mod runs;
mod sizing;

pub use backend::OpenStackBackend;
