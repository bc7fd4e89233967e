//! Path patterns with the rules of a shell: `*`, `?` and `[a-z]` within a name, and `**` for any number of folders.
//! None of them matches the leading dot of a name. A trailing `/` selects only folders.

use std::ffi::OsStr;

/// Whether `path` contains a wildcard.
pub fn is_pattern(path: &str) -> bool {
    path.contains(['*', '?', '['])
}

/// Splits a pattern into the folder before its first wildcard (empty if there is none) and the rest.
pub fn split_pattern(pattern: &str) -> (&str, &str) {
    let wildcard = pattern.find(['*', '?', '[']).unwrap_or(pattern.len());
    match pattern[..wildcard].rfind('/') {
        Some(0) => pattern.split_at(1),
        Some(slash) => (&pattern[..slash], &pattern[slash + 1..]),
        None => ("", pattern),
    }
}

/// A pattern, matched one name at a time while a tree is walked.
#[derive(Debug, Clone)]
pub struct Pattern {
    segments: Vec<Vec<char>>,
    folders_only: bool,
}

/// The segments of a [`Pattern`] that the next name may match.
#[derive(Debug, Clone)]
pub struct Position(Vec<usize>);

impl Position {
    /// Whether nothing below can match.
    pub fn is_dead_end(&self) -> bool {
        self.0.is_empty()
    }
}

impl Pattern {
    /// Parses a relative pattern. Every text is valid: an unclosed `[` stands for itself.
    pub fn new(pattern: &str) -> Self {
        let names = pattern.split('/').filter(|name| !name.is_empty() && *name != ".");
        Self { segments: names.map(|name| name.chars().collect()).collect(), folders_only: pattern.ends_with('/') }
    }

    /// The position in the top folder.
    pub fn start(&self) -> Position {
        self.closure(vec![0])
    }

    /// The position after the entry `name`.
    pub fn step(&self, from: &Position, name: &OsStr) -> Position {
        let name: Vec<char> = name.to_string_lossy().chars().collect();
        let next = |&at: &usize| {
            let segment = self.segments.get(at)?;
            let is_hidden = name.first() == Some(&'.') && segment.first() != Some(&'.');
            (!is_hidden && matches(segment, &name)).then_some(if self.is_recursive(at) { at } else { at + 1 })
        };
        self.closure(from.0.iter().filter_map(next).collect())
    }

    /// Whether the entry that led to `position` matches the whole pattern.
    pub fn is_match(&self, position: &Position, is_folder: bool) -> bool {
        position.0.contains(&self.segments.len()) && (is_folder || !self.folders_only)
    }

    fn is_recursive(&self, at: usize) -> bool {
        self.segments.get(at).is_some_and(|segment| segment[..] == ['*', '*'])
    }

    /// Adds the positions after each `**`, which may match no folder.
    fn closure(&self, positions: Vec<usize>) -> Position {
        let onwards = |at| std::iter::successors(Some(at), |&at| self.is_recursive(at).then_some(at + 1));
        let mut all: Vec<usize> = positions.into_iter().flat_map(onwards).collect();
        all.sort_unstable();
        all.dedup();
        Position(all)
    }
}

/// Matches a whole path as Python's `fnmatch` does: wildcards also match `/` and a leading dot.
pub fn matches_path(pattern: &str, path: &str) -> bool {
    matches(&pattern.chars().collect::<Vec<_>>(), &path.chars().collect::<Vec<_>>())
}

/// Matches one name, backtracking only to the last `*`.
fn matches(pattern: &[char], name: &[char]) -> bool {
    let (mut at, mut done, mut star) = (0, 0, None);
    while done < name.len() {
        if pattern.get(at) == Some(&'*') {
            at += 1;
            star = Some((at, done));
        } else if let Some(width) = match_one(&pattern[at..], name[done]) {
            (at, done) = (at + width, done + 1);
        } else if let Some((after, from)) = star {
            (at, done) = (after, from + 1);
            star = Some((at, done));
        } else {
            return false;
        }
    }
    pattern[at..].iter().all(|c| *c == '*')
}

/// If the first item of `pattern` matches `c`, returns the item's length.
fn match_one(pattern: &[char], c: char) -> Option<usize> {
    let first = *pattern.first()?;
    let start = if matches!(pattern.get(1), Some('!' | '^')) { 2 } else { 1 };
    let end = if first == '[' { (start + 1..pattern.len()).find(|at| pattern[*at] == ']') } else { None };
    let Some(end) = end else { return (first == '?' || first == c).then_some(1) };
    let (mut class, mut is_member) = (&pattern[start..end], false);
    loop {
        let (low, high, rest) = match class {
            [low, '-', high, rest @ ..] => (low, high, rest),
            [one, rest @ ..] => (one, one, rest),
            [] => return (is_member != (start == 2)).then_some(end + 1),
        };
        is_member |= (*low..=*high).contains(&c);
        class = rest;
    }
}
