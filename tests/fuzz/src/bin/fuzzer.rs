//! The libFuzzer program. `CAUSEWAY_FUZZ_TARGET` names its target, and its arguments are libFuzzer's.
//!
//! If `CAUSEWAY_FUZZ_PREPARE` names a folder, it instead writes each target's seeds and dictionary there, and prints the
//! targets' names.

#![no_main]
#![allow(unsafe_code, missing_docs, reason = "the macros export libFuzzer's entry points")]

use fuzz::{TARGETS, Target};
use std::path::Path;
use std::sync::LazyLock;

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let name = std::env::var("CAUSEWAY_FUZZ_TARGET").unwrap_or_default();
    TARGETS.iter().find(|target| target.name == name).unwrap_or_else(|| {
        let names: Vec<&str> = TARGETS.iter().map(|target| target.name).collect();
        eprintln!("set CAUSEWAY_FUZZ_TARGET to one of {}", names.join(", "));
        std::process::exit(2)
    })
});

fn prepare(folder: &Path) -> std::io::Result<()> {
    for target in TARGETS {
        let folder = folder.join(target.name);
        std::fs::create_dir_all(folder.join("corpus"))?;
        for (index, seed) in (target.seeds)().into_iter().enumerate() {
            std::fs::write(folder.join(format!("corpus/seed-{index}")), seed)?;
        }
        let escaped = |word: &str| word.bytes().map(|byte| format!("\\x{byte:02x}")).collect::<String>();
        let words = target.words.split('|').filter(|word| !word.is_empty());
        let words: String = words.map(|word| format!("\"{}\"\n", escaped(word))).collect();
        // libFuzzer refuses an empty file.
        std::fs::write(folder.join("dictionary"), format!("# {}\n{words}", target.name))?;
        println!("{}", target.name);
    }
    Ok(())
}

fn start() {
    // libfuzzer-sys aborts at every panic. Without its hook, it aborts at those that the product does not catch.
    drop(std::panic::take_hook());
    if let Some(folder) = std::env::var_os("CAUSEWAY_FUZZ_PREPARE") {
        prepare(folder.as_ref()).expect("the folder is writable");
        std::process::exit(0);
    }
    // Builds the target's fixtures, whose coverage must not count for the first input.
    (TARGET.seeds)();
}

libfuzzer_sys::fuzz_target!(init: start(), |input: &[u8]| {
    (TARGET.check)(input);
});

libfuzzer_sys::fuzz_mutator!(|data: &mut [u8], size: usize, size_max: usize, random: u32| {
    if !random.is_multiple_of(5) || size == 0 {
        return libfuzzer_sys::fuzzer_mutate(data, size, size_max);
    }
    let mutated = fuzz::numbers::with_extreme(&data[..size], random / 5);
    let size = mutated.len().min(size_max);
    data[..size].copy_from_slice(&mutated[..size]);
    size
});
