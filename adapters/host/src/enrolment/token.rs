//! The text of an enrolment token.

use cpi::ids::ContentDigest;
use data_encoding::BASE64URL_NOPAD;

const PREFIX: &str = "causeway-worker-1-";
const CHECKSUM_BYTES: usize = 4;

/// What a machine needs to enrol.
#[derive(Clone, PartialEq, Eq)]
pub struct WorkerToken {
    /// The plugin listener, as `HOST:PORT`.
    pub address: String,
    /// SHA-256 of the certificate of the node's CA.
    pub ca: ContentDigest,
    /// The node accepts it once.
    pub secret: [u8; 32],
}

/// The text is not a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the token is incomplete or mistyped: copy the whole line that `causeway worker invite` prints")]
pub struct InvalidToken;

impl WorkerToken {
    /// Returns the token as one word that needs no quoting.
    pub fn encode(&self) -> String {
        let mut bytes = [&self.ca.0[..], &self.secret[..], self.address.as_bytes()].concat();
        let checksum = ContentDigest::of(&bytes);
        bytes.extend(&checksum.0[..CHECKSUM_BYTES]);
        format!("{PREFIX}{}", BASE64URL_NOPAD.encode(&bytes))
    }

    /// Reverses [`Self::encode`]. White space is ignored, because terminals and mail wrap long lines. So is what
    /// precedes the token, such as the rest of the command that `worker invite` prints.
    pub fn decode(text: &str) -> Result<Self, InvalidToken> {
        let text: String = text.split_whitespace().collect();
        let (_, encoded) = text.split_once(PREFIX).ok_or(InvalidToken)?;
        let bytes = BASE64URL_NOPAD.decode(encoded.as_bytes()).map_err(|_| InvalidToken)?;
        let (content, checksum) = bytes.split_last_chunk::<CHECKSUM_BYTES>().ok_or(InvalidToken)?;
        if !ContentDigest::of(content).0.starts_with(checksum) {
            return Err(InvalidToken);
        }
        let (ca, rest) = content.split_first_chunk::<32>().ok_or(InvalidToken)?;
        let (secret, address) = rest.split_first_chunk::<32>().ok_or(InvalidToken)?;
        let address = String::from_utf8(address.to_vec()).map_err(|_| InvalidToken)?;
        Ok(Self { address, ca: ContentDigest(*ca), secret: *secret })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrapped_token_is_accepted_and_a_truncated_one_is_not() {
        let token = WorkerToken { address: "[::1]:7491".to_owned(), ca: ContentDigest::of(b"ca"), secret: [7; 32] };
        let text = token.encode();
        let wrapped = format!("\u{feff}{}\r\n {}\r\n", &text[..70], &text[70..]);
        assert!(WorkerToken::decode(&wrapped) == Ok(token.clone()));
        assert!(WorkerToken::decode(&format!("causeway worker join {text}\n")) == Ok(token));
        assert!((0..text.len()).all(|length| WorkerToken::decode(&text[..length]).is_err()));
    }
}
