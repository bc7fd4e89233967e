//! Warns of isolation, limits and networks that a machine cannot provide to runs.
//!
//! An adapter reports each as a note of the form `warning: PROBLEM; to fix: REMEDY`. A problem with accelerators begins
//! with `chips: `, and a platform's refusal of jobs with `jobs: `.

use super::Findings;
use std::collections::BTreeMap;

/// How many of the workers that share a warning are named.
const WORKERS_NAMED_MAX: usize = 5;

fn warning(note: &str) -> Option<(&str, &str)> {
    note.strip_prefix("warning: ")?.split_once("; to fix: ")
}

/// Joins the notes that are not warnings.
pub(super) fn plain_notes(notes: &[String]) -> String {
    notes.iter().map(String::as_str).filter(|note| warning(note).is_none()).collect::<Vec<_>>().join("; ")
}

/// Adds a row for each warning among an adapter's notes.
pub(super) fn report(findings: &mut Findings, adapter: &str, notes: &[String]) {
    for (problem, fix) in notes.iter().filter_map(|note| warning(note)) {
        let (topic, problem) = topic_of(problem);
        findings.add(&format!("{topic} {adapter}"), None, problem, fix);
    }
}

/// Adds one row for each distinct warning of the workers, given as their names and notes.
pub(super) fn report_workers<'a>(findings: &mut Findings, workers: impl Iterator<Item = (&'a str, &'a [String])>) {
    let mut names_by_note: BTreeMap<&String, Vec<&str>> = BTreeMap::new();
    for (name, notes) in workers {
        notes.iter().for_each(|note| names_by_note.entry(note).or_default().push(name));
    }

    for (note, names) in names_by_note {
        let Some((problem, fix)) = warning(note) else { continue };
        let (named, others) = names.split_at(names.len().min(WORKERS_NAMED_MAX));
        let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };

        let (topic, problem) = topic_of(problem);
        findings.add(&format!("{topic} workers"), None, format!("{}{more}: {problem}", named.join(", ")), fix);
    }
}

fn topic_of(problem: &str) -> (&str, &str) {
    problem.split_once(": ").filter(|(topic, _)| ["chips", "jobs"].contains(topic)).unwrap_or(("isolation", problem))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workers_with_the_same_warning_share_a_row() {
        let notes =
            ["each run has a user id", "warning: calls are not filtered; to fix: filter them"].map(String::from);
        let mut findings = Findings(Vec::new());
        report_workers(&mut findings, ["a", "b", "c", "d", "e", "f", "g"].into_iter().map(|name| (name, &notes[..])));

        let rows: Vec<_> = findings.0.iter().map(|row| [&*row.check, row.verdict, &*row.facts, &*row.mend]).collect();
        let facts = "a, b, c, d, e and 2 more: calls are not filtered";
        assert_eq!(rows, [["isolation workers", "warn", facts, "filter them"]]);
    }
}
