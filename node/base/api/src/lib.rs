//! The types of the HTTP API, shared by the server and the CLI: requests, responses, problem details and pages. Also how a client
//! finds and authenticates to a local node (`node_file`, `auth`).

pub mod access;
pub mod adapters;
pub mod additions;
pub mod alerts;
pub mod artifacts;
pub mod audit;
pub mod auth;
#[doc(hidden)]
pub mod backups;
pub mod billing;
#[doc(hidden)]
pub mod booking_terms;
pub mod bookings;
#[doc(hidden)]
pub mod chips;
#[doc(hidden)]
pub mod clock;
pub mod codec;
pub mod collection;
pub mod credit;
pub mod datasets;
pub mod dictionary;
#[doc(hidden)]
pub mod dictionary_changes;
pub mod disputes;
pub mod elastic;
pub mod error;
pub mod failover;
pub mod gateway;
#[doc(hidden)]
pub mod guests;
pub mod hosts;
pub mod identifiers;
#[doc(hidden)]
pub mod machines;
pub mod mail;
pub mod members;
pub mod node_file;
pub mod operations;
pub mod orders;
pub mod page;
pub mod partners;
#[doc(hidden)]
pub mod paths;
#[doc(hidden)]
pub mod places;
pub mod platforms;
pub mod pool_definitions;
pub mod pools;
pub mod prices;
pub mod problem;
#[doc(hidden)]
pub mod products;
#[doc(hidden)]
pub mod proposals;
pub mod quotas;
pub mod reports;
pub mod scheduling;
pub mod secrets;
pub mod services;
#[doc(hidden)]
pub mod spending;
pub mod spot;
pub mod standby;
pub mod storage;
pub mod streams;
pub mod system;
pub mod tasks;
pub mod time;
#[doc(hidden)]
pub mod volume_snapshots;
pub mod volumes;
pub mod workers;
pub mod workspaces;
