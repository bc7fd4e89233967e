//! Tokens: `{encrypted:BASE64URL}`. A region without the key may put one inside a text of its own, so readers search for
//! them. A token of a file's path also carries the file's digest.

use super::SealKey;
use cpi::ids::ContentDigest;
use data_encoding::BASE64URL_NOPAD;

const PREFIX: &str = "{encrypted:";
const SUFFIX: char = '}';
/// Shown in place of a token that cannot be decrypted.
const MASK: &str = "(encrypted)";

/// The first byte of a token's plaintext.
const TEXT: u8 = 0;
const FILE: u8 = 1;

pub fn has_tokens(text: &str) -> bool {
    text.contains(PREFIX)
}

/// Replaces each token with a word for people.
pub fn mask_tokens(text: &str) -> String {
    replace_tokens(text, |_| Some(MASK.to_owned()))
}

/// Replaces the tokens for whose frames `replacement` returns a text. A token may have lost its end.
fn replace_tokens(text: &str, replacement: impl Fn(&str) -> Option<String>) -> String {
    let mut replaced = String::with_capacity(text.len());
    let mut rest = text;

    while let Some((before, after)) = rest.split_once(PREFIX) {
        let length = after.find(|it: char| !(it.is_ascii_alphanumeric() || it == '-' || it == '_'));
        let (frame, after) = after.split_at(length.unwrap_or(after.len()));

        replaced.push_str(before);
        match replacement(frame) {
            Some(plain) => {
                replaced.push_str(&plain);
                rest = after.strip_prefix(SUFFIX).unwrap_or(after);
            }
            None => {
                replaced.extend([PREFIX, frame]);
                rest = after;
            }
        }
    }

    replaced + rest
}

impl SealKey {
    fn token(&self, parts: &[&[u8]]) -> String {
        format!("{PREFIX}{}{SUFFIX}", BASE64URL_NOPAD.encode(&self.encrypt(&parts.concat())))
    }

    fn open_frame(&self, frame: &str) -> Option<(String, Option<ContentDigest>)> {
        let plain = self.decrypt(BASE64URL_NOPAD.decode(frame.as_bytes()).ok()?).ok()?;
        let (text, digest) = match plain.split_first()? {
            (&TEXT, text) => (text, None),
            (&FILE, rest) => rest.split_first_chunk().map(|(digest, text)| (text, Some(ContentDigest(*digest))))?,
            _ => return None,
        };
        Some((str::from_utf8(text).ok()?.to_owned(), digest))
    }

    /// The token of `text`. An empty text stays empty.
    pub fn encrypt_text(&self, text: &str) -> String {
        if text.is_empty() { String::new() } else { self.token(&[&[TEXT], text.as_bytes()]) }
    }

    /// The token of a file's path and digest.
    pub fn encrypt_path(&self, path: &str, digest: &ContentDigest) -> String {
        self.token(&[&[FILE], &digest.0, path.as_bytes()])
    }

    /// The text and the digest in `token`, if that is one token of this key and nothing else.
    pub fn decrypt_token(&self, token: &str) -> Option<(String, Option<ContentDigest>)> {
        self.open_frame(token.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)?)
    }

    /// Decrypts the tokens of this key in `text`, and leaves any others.
    pub fn decrypt_text(&self, text: &str) -> String {
        replace_tokens(text, |frame| Some(self.open_frame(frame)?.0))
    }
}
