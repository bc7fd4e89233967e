//! The `[identifiers]` section and its validation.

use crate::config::Config;
use crate::section::section;
use crate::validate::Check;
use cpi::identifier::check_enterprise;

section! {
    /// Automatic identifiers for this region's pools. See docs/reference/identifiers.md.
    pub struct IdentifiersSection {
        /// Whether the node registers and revises its pools' identifiers. A pool without `identifiers` then gets one
        /// for each server class, derived from its inventory.
        pub automatic: bool = true,
        /// Enterprise code of derived identifiers. Empty: the first code that this member may register under.
        pub enterprise: String = String::new(),
        /// Industry code of derived identifiers. Empty: data centre services (GI6450 in China, SJ6311 elsewhere).
        pub industry: String = String::new(),
        /// Availability zone of derived identifiers: three capital letters or digits of your choice.
        pub zone: String = "A01".to_owned(),
        /// Milliseconds that a change must last before an identifier is retired, or is revised after a plugin's
        /// inventory changed, 0 to 604800000. A server that reboots within this time causes no revision.
        pub settle_ms: u64 = 600_000,
    }
}

impl Check {
    pub(super) fn identifiers(&mut self, config: &Config) {
        let IdentifiersSection { enterprise, industry, zone, settle_ms, .. } = &config.identifiers;
        let is_code = |text: &str, length| {
            text.len() == length && text.bytes().all(|b| b.is_ascii_uppercase() || b.is_ascii_digit())
        };
        if !enterprise.is_empty()
            && let Err(error) = check_enterprise(enterprise)
        {
            self.refuse("identifiers.enterprise", error.to_string(), None);
        }
        if !industry.is_empty() && !is_code(industry, 6) {
            let hint = "`causeway dict get industries` lists the codes";
            self.refuse("identifiers.industry", format!("{industry:?} is not a code such as SJ6311"), Some(hint));
        }
        if !is_code(zone, 3) {
            self.refuse("identifiers.zone", format!("{zone:?}: expected three capital letters or digits"), None);
        }
        self.range("identifiers.settle_ms", *settle_ms, 0..=604_800_000);
    }
}
