//! Links to the manual lead to a file, and to a heading in it: those of its pages, of the sources, and of released programs.

use crate::{fail_on, root};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Besides hidden ones, the folders that hold build products or the files of earlier releases.
const SKIPPED_FOLDERS: [&str; 6] = ["target", "node_modules", "dist", "portal/build", "tests/released", "__pycache__"];
const SOURCE_EXTENSIONS: [&str; 10] = ["rs", "ts", "tsx", "py", "sh", "toml", "yaml", "yml", "service", "json"];
/// Names that tests make up.
const IMAGINARY_PAGES: [&str; 2] = ["docs/mine.md", "docs/page.md"];

/// Checks link targets, and reads each page only once.
#[derive(Default)]
struct Targets {
    anchors: BTreeMap<PathBuf, BTreeSet<String>>,
}

impl Targets {
    /// Whether `link`, a path with an optional anchor, leads somewhere from the file `from`.
    fn exists(&mut self, from: &Path, link: &str) -> bool {
        let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
        let file = if path.is_empty() { from.to_owned() } else { from.with_file_name(path) };
        let Ok(file) = file.canonicalize() else { return false };
        if anchor.is_empty() || !has_extension(&file, &["md"]) {
            return true;
        }

        self.anchors.entry(file).or_insert_with_key(|file| anchors(&read(file))).contains(anchor)
    }

    fn exists_in_repository(&mut self, link: &str) -> bool {
        self.exists(&root().join("README.md"), link)
    }
}

fn read(file: &Path) -> String {
    std::fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

fn has_extension(file: &Path, extensions: &[&str]) -> bool {
    file.extension().is_some_and(|extension| extensions.iter().any(|wanted| extension == *wanted))
}

/// The paths in the repository of the files with one of these extensions below `folder`.
fn files(folder: &str, extensions: &[&str]) -> Vec<PathBuf> {
    let root = root();
    let mut folders = vec![PathBuf::from(folder)];
    let mut found = Vec::new();
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(root.join(&folder)).expect("a folder").flatten() {
            let path = folder.join(entry.file_name());
            let is_hidden = entry.file_name().to_string_lossy().starts_with('.');
            if is_hidden || SKIPPED_FOLDERS.iter().any(|skipped| path.ends_with(skipped)) {
                continue;
            }

            if entry.file_type().expect("a file's type").is_dir() {
                folders.push(path);
            } else if has_extension(&path, extensions) {
                found.push(path);
            }
        }
    }
    found.sort();
    found
}

/// The lines of a page outside its code blocks.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    page.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    })
}

/// The anchors of a page's headings, as GitHub and the portal make them.
fn anchors(page: &str) -> BTreeSet<String> {
    let headings = prose(page).filter_map(|line| line.strip_prefix('#')?.trim_start_matches('#').strip_prefix(' '));
    let is_kept = |letter: &char| letter.is_alphanumeric() || [' ', '_', '-'].contains(letter);
    let kept = headings.map(|heading| heading.trim().to_lowercase().chars().filter(is_kept).collect::<String>());
    kept.map(|heading| heading.replace(' ', "-")).collect()
}

/// The targets of a page's relative links.
fn links(page: &str) -> impl Iterator<Item = &str> {
    let targets = prose(page).flat_map(|line| line.split("](").skip(1)).filter_map(|rest| rest.split(')').next());
    targets.filter(|target| !target.contains("://"))
}

/// The pages of the manual that a source file names, each with its anchor if it has one.
fn named_pages(source: &str) -> impl Iterator<Item = &str> {
    let is_path = |letter: char| letter.is_ascii_alphanumeric() || "/_-.#".contains(letter);
    source.match_indices("docs/").filter_map(move |(start, _)| {
        let word = source[start..].split(|letter| !is_path(letter)).next()?.trim_end_matches('.');
        word.split('#').next()?.ends_with(".md").then_some(word)
    })
}

#[test]
fn no_link_is_dead() {
    let root = root();
    let mut pages = files("docs", &["md"]);
    let others = read(&root.join("node/interfaces/portal/manual.txt"));
    pages.extend(others.lines().filter(|path| path.ends_with(".md")).map(PathBuf::from));

    let mut targets = Targets::default();
    let mut dead = Vec::new();
    for page in pages {
        let file = root.join(&page);
        for link in links(&read(&file)).filter(|link| !targets.exists(&file, link)) {
            dead.push(format!("{}: {link}", page.display()));
        }
    }
    fail_on(dead);
}

/// The portal's sidebar and search know only the pages that the index lists.
#[test]
fn the_index_lists_every_page() {
    let index = read(&root().join("docs/README.md"));
    let listed: BTreeSet<PathBuf> =
        links(&index).filter_map(|link| link.split('#').next()).map(|path| Path::new("docs").join(path)).collect();

    let pages = files("docs", &["md"]).into_iter();
    let unlisted = pages.filter(|page| !listed.contains(page) && page != Path::new("docs/README.md"));
    fail_on(unlisted.map(|page| format!("docs/README.md does not list {}", page.display())).collect());
}

#[test]
fn every_page_that_a_source_names_exists() {
    let root = root();
    let mut targets = Targets::default();
    let mut dead = Vec::new();
    for source in files("", &SOURCE_EXTENSIONS) {
        for page in named_pages(&read(&root.join(&source))) {
            if !IMAGINARY_PAGES.contains(&page) && !targets.exists_in_repository(page) {
                dead.push(format!("{}: {page}", source.display()));
            }
        }
    }
    fail_on(dead);
}

#[test]
fn every_moved_page_leads_to_its_successor() {
    let table = read(&root().join("node/interfaces/portal/moved-pages.txt"));
    let mut targets = Targets::default();
    let mut problems = Vec::new();
    for line in table.lines().filter(|line| !line.starts_with('#')) {
        let (old, new) = line.split_once(' ').expect("an old and a new path");
        if targets.exists_in_repository(old) {
            problems.push(format!("moved-pages.txt: {old} exists, but the node redirects its address"));
        }
        if !targets.exists_in_repository(new) {
            problems.push(format!("moved-pages.txt: {old} leads to {new}, which does not exist"));
        }
    }
    fail_on(problems);
}
