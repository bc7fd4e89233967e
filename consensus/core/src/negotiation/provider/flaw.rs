//! Bugs that tests inject into the provider, to verify that the simulator's and the end-to-end checks detect them.
//!
//! They cannot be enabled by configuration, and `tests/tidy` checks that only tests name one.

use super::Provider;
use crate::negotiation::config::Flaw;
use crate::negotiation::message::Attempt;

impl Provider {
    /// Applies the injected bug, if any, to a new lease.
    pub(super) fn spoil(&mut self, attempt: &Attempt) {
        match self.config.provider.flaw {
            Some(Flaw::ForgetsLeases) => self.free(attempt),
            None => {}
        }
    }
}
