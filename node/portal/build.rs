//! Embeds the compressed files in `dist`: writes a table of their URL paths and contents to `OUT_DIR/files.rs`.

use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};

fn main() -> io::Result<()> {
    let folder = |variable| PathBuf::from(std::env::var_os(variable).expect("cargo sets it"));
    println!("cargo::rerun-if-changed=dist");
    let mut paths = Vec::new();
    let dist = folder("CARGO_MANIFEST_DIR").join("dist");
    if dist.is_dir() {
        collect(&dist, "", &mut paths)?;
    }
    paths.sort();
    let mut table = String::new();
    for path in paths {
        let file = format!("/dist{path}.gz");
        let _ = writeln!(table, r#"({path:?}, include_bytes!(concat!(env!("CARGO_MANIFEST_DIR"), {file:?}))),"#);
    }
    std::fs::write(folder("OUT_DIR").join("files.rs"), format!("&[\n{table}]\n"))
}

/// Adds the URL path of each `.gz` file below `folder`, whose own URL path is `prefix`.
fn collect(folder: &Path, prefix: &str, paths: &mut Vec<String>) -> io::Result<()> {
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        let path = format!("{prefix}/{}", entry.file_name().to_string_lossy());
        if entry.file_type()?.is_dir() {
            collect(&entry.path(), &path, paths)?;
        } else if let Some(path) = path.strip_suffix(".gz") {
            paths.push(path.to_owned());
        }
    }
    Ok(())
}
