//! Verifies ID tokens as in OpenID Connect Core, section 3.1.3.7.

use super::provider::Provider;
use super::{Claims, claim, quoted, refused};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::{Jwk, PublicKeyUse};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, Validation};
use node_api::problem::ApiError;
use node_config::OidcSection;
use serde::Deserialize;

/// The tolerated difference between the provider's clock and the node's.
const LEEWAY_S: u64 = 60;
const SUBJECT_BYTES: std::ops::RangeInclusive<usize> = 1..=255;

/// Unlike the library's header type, this one parses with any algorithm, so that a refusal can name it.
#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
}

/// Returns the claims of a valid token. `nonce` is the one that the login sent, if it sent any.
pub(super) async fn verify(
    provider: &Provider,
    config: &OidcSection,
    token: &str,
    nonce: Option<&str>,
) -> Result<Claims, ApiError> {
    let (key_id, validation) = read_header(token, config)?;
    let decode = |keys: &[Jwk]| decode(token, key_id.as_deref(), keys, &validation);
    let decoded = match decode(&provider.metadata().await?.keys) {
        // The provider may have rotated its keys.
        None | Some(Err(ErrorKind::InvalidSignature)) => decode(&provider.refreshed_metadata().await?.keys),
        decoded => decoded,
    };
    check_claims(decoded, config, nonce)
}

/// Like [`verify`], with a fixed set of keys.
pub(super) fn verify_with(keys: &[Jwk], config: &OidcSection, token: &str, nonce: &str) -> Result<Claims, ApiError> {
    let (key_id, validation) = read_header(token, config)?;
    check_claims(decode(token, key_id.as_deref(), keys, &validation), config, Some(nonce))
}

/// Returns the token's key id, and the checks for its algorithm.
fn read_header(token: &str, config: &OidcSection) -> Result<(Option<String>, Validation), ApiError> {
    let header =
        token.split_once('.').and_then(|(text, _)| data_encoding::BASE64URL_NOPAD.decode(text.as_bytes()).ok());
    let header: Header = header.and_then(|json| serde_json::from_slice(&json).ok()).ok_or_else(malformed)?;
    let algorithm = header.alg.parse::<Algorithm>().ok().filter(|one| one.family() != AlgorithmFamily::Hmac);
    let algorithm = algorithm.ok_or_else(|| {
        refused(format!(
            "the ID token's algorithm is {}: expected an RSA, ECDSA or EdDSA signature",
            quoted(&header.alg)
        ))
    })?;
    let mut validation = Validation::new(algorithm);
    validation.set_issuer(&[&config.issuer]);
    validation.set_audience(&[&config.client_id]);
    validation.set_required_spec_claims(&["iss", "sub", "aud", "exp"]);
    (validation.leeway, validation.validate_nbf) = (LEEWAY_S, true);
    Ok((header.kid, validation))
}

/// Applies the checks that the library lacks to the result of [`decode`].
fn check_claims(
    decoded: Option<Result<Claims, ErrorKind>>,
    config: &OidcSection,
    nonce: Option<&str>,
) -> Result<Claims, ApiError> {
    let decoded =
        decoded.ok_or_else(|| refused("the ID token is signed with a key that the provider does not publish"))?;
    let claims = decoded.map_err(|kind| explain(kind, config))?;

    // The library also accepts a list of issuers, and other audiences besides this client.
    if claim(&claims, "iss") != config.issuer.as_str() {
        return Err(explain(ErrorKind::InvalidIssuer, config));
    }
    let has_others = claim(&claims, "aud").as_array().is_some_and(|audiences| audiences.len() > 1);
    if claims.get("azp").map_or(has_others, |party| party != config.client_id.as_str()) {
        return Err(refused("the ID token's authorised party (`azp`) is not this node's client id"));
    }
    if nonce.is_some_and(|nonce| claim(&claims, "nonce") != nonce) {
        return Err(refused("the ID token's nonce is not the one that this login sent"));
    }
    if !claim(&claims, "sub").as_str().is_some_and(|subject| SUBJECT_BYTES.contains(&subject.len())) {
        return Err(refused("the ID token's subject is empty or longer than 255 bytes"));
    }
    Ok(claims)
}

/// Tries each signing key that fits the token's key id and algorithm. Returns `None` if none fits.
fn decode(token: &str, id: Option<&str>, keys: &[Jwk], validation: &Validation) -> Option<Result<Claims, ErrorKind>> {
    let fits = |key: &&Jwk| {
        key.common.public_key_use.as_ref().is_none_or(|purpose| *purpose == PublicKeyUse::Signature)
            && id.is_none_or(|id| key.common.key_id.as_deref() == Some(id))
    };
    let keys = keys.iter().filter(fits).filter_map(|key| DecodingKey::from_jwk(key).ok());
    let mut result = None;
    for key in keys.filter(|key| key.family() == validation.algorithms[0].family()) {
        let decoded = jsonwebtoken::decode::<Claims>(token, &key, validation);
        result = Some(decoded.map(|data| data.claims).map_err(jsonwebtoken::errors::Error::into_kind));
        if !matches!(result, Some(Err(ErrorKind::InvalidSignature))) {
            break;
        }
    }
    result
}

fn malformed() -> ApiError {
    refused("the ID token is not a signed JWT")
}

fn explain(kind: ErrorKind, config: &OidcSection) -> ApiError {
    refused(match kind {
        ErrorKind::InvalidSignature => "the ID token's signature is not valid".to_owned(),
        ErrorKind::InvalidIssuer => format!("the ID token's issuer is not {}", config.issuer),
        ErrorKind::InvalidAudience => {
            format!("the ID token's audience is not this node's client id {}", config.client_id)
        }
        ErrorKind::ExpiredSignature => {
            "the ID token has expired; the node's or provider's clock may be wrong".to_owned()
        }
        ErrorKind::ImmatureSignature => {
            "the ID token is not valid yet; the node's or provider's clock may be wrong".to_owned()
        }
        ErrorKind::MissingRequiredClaim(name) | ErrorKind::InvalidClaimFormat(name) => {
            format!("the ID token has no valid claim `{name}`")
        }
        _ => return malformed(),
    })
}
