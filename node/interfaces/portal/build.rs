//! Embeds the portal's build and the manual: writes tables of their paths and contents to `OUT_DIR`.

use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};

/// The manual's files outside `docs`, by their paths in the repository.
const PAGES: &str = include_str!("manual.txt");

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=dist");
    let mut paths = Vec::new();
    if Path::new("dist").is_dir() {
        collect(Path::new("dist"), "", &mut paths)?;
    }
    let compressed = paths.iter().filter_map(|path| Some((path.strip_suffix(".gz")?, format!("/dist{path}"))));
    write_table("files.rs", compressed.collect())?;

    // With a stamp, the program contains the manual; see `stamp::Stamp`.
    println!("cargo::rerun-if-env-changed=CAUSEWAY_STAMP");
    if std::env::var_os("CAUSEWAY_STAMP").is_some() {
        return write_table("manual.rs", Vec::new());
    }

    let mut pages: Vec<String> = PAGES.lines().map(str::to_owned).collect();
    for path in PAGES.lines().chain(["docs"]) {
        println!("cargo::rerun-if-changed=../../../{path}");
    }
    collect(Path::new("../../../docs"), "docs", &mut pages)?;
    pages.retain(|path| [".md", ".png", ".toml"].iter().any(|suffix| path.ends_with(suffix)));
    write_table("manual.rs", pages.iter().map(|path| (path.as_str(), format!("/../../../{path}"))).collect())
}

/// Writes a sorted table. A row is a name, and the path of its file from this crate's folder.
fn write_table(name: &str, mut rows: Vec<(&str, String)>) -> io::Result<()> {
    rows.sort();
    let mut table = String::new();
    for (path, file) in rows {
        let _ = writeln!(table, r#"({path:?}, include_bytes!(concat!(env!("CARGO_MANIFEST_DIR"), {file:?}))),"#);
    }
    let folder = PathBuf::from(std::env::var_os("OUT_DIR").expect("cargo sets it"));
    std::fs::write(folder.join(name), format!("&[\n{table}]\n"))
}

/// Adds the path of each file below `folder`, whose own path is `prefix`. Editors' hidden files are left out.
fn collect(folder: &Path, prefix: &str, paths: &mut Vec<String>) -> io::Result<()> {
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        let path = format!("{prefix}/{}", entry.file_name().to_string_lossy());
        if entry.file_type()?.is_dir() {
            collect(&entry.path(), &path, paths)?;
        } else if !path.contains("/.") {
            paths.push(path);
        }
    }
    Ok(())
}
