//! The timers that tests wait for, and their short values.
//!
//! Every test federation gets [`ALWAYS`]. A short timer that detects a failure also fires on a starved machine, and one
//! that paces work costs CPU time, so a test names those that it waits for in [`super::RingOptions::timers`].

/// A configuration key, with its section, and its value.
pub type Timer = (&'static str, u64);

/// Pauses that are only ever waited out.
pub const ALWAYS: &[Timer] = &[("negotiation.retry_ms_max", 2000), ("negotiation.custody_return_after_ms", 1000)];
/// A silent provider or origin loses its leases.
pub const LEASES: &[Timer] = &[("negotiation.lease_ttl_ms", 5000), ("negotiation.lease_renew_ms", 500)];
/// A custodian adopts the tasks of a silent origin.
pub const ADOPTION: &[Timer] = &[("negotiation.custody_orphan_after_ms", 2000)];
/// A silent custodian is replaced.
pub const REPLACEMENT: &[Timer] = &[("negotiation.custody_replace_after_ms", 10_000)];
/// Peers learn of free capacity.
pub const CAPACITY: &[Timer] = &[("negotiation.digest_interval_ms", 300)];
/// A running task gets interim receipts.
pub const RECEIPTS: &[Timer] = &[("billing.interim_every_s", 1)];
/// Peers sign the audit log.
pub const AUDIT: &[Timer] = &[("audit.checkpoint_interval_ms", 100)];

/// Adds `settings` to the text of a configuration, except those that it sets already.
pub(super) fn add_to(config: &mut String, settings: &[(&str, impl std::fmt::Display)]) {
    for (path, value) in settings {
        let (section, key) = path.rsplit_once('.').expect("a key with its section");
        if config.contains(&format!("\n{key} =")) {
            continue;
        }

        let header = format!("[{section}]\n");
        if !config.contains(&header) {
            config.insert_str(0, &header);
        }
        *config = config.replacen(&header, &format!("{header}{key} = {value}\n"), 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_join_their_sections_and_yield_to_a_tests_own_values() {
        let mut config = "[negotiation]\nlease_ttl_ms = 9\n".to_owned();
        add_to(&mut config, &[LEASES, RECEIPTS].concat());

        assert_eq!(config, "[billing]\ninterim_every_s = 1\n[negotiation]\nlease_renew_ms = 500\nlease_ttl_ms = 9\n");
    }
}
