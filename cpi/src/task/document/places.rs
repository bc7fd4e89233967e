//! Maps the fields of the canonical form back to where, and under which names, the author wrote them.

use crate::text::Position;
use std::collections::BTreeMap;

/// Where the fields of a document were written.
#[derive(Debug, Clone, Default)]
pub struct Places {
    /// By written path: the position, and whether the value is a scalar, which has no fields of its own.
    positions: BTreeMap<String, (Position, bool)>,
    /// Canonical paths that differ from the written ones.
    renames: Vec<(String, String)>,
}

impl Places {
    pub(super) fn record(&mut self, path: &str, at: Position, is_scalar: bool) {
        self.positions.insert(path.to_owned(), (at, is_scalar));
    }

    pub(super) fn rename(&mut self, canonical: String, written: String) {
        self.renames.push((canonical, written));
    }

    /// For the `field` of a [`FieldError`](crate::task::FieldError): its name as written, and its position, or that of
    /// the nearest enclosing field.
    pub fn locate(&self, field: &str) -> (String, Option<Position>) {
        let renamed = self.renames.iter().find_map(|(canonical, written)| {
            let rest = field.strip_prefix(canonical.as_str())?;
            (rest.is_empty() || rest.starts_with(['.', '['])).then(|| format!("{written}{rest}"))
        });
        let field = renamed.unwrap_or_else(|| field.to_owned());
        let mut ends = std::iter::once(field.len()).chain(field.rmatch_indices(['.', '[']).map(|(end, _)| end));
        match ends.find_map(|end| Some((end, self.positions.get(&field[..end])?))) {
            Some((end, (at, true))) => (field[..end].to_owned(), Some(*at)),
            Some((_, (at, false))) => (field.clone(), Some(*at)),
            None => (field.clone(), None),
        }
    }
}
