//! Warns of isolation, limits and networks that a machine cannot provide to runs.
//!
//! An adapter reports each as a note of the form `warning: PROBLEM; to fix: REMEDY`. A problem with accelerators begins
//! with `chips: `.

use super::Findings;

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
        let (topic, problem) = problem.strip_prefix("chips: ").map_or(("isolation", problem), |rest| ("chips", rest));
        findings.add(&format!("{topic} {adapter}"), None, problem, fix);
    }
}
