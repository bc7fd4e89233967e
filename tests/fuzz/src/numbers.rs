//! A mutation that libFuzzer lacks: it replaces a number with an extreme one of another length.

const EXTREMES: [u64; 12] =
    [0, 1, 255, 1 << 16, 1_000_000, 1 << 31, (1 << 32) - 1, 1 << 40, 1 << 62, (1 << 63) - 1, 1 << 63, u64::MAX];

/// Replaces a decimal number or one of bincode's variable-length integers, chosen by `random`.
pub fn with_extreme(input: &[u8], random: u32) -> Vec<u8> {
    let (random, is_decimal) = (random as usize / 2, random.is_multiple_of(2));
    let value = EXTREMES[random % EXTREMES.len()];
    let Some(at) = (random / EXTREMES.len()).checked_rem(input.len()) else { return Vec::new() };
    let digit = input[at..].iter().position(u8::is_ascii_digit).filter(|_| is_decimal);
    let (at, length, number) = match digit.map(|offset| at + offset) {
        Some(at) => (at, input[at..].iter().take_while(|byte| byte.is_ascii_digit()).count(), value.to_string().into()),
        None => {
            let length = if let marker @ 251..=254 = input[at] { 1 + (2 << (marker - 251)) } else { 1 };
            (at, length, consensus_base::codec::encode(0, &value).expect("a number").split_off(1))
        }
    };
    [&input[..at], &number, input.get(at + length..).unwrap_or_default()].concat()
}
