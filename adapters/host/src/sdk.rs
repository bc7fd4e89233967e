//! Generates skeleton plugins: standalone projects that include the proto file and need nothing else from this
//! repository. See `docs/internals/write-an-adapter.md`.
//!
//! The Rust skeleton is a member of this workspace, so the generated code is compiled and tested here.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// The plugin's placeholder name in the templates.
const PLACEHOLDER: &str = "skeleton";
const PROTOCOL: &str = include_str!("../../proto/causeway/adapter/v1/adapter.proto");

/// The programming language of a plugin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Language {
    /// With tonic.
    Rust,
    /// With grpcio.
    Python,
}

/// Why a skeleton was not written.
#[derive(Debug, thiserror::Error)]
pub enum WriteSkeletonError {
    /// The name is not valid as a program, package and backend name.
    #[error("{name:?} is not a valid adapter name: expected 1 to 32 of a-z, 0-9 and '-', beginning with a letter")]
    Name {
        /// The rejected name.
        name: String,
    },
    /// A file already exists or cannot be written.
    #[error("{path} cannot be written")]
    File {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
}

/// The files of a skeleton: path, text, and whether it is executable.
fn files(language: Language) -> Vec<(&'static str, String, bool)> {
    let plain = |path, text: &str| (path, text.to_owned(), false);
    match language {
        Language::Rust => vec![
            // An empty workspace table keeps the project standalone inside another workspace.
            ("Cargo.toml", format!("{}\n[workspace]\n", include_str!("../../sdk/rust/Cargo.toml")), false),
            plain("build.rs", include_str!("../../sdk/rust/build.rs")),
            plain("src/main.rs", include_str!("../../sdk/rust/src/main.rs")),
            plain("src/platform.rs", include_str!("../../sdk/rust/src/platform.rs")),
            plain("adapter.proto", PROTOCOL),
            plain(".gitignore", "/target\n"),
        ],
        Language::Python => vec![
            plain("plugin.py", include_str!("../../sdk/python/plugin.py")),
            plain("requirements.txt", include_str!("../../sdk/python/requirements.txt")),
            ("build.sh", include_str!("../../sdk/python/build.sh").to_owned(), true),
            plain("adapter.proto", PROTOCOL),
            plain(".gitignore", "/.venv\n/build\n/causeway-adapter-skeleton\n"),
        ],
    }
}

/// Writes the skeleton of the adapter `name` into `folder` and returns the files. Never overwrites a file.
pub fn write(language: Language, name: &str, folder: &Path) -> Result<Vec<PathBuf>, WriteSkeletonError> {
    if !crate::is_name(name) || !name.starts_with(|c: char| c.is_ascii_lowercase()) {
        return Err(WriteSkeletonError::Name { name: name.chars().take(64).collect() });
    }
    let mut written = Vec::new();
    for (path, text, program) in files(language) {
        let path = folder.join(path);
        let text = if path.ends_with("adapter.proto") { text } else { text.replace(PLACEHOLDER, name) };
        let put = || {
            fs::create_dir_all(path.parent().unwrap_or(folder))?;
            let mode = if program { 0o755 } else { 0o644 };
            let mut file: File = File::options().write(true).create_new(true).mode(mode).open(&path)?;
            file.write_all(text.as_bytes())
        };
        put().map_err(|source| WriteSkeletonError::File { path: path.clone(), source })?;
        written.push(path);
    }
    Ok(written)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_skeleton_is_renamed_throughout_and_overwrites_nothing() {
        for (language, program) in [(Language::Rust, "src/main.rs"), (Language::Python, "plugin.py")] {
            let dir = tempfile::tempdir().unwrap();
            let files = write(language, "orchard", dir.path()).unwrap();
            assert!(files.contains(&dir.path().join(program)));
            for file in files {
                let text = fs::read_to_string(&file).unwrap();
                assert!(!text.contains(PLACEHOLDER), "{}", file.display());
            }
            let again = write(language, "other", dir.path()).unwrap_err();
            assert!(matches!(again, WriteSkeletonError::File { .. }), "{again}");
            assert!(fs::read_to_string(dir.path().join(program)).unwrap().contains("orchard"));
        }
        for name in ["", "9lives", "Orchard", "a b", "../up"] {
            assert!(matches!(write(Language::Rust, name, Path::new("/nowhere")), Err(WriteSkeletonError::Name { .. })));
        }
    }

    #[test]
    fn an_adapter_takes_at_most_300_lines() {
        for (language, name) in [(Language::Rust, "Rust"), (Language::Python, "Python")] {
            let sources =
                files(language).into_iter().filter(|(path, ..)| path.ends_with(".rs") || path.ends_with(".py"));
            let lines = sources.flat_map(|(_, text, _)| text.lines().map(str::to_owned).collect::<Vec<_>>());
            let code = lines.filter(|line| !line.trim().is_empty() && !line.trim_start().starts_with("//")).count();
            assert!(code <= 300, "{name}: {code} lines");
        }
    }
}
