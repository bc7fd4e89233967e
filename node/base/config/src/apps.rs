//! The `[apps]` section.

use crate::section::section;
use crate::validate::Check;

section! {
    /// JupyterLab and TensorBoard in the portal. See docs/start/portal.md.
    pub struct AppsSection {
        /// Domain whose subdomains all lead to `http.listen`, with a wildcard certificate. Empty: only for a portal on loopback.
        pub domain: String = String::new(),
    }
}

impl Check {
    pub(super) fn apps(&mut self, section: &AppsSection) {
        let is_label = |label: &str| {
            !label.is_empty() && label.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
        };
        let is_valid = section.domain.is_empty() || section.domain.split('.').all(is_label);
        self.require("apps.domain", is_valid, "a domain in lower case without `*.`, such as apps.example.net");
    }
}
