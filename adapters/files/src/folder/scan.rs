//! Lists what a folder input or a pattern selects on the submitter's machine.

use super::parts::{Entry, EntryKind, SourceFile};
use super::pattern::{Pattern, Position};
use crate::archive::{ArchiveError, ENTRIES_MAX, is_safe_link};
use ignore::Match;
use ignore::gitignore::{Gitignore, GitignoreBuilder};
use std::ffi::OsStr;
use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// The ignore file whose rules take precedence over `.gitignore`.
pub const IGNORE_FILE: &str = ".causewayignore";
/// Files that keep an otherwise empty folder in Git.
const PLACEHOLDERS: [&str; 3] = [IGNORE_FILE, ".gitignore", ".gitkeep"];

/// What to list.
#[derive(Debug, Clone, Copy)]
pub struct Selection<'a> {
    /// The folder. Entries are named relative to it.
    pub folder: &'a Path,
    /// Selects only the matches, whatever the ignore files say. A folder that matches is selected with its contents.
    pub pattern: Option<&'a str>,
    /// The folder of the task document. Its `.causewayignore`, and those between it and `folder`, apply too.
    pub base: &'a Path,
    /// Relative paths that other inputs provide.
    pub replaced: &'a [PathBuf],
    /// Whether the folder is an input of its own. The ignore files are then disregarded if they leave none of its files.
    pub is_named: bool,
}

/// The selected entries.
#[derive(Debug, Default)]
pub struct Scan {
    /// Sorted by path; a folder comes before its contents.
    pub entries: Vec<Entry>,
    /// Virtual environments and what the ignore files left out, without the contents of folders.
    pub ignored: Vec<PathBuf>,
    /// Sockets, FIFOs and devices, which are left out.
    pub special: Vec<PathBuf>,
}

/// Lists a selection. `.git` and Python virtual environments are left out. A link that leaves the folder is an error.
pub fn scan(selection: &Selection<'_>) -> Result<Scan, ArchiveError> {
    let scan = Scanner::run(selection, true)?;
    let is_content = |entry: &Entry| {
        !matches!(entry.kind, EntryKind::Folder) && !PLACEHOLDERS.iter().any(|name| entry.path.ends_with(name))
    };
    if selection.is_named && !scan.ignored.is_empty() && !scan.entries.iter().any(is_content) {
        return Scanner::run(selection, false);
    }
    Ok(scan)
}

struct Scanner<'a> {
    root: PathBuf,
    replaced: &'a [PathBuf],
    pattern: Option<Pattern>,
    uses_ignore_files: bool,
    /// The rules of `.causewayignore` and of `.gitignore` files, outermost first.
    rules: [Vec<Gitignore>; 2],
    scan: Scan,
}

impl<'a> Scanner<'a> {
    fn run(selection: &Selection<'a>, uses_ignore_files: bool) -> Result<Scan, ArchiveError> {
        let root = selection.folder.canonicalize().map_err(|error| ArchiveError::io(selection.folder, error))?;
        let mut outer = Vec::new();
        if let Ok(base) = selection.base.canonicalize() {
            for folder in root.ancestors().skip(1).take_while(|folder| folder.starts_with(&base)) {
                outer.insert(0, read_rules(folder, IGNORE_FILE)?);
            }
        }
        let pattern = selection.pattern.map(Pattern::new);
        let start = pattern.as_ref().map(Pattern::start);
        let (replaced, rules) = (selection.replaced, [outer, Vec::new()]);
        let mut scanner = Self { root, replaced, pattern, uses_ignore_files, rules, scan: Scan::default() };
        scanner.folder(Path::new(""), start.as_ref())?;
        Ok(scanner.scan)
    }

    /// Adds the contents of the folder `path`: those that the pattern matches from `position` on, or else all.
    fn folder(&mut self, path: &Path, position: Option<&Position>) -> Result<(), ArchiveError> {
        let folder = self.root.join(path);
        let listed = std::fs::read_dir(&folder).and_then(|list| list.map(|entry| Ok(entry?.file_name())).collect());
        let mut names: Vec<std::ffi::OsString> = listed.map_err(|error| ArchiveError::io(&folder, error))?;
        names.sort_unstable();
        for (rules, name) in self.rules.iter_mut().zip([IGNORE_FILE, ".gitignore"]) {
            let has_file = names.iter().any(|one| one == name);
            rules.push(if has_file { read_rules(&folder, name)? } else { Gitignore::empty() });
        }
        for name in names {
            self.entry(&path.join(&name), &name, position)?;
        }
        for rules in &mut self.rules {
            rules.pop();
        }
        Ok(())
    }

    fn entry(&mut self, path: &Path, name: &OsStr, position: Option<&Position>) -> Result<(), ArchiveError> {
        let source = self.root.join(path);
        let next = self.pattern.as_ref().zip(position).map(|(pattern, position)| pattern.step(position, name));
        if next.as_ref().is_some_and(Position::is_dead_end) || self.replaced.iter().any(|other| other == path) {
            return Ok(());
        }
        let meta = match std::fs::symlink_metadata(&source) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            found => found.map_err(|error| ArchiveError::io(&source, error))?,
        };
        match self.pattern.as_ref().zip(next.as_ref()) {
            Some((pattern, next)) if pattern.is_match(next, meta.is_dir()) => self.add(path, source, meta, true),
            Some((_, next)) if meta.is_dir() => self.folder(path, Some(next)),
            Some(_) => Ok(()),
            None => match self.verdict(&source, meta.is_dir()).or_else(|| self.default_verdict(&source, &meta)) {
                Some(false) => {
                    self.scan.ignored.push(path.to_owned());
                    Ok(())
                }
                None if name == ".git" => Ok(()),
                _ => self.add(path, source, meta, false),
            },
        }
    }

    /// Whether the ignore files include or exclude an entry, if any of their rules matches it.
    fn verdict(&self, source: &Path, is_folder: bool) -> Option<bool> {
        let innermost_first = self.rules.iter().flat_map(|rules| rules.iter().rev());
        innermost_first.filter(|_| self.uses_ignore_files).find_map(|rules| match rules.matched(source, is_folder) {
            Match::None => None,
            found => Some(found.is_whitelist()),
        })
    }

    /// Excludes a Python virtual environment, which links to this machine's interpreter and works nowhere else.
    fn default_verdict(&self, source: &Path, meta: &Metadata) -> Option<bool> {
        (self.uses_ignore_files && meta.is_dir() && source.join("pyvenv.cfg").is_file()).then_some(false)
    }

    fn add(&mut self, path: &Path, source: PathBuf, mut meta: Metadata, is_match: bool) -> Result<(), ArchiveError> {
        if self.scan.entries.len() as u64 == ENTRIES_MAX {
            return Err(ArchiveError::TooManyEntries(ENTRIES_MAX));
        }
        let mut link = None;
        if meta.is_symlink() {
            link = Some(self.link_target(path, &source)?);
            // The pattern may not match the link's target, so send the file itself.
            if let Some(target) = std::fs::metadata(&source).ok().filter(|target| is_match && target.is_file()) {
                (link, meta) = (None, target);
            }
        }
        let kind = match link {
            Some(target) => EntryKind::Link(target),
            None if meta.is_dir() => EntryKind::Folder,
            None if meta.is_file() => EntryKind::File(SourceFile::new(source, &meta)),
            None => {
                self.scan.special.push(path.to_owned());
                return Ok(());
            }
        };
        self.scan.entries.push(Entry { path: path.to_owned(), mode: meta.mode() & 0o777, kind });
        if meta.is_dir() { self.folder(path, None) } else { Ok(()) }
    }

    /// The target of a link that stays in the folder, in a form that unpacking accepts.
    fn link_target(&self, path: &Path, source: &Path) -> Result<PathBuf, ArchiveError> {
        let target = std::fs::read_link(source).map_err(|error| ArchiveError::io(source, error))?;
        let depth = path.components().count() - 1;
        let real = source.canonicalize().ok();
        match real.as_ref().map(|real| real.strip_prefix(&self.root)) {
            None | Some(Ok(_)) if is_safe_link(&target, depth) => Ok(target),
            Some(Ok(below)) => Ok(crate::archive::relative_link(depth, below)),
            _ => Err(ArchiveError::Unsafe { path: source.to_owned(), why: "is a link that leaves the folder" }),
        }
    }
}

/// Reads an ignore file, also as editors on Windows save it. A file that does not exist has no rules.
fn read_rules(folder: &Path, name: &str) -> Result<Gitignore, ArchiveError> {
    let path = folder.join(name);
    if !path.is_file() {
        return Ok(Gitignore::empty());
    }
    let bytes = std::fs::read(&path).map_err(|error| ArchiveError::io(&path, error))?;
    let (mut text, _, has_errors) = encoding_rs::UTF_8.decode(&bytes);
    if has_errors {
        text = encoding_rs::GB18030.decode(&bytes).0;
    }
    let mut rules = GitignoreBuilder::new(folder);
    for line in text.split(['\r', '\n']) {
        // Git skips a line that is not a pattern. In our own file, that could send what was meant to stay.
        if let Err(error) = rules.add_line(None, line).map(drop)
            && name == IGNORE_FILE
        {
            return Err(ArchiveError::io(&path, io::Error::other(error)));
        }
    }
    rules.build().map_err(|error| ArchiveError::io(&path, io::Error::other(error)))
}
