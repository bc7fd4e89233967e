//! Prices, budgets, receipts and settlement.

mod admission;
mod arrays;
pub(crate) mod billing;
mod bookings;
pub(crate) mod budgets;
mod ceilings;
mod charging;
mod credit_notes;
mod machine_billing;
mod prepaid;
mod quotes;
mod reports;
mod settlement;
mod spending;
mod spot;
pub(crate) mod tariffs;
