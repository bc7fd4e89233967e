//! A YAML or JSON document as a tree. Scalars keep their text as typed, so `3.10` and `no` stay what they are.

use super::lookalike::{full_width_hint, has_misread_space, is_odd_space, with_plain_spaces};
use super::{json, yaml};

/// Maximum nesting depth.
pub(super) const DEPTH_MAX: usize = 32;

/// A place in a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// Line, from 1.
    pub line: u64,
    /// Column, from 1.
    pub column: u64,
}

/// A value and where it begins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    /// Its position.
    pub at: Position,
    /// The value.
    pub content: Content,
}

/// The value of a [`Node`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    /// A string, number, boolean or null.
    Scalar {
        /// The text, with escapes resolved.
        text: String,
        /// Whether it is written without quotes.
        is_plain: bool,
    },
    /// A list.
    List(Vec<Node>),
    /// A map, in document order. Only JSON can repeat a key.
    Map(Vec<Entry>),
}

/// An entry of a map.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The key.
    pub key: String,
    /// The position of the key.
    pub at: Position,
    /// The value.
    pub value: Node,
}

impl Node {
    /// Whether the value is missing or `null`.
    pub fn is_null(&self) -> bool {
        matches!(&self.content, Content::Scalar { text, is_plain: true }
            if matches!(text.as_str(), "" | "~" | "null" | "Null" | "NULL"))
    }

    /// The text of a scalar other than null.
    pub fn text(&self) -> Option<&str> {
        match &self.content {
            Content::Scalar { text, .. } if !self.is_null() => Some(text),
            _ => None,
        }
    }

    /// The items of a list; empty for anything else.
    pub fn items(&self) -> &[Node] {
        if let Content::List(items) = &self.content { items } else { &[] }
    }

    /// The entries of a map; empty for anything else.
    pub fn entries(&self) -> &[Entry] {
        if let Content::Map(entries) = &self.content { entries } else { &[] }
    }

    /// The value of a key, unless it is null.
    pub fn get(&self, key: &str) -> Option<&Node> {
        self.entries().iter().rfind(|entry| entry.key == key).map(|entry| &entry.value).filter(|value| !value.is_null())
    }
}

/// The documents of a text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Documents {
    /// The documents that are not empty.
    pub roots: Vec<Node>,
    /// Warnings about the corrections that were needed to parse them.
    pub warnings: Vec<String>,
}

/// Why a text is not YAML or JSON.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {}: {message}", .at.line)]
pub struct SyntaxError {
    /// Where.
    pub at: Position,
    /// What is wrong, and what to write.
    pub message: String,
}

/// Parses YAML, which includes JSON. Aliases and merge keys are expanded, within a limit.
///
/// # Errors
/// The syntax is wrong, or a limit is exceeded.
pub fn parse_yaml(text: &str) -> Result<Documents, SyntaxError> {
    match text.trim_start().starts_with('{').then(|| json::parse(text)) {
        Some(Ok(roots)) => Ok(Documents { roots, warnings: Vec::new() }),
        _ => parse_with(yaml::parse, text),
    }
}

/// Parses JSON.
///
/// # Errors
/// The syntax is wrong, or it is nested too deeply.
pub fn parse_json(text: &str) -> Result<Documents, SyntaxError> {
    parse_with(json::parse, text)
}

fn parse_with(parse: fn(&str) -> Result<Vec<Node>, SyntaxError>, text: &str) -> Result<Documents, SyntaxError> {
    let mut result = parse(text);
    let mut warnings = Vec::new();
    if let Some(first) = text.lines().position(|line| line.contains(is_odd_space))
        && result.as_ref().ok().is_none_or(|roots| roots.iter().any(has_misread_space))
    {
        result = parse(&with_plain_spaces(text));
        warnings.push(format!("line {}: non-breaking or invisible spaces were read as ordinary ones", first + 1));
    }
    let roots = result.map_err(|error| {
        // A parser notices a missing colon or bracket only on one of the next lines.
        let mut lines = error.at.line.saturating_sub(2)..=error.at.line;
        match lines.find_map(|line| Some((line, full_width_hint(text, line)?))) {
            Some((line, hint)) if line == error.at.line => {
                SyntaxError { message: format!("{}; {hint}", error.message), ..error }
            }
            Some((line, hint)) => SyntaxError {
                at: Position { line, column: 1 },
                message: format!("{hint} (line {}: {})", error.at.line, error.message),
            },
            None => error,
        }
    })?;
    Ok(Documents { roots, warnings })
}
