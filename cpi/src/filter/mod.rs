//! The filter language that search, watch, placement and policy share. It covers identifier fields, measures and pool
//! status.
//!
//! `filter.pest` is the published grammar and `docs/reference/filters.md` the reference. Size limits are enforced at parse time,
//! so evaluation takes bounded time. A filter can also report which clauses failed and derive index hints.

mod ast;
mod condition;
mod error;
mod field;
mod hints;
mod parse;
mod source;

pub use condition::{Condition, Literal};
pub use error::FilterError;
pub use field::{FieldKind, FilterField, NumberKind};
pub use hints::Hint;
pub use parse::{FILTER_BYTES_MAX, FILTER_CLAUSES_MAX, FILTER_DEPTH_MAX, FILTER_LIST_MAX};
pub use source::{FieldSource, IdentifierSource, StatusSource, Value};

use ast::Node;
use std::fmt;
use std::str::FromStr;

/// The grammar, as published.
pub const GRAMMAR: &str = include_str!("filter.pest");

/// A parsed and validated filter. `Display` prints the original text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Filter {
    text: String,
    /// The operands of the outermost `and`, with their source text.
    parts: Vec<Part>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Part {
    text: String,
    node: Node,
}

impl Filter {
    /// Parses and validates a filter.
    ///
    /// # Errors
    /// [`FilterError`] with the offset, what was expected, and the nearest name for an unknown field.
    pub fn parse(text: &str) -> Result<Self, FilterError> {
        let (nodes, texts) = parse::parse(text)?;
        let parts = nodes.into_iter().zip(texts).map(|(node, text)| Part { text, node }).collect();
        Ok(Self { text: text.to_owned(), parts })
    }

    /// The original text.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Whether `source` satisfies the filter.
    pub fn matches(&self, source: &(impl FieldSource + ?Sized)) -> bool {
        self.parts.iter().all(|part| part.node.matches(source))
    }

    /// The source text of each operand of the outermost `and`.
    pub fn clauses(&self) -> impl ExactSizeIterator<Item = &str> {
        self.parts.iter().map(|part| part.text.as_str())
    }

    /// Indices of the clauses that `source` fails; empty if it matches.
    pub fn refusing<'s>(&'s self, source: &'s (impl FieldSource + ?Sized)) -> impl Iterator<Item = usize> + 's {
        self.parts.iter().enumerate().filter(|(_, part)| !part.node.matches(source)).map(|(index, _)| index)
    }

    /// Constraints that every match satisfies, for indexes.
    pub fn hints(&self) -> Vec<Hint> {
        self.parts.iter().flat_map(|part| hints::hints(&part.node)).collect()
    }

    /// The filter in negation normal form.
    pub fn condition(&self) -> Condition<'_> {
        Condition::All(self.parts.iter().map(|part| Condition::new(&part.node, false)).collect())
    }

    /// Whether any clause uses a pool status field, which an identifier alone cannot supply.
    pub fn needs_status(&self) -> bool {
        let mut needs = false;
        for part in &self.parts {
            part.node.fields(&mut |field| needs |= field.is_status());
        }
        needs
    }
}

impl fmt::Display for Filter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl FromStr for Filter {
    type Err = FilterError;
    fn from_str(text: &str) -> Result<Self, FilterError> {
        Self::parse(text)
    }
}

#[cfg(test)]
mod tests;
