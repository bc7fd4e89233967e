//! Credentials: encrypted at rest, referenced by name, handed to a plugin per call.
//!
//! The vault is one file, encrypted with XChaCha20-Poly1305 under a key in a separate file (mode 0600). The vault file
//! alone, from a backup or a stolen disk, reveals no secret.

#[cfg(unix)]
mod core_files;
mod file;
mod secret;

#[cfg(unix)]
pub use core_files::forbid_core_files;
pub use file::{OpenVaultError, SECRET_BYTES_MAX, Vault, WriteVaultError, is_name, replace_file};
pub use secret::Secret;
