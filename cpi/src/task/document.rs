//! Parses a task document as people write it.
//!
//! The text becomes a tree with positions ([`crate::text`]). A reader checks the tree against the table of fields,
//! expands the short forms and produces canonical JSON, from which the [`TaskDocument`] is deserialised.

mod advice;
mod fields;
mod files;
mod places;
mod reader;
mod script;
mod short;

pub use places::Places;
pub use script::{script_command, script_of};

use super::job::JobOptions;
use super::{TaskDocument, TaskSpec};
use crate::text::{self, Position, SyntaxError};

/// The syntax of a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// YAML, which includes JSON.
    Yaml,
    /// JSON.
    Json,
}

impl Format {
    /// Chooses by file name: JSON for `.json`, otherwise YAML.
    pub fn of_file(name: &str) -> Self {
        if name.to_ascii_lowercase().ends_with(".json") { Self::Json } else { Self::Yaml }
    }
}

/// Maximum size of a document, in bytes. File contents are transferred as artifacts, never in the document.
pub const DOCUMENT_BYTES_MAX: usize = 128 << 10;

const START: Position = Position { line: 1, column: 1 };

/// Why a document could not be parsed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TaskDocumentError {
    /// Longer than [`DOCUMENT_BYTES_MAX`].
    #[error("the document is {bytes} bytes long; the limit is {DOCUMENT_BYTES_MAX} (pass file contents as `inputs`)")]
    TooLarge {
        /// Size of the document.
        bytes: usize,
    },
    /// In an unknown encoding.
    #[error("the document has invalid UTF-8 at byte {offset}: save it as UTF-8")]
    NotText {
        /// Offset of the first invalid byte.
        offset: usize,
    },
    /// A field that the schema does not have.
    #[error("line {line}: there is no field `{field}` here{}", advice::for_unknown(.field, .nearest.as_deref()))]
    UnknownField {
        /// The field as written, at most 64 characters.
        field: String,
        /// The field that was probably meant.
        nearest: Option<String>,
        /// Line, from 1.
        line: u64,
        /// Column, from 1.
        column: u64,
    },
    /// A value of the wrong type, for example a string instead of a list.
    #[error("line {line}: {}", advice::for_wrong_kind(.field, .example))]
    WrongKind {
        /// The field.
        field: String,
        /// An example of a valid value.
        example: String,
        /// Line, from 1.
        line: u64,
        /// Column, from 1.
        column: u64,
    },
    /// Anything else: syntax, a missing field, a wrong value.
    #[error("line {line}: {message}")]
    Malformed {
        /// What is wrong, at most 400 characters. If it is about a field, it begins with that field in backquotes.
        message: String,
        /// Line, from 1; 0 if unknown.
        line: u64,
        /// Column, from 1.
        column: u64,
    },
}

impl TaskDocumentError {
    /// The name of the field that the error is about, if any.
    pub fn field(&self) -> Option<&str> {
        match self {
            Self::UnknownField { field, .. } | Self::WrongKind { field, .. } => Some(field),
            Self::Malformed { message, .. } => Some(message.strip_prefix('`')?.split_once('`')?.0),
            Self::TooLarge { .. } | Self::NotText { .. } => None,
        }
    }

    fn at(Position { line, column }: Position, message: &str) -> Self {
        Self::Malformed { message: printable(message, 400), line, column }
    }

    /// Adds a hint if the error's line has full-width punctuation, which is then the likely cause.
    fn with_hint(self, text: &str) -> Self {
        let (Self::UnknownField { line, column, .. }
        | Self::WrongKind { line, column, .. }
        | Self::Malformed { line, column, .. }) = self
        else {
            return self;
        };
        let Some(hint) = text::full_width_hint(text, line) else { return self };
        let message = self.to_string();
        let message = message.split_once(": ").map_or("", |(_, message)| message);
        Self::at(Position { line, column }, &format!("{}; {hint}", printable(message, 300)))
    }
}

impl From<SyntaxError> for TaskDocumentError {
    fn from(error: SyntaxError) -> Self {
        Self::at(error.at, &error.message)
    }
}

/// Shortens the author's text for a message, and keeps its control characters from reaching a terminal.
fn printable(text: &str, chars_max: usize) -> String {
    text.chars().map(|c| if c.is_control() { char::REPLACEMENT_CHARACTER } else { c }).take(chars_max).collect()
}

/// A parsed document, with the source positions and warnings needed for diagnostics.
#[derive(Debug, Clone)]
pub struct ParsedTask {
    /// The document.
    pub document: TaskDocument,
    /// Where its fields were written.
    pub places: Places,
    /// Warnings about content that is valid but probably unintended. Each begins with its line.
    pub warnings: Vec<String>,
}

impl ParsedTask {
    /// Parses a task document.
    ///
    /// # Errors
    /// [`TaskDocumentError`] with the line number. Call [`super::validate_task`] afterwards to check the values.
    pub fn parse(bytes: &[u8], format: Format) -> Result<Self, TaskDocumentError> {
        Self::parse_with_block(bytes, format, None).map(|(parsed, _)| parsed)
    }

    /// Like [`Self::parse`], for a document that may have the top-level field `block` too. Returns its value unread.
    pub fn parse_with_block(
        bytes: &[u8],
        format: Format,
        block: Option<&str>,
    ) -> Result<(Self, Option<text::Node>), TaskDocumentError> {
        if bytes.len() > DOCUMENT_BYTES_MAX {
            return Err(TaskDocumentError::TooLarge { bytes: bytes.len() });
        }
        let text = text::decode(bytes).map_err(|error| TaskDocumentError::NotText { offset: error.offset })?;
        let mut documents = match format {
            Format::Yaml => text::parse_yaml(&text),
            Format::Json => text::parse_json(&text),
        }?;
        let root = match &mut documents.roots[..] {
            [root] => root,
            [] => return Err(TaskDocumentError::at(START, "the document is empty; a task needs `name` and `run`")),
            [_, second, ..] => {
                return Err(TaskDocumentError::at(second.at, "a second document begins here; a file holds one task"));
            }
        };
        let value = block.and_then(|block| root.get(block)).cloned();
        if let text::Content::Map(entries) = &mut root.content {
            entries.retain(|entry| Some(entry.key.as_str()) != block);
        }
        let mut reader = reader::Reader { places: Places::default(), warnings: documents.warnings };
        let canonical = reader.task(root).map_err(|error| error.with_hint(&text))?;
        let mut document: TaskDocument =
            serde_json::from_value(canonical).map_err(|error| TaskDocumentError::at(root.at, &error.to_string()))?;
        document.fill_defaults();
        Ok((Self { document, places: reader.places, warnings: reader.warnings }, value))
    }
}

/// Parses a task document.
///
/// # Errors
/// [`TaskDocumentError`] with the line number. Call [`super::validate_task`] afterwards to check the values.
pub fn parse_task(bytes: &[u8], format: Format) -> Result<TaskDocument, TaskDocumentError> {
    ParsedTask::parse(bytes, format).map(|parsed| parsed.document)
}

/// Like [`parse_task`], for a task without job options.
///
/// # Errors
/// [`TaskDocumentError`] with the line number. Call [`super::validate`] afterwards to check the values.
pub fn parse_document(bytes: &[u8], format: Format) -> Result<TaskSpec, TaskDocumentError> {
    let TaskDocument { spec, job } = parse_task(bytes, format)?;
    if job != JobOptions::default() {
        let message =
            "the task has job options, such as secrets, an array or URLs, which this program does not support";
        return Err(TaskDocumentError::at(START, message));
    }
    Ok(spec)
}
