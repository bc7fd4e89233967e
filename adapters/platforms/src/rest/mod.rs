//! The `rest` backend: adapts any HTTP API through a rule file, with no vendor-specific code.
//!
//! The file's `south` sections build requests (`path`, `query`, `headers`, `body`) and its `north` sections parse
//! responses. `[http]` sets the base URL, authentication, each verb's method, pagination, error mapping and timeouts.
//! `docs/platforms/rest.md` explains how to write one.
//!
//! `file` defines the syntax and `api` the compiled rules. `auth` and `sigv4` authenticate, and `client` sends requests
//! with retries and backoff. `classes` tracks the hardware that the platform lists. `model` defines the rules' inputs
//! and outputs, and `runs` finds runs by tag and broadcasts changes. `machines`, `files` and `by_runner`
//! (jobs that execute `causeway-runner`) are optional features.

mod adapter;
mod api;
mod auth;
mod backend;
mod by_runner;
mod chips;
mod classes;
mod client;
mod failure;
mod fault;
mod file;
mod files;
mod machines;
mod model;
mod runs;
mod sigv4;

pub use backend::RestBackend;

#[cfg(test)]
mod tests;
