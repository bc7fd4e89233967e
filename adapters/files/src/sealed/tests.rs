//! Tests of frames, tokens and bundles.

use super::*;
use cpi::ids::ContentDigest;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

#[test]
fn tokens_are_found_inside_any_text_and_only_their_key_opens_them() {
    let pieces = ["a", "é", "训练", " ", "}", "{", "{encrypted:", "{encrypted:AAAA}", "/", "-"];
    let key = SealKey::from([1; 32]);
    let other = SealKey::from([2; 32]);

    for seed in 0..500 {
        let mut rng = StdRng::seed_from_u64(seed);
        let text: String = (0..rng.random_range(1..8)).map(|_| pieces[rng.random_range(0..pieces.len())]).collect();
        let token = key.encrypt_text(&text);
        let composed = format!("by {token}@beijing: {token}");

        assert_eq!(key.decrypt_text(&composed), format!("by {text}@beijing: {text}"), "seed {seed}");
        assert_eq!(other.decrypt_text(&composed), composed, "seed {seed}");
        assert_eq!(mask_tokens(&composed), "by (encrypted)@beijing: (encrypted)", "seed {seed}");
        assert_eq!(mask_tokens(&key.decrypt_text(&token[..token.len() - 3])), "(encrypted)", "seed {seed}");
    }
}

#[test]
fn the_token_of_a_path_carries_its_digest() {
    let key = SealKey::random();
    let digest = ContentDigest::of(b"content");
    let token = key.encrypt_path("out/model.pt", &digest);

    assert_eq!(key.decrypt_token(&token), Some(("out/model.pt".to_owned(), Some(digest))));
    assert_eq!(key.decrypt_text(&token), "out/model.pt");
}

#[test]
fn an_encrypted_name_depends_on_the_key_and_is_not_encrypted_again() {
    let key = SealKey::random();
    let digest = ContentDigest::of(b"content");
    let name = key.encrypted_name(&digest);

    assert!(is_encrypted_name(&name) && !is_encrypted_name(&digest));
    assert_eq!(key.encrypted_name(&name), name);
    assert_ne!(SealKey::random().encrypted_name(&digest), name);
}
