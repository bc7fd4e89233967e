//! Collects problems and notes, and counts those that repeat instead of listing them.

use crate::columns::Column;
use crate::{PROBLEMS_MAX, Problem};
use std::collections::BTreeMap;

/// Problems and notes that differ only in their values are listed this often.
const EXAMPLES_MAX: usize = 8;
/// As many as a region can have pools.
const CONVERSIONS_MAX: usize = 1_000;

struct Entry {
    place: String,
    message: String,
    /// How many more there are.
    repeats: usize,
}

struct List {
    entries: Vec<Entry>,
    /// The entries of each column and wording.
    kinds: BTreeMap<(Option<Column>, String), Vec<usize>>,
    examples_max: usize,
    entries_max: usize,
}

/// A message without its numbers and quoted values.
fn wording(message: &str) -> String {
    let unquoted = message.replace("\\\\", "").replace("\\\"", "");
    unquoted.split('"').step_by(2).flat_map(str::chars).filter(|c| !c.is_ascii_digit() && *c != '.').collect()
}

impl List {
    fn new(examples_max: usize, entries_max: usize) -> Self {
        Self { entries: Vec::new(), kinds: BTreeMap::new(), examples_max, entries_max }
    }

    fn push(&mut self, column: Option<Column>, place: String, message: String) {
        let key = (column, wording(&message));
        let kind = self.kinds.get(&key).map_or(&[][..], Vec::as_slice);
        let same = kind.iter().find(|index| self.entries[**index].message == message);
        let is_full = kind.len() >= self.examples_max || self.entries.len() >= self.entries_max;
        if let Some(index) = same.or(kind.last().filter(|_| is_full)) {
            self.entries[*index].repeats += 1;
        } else if !is_full {
            self.kinds.entry(key).or_default().push(self.entries.len());
            self.entries.push(Entry { place, message, repeats: 0 });
        }
    }

    fn finish(self) -> impl Iterator<Item = Problem> {
        self.entries.into_iter().map(|Entry { place, message, repeats }| match repeats {
            0 => Problem { place, message },
            _ => Problem { place, message: format!("{message} (and {repeats} more like it)") },
        })
    }
}

pub(crate) struct Findings {
    problems: List,
    notes: List,
    conversions: List,
    /// The problems of a form, each of which marks a field.
    fields: Option<Vec<Problem>>,
    /// The number of problems, with those that are not listed.
    pub(crate) refusals: usize,
}

impl Findings {
    pub(crate) fn new(is_form: bool) -> Self {
        Self {
            problems: List::new(EXAMPLES_MAX, PROBLEMS_MAX),
            notes: List::new(PROBLEMS_MAX, 2 * PROBLEMS_MAX),
            conversions: List::new(CONVERSIONS_MAX, CONVERSIONS_MAX),
            fields: is_form.then(Vec::new),
            refusals: 0,
        }
    }

    pub(crate) fn refuse(&mut self, column: Option<Column>, place: String, message: String) {
        self.refusals += 1;
        let Some(fields) = &mut self.fields else { return self.problems.push(column, place, message) };
        // Every row of a form repeats the pool's fields.
        let problem = Problem { place, message };
        if fields.len() < PROBLEMS_MAX && !fields.contains(&problem) {
            fields.push(problem);
        }
    }

    /// Notes what was skipped or assumed. `place` may be empty.
    pub(crate) fn note(&mut self, place: String, message: String) {
        self.notes.push(None, place, message);
    }

    pub(crate) fn converted(&mut self, column: Column, place: String, message: String) {
        self.conversions.push(Some(column), place, message);
    }

    /// The notes, or else the problems.
    pub(crate) fn finish(self) -> Result<Vec<String>, Vec<Problem>> {
        if self.refusals > 0 {
            return Err(self.fields.unwrap_or_else(|| self.problems.finish().collect()));
        }
        let line = |Problem { place, message }| if place.is_empty() { message } else { format!("{place}: {message}") };
        Ok(self.notes.finish().chain(self.conversions.finish()).map(line).collect())
    }
}
