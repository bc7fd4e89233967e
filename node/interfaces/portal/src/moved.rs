//! The pages of the manual that have moved. Released programs print links to their old addresses.

/// Each line has a page's old path, a space, and its new path, which may end in an anchor.
const TABLE: &str = include_str!("../moved-pages.txt");

/// The new address of a moved page. Like `path`, it is relative to the manual, and it has `.md` if `path` does.
pub(crate) fn new_address(path: &str) -> Option<String> {
    let mut rows = TABLE.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(' '));
    let name = path.strip_suffix(".md").unwrap_or(path);
    let (_, new) = rows.find(|(old, _)| old.strip_suffix(".md") == Some(name))?;

    Some(if name == path { new.replacen(".md", "", 1) } else { new.to_owned() })
}
