//! Checks the names of a download against this machine's file system, which may ignore case or forbid some names.

use super::some_of;
use crate::output::Output;
use adapter_files::portable::windows_path;
use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read, Seek as _};
use std::path::Path;

/// The names of one download so far.
#[derive(Default)]
pub(super) struct Names {
    ignores_case: bool,
    is_windows: bool,
    /// The files by their local paths in lower case.
    files: HashMap<String, String>,
    /// How those are written that Windows does not allow.
    escaped: Vec<String>,
    links: Vec<String>,
}

/// Tries it with a temporary file.
fn ignores_case(folder: &Path) -> bool {
    let Ok(probe) = tempfile::Builder::new().prefix(".causeway-CASE-").tempfile_in(folder) else { return false };
    let name = probe.path().file_name().unwrap_or_default().to_ascii_lowercase();
    folder.join(name).exists()
}

impl Names {
    /// For a download into an existing folder.
    pub fn of_folder(folder: &Path) -> Self {
        Self { ignores_case: ignores_case(folder), is_windows: cfg!(windows), ..Self::default() }
    }

    /// Adds a file's path in the run's folder. Fails if it would replace another file of the download.
    pub fn add_file(&mut self, path: &[u8]) -> io::Result<()> {
        let path = path.strip_prefix(b"./").unwrap_or(path);
        let name = String::from_utf8_lossy(path).into_owned();
        let written = if self.is_windows { windows_path(path) } else { name.clone() };
        if written != name {
            self.escaped.push(written.clone());
        }
        if !self.ignores_case {
            return Ok(());
        }

        let first = self.files.entry(written.to_lowercase()).or_insert_with(|| name.clone());
        if *first == name {
            return Ok(());
        }
        if first.to_lowercase() != name.to_lowercase() {
            return Err(io::Error::other(format!("{first:?} and {name:?} would both be saved as {written:?}")));
        }
        Err(io::Error::other(format!(
            "{first:?} and {name:?} differ only in case, which this disk ignores; download into a folder that is \
             case-sensitive"
        )))
    }

    /// Adds an entry of an archive that is unpacked in the folder `into`.
    pub fn add_entry(&mut self, into: &[u8], entry: &tar::Entry<'_, impl Read>) -> io::Result<()> {
        let kind = entry.header().entry_type();
        if kind.is_dir() || kind.is_pax_global_extensions() {
            return Ok(());
        }

        let separator: &[u8] = if into.is_empty() { b"" } else { b"/" };
        let path = [into, separator, &entry.path_bytes()].concat();
        if self.is_windows && kind.is_symlink() {
            self.links.push(windows_path(&path));
        }
        self.add_file(&path)
    }

    /// Adds the entries of an archive, and rewinds it.
    pub fn add_archive(&mut self, into: &str, mut archive: &File) -> io::Result<()> {
        if !self.ignores_case && !self.is_windows {
            return Ok(());
        }

        archive.rewind()?;
        for entry in tar::Archive::new(archive).entries_with_seek()? {
            self.add_entry(into.as_bytes(), &entry?)?;
        }
        archive.rewind()
    }

    /// Names what was written in another form.
    pub fn report(&self, output: &Output) {
        if !self.escaped.is_empty() {
            output.warn_always(&format!("names that Windows does not allow were saved as {}", some_of(&self.escaped)));
        }
        if !self.links.is_empty() {
            output.warn_always(&format!("links were saved as files that hold their targets: {}", some_of(&self.links)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn archive_of(paths: &[&str]) -> File {
        let mut archive = tar::Builder::new(tempfile::tempfile().unwrap());
        for path in paths {
            let mut header = tar::Header::new_gnu();
            header.set_size(0);
            archive.append_data(&mut header, path, io::empty()).unwrap();
        }
        archive.into_inner().unwrap()
    }

    #[test]
    fn names_that_differ_only_in_case_are_refused_where_one_would_replace_the_other() {
        let archive = archive_of(&["a/Model.pt", "A/model.pt"]);
        assert!(Names::of_folder(&std::env::temp_dir()).add_archive("out", &archive).is_ok());

        let mut names = Names { ignores_case: true, ..Names::default() };
        let error = names.add_archive("out", &archive).unwrap_err().to_string();
        assert!(error.contains(r#""out/a/Model.pt" and "out/A/model.pt""#), "{error}");

        // Another output may have the same file.
        assert!(names.add_file(b"out/a/Model.pt").is_ok());
        assert!(names.add_file(b"OUT/a/Model.pt").is_err());
    }

    #[test]
    fn names_that_windows_does_not_allow_are_reported() {
        let mut names = Names { is_windows: true, ..Names::default() };
        names.add_archive(".", &archive_of(&["log-10:00", "model.pt"])).unwrap();
        assert_eq!(names.escaped, ["log-10%3A00"]);
    }

    #[test]
    fn an_escaped_name_replaces_no_other_file() {
        let mut names = Names { is_windows: true, ignores_case: true, ..Names::default() };
        let error = names.add_archive(".", &archive_of(&["a:b", "a%3Ab"])).unwrap_err().to_string();
        assert!(error.contains("would both be saved"), "{error}");
    }
}
