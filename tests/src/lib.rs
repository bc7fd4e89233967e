//! Support code for the end-to-end tests and the `bench`, `chaos` and `soak` programs.

pub mod bench;
pub mod chaos;
pub mod freezes;
pub mod history;
pub mod hypervisor;
pub mod images;
pub mod internet;
pub mod openapi;
pub mod ports;
pub mod registry;
pub mod ring;
pub mod s3;
pub mod saving;
pub mod soak;
pub mod standby;
