//! The cryptography of all TLS connections. Two of rustls's providers are in the tree, so it has no default.

use rustls::crypto::CryptoProvider;

/// The provider for a configuration that names one.
#[expect(
    deprecated,
    reason = "it lacks post-quantum key exchange, but the client's wheel and the runner link only ring"
)]
pub fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Makes [`provider`] the default of this process, unless it has one.
pub fn install_provider() {
    let _ = provider().install_default();
}
