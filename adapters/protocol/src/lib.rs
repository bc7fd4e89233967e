//! The gRPC plugin protocol: its messages (`wire`), and the server that a plugin process runs (`plugin`).

pub mod failover;
pub mod plugin;
pub mod wire;

/// Types and stubs generated from `proto/causeway/run/v1/run.proto`.
pub use generated::run::v1 as run;

/// The modules mirror the packages, because one imports the other.
#[allow(missing_docs, clippy::all, reason = "generated; the proto files have the documentation")]
mod generated {
    pub mod adapter {
        pub mod v1 {
            include!("../generated/causeway.adapter.v1.rs");
        }
    }
    pub mod run {
        pub mod v1 {
            include!("../generated/causeway.run.v1.rs");
        }
    }
}
