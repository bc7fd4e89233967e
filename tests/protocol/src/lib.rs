//! Checks that `adapters/protocol/generated` is what `adapters/proto` generates.
//!
//! The generated code is committed, so that building the programs does not compile a protocol compiler first. This
//! crate's build script generates it again. `CAUSEWAY_GOLDEN_WRITE=1` makes the test replace the committed files.

#![cfg(test)]

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

fn files(folder: &Path) -> BTreeMap<OsString, String> {
    let mut files = BTreeMap::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let entry = entry.unwrap();
        files.insert(entry.file_name(), std::fs::read_to_string(entry.path()).unwrap());
    }
    files
}

#[test]
fn the_committed_code_matches_the_protocol_files() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../adapters/protocol/generated");
    let generated = files(Path::new(env!("OUT_DIR")));

    if std::env::var_os("CAUSEWAY_GOLDEN_WRITE").is_some() {
        for (name, code) in &generated {
            std::fs::write(folder.join(name), code).unwrap();
        }
    }

    assert!(
        files(&folder) == generated,
        "adapters/protocol/generated is out of date. Run: CAUSEWAY_GOLDEN_WRITE=1 make unit CRATE=protocol-check"
    );
}
