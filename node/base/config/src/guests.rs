//! The `[guests]` section.

use crate::section::section;
use crate::validate::Check;

section! {
    /// Tracing the users of other regions. See docs/operate/guests.md.
    pub struct GuestsSection {
        /// Days after a run's end for which its provider keeps who ran it, and its origin the user behind the pseudonym, 1 to 3650.
        pub retention_days: u32 = 90,
    }
}

impl Check {
    pub(super) fn guests(&mut self, section: &GuestsSection) {
        self.range("guests.retention_days", section.retention_days, 1..=3_650);
    }
}
