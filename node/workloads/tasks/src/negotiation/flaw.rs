//! Bug injection for end-to-end tests, to show that their checks detect a faulty node. No setting or request can enable
//! it.

use consensus_core::negotiation::{Flaw, NegotiationConfig};
use std::sync::OnceLock;

static PLANTED: OnceLock<Flaw> = OnceLock::new();

/// Injects a bug into the node that this process will start. Only the end-to-end test binary calls this.
pub fn plant(flaw: Flaw) {
    // A process has at most one injected bug; the first call wins.
    let _ = PLANTED.set(flaw);
}

/// Adds the injected bug, if any, to `config`.
pub(super) fn planted(mut config: NegotiationConfig) -> NegotiationConfig {
    config.provider.flaw = PLANTED.get().copied();
    if let Some(flaw) = config.provider.flaw {
        tracing::warn!(?flaw, "bug injected: this node violates the protocol on purpose");
    }
    config
}
