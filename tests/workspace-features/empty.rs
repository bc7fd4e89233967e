//! A package needs one target. See `Cargo.toml` for what this package is for.
