//! The steps of a login that read untrusted text, without the network, for the fuzz targets.

pub use super::pending::Cipher;

use super::accounts::Profile;
use super::id_token;
use crate::Access;
use jsonwebtoken::jwk::Jwk;
use node_api::problem::ApiError;
use node_config::OidcSection;

/// Verifies an ID token against the provider's `keys` and logs its user in. Returns the session's token.
pub async fn log_in(
    access: &Access,
    config: &OidcSection,
    keys: &[Jwk],
    token: &str,
    nonce: &str,
) -> Result<String, ApiError> {
    let claims = id_token::verify_with(keys, config, token, nonce)?;
    Ok(access.log_in_external(&Profile::of(&claims, config), config).await?.token)
}
