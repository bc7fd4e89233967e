//! Computes a digest of the supervisor's sources, by which a node recognises a `causeway-run-supervisor` of its own build.

use std::hash::{DefaultHasher, Hasher as _};
use std::path::{Path, PathBuf};
use std::{fs, io};

/// A change in any of these compiles this crate again anyway.
const SOURCES: [&str; 7] =
    ["src", "../contract/src", "../entry/src", "../files/src", "../machine/src", "../stream/src", "../../cpi/src"];

fn main() -> io::Result<()> {
    let mut digest = DefaultHasher::new();
    for folder in SOURCES {
        add_folder(Path::new(folder), &mut digest)?;
    }

    println!("cargo:rustc-env=SOURCES_DIGEST={:016x}", digest.finish());
    Ok(())
}

fn add_folder(folder: &Path, digest: &mut DefaultHasher) -> io::Result<()> {
    let mut paths = fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<PathBuf>>>()?;
    paths.retain(|path| path.file_stem().is_some_and(|stem| stem != "tests"));
    paths.sort();

    for path in paths {
        if path.is_dir() {
            add_folder(&path, digest)?;
        } else if path.is_file() {
            println!("cargo:rerun-if-changed={}", path.display());
            digest.write(&fs::read(&path)?);
        }
    }
    Ok(())
}
