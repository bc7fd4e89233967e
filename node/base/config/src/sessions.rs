//! The `[sessions]` section.

use crate::section::section;
use crate::validate::Check;

/// Ten years, as for API tokens.
const SECONDS_MAX: u64 = 315_360_000;

section! {
    /// How long logins last. See docs/start/sign-in.md.
    pub struct SessionsSection {
        /// Seconds after its last use at which a login of the CLI or the SDK ends, 1 to 315360000. Each use renews it.
        pub idle_s: u64 = 2_592_000,
        /// Seconds after which a login ends although it is used, 1 to 315360000. A browser's lasts 12 hours at most.
        pub max_s: u64 = 7_776_000,
    }
}

impl Check {
    pub(super) fn sessions(&mut self, section: &SessionsSection) {
        self.range("sessions.idle_s", section.idle_s, 1..=SECONDS_MAX);
        self.range("sessions.max_s", section.max_s, 1..=SECONDS_MAX);
    }
}
