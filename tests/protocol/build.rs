//! Compiles all files under `adapters/proto` with `protox`, so `protoc` need not be installed.

use std::path::{Path, PathBuf};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=../../adapters/proto");
    let mut files = Vec::new();
    protocols(Path::new("../../adapters/proto"), &mut files)?;
    files.sort();
    let files = protox::compile(files, ["../../adapters/proto"])?;
    tonic_prost_build::configure().compile_fds(files)?;
    Ok(())
}

fn protocols(folder: &Path, files: &mut Vec<PathBuf>) -> std::io::Result<()> {
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            protocols(&path, files)?;
        } else if path.extension().is_some_and(|extension| extension == "proto") {
            files.push(path);
        }
    }
    Ok(())
}
