//! Lists what a folder input or a pattern selects on the submitter's machine.

use super::dvc::DvcOutputs;
use super::index::{FileIndex, Item, link_digest};
use super::parts::{Entry, EntryKind, Part, SourceFile, split_with};
use super::pattern::{Pattern, Position};
use super::rules::{Inherited, Rules, ignored_by_git, matches_everything};
use super::withheld::withheld;
use crate::archive::{ArchiveError, ENTRIES_MAX, is_safe_link};
use crate::portable::{mode_of, modified};
use std::ffi::OsStr;
use std::fs::Metadata;
use std::io;
use std::path::{Path, PathBuf};

/// The ignore file whose rules take precedence over `.gitignore`.
pub const IGNORE_FILE: &str = ".causewayignore";
/// The ignore files of SkyPilot and dstack. They can only leave out more, also what Git tracks.
const OTHER_IGNORE_FILES: [&str; 2] = [".skyignore", ".dstackignore"];
/// Files that keep an otherwise empty folder in Git.
const PLACEHOLDERS: [&str; 3] = [IGNORE_FILE, ".gitignore", ".gitkeep"];
/// The folders in which Hugging Face, DVC and git-annex store files by their content.
const CACHES: [&str; 3] = ["blobs", ".dvc/cache", "annex/objects"];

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
    /// Relative paths that the task's command names. They are sent even if they are credentials.
    pub arguments: &'a [PathBuf],
}

impl<'a> Selection<'a> {
    /// All of a folder that the user has named, without a task document.
    pub fn named(folder: &'a Path) -> Self {
        Self { folder, pattern: None, base: folder, replaced: &[], is_named: true, arguments: &[] }
    }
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
    /// Keys and logins that the user has not named, which are left out.
    pub credentials: Vec<PathBuf>,
}

/// A [`Scan`] with modification times, and with what it includes that a user may not expect.
#[derive(Debug, Default)]
pub struct Listing {
    /// The entries.
    pub scan: Scan,
    /// Links that leave the folder, and were replaced by their targets.
    pub followed: Vec<PathBuf>,
    /// Entries of a named folder that Git ignores.
    pub ignored_by_git: Vec<PathBuf>,
    /// What DVC manages in a dataset, and has not checked out.
    pub missing_from_dvc: Vec<PathBuf>,
    /// One for each entry.
    times: Vec<(i64, u32)>,
    /// Whether the ignore rules themselves left a file other than a placeholder.
    has_content: bool,
    /// The entries that a pattern or a `!` line names.
    named: Vec<PathBuf>,
}

impl Listing {
    /// Removes the entries that are not wanted, with their times.
    pub fn retain(&mut self, is_wanted: impl Fn(&Entry) -> bool) {
        let mut entries = self.scan.entries.iter();
        self.times.retain(|_| entries.next().is_some_and(&is_wanted));
        self.scan.entries.retain(is_wanted);
    }

    fn leave_out_credentials(&mut self, root: &Path, selection: &Selection<'_>) {
        self.named.extend_from_slice(selection.arguments);
        self.named.extend(selection.is_named.then(PathBuf::new));

        let credentials = withheld(root, &self.scan.entries, &self.named, &self.followed);
        self.retain(|entry| !credentials.contains(&entry.path));
        self.followed.retain(|path| !credentials.contains(path));
        self.scan.credentials = credentials.into_iter().collect();
    }

    /// Like [`super::split`]. Also adds the entries to `index`, as the contents of the run's folder `into`.
    pub fn split(
        &self,
        into: &str,
        index: &mut FileIndex,
        progress: super::reading::Progress<'_>,
        cache: &mut super::DigestCache,
        chunks: &mut super::ArchiveChunks,
    ) -> Result<(Part, Vec<Part>), ArchiveError> {
        let into = Path::new(if into == "." { "" } else { into });
        for (entry, &modified) in self.scan.entries.iter().zip(&self.times) {
            let digest = if let EntryKind::Link(target) = &entry.kind { Some(link_digest(target)) } else { None };
            index.items.insert(into.join(&entry.path), Item { modified, digest });
        }
        let mut hashed = |path: &Path, digest| {
            index.items.entry(into.join(path)).and_modify(|item| item.digest = Some(digest));
        };
        split_with(&self.scan.entries, progress, cache, chunks, Some(&mut hashed))
    }
}

/// The entries of [`list`], without `follows_links`.
pub fn scan(selection: &Selection<'_>) -> Result<Scan, ArchiveError> {
    list(selection, false).map(|listing| listing.scan)
}

/// Lists a selection. `.git`, Python virtual environments and credentials are left out. A link that leaves the folder is
/// replaced by its target with `follows_links`, or if it leads from a named folder to a file in a cache. Otherwise it is
/// an error.
pub fn list(selection: &Selection<'_>, follows_links: bool) -> Result<Listing, ArchiveError> {
    list_up_to(selection, follows_links, ENTRIES_MAX)
}

/// Like [`list`], with another limit on the number of entries.
pub fn list_up_to(selection: &Selection<'_>, follows_links: bool, entries_max: u64) -> Result<Listing, ArchiveError> {
    list_with(selection, Options { follows_links, entries_max, includes_dvc: false })
}

/// Like [`list_up_to`], and includes what DVC manages although Git ignores it.
pub fn list_dataset(selection: &Selection<'_>, follows_links: bool, entries_max: u64) -> Result<Listing, ArchiveError> {
    list_with(selection, Options { follows_links, entries_max, includes_dvc: true })
}

#[derive(Clone, Copy)]
struct Options {
    follows_links: bool,
    entries_max: u64,
    includes_dvc: bool,
}

fn list_with(selection: &Selection<'_>, options: Options) -> Result<Listing, ArchiveError> {
    // A repository ignores its data sets, which is why they are named as inputs.
    let (first, fallback) = match selection.is_named {
        true => (Inherited::None, None),
        false => (Inherited::All, Some(Inherited::Specific)),
    };
    let mut listing = Scanner::run(selection, Some(first), options)?;
    if !listing.has_content && !listing.scan.ignored.is_empty() {
        listing = Scanner::run(selection, fallback, options)?;
    }

    let root = selection.folder.canonicalize().map_err(|error| ArchiveError::io(selection.folder, error))?;
    listing.leave_out_credentials(&root, selection);

    if selection.is_named && selection.pattern.is_none() {
        let is_sent = |path: &PathBuf| listing.scan.entries.binary_search_by(|entry| entry.path.cmp(path)).is_ok();
        listing.ignored_by_git = ignored_by_git(&root).into_iter().filter(is_sent).collect();
    }
    Ok(listing)
}

struct Scanner<'a> {
    root: PathBuf,
    selection: Selection<'a>,
    pattern: Option<Pattern>,
    /// `None` disregards all ignore files.
    inherited: Option<Inherited>,
    follows_links: bool,
    entries_max: u64,
    /// The rules of `.causewayignore` files.
    own_rules: Rules,
    /// The rules of [`OTHER_IGNORE_FILES`].
    other_rules: Rules,
    git_rules: Rules,
    /// These count as tracked files.
    dvc_outputs: Option<DvcOutputs>,
    /// Set within what Git's rules exclude, where only tracked files are listed.
    is_excluded: bool,
    listing: Listing,
}

impl<'a> Scanner<'a> {
    fn run(selection: &Selection<'a>, inherited: Option<Inherited>, options: Options) -> Result<Listing, ArchiveError> {
        let Options { follows_links, entries_max, includes_dvc } = options;
        let root = selection.folder.canonicalize().map_err(|error| ArchiveError::io(selection.folder, error))?;
        let mut own_rules = Rules::default();
        if let Ok(base) = selection.base.canonicalize() {
            let above: Vec<&Path> = root.ancestors().skip(1).take_while(|folder| folder.starts_with(&base)).collect();
            above.iter().rev().try_for_each(|folder| own_rules.push(folder, IGNORE_FILE))?;
        }
        let pattern = selection.pattern.map(Pattern::new);
        let start = pattern.as_ref().map(Pattern::start);
        let (selection, git_rules, listing) = (*selection, Rules::default(), Listing::default());
        let mut scanner = Self {
            dvc_outputs: includes_dvc.then(|| DvcOutputs::above(&root)),
            root,
            selection,
            pattern,
            inherited,
            follows_links,
            entries_max,
            own_rules,
            other_rules: Rules::default(),
            git_rules,
            is_excluded: false,
            listing,
        };
        scanner.folder(Path::new(""), start.as_ref())?;
        if let Some(outputs) = &scanner.dvc_outputs {
            scanner.listing.missing_from_dvc = outputs.missing(&scanner.root);
        }
        Ok(scanner.listing)
    }

    /// Adds the contents of the folder `path`: those that the pattern matches from `position` on, or else all.
    fn folder(&mut self, path: &Path, position: Option<&Position>) -> Result<(), ArchiveError> {
        let folder = self.root.join(path);
        let listed = std::fs::read_dir(&folder).and_then(|list| list.map(|entry| Ok(entry?.file_name())).collect());
        let mut names: Vec<std::ffi::OsString> = listed.map_err(|error| ArchiveError::io(&folder, error))?;
        names.sort_unstable();
        if let Some(outputs) = &mut self.dvc_outputs {
            outputs.read(&folder, &names);
        }
        // The rules of a repository end at a submodule.
        let mut outer = None;
        if let Some(inherited) = self.inherited
            && (folder == self.root || names.iter().any(|name| name == ".git"))
        {
            outer = Some(std::mem::replace(&mut self.git_rules, Rules::of_repository(&folder, inherited)?));
            self.is_excluded = false;
        }
        self.own_rules.push(&folder, IGNORE_FILE)?;
        self.git_rules.push(&folder, ".gitignore")?;
        for name in OTHER_IGNORE_FILES {
            self.other_rules.push(&folder, name)?;
        }
        let is_excluded = self.is_excluded;
        for name in names {
            self.is_excluded = is_excluded;
            self.entry(&path.join(&name), &name, position)?;
        }
        self.own_rules.pop();
        for _ in OTHER_IGNORE_FILES {
            self.other_rules.pop();
        }
        match outer {
            Some(outer) => self.git_rules = outer,
            None => self.git_rules.pop(),
        }
        Ok(())
    }

    fn entry(&mut self, path: &Path, name: &OsStr, position: Option<&Position>) -> Result<(), ArchiveError> {
        let source = self.root.join(path);
        let next = self.pattern.as_ref().zip(position).map(|(pattern, position)| pattern.step(position, name));
        if next.as_ref().is_some_and(Position::is_dead_end) || self.selection.replaced.iter().any(|other| other == path)
        {
            return Ok(());
        }
        let meta = match std::fs::symlink_metadata(&source) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            found => found.map_err(|error| ArchiveError::io(&source, error))?,
        };
        match self.pattern.as_ref().zip(next.as_ref()) {
            Some((pattern, next)) if pattern.is_match(next, meta.is_dir()) => {
                if !self.selection.pattern.is_some_and(matches_everything) {
                    self.listing.named.push(path.to_owned());
                }
                return self.add(path, source, meta, true);
            }
            Some((_, next)) if meta.is_dir() => return self.folder(path, Some(next)),
            Some(_) => return Ok(()),
            None => {}
        }
        let is_included = match self.inherited.and_then(|_| self.own_rules.includes(&source, meta.is_dir())) {
            Some(is_included) => {
                self.is_excluded = false;
                is_included
            }
            None if name == ".git" => return Ok(()),
            None if self.inherited.is_none() => true,
            None if self.other_rules.includes(&source, meta.is_dir()) == Some(false) => false,
            None => {
                let verdict = self.git_rules.includes(&source, meta.is_dir());
                self.is_excluded |= verdict == Some(false);
                // A virtual environment links to this machine's interpreter, and works nowhere else.
                let is_environment = verdict != Some(true) && meta.is_dir() && source.join("pyvenv.cfg").is_file();
                let is_data = || self.dvc_outputs.as_ref().is_some_and(|outputs| outputs.covers(&source));
                !is_environment && (!self.is_excluded || self.git_rules.tracks(&source) || is_data())
            }
        };
        if !is_included {
            self.listing.scan.ignored.push(path.to_owned());
            return Ok(());
        }

        if self.own_rules.names(&source, meta.is_dir()) {
            self.listing.named.push(path.to_owned());
        }
        self.add(path, source, meta, false)
    }

    fn add(&mut self, path: &Path, source: PathBuf, mut meta: Metadata, is_match: bool) -> Result<(), ArchiveError> {
        if self.listing.scan.entries.len() as u64 == self.entries_max {
            return Err(ArchiveError::TooManyEntries(self.entries_max));
        }
        let mut link = None;
        if meta.is_symlink() {
            match (self.link_target(path, &source), std::fs::metadata(&source)) {
                // The pattern may not match the link's target, so send the file itself.
                (Ok(_), Ok(target)) if is_match && target.is_file() => meta = target,
                (Err(ArchiveError::Unsafe { .. }), Ok(target)) if self.may_follow(&source, &target)? => {
                    self.listing.followed.push(path.to_owned());
                    meta = target;
                }
                (target, _) => link = Some(target?),
            }
        }
        let mode = mode_of(&source, &meta);
        let kind = match link {
            Some(target) => EntryKind::Link(target),
            None if meta.is_dir() => EntryKind::Folder,
            None if meta.is_file() => EntryKind::File(SourceFile::new(source, &meta)),
            None => {
                self.listing.scan.special.push(path.to_owned());
                return Ok(());
            }
        };
        // A tracked README does not make a named folder's data unwanted.
        let is_placeholder =
            PLACEHOLDERS.iter().any(|name| path.ends_with(name)) || (self.selection.is_named && self.is_excluded);
        self.listing.has_content |= !meta.is_dir() && !is_placeholder;
        self.listing.times.push(modified(&meta));
        self.listing.scan.entries.push(Entry { path: path.to_owned(), mode, kind });
        if meta.is_dir() { self.folder(path, None) } else { Ok(()) }
    }

    /// Whether to send the `target` of a link that leaves the folder. A cloned project could link to the user's keys.
    fn may_follow(&self, link: &Path, target: &Metadata) -> Result<bool, ArchiveError> {
        let real = link.canonicalize().map_err(|error| ArchiveError::io(link, error))?;
        if !self.follows_links {
            let is_cached = real.ancestors().skip(1).any(|folder| CACHES.iter().any(|cache| folder.ends_with(cache)));
            return Ok(self.selection.is_named && target.is_file() && is_cached);
        }
        let is_in_target = |above: &Path| above.canonicalize().is_ok_and(|above| above.starts_with(&real));
        if target.is_dir() && link.ancestors().skip(1).any(is_in_target) {
            return Err(ArchiveError::io(link, io::Error::other("a link to a folder that contains it")));
        }
        Ok(true)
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
