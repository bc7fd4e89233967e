//! Sends mail through an SMTP relay, at least once.
//!
//! A feature adds mail to the write that causes it with [`Mailer::queue`], so neither is stored without the other.
//! It waits in the outbox until `relay` has handed it over.

mod outbox;
mod relay;
pub mod routes;

pub use outbox::{Mail, Mailer};
pub use relay::{SetupError, is_address};
