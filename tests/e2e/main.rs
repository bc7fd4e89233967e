//! End-to-end tests with real nodes, and checks of the repository itself.

#![allow(clippy::unwrap_used, reason = "a failed unwrap in a test reports its line")]

mod accounts;
mod adapters;
mod alerts;
mod audit;
mod backends;
mod backup;
mod billing;
mod budgets;
mod chaos;
mod compatibility;
mod custody;
mod disk;
mod docs;
mod flaws;
mod governance;
mod guests;
mod isolation;
mod joining;
mod lab;
mod machine_billing;
mod operations;
mod ownership;
mod pending;
mod pool_identifiers;
mod portal;
mod quotas;
mod recovery;
mod registry;
mod relaying;
mod releases;
mod reports;
mod ring;
mod rotation;
mod sdk;
mod services;
mod settlement;
mod setup;
mod signin;
mod supply;
mod tariffs;
mod terminal;
mod tickets;
mod tidy;
mod upgrade;
