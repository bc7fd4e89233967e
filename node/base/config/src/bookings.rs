//! The `[bookings]` section.

use crate::section::section;
use crate::validate::Check;

section! {
    /// The terms on which other regions book this region's servers, for every pool that has none from
    /// `causeway booking terms`. See docs/jobs/capacity.md.
    #[derive(Eq)]
    pub struct BookingsSection {
        /// The part of each server class that other regions together can have booked, in percent, rounded down to
        /// whole servers. With 0 they cannot book.
        pub share_percent: u32 = 50,
        /// Whether they can book servers that have no price.
        pub allow_unpriced: bool = false,
        /// Booked time within this many seconds after a cancellation is cancelled late, 0 to 31622400.
        pub notice_s: u64 = 86_400,
        /// The part of the price that is charged for time that is cancelled late, in percent.
        pub late_fee_percent: u32 = 100,
        /// The part of the price that is charged for all other cancelled time, in percent.
        pub fee_percent: u32 = 10,
    }
}

impl Check {
    pub(super) fn bookings(&mut self, section: &BookingsSection) {
        self.range("bookings.share_percent", section.share_percent, 0..=100);
        self.range("bookings.notice_s", section.notice_s, 0..=366 * 86_400);
        self.range("bookings.late_fee_percent", section.late_fee_percent, 0..=100);
        self.range("bookings.fee_percent", section.fee_percent, 0..=100);
    }
}
