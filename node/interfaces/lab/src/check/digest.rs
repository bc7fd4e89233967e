//! Checks the inference task, whose result is known in advance, bit for bit.
//!
//! `node/interfaces/demo/tests/reference.rs` derives the digests from the task's definition.

use super::CheckError;
use cpi::ids::ContentDigest;

/// SHA-256 of the batch that `causeway-demo make-batch` writes by default.
pub const BATCH_DIGEST: &str = "sha256:fd842f371536147c6d19cc9836c50f1dfdd64b83256790ffaae06dd33f0231a2";
/// SHA-256 of `logits.bin` for that batch and the network of seed 7.
pub const LOGITS_DIGEST: &str = "sha256:5d41e25721c0d89670cf9b384815eaf4c2ddeb39ee9370e96221c55d532012b5";

/// Checks that `content` has the `expected` digest. Returns a one-line summary.
pub fn check_digest(what: &'static str, content: &[u8], expected: &str) -> Result<String, CheckError> {
    let found = ContentDigest::of(content).to_string();
    if found == expected {
        Ok(format!("{what} ({} bytes) matches the expected {}", content.len(), &found[..23]))
    } else {
        Err(CheckError::Wrong { what, found, expected: expected.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flipped_bit_is_detected() {
        let expected = ContentDigest::of(b"right").to_string();
        assert!(check_digest("text", b"right", &expected).is_ok());
        assert!(matches!(check_digest("text", b"sight", &expected), Err(CheckError::Wrong { .. })));
    }
}
