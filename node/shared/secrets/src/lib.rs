//! Secrets of projects: their storage at the project's region, the `/v1/secrets` routes, and their encryption for the
//! region that runs a task.
//!
//! `node-tasks` decides which region may have them, and carries them there. `node-access` deletes them with their project.
//!
//! ```text
//! PUT /v1/secrets/NAME -> records, under the vault's key -> Envelope, for one region and one run -> RunOptions, in memory
//! ```

mod dependants;
mod envelope;
pub mod routes;
mod store;

pub use dependants::names_used_by;
pub use envelope::Envelope;
pub use store::revision_of_secrets;
pub use store::{Secrets, check_available};
