//! Limits the devices that the `local` backend may give a run.

use cpi::task::job::JobFeatures;

/// The backend obeys [`CONFINED_CHIPS_VARIABLE`].
pub const CONFINEMENT_FEATURE: JobFeatures = JobFeatures(1 << 29);
/// Lists the only chips that a run may get, separated by commas. The executor writes their identifiers' unique ids, and
/// the workers' backend replaces those with the devices' ids.
pub const CONFINED_CHIPS_VARIABLE: &str = "CAUSEWAY_CONFINED_CHIPS";
