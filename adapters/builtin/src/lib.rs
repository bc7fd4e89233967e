//! The backends that are built into the node: `local` runs processes on this machine, `fake` simulates runs from a script.

pub mod command;
pub mod fake;
pub mod local;

pub use local::supervisor::guest_view::GuestView;
pub use local::supervisor::holder::{PreparedCommand, SandboxHolder, SandboxPlan};
pub use local::supervisor::own_mounts::OwnMounts;

/// What `causeway-run-supervisor --version` prints.
pub const SUPERVISOR_VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), "+", env!("SOURCES_DIGEST"));
