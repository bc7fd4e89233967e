//! Ignore rules: the files that hold them, and what a Git repository adds.
//!
//! The program `git` supplies a repository's settings and tracked files. Without it, all rule files in their default
//! places still apply.

use super::IGNORE_FILE;
use crate::archive::ArchiveError;
use crate::portable::path_from_bytes;
use ignore::Match;
use ignore::gitignore::{Gitignore, GitignoreBuilder};
use std::collections::BTreeSet;
use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The character classes of Git's patterns, which the matcher lacks.
const CLASSES: [(&str, &str); 7] = [
    ("[:digit:]", "0-9"),
    ("[:lower:]", "a-z"),
    ("[:upper:]", "A-Z"),
    ("[:alpha:]", "a-zA-Z"),
    ("[:alnum:]", "a-zA-Z0-9"),
    ("[:xdigit:]", "a-fA-F0-9"),
    ("[:space:]", " \t"),
];

/// The ignore files that apply in a folder, in rising precedence.
#[derive(Default)]
pub(super) struct Rules {
    files: Vec<Gitignore>,
    ignores_case: bool,
    /// The absolute paths of the files that Git tracks.
    tracked: BTreeSet<PathBuf>,
}

/// Which of a repository's rules from outside a folder apply to it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Inherited {
    All,
    /// Not those that match everything in a folder, such as `*` and `scratch/**`.
    Specific,
    None,
}

impl Rules {
    /// What applies to `folder`, a canonical path, before its own `.gitignore`. Empty outside a repository.
    pub fn of_repository(folder: &Path, inherited: Inherited) -> Result<Self, ArchiveError> {
        let Some(top) = top_of(folder) else { return Ok(Self::default()) };
        let mut rules = Self {
            files: Vec::new(),
            ignores_case: git(folder, &["config", "-z", "--bool", "core.ignoreCase"]) == [Path::new("true")],
            tracked: git(folder, &["ls-files", "-z"]).iter().map(|path| folder.join(path)).collect(),
        };
        if inherited == Inherited::None {
            return Ok(rules);
        }
        let global = git(folder, &["config", "-z", "--path", "core.excludesFile"]).pop().or_else(|| {
            let config = std::env::var_os("XDG_CONFIG_HOME").filter(|path| !path.is_empty()).map(PathBuf::from);
            Some(config.or_else(|| Some(std::env::home_dir()?.join(".config")))?.join("git/ignore"))
        });
        let above = folder.ancestors().skip(1).take_while(|above| above.starts_with(top));
        let mut files: Vec<(&Path, PathBuf)> = above.map(|above| (above, above.join(".gitignore"))).collect();
        files.push((top, common_folder(top).join("info/exclude")));
        files.extend(global.map(|file| (top, top.join(file))));
        for (base, file) in files.iter().rev() {
            rules.read(base, file, inherited)?;
        }
        Ok(rules)
    }

    /// Adds the ignore file `name` of `folder`. A file that does not exist has no rules.
    pub fn push(&mut self, folder: &Path, name: &str) -> Result<(), ArchiveError> {
        self.read(folder, &folder.join(name), Inherited::All)
    }

    pub fn pop(&mut self) {
        self.files.pop();
    }

    /// Whether the rules include or exclude an entry, if any of them matches it.
    pub fn includes(&self, path: &Path, is_folder: bool) -> Option<bool> {
        self.files.iter().rev().find_map(|rules| match rules.matched(path, is_folder) {
            Match::None => None,
            found => Some(found.is_whitelist()),
        })
    }

    /// Whether a `!` line includes an entry by its name, and not as one of everything in a folder.
    pub fn names(&self, path: &Path, is_folder: bool) -> bool {
        let mut matches = self.files.iter().rev().map(|rules| rules.matched(path, is_folder));
        let deciding = matches.find(|found| !found.is_none());
        matches!(deciding, Some(Match::Whitelist(line)) if !matches_everything(line.original()))
    }

    /// Whether Git tracks `path` or something below it.
    pub fn tracks(&self, path: &Path) -> bool {
        let mut following = self.tracked.range::<Path, _>((Bound::Included(path), Bound::Unbounded));
        following.next().is_some_and(|tracked| tracked.starts_with(path))
    }

    /// Reads rules that are relative to `base`, also as editors on Windows save them.
    fn read(&mut self, base: &Path, file: &Path, inherited: Inherited) -> Result<(), ArchiveError> {
        if !file.is_file() {
            self.files.push(Gitignore::empty());
            return Ok(());
        }
        let invalid = |error: ignore::Error| ArchiveError::io(file, io::Error::other(error));
        let bytes = std::fs::read(file).map_err(|error| ArchiveError::io(file, error))?;
        let text = cpi::text::decode_or_western(&bytes);
        let mut rules = GitignoreBuilder::new(base);
        rules.case_insensitive(self.ignores_case).map_err(invalid)?;
        let is_general = |line: &str| matches!(line.trim_end().rsplit('/').next(), Some("*" | "**"));
        for line in text.split(['\r', '\n']).filter(|line| inherited == Inherited::All || !is_general(line)) {
            let line = CLASSES.iter().fold(line.to_owned(), |line, (name, members)| line.replace(name, members));
            if file.ends_with(IGNORE_FILE) {
                rules.add_line(None, &line).map_err(invalid)?;
            } else {
                // Git has no `{a,b}`, and skips a line that is not a pattern.
                let literal = line.replace("\\{", "{").replace("\\}", "}").replace('{', "\\{").replace('}', "\\}");
                let _ = rules.add_line(None, &literal);
            }
        }
        self.files.push(rules.build().map_err(invalid)?);
        Ok(())
    }
}

/// Whether a pattern matches whatever is in a folder, as `!*/` and `src/**` do.
pub(super) fn matches_everything(pattern: &str) -> bool {
    let pattern = pattern.trim_end().trim_start_matches('!').trim_end_matches('/');
    matches!(pattern.rsplit('/').next(), Some("*" | "**"))
}

/// What Git ignores in `folder`, relative to it, without the contents of folders.
pub(super) fn ignored_by_git(folder: &Path) -> Vec<PathBuf> {
    let arguments = ["ls-files", "-z", "--others", "--ignored", "--exclude-standard", "--directory"];
    top_of(folder).map(|_| git(folder, &arguments)).unwrap_or_default()
}

fn top_of(folder: &Path) -> Option<&Path> {
    folder.ancestors().find(|top| top.join(".git").exists())
}

/// The folder with a repository's data. In a submodule or a linked worktree, `.git` is a file that leads to it.
fn common_folder(top: &Path) -> PathBuf {
    let text = |file: PathBuf| std::fs::read_to_string(file).unwrap_or_default();
    let own = top.join(text(top.join(".git")).trim_end().strip_prefix("gitdir: ").unwrap_or(".git"));
    own.join(text(own.join("commondir")).trim_end())
}

/// The NUL-terminated items that a Git command prints. None if it fails.
fn git(folder: &Path, arguments: &[&str]) -> Vec<PathBuf> {
    let mut command = Command::new("git");
    // That setting would make Git run a program which the repository names.
    command.args(["-c", "core.fsmonitor="]).args(arguments).current_dir(folder);
    // In a hook, these would select the hook's repository for a submodule too.
    command.env_remove("GIT_DIR").env_remove("GIT_WORK_TREE").env_remove("GIT_INDEX_FILE");
    let printed = command.output().ok().filter(|done| done.status.success()).map(|done| done.stdout);
    let items = printed.iter().flat_map(|bytes| bytes.split(|byte| *byte == 0)).filter(|item| !item.is_empty());
    items.map(path_from_bytes).collect()
}
