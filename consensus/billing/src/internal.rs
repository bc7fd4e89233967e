//! Plumbing for the other crates of the workspace. No API: any release may change it.

pub use crate::booking::{BOOKING_SKEW_MS, is_cancellation_fee, signed_until};
pub use crate::charging::egress::{EgressCharge, egress_charge};
