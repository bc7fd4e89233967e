//! Reads and writes the files of samples.

use std::fs;
use std::path::{Path, PathBuf};

/// Makes the lines of a format from today's type, or explains why it cannot.
type Generator<'a> = &'a dyn Fn() -> Result<Vec<String>, String>;

fn released_folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../released")
}

fn file_in(folder: &Path, name: &str) -> PathBuf {
    folder.join(format!("golden/{name}.txt"))
}

fn write(path: &Path, lines: &[String]) {
    fs::create_dir_all(path.parent().expect("a folder")).expect("the folder is writable");
    fs::write(path, lines.join("\n") + "\n").expect("the folder is writable");
}

/// The lines with which `name` was first recorded.
pub(crate) fn first_recorded(name: &str, generate: Generator) -> String {
    let path = file_in(&released_folder(), name);
    if !path.exists() && std::env::var_os("CAUSEWAY_GOLDEN_WRITE").is_some() {
        let lines = generate().unwrap_or_else(|error| panic!("write {} by hand: {error}", path.display()));
        write(&path, &lines);
    }

    let text = fs::read_to_string(&path).unwrap_or_default();
    assert!(!text.is_empty(), "{name} is not recorded: run this test with CAUSEWAY_GOLDEN_WRITE=1");
    text
}

/// The first lines of `name`, and then those that releases have added.
///
/// If `CAUSEWAY_RECORD` names a release's folder, today's lines that no file has yet are written there.
pub(crate) fn recorded(name: &str, generate: Generator) -> String {
    let mut text = first_recorded(name, generate);
    for release in fs::read_dir(released_folder()).expect("tests/released exists").flatten() {
        text += &fs::read_to_string(file_in(&release.path(), name)).unwrap_or_default();
    }

    if let Some(folder) = std::env::var_os("CAUSEWAY_RECORD") {
        match generate() {
            Ok(lines) => text += &add(&file_in(folder.as_ref(), name), &text, lines),
            Err(error) => println!("{name} has hand-written samples; add any new field by hand ({error})"),
        }
    }
    text
}

/// Writes those of `lines` that `known` lacks, and returns them.
fn add(path: &Path, known: &str, mut lines: Vec<String>) -> String {
    lines.retain(|line| !known.lines().any(|old| old == line));
    if lines.is_empty() {
        return String::new();
    }

    write(path, &lines);
    lines.join("\n") + "\n"
}
