//! The types of the HTTP API, shared by the server and the CLI: requests, responses, problem details and pages. Also how a client
//! finds and authenticates to a local node (`node_file`, `auth`).

pub mod access;
pub mod adapters;
pub mod additions;
pub mod alerts;
pub mod artifacts;
pub mod audit;
pub mod auth;
pub mod billing;
pub mod codec;
pub mod collection;
pub mod credit;
pub mod dictionary;
pub mod disputes;
pub mod error;
pub mod identifiers;
pub mod mail;
pub mod members;
pub mod node_file;
pub mod operations;
pub mod orders;
pub mod page;
pub mod partners;
pub mod platforms;
pub mod pool_definitions;
pub mod pools;
pub mod problem;
pub mod quotas;
pub mod reports;
pub mod scheduling;
pub mod secrets;
pub mod storage;
pub mod system;
pub mod tasks;
pub mod time;
pub mod workers;
