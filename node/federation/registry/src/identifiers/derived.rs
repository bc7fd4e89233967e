//! Recognises the identifiers that nodes derive from their pools, and those that describe the same servers.
//!
//! A server class has a *primary* identifier, of the service type `JB`, and a *further* one for each other service
//! type. They share a partition (extension `PN`). A retired key cannot be reused, so a service type that returns needs
//! another partition; its identifier then names the primary's partition in the extension `XP`.

use cpi::identifier::{Cpi, CpiFields, Extension};
use cpi::ids::StableKey;

/// The service type of primary identifiers.
pub const PRIMARY_SERVICE: &str = "JB";
/// The start of the partition for a pool of the configuration file or of a plugin's registration.
pub const CONFIGURED_PREFIX: &str = "AUTO";
/// The same for a pool that is defined at run time.
pub const STORED_PREFIX: &str = "POOL";
/// The extension that holds the primary's partition, if that differs from the identifier's own.
pub const PRIMARY_EXTENSION: &str = "XP";

/// The partition of the primary identifier, if `cpi` is derived or names a chip of a derived identifier.
pub fn primary_partition(cpi: &Cpi) -> Option<&str> {
    let own = cpi.extension("PN")?;
    let is_derived = own.len() == 16 && (own.starts_with(CONFIGURED_PREFIX) || own.starts_with(STORED_PREFIX));
    is_derived.then(|| cpi.extension(PRIMARY_EXTENSION).unwrap_or(own))
}

/// Whether `cpi` describes all its servers, rather than one chip or one kind of chips.
pub fn is_whole_pool(cpi: &Cpi) -> bool {
    cpi.path().is_none_or(|path| path.is_whole_pool())
}

/// The key of the primary identifier, if `cpi` is a further one.
pub fn primary_key(cpi: &Cpi) -> Option<StableKey> {
    if cpi.service_type() == PRIMARY_SERVICE || !is_whole_pool(cpi) {
        return None;
    }

    let partition = primary_partition(cpi)?;
    let mut fields = CpiFields::from(cpi);
    fields.service_type = PRIMARY_SERVICE.to_owned();
    fields.extensions = vec![Extension { key: "PN".to_owned(), value: partition.to_owned() }];
    fields.build().ok().map(|primary| primary.stable_key())
}
