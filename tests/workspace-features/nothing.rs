//! Empty: cargo requires every package to have a target. See `Cargo.toml`.
