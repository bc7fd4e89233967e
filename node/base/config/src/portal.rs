//! The `[portal]` section.

use crate::section::section;

section! {
    /// The web portal. See docs/start/portal.md.
    pub struct PortalSection {
        /// Serve the portal at `http.listen`. If false, the node serves only the API.
        pub enabled: bool = true,
    }
}
