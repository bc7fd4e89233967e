//! `causeway` with a bug injected into its negotiation, so that it forgets its leases. Used by `tests/e2e/durability/flaws.rs`.

use consensus::negotiation::Flaw;
use std::process::ExitCode;

fn main() -> ExitCode {
    // Two rustls crypto providers are linked, so one must be chosen explicitly.
    let _ = rustls::crypto::ring::default_provider().install_default();
    node::drivers::negotiation::plant(Flaw::ForgetsLeases);
    node::cli::main()
}
