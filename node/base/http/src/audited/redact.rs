//! Removes credentials that a user pasted where a name or an id belongs.

use percent_encoding::percent_decode_str;

const REDACTED: &str = "[redacted]";
/// The prefixes of API keys and tokens, and of invitations.
const PREFIXES: &[&str] = &["cwk_", "cws_", "causeway-join-"];
/// From this length, base64 text in both cases counts as a secret. Ids and digests are written in one case.
const RANDOM_CHARS_MIN: usize = 40;
/// Longer text is truncated.
const CHARS_MAX: usize = 512;

fn is_secret(word: &str) -> bool {
    let is_random = |run: &str| {
        run.len() >= RANDOM_CHARS_MIN
            && run.bytes().any(|byte| byte.is_ascii_lowercase())
            && run.bytes().any(|byte| byte.is_ascii_uppercase())
    };
    PREFIXES.iter().any(|prefix| word.contains(prefix))
        || word.split(|c: char| !c.is_ascii_alphanumeric() && c != '-' && c != '_').any(is_random)
}

fn join<'a>(parts: impl Iterator<Item = &'a str>, separator: &str) -> String {
    let mut joined = parts.take(CHARS_MAX).collect::<Vec<_>>().join(separator);
    joined.truncate(joined.char_indices().nth(CHARS_MAX).map_or(joined.len(), |(at, _)| at));
    joined
}

/// Replaces the words that look like secrets, and truncates the rest.
pub(super) fn text(text: &str) -> String {
    join(text.split(' ').map(|word| if is_secret(word) { REDACTED } else { word }), " ")
}

/// Like [`text`], for the segments of a path. An escaped query string counts as a secret.
pub(super) fn path(path: &str) -> String {
    let segments = path.split('/').map(|segment| {
        let decoded = percent_decode_str(segment).decode_utf8_lossy();
        if is_secret(&decoded) || decoded.contains(['?', '&', '=']) { REDACTED } else { segment }
    });
    join(segments, "/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_removed_in_every_form_and_ids_are_kept() {
        let secret = "Zm9vYmFyZm9vYmFyZm9vYmFyZm9vYmFyZm9vYmFy_-A";
        for pasted in
            [&format!("cwk_0123456789abcdef.{secret}"), secret, "cwk%5Fshort", "causeway-join-1-AQ", "x%3Fcode=1"]
        {
            assert_eq!(path(&format!("/v1/tokens/{pasted}/x")), "/v1/tokens/[redacted]/x");
        }
        assert_eq!(text(&format!("leaked\n{secret} in a chat")), "[redacted] in a chat");
        let digest = format!("/v1/artifacts/sha256:{}", "0a".repeat(32));
        for kept in [&digest, "/v1/tasks/01JF8ZK3V5XW9Q2M4N6P8R0T2A/cancel", "/v1/grants/user%3Aann%3Aadmin"] {
            assert_eq!(path(kept), kept);
        }
        assert_eq!(text(&"算".repeat(9000)).chars().count(), CHARS_MAX);
    }
}
