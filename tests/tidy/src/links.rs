//! The manual's relative links lead to files.

use crate::root;
use std::path::{Path, PathBuf};

fn pages(folder: &Path, out: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).expect("a folder").flatten() {
        let path = entry.path();
        if path.is_dir() {
            pages(&path, out);
        } else if path.extension().is_some_and(|extension| extension == "md") {
            out.push(path);
        }
    }
}

#[test]
fn no_link_is_dead() {
    let root = root();
    let mut files = Vec::new();
    pages(&root.join("docs"), &mut files);
    for name in ["README.md", "README.zh.md", "ARCHITECTURE.md", "CHANGELOG.md", "BENCHMARKS.md"] {
        files.push(root.join(name));
    }
    let mut dead = Vec::new();
    for file in files {
        let text = std::fs::read_to_string(&file).expect("a page");
        let folder = file.parent().expect("a folder");
        for link in text.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            let path = link.split('#').next().unwrap_or_default();
            if !path.is_empty() && !path.contains("://") && !folder.join(path).exists() {
                dead.push(format!("{}: {link}", file.strip_prefix(&root).unwrap_or(&file).display()));
            }
        }
    }
    assert!(dead.is_empty(), "\n  {}\n", dead.join("\n  "));
}
