//! Signing in: `login`, `logout`, `whoami`, `auth can-i`, and the saved contexts that hold a login.

pub mod contexts;
pub mod identity;
pub mod login;
mod select;
mod store;

pub(crate) use select::Selector;
