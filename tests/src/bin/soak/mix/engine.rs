//! A region's storage engine: a folder that outlasts its nodes.

use super::shell::Shell;
use anyhow::Context as _;
use e2e::ring::files_below;
use std::collections::BTreeSet;
use std::fs::OpenOptions;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

/// The size of a file that is stored as chunks, which begins at 8 MiB.
pub const CHUNKED_BYTES: u64 = 9 << 20;

#[derive(Clone)]
pub struct Engine {
    pub name: String,
    folder: PathBuf,
}

impl Engine {
    pub fn new(shell: &Shell) -> anyhow::Result<Self> {
        let name = shell.name("engine");
        shell.run(&format!("mkdir {name}"))?;
        Ok(Self { folder: shell.folder.join(&name), name })
    }

    /// The section of a node's configuration that names it.
    pub fn settings(&self) -> String {
        format!("\n[storage]\nurl = '{}'\n", self.folder.display())
    }

    pub fn chunks(&self) -> BTreeSet<PathBuf> {
        files_below(&self.folder).into_iter().filter(|path| is_chunk(path)).collect()
    }

    /// The size of the chunks, without the `known` ones.
    pub fn bytes_except(&self, known: &BTreeSet<PathBuf>) -> u64 {
        self.chunks().difference(known).filter_map(|path| path.metadata().ok()).map(|file| file.len()).sum()
    }

    /// Overwrites some bytes in the middle of each chunk, except the `known` ones.
    pub fn damage_except(&self, shell: &Shell, known: &BTreeSet<PathBuf>) -> anyhow::Result<()> {
        for path in self.chunks().difference(known) {
            shell.note(&format!("{} rots", path.display()));

            let file = OpenOptions::new().write(true).open(path);
            let file = file.with_context(|| format!("opening {}", path.display()))?;
            file.write_all_at(b"rotten", file.metadata()?.len() / 2)?;
        }
        Ok(())
    }
}

/// A chunk is in a folder that is named by two hexadecimal digits. Its draft begins with a dot.
fn is_chunk(path: &Path) -> bool {
    let folder = path.parent().and_then(Path::file_name).unwrap_or_default();
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    folder.len() == 2 && !name.starts_with('.')
}
