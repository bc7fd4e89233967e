//! Access control: the region's projects, users, groups, roles, grants, tokens and sessions.
//!
//! Each region is the authority for its own users; nothing here is replicated. The whole directory is kept in memory, so
//! that authenticating a request costs one hash and a few lookups. A change is validated and applied under one lock, and
//! acknowledged once it is on disk.
//!
//! `node-http` decides which permission a route needs. This crate adds the rules of delegation: nobody gives, takes or
//! borrows a permission that they do not hold, and only the node's API key can remove the last administrator.

mod dependants;
mod directory;
mod grants;
mod groups;
mod invitations;
mod links;
mod password;
mod projects;
mod roles;
pub mod routes;
mod service;
mod sessions;
mod sso;
#[cfg(test)]
mod tests;
mod tokens;
mod users;

pub use service::{Access, OpenError};
pub use sso::fuzzing;
pub use sso::{Sso, SsoError};
