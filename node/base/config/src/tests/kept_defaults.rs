//! The defaults that an upgrade has kept lie between today's defaults and every other source.

use super::load;
use crate::{ConfigError, Loaded};

/// Loads `text` and `flags` for a data folder whose kept defaults are `kept`.
fn load_with(kept: &str, text: &str, flags: &[&str]) -> Result<Loaded, ConfigError> {
    let folder = tempfile::tempdir().unwrap();
    let loaded = load(text, &[("CAUSEWAY_DATA__DIR", folder.path().to_str().unwrap())], flags).unwrap();

    std::fs::write(loaded.config.kept_defaults_file(), kept).unwrap();
    loaded.with_kept_defaults()
}

#[test]
fn a_kept_default_applies_only_to_a_key_that_nothing_sets() {
    let kept = "billing.time_zone = 'UTC'\n[bookings]\nshare_percent = 100\nfee_percent = 0\nnotice_s = 0\n";
    let text = "region.city = 'UDEFRA'\nbookings.fee_percent = 10";
    let loaded = load_with(kept, text, &["bookings.notice_s=5"]).unwrap();

    let terms = &loaded.config.bookings;
    assert_eq!((terms.share_percent, terms.fee_percent, terms.notice_s, terms.late_fee_percent), (100, 10, 5, 100));
    assert_eq!(loaded.config.billing.time_zone, "UTC");
    assert_eq!(loaded.config.region.country, "DE");

    assert!(loaded.source_of("bookings.share_percent").ends_with("/kept-defaults.toml"));
    assert_eq!(loaded.source_of("bookings.late_fee_percent"), "default");
}

#[test]
fn a_mistake_in_the_kept_defaults_is_refused_with_the_files_name() {
    for kept in ["bookings.share = 1", "bookings.share_percent = 101", "bookings.share_percent = 'all'", "[bookings"] {
        let error = load_with(kept, "", &[]).unwrap_err().to_string();
        assert!(error.contains("kept-defaults.toml"), "{error}");
    }
}
