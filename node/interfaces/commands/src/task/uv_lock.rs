//! Notices that `uv.lock` is older than an edit of the dependencies in `pyproject.toml`, without running uv.
//!
//! A lock records the requirements that it was made for. The comparison leaves out whatever uv may rewrite, so it misses
//! some stale locks. The build finds those.

use std::collections::BTreeSet;
use std::path::Path;
use toml::{Table, Value};

/// The keys with which a lock replaces the versions of a requirement.
const SOURCES: [&str; 6] = ["git", "url", "path", "directory", "editable", "virtual"];

/// A warning, if the environment's `file` belongs to a project whose `uv.lock` is certainly out of date.
pub(super) fn warning(file: &Path) -> Option<String> {
    if !file.ends_with("pyproject.toml") && !file.ends_with("uv.lock") {
        return None;
    }

    let read = |name: &str| std::fs::read_to_string(file.with_file_name(name)).ok()?.parse::<Table>().ok();
    let requirement = unlocked_requirement(&read("pyproject.toml")?, &read("uv.lock")?)?;
    Some(format!("warning: uv.lock is out of date: it was not made for {requirement:?}; run `uv lock`"))
}

/// The first of the project's dependencies that the lock does not record.
fn unlocked_requirement(pyproject: &Table, lock: &Table) -> Option<String> {
    let project = pyproject.get("project")?;
    let name = project.get("name")?.as_str()?;
    let package = lock.get("package")?.as_array()?.iter().find(|package| has_name(package, name))?;
    let recorded = package.get("metadata")?.get("requires-dist")?.as_array()?;

    // Markers and URLs are left to uv.
    let requirements = project.get("dependencies")?.as_array()?.iter().filter_map(Value::as_str);
    let mut plain = requirements.filter(|requirement| !requirement.contains([';', '@']));

    plain.find(|requirement| !recorded.iter().any(|entry| may_record(entry, requirement))).map(str::to_owned)
}

/// Whether an entry of the lock's `requires-dist` may stand for `requirement`.
fn may_record(entry: &Value, requirement: &str) -> bool {
    let requirement = requirement.trim();
    let name_end = requirement.find(|c: char| !c.is_ascii_alphanumeric() && !"-_.".contains(c));
    let (name, rest) = requirement.split_at(name_end.unwrap_or(requirement.len()));
    if !has_name(entry, name) {
        return false;
    }
    if SOURCES.into_iter().any(|key| entry.get(key).is_some()) {
        return true;
    }

    let wanted = rest.split_once(']').map_or(rest, |(_extras, versions)| versions);
    let locked = entry.get("specifier").and_then(Value::as_str).unwrap_or_default();
    clauses(wanted).zip(clauses(locked)).is_none_or(|(wanted, locked)| wanted == locked)
}

fn has_name(table: &Value, name: &str) -> bool {
    let normalised = |name: &str| name.to_ascii_lowercase().replace(['-', '_', '.'], "");
    table.get("name").and_then(Value::as_str).is_some_and(|own| normalised(own) == normalised(name))
}

/// The operators and versions of a specifier such as `>=1.10, <2`. `None` unless all versions are plain numbers.
fn clauses(specifier: &str) -> Option<BTreeSet<(String, Vec<u64>)>> {
    let text = specifier.replace([' ', '(', ')'], "");
    let mut clauses = BTreeSet::new();

    for clause in text.split(',').filter(|clause| !clause.is_empty()) {
        let (operator, version) = clause.split_at(clause.find(|c: char| !"<>=!~".contains(c))?);
        let mut numbers = version.split('.').map(|part| part.parse().ok()).collect::<Option<Vec<u64>>>()?;
        while numbers.last() == Some(&0) {
            numbers.pop();
        }
        clauses.insert((operator.to_owned(), numbers));
    }
    Some(clauses)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOCK: &str = r#"
        [[package]]
        name = "my-lab"

        [package.metadata]
        requires-dist = [
            { name = "local", editable = "libs/local" },
            { name = "six", specifier = ">=1.10.0,<2" },
            { name = "tqdm", specifier = ">=4.0rc1" },
            { name = "typing-extensions", extras = ["x"] },
        ]"#;

    fn is_stale(requirement: &str) -> bool {
        let pyproject = format!("[project]\nname = 'My_Lab'\ndependencies = ['{requirement}']");
        unlocked_requirement(&pyproject.parse().unwrap(), &LOCK.parse().unwrap()).is_some()
    }

    #[test]
    fn a_new_dependency_or_another_version_makes_a_lock_stale() {
        for requirement in ["numpy", "six>=1.16,<2", "six", "typing_extensions>=4"] {
            assert!(is_stale(requirement), "{requirement}");
        }
    }

    #[test]
    fn what_uv_rewrites_does_not_make_a_lock_stale() {
        for requirement in ["Six <2, >= 1.10", "typing_extensions[x]", "tqdm (>=4.0-RC1)", "local>=1", "a; os_name"] {
            assert!(!is_stale(requirement), "{requirement}");
        }
    }
}
