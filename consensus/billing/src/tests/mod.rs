//! Tests of metering, the exchange and the ledger in a simulated federation.

mod accrual;
mod allocations;
mod bookings;
mod budgets;
mod charging;
mod commitments;
mod disputes;
mod months;
mod prepaid;
mod random;
mod recovery;
mod scenarios;
mod steps;
mod world;
