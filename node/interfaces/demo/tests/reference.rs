//! The reference implementation of the inference task. It shares no code with this crate, and is here because its 3.3
//! billion multiplications need an optimised crate.
//!
//! Bytes are the top 8 bits of a SplitMix64 stream. The batch is the stream of seed `7 xor 0xBA7C`. Weight `[o][i]` of
//! layer `l` is at position `l 2^40 + o inputs + i` in the stream of seed 7. Sums are rounded, shifted by 11, 11 and 10
//! bits, and clamped to -128..=127. Negative values become 0 in all layers but the last.

use node_lab::check::{BATCH_DIGEST, LOGITS_DIGEST, check_digest};

fn scramble(mut v: u64) -> u64 {
    v = (v ^ v >> 30).wrapping_mul(0xBF58476D1CE4E5B9);
    v = (v ^ v >> 27).wrapping_mul(0x94D049BB133111EB);
    v ^ v >> 31
}

fn byte(seed: u64, position: u64) -> i64 {
    let step = (position + 1).wrapping_mul(0x9E3779B97F4A7C15);
    i64::from((scramble(scramble(seed).wrapping_add(step)) >> 56) as u8 as i8)
}

fn dot(a: &[i64], b: &[i64]) -> i64 {
    a.iter().zip(b).map(|(a, b)| a * b).sum()
}

#[test]
fn the_known_digests_follow_from_the_definition() {
    let batch: Vec<i64> = (0..8192 * 256).map(|at| byte(7 ^ 0xBA7C, at)).collect();
    let bytes: Vec<u8> = batch.iter().map(|v| *v as u8).collect();
    check_digest("batch", &bytes, BATCH_DIGEST).unwrap();

    let shape = [(256u64, 512u64, 11), (512, 512, 11), (512, 16, 10)];
    let weights: Vec<Vec<i64>> = shape
        .iter()
        .enumerate()
        .map(|(l, (inputs, outputs, _))| (0..inputs * outputs).map(|at| byte(7, ((l as u64) << 40) + at)).collect())
        .collect();
    let mut logits = Vec::new();
    for row in batch.chunks(256) {
        let mut values = row.to_vec();
        for (l, (inputs, _, shift)) in shape.iter().enumerate() {
            values = weights[l]
                .chunks(*inputs as usize)
                .map(|w| {
                    let scaled = (dot(w, &values) + (1 << (shift - 1))).div_euclid(1 << shift);
                    scaled.clamp(if l < 2 { 0 } else { -128 }, 127)
                })
                .collect();
        }
        logits.extend(values.iter().map(|v| *v as u8));
    }
    check_digest("logits", &logits, LOGITS_DIGEST).unwrap();
}
