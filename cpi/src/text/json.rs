//! Builds the tree of a JSON text. `serde_json` checks the syntax and decodes strings, but reports no positions of values.

use super::tree::DEPTH_MAX;
use super::{Content, Entry, Node, Position, SyntaxError};

pub(super) fn parse(text: &str) -> Result<Vec<Node>, SyntaxError> {
    if text.trim().is_empty() {
        return Ok(Vec::new());
    }
    serde_json::from_str::<serde::de::IgnoredAny>(text).map_err(|error| SyntaxError {
        at: Position { line: error.line() as u64, column: error.column() as u64 },
        message: format!("invalid JSON: {}", explain(&error)),
    })?;
    Ok(vec![Cursor { rest: text, at: Position { line: 1, column: 1 } }.node(0)?])
}

fn explain(error: &serde_json::Error) -> &'static str {
    let message = error.to_string();
    let causes = [
        ("EOF", "the text ends before a bracket or quote is closed"),
        ("trailing characters", "there is more text after the closing bracket"),
        ("key must be", "a name in double quotes must follow here; JSON has no comments and no trailing commas"),
        ("expected `:`", "a colon is missing after the name"),
        ("expected `,`", "a comma or a closing bracket is missing before this place"),
        ("control character", "a closing quote is missing, or a string has a line break or tab: write \\n or \\t"),
        ("escape", "a backslash in a string must be written as \\\\"),
        ("number", "a number has a wrong form: put it in double quotes"),
    ];
    let known = causes.iter().find(|(words, _)| message.contains(words));
    known.map_or(
        "a value must follow here; text needs double quotes, and JSON has no comments and no trailing commas",
        |(_, cause)| cause,
    )
}

/// A position in a text that is known to be valid JSON.
struct Cursor<'a> {
    rest: &'a str,
    at: Position,
}

impl<'a> Cursor<'a> {
    fn take(&mut self, bytes: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(bytes);
        for c in taken.chars() {
            let Position { line, column } = self.at;
            self.at =
                if c == '\n' { Position { line: line + 1, column: 1 } } else { Position { line, column: column + 1 } };
        }
        self.rest = rest;
        taken
    }

    fn skip_separators(&mut self) {
        let next = self.rest.trim_start_matches([' ', '\t', '\r', '\n', ',', ':']);
        self.take(self.rest.len() - next.len());
    }

    /// Moves to the next item of a list or map. Returns false after the closing bracket.
    fn has_item(&mut self) -> bool {
        self.skip_separators();
        let is_end = self.rest.starts_with([']', '}']);
        self.take(usize::from(is_end));
        !is_end
    }

    fn string(&mut self) -> Result<String, SyntaxError> {
        let mut strings = serde_json::Deserializer::from_str(self.rest).into_iter::<String>();
        let message = || "invalid JSON: a \\u escape names no character".to_owned();
        let text =
            strings.next().and_then(Result::ok).ok_or_else(|| SyntaxError { at: self.at, message: message() })?;
        self.take(strings.byte_offset());
        Ok(text)
    }

    fn node(&mut self, depth: usize) -> Result<Node, SyntaxError> {
        self.skip_separators();
        let at = self.at;
        let content = match self.rest.as_bytes().first() {
            _ if depth > DEPTH_MAX => {
                return Err(SyntaxError {
                    at,
                    message: format!("values are nested more than {DEPTH_MAX} levels deep"),
                });
            }
            Some(b'[') => {
                self.take(1);
                let mut items = Vec::new();
                while self.has_item() {
                    items.push(self.node(depth + 1)?);
                }
                Content::List(items)
            }
            Some(b'{') => {
                self.take(1);
                let mut entries = Vec::new();
                while self.has_item() {
                    entries.push(Entry { at: self.at, key: self.string()?, value: self.node(depth + 1)? });
                }
                Content::Map(entries)
            }
            Some(b'"') => Content::Scalar { text: self.string()?, is_plain: false },
            _ => {
                let end = self.rest.find([' ', '\t', '\r', '\n', ',', ']', '}']).unwrap_or(self.rest.len());
                Content::Scalar { text: self.take(end).to_owned(), is_plain: true }
            }
        };
        Ok(Node { at, content })
    }
}
