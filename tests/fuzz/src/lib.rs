//! Fuzz targets for the parsers of untrusted input. A target panics if one of its properties does not hold.
//!
//! `scripts/fuzz.sh` runs them under libFuzzer. The test here runs them on their seeds and on the inputs in
//! `regressions/TARGET/`. If a target covers several parsers, the first byte of an input is a letter that selects one.

mod archives;
mod chunks;
mod differences;
mod documents;
mod experiments;
mod gateway;
mod identifiers;
mod imports;
mod jail;
mod messages;
pub mod numbers;
mod paths;
mod peers;
mod ranks;
mod receipts;
mod resources;
mod settings;
mod sftp;
mod sites;
mod sweeps;
mod texts;
mod tokens;
mod wire;

pub use identifiers::VECTORS;

/// A fuzz target.
pub struct Target {
    /// Its name in `make fuzz TARGETS=...`.
    pub name: &'static str,
    /// Generates the initial corpus. Every seed is accepted by its parser.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// The dictionary for mutations, separated by `|`.
    pub words: &'static str,
    /// Checks the properties on one input, and returns whether a parser accepted it.
    pub check: fn(&[u8]) -> bool,
}

/// All targets.
pub const TARGETS: &[Target] = &[
    identifiers::TEXT,
    wire::CODEC,
    wire::ENVELOPE,
    documents::TASK,
    documents::FILTER,
    peers::TARGET,
    messages::TARGET,
    texts::TARGET,
    gateway::TARGET,
    resources::TARGET,
    settings::TARGET,
    chunks::TARGET,
    ranks::TARGET,
    imports::TARGET,
    tokens::TARGET,
    receipts::TARGET,
    archives::TARGET,
    sftp::TARGET,
    experiments::TARGET,
    differences::TARGET,
    sweeps::TARGET,
    sites::PROXIES,
    sites::KEYS,
    sites::SLURM,
    archives::fills::TARGET,
    paths::TARGET,
    paths::ADDRESSES,
];

/// Separates the parts of an input. Unlike a length prefix, it survives insertions and deletions.
const SEPARATOR: &[u8] = b"\n==\n";

fn parts(input: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = Some(input);
    std::iter::from_fn(move || {
        let bytes = rest?;
        let end = bytes.windows(SEPARATOR.len()).position(|window| window == SEPARATOR);
        rest = end.map(|end| &bytes[end + SEPARATOR.len()..]);
        Some(&bytes[..end.unwrap_or(bytes.len())])
    })
}

/// An input for the parser that `letter` selects.
fn tagged(letter: u8, body: impl AsRef<[u8]>) -> Vec<u8> {
    [&[letter], body.as_ref()].concat()
}

/// Alters a value that the input cannot contain, because it is random or large. `edits` holds triples of a 16-bit
/// position and a mask to XOR there. A mask of 0 cuts the value off instead.
fn edited(value: &[u8], edits: &[u8]) -> Vec<u8> {
    let mut value = value.to_vec();
    for &[low, high, mask] in edits.as_chunks::<3>().0 {
        let Some(at) = usize::from(u16::from_le_bytes([low, high])).checked_rem(value.len()) else { break };
        match mask {
            0 => value.truncate(at),
            _ => value[at] ^= mask,
        }
    }
    value
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    #[test]
    fn every_seed_is_accepted_and_survives_extreme_numbers() {
        for target in TARGETS {
            let seeds = (target.seeds)();
            assert!(!seeds.is_empty(), "{}", target.name);
            for (index, seed) in seeds.iter().enumerate() {
                assert!((target.check)(seed), "{} refuses seed {index}: {}", target.name, seed.escape_ascii());
                for random in 0..8_u32 {
                    (target.check)(&numbers::with_extreme(seed, (random + 8 * index as u32).wrapping_mul(0x9e37_79b9)));
                }
            }
        }
    }

    #[test]
    fn stored_findings_stay_fixed() {
        for folder in Path::new(env!("CARGO_MANIFEST_DIR")).join("regressions").read_dir().unwrap().flatten() {
            let target = TARGETS.iter().find(|target| folder.file_name() == target.name).expect("a target's name");
            for file in folder.path().read_dir().unwrap().flatten() {
                println!("{}", file.path().display());
                (target.check)(&std::fs::read(file.path()).unwrap());
            }
        }
    }
}
