//! Parses a task document, with limits on size and depth. Unknown fields are rejected with their line and the most
//! similar name.

use super::TaskSpec;
use super::wrong_kind::{Place, kind_of};
use serde_saphyr::{DuplicateKeyPolicy, Error as YamlError};

/// The syntax of a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// YAML, one document; no anchors, aliases or merge keys.
    Yaml,
    /// JSON.
    Json,
}

impl Format {
    /// Chooses by file name: JSON for `.json`, otherwise YAML, whose parser also accepts JSON.
    pub fn of_file(name: &str) -> Self {
        if name.to_ascii_lowercase().ends_with(".json") { Self::Json } else { Self::Yaml }
    }
}

/// Maximum size of a document, in bytes. File contents are transferred as artifacts, never in the document.
pub const DOCUMENT_BYTES_MAX: usize = 128 << 10;
/// Maximum nesting depth. The schema itself needs 5.
const DEPTH_MAX: usize = 16;
/// Maximum number of YAML nodes: enough for 1,000 inputs of five fields each, with headroom.
const NODES_MAX: usize = 20_000;

/// Why a document could not be parsed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TaskDocumentError {
    /// Longer than [`DOCUMENT_BYTES_MAX`].
    #[error("the document is {bytes} bytes long; the limit is {DOCUMENT_BYTES_MAX} (pass file contents as `inputs`)")]
    TooLarge {
        /// Size of the document.
        bytes: usize,
    },
    /// Not UTF-8.
    #[error("the document has invalid UTF-8 at byte {offset}")]
    NotText {
        /// Offset of the first invalid byte.
        offset: usize,
    },
    /// A field that the schema does not have.
    #[error("line {line}: there is no field `{field}` here{}", did_you_mean(.nearest))]
    UnknownField {
        /// The field as written, at most 64 characters.
        field: String,
        /// The most similar valid field name.
        nearest: Option<String>,
        /// Line, from 1.
        line: u64,
        /// Column, from 1.
        column: u64,
    },
    /// A value of the wrong type, for example a string instead of a list.
    #[error("line {line}: `{field}` expects {}, as in `{field}: {example}`", kind_of(.example))]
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
        /// What is wrong, at most 400 characters.
        message: String,
        /// Line, from 1; 0 if unknown.
        line: u64,
        /// Column, from 1.
        column: u64,
    },
}

fn did_you_mean(nearest: &Option<String>) -> String {
    nearest.as_ref().map(|nearest| format!("; did you mean `{nearest}`?")).unwrap_or_default()
}

/// The known name most similar to `name`, if it is close enough to be a typo.
fn nearest<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Option<String> {
    known
        .into_iter()
        .map(|known| (strsim::damerau_levenshtein(name, known), known))
        .min()
        .filter(|(distance, known)| *distance <= 3 && *distance < known.len())
        .map(|(_, known)| known.to_owned())
}

fn cut(text: &str, chars_max: usize) -> String {
    text.chars().take(chars_max).collect()
}

/// Parses a task document.
///
/// # Errors
/// [`TaskDocumentError`] with the line number. Call [`super::validate`] afterwards to check the values.
pub fn parse_document(bytes: &[u8], format: Format) -> Result<TaskSpec, TaskDocumentError> {
    if bytes.len() > DOCUMENT_BYTES_MAX {
        return Err(TaskDocumentError::TooLarge { bytes: bytes.len() });
    }
    let text = std::str::from_utf8(bytes).map_err(|e| TaskDocumentError::NotText { offset: e.valid_up_to() })?;
    match format {
        Format::Yaml => parse_yaml(text),
        Format::Json => serde_json::from_str(text).map_err(|error| {
            // The YAML parser also accepts JSON, and its errors let us identify the field.
            let yaml_error = if error.is_data() { parse_yaml(text).err() } else { None };
            yaml_error
                .filter(|error| matches!(error, TaskDocumentError::WrongKind { .. }))
                .unwrap_or_else(|| json_error(&error))
        }),
    }
}

/// Parses a task document with its job options.
///
/// # Errors
/// [`TaskDocumentError`] with the line number. Call [`super::validate_task`] afterwards to check the values.
pub fn parse_task(bytes: &[u8], format: Format) -> Result<super::TaskDocument, TaskDocumentError> {
    parse_document(bytes, format).map(Into::into).or_else(|error| serde_json::from_slice(bytes).map_err(|_| error))
}

fn parse_yaml(text: &str) -> Result<TaskSpec, TaskDocumentError> {
    let budget = serde_saphyr::budget! {
        max_reader_input_bytes: Some(DOCUMENT_BYTES_MAX),
        flow_nesting_limit: DEPTH_MAX,
        max_depth: DEPTH_MAX,
        max_events: NODES_MAX * 2,
        max_nodes: NODES_MAX,
        max_aliases: 0,
        max_anchors: 0,
        max_merge_keys: 0,
        max_documents: 1,
        max_inclusion_depth: 0,
        max_total_scalar_bytes: DOCUMENT_BYTES_MAX,
    };
    let options = serde_saphyr::options! {
        budget: budget,
        duplicate_keys: DuplicateKeyPolicy::Error,
        with_snippet: false,
    };
    serde_saphyr::from_str_with_options(text, options).map_err(|error| yaml_error(&error, text))
}

fn yaml_error(error: &YamlError, text: &str) -> TaskDocumentError {
    let (line, column) = error.location().map_or((0, 0), |at| (at.line(), at.column()));
    let place = Place::new(text, line, column);
    let error = error.without_snippet();
    // Some errors point at the value, others at the field name.
    let field = match error {
        YamlError::SerdeUnknownField { field, expected, .. } => {
            let nearest = nearest(field, expected.iter().copied());
            return TaskDocumentError::UnknownField { field: cut(field, 64), nearest, line, column };
        }
        YamlError::Unexpected { .. } | YamlError::NullIntoString { .. } | YamlError::InvalidScalar { .. } => {
            let field = place.field_of_value();
            if let Some((field, example)) = field.and_then(|field| Some((field, place.example(field)?))) {
                return TaskDocumentError::WrongKind { field: field.to_owned(), example, line, column };
            }
            field
        }
        YamlError::Message { .. } => place.field_of_value(),
        YamlError::SerdeInvalidType { .. }
        | YamlError::SerdeInvalidValue { .. }
        | YamlError::SerdeUnknownVariant { .. } => place.field_of_name().or_else(|| place.field_of_value()),
        _ => None,
    };
    let message = error.to_string();
    // Our message already starts with the line number.
    let message = message.strip_suffix(&format!(" at line {line}, column {column}")).unwrap_or(&message);
    // Drop the parser's advice on its own options, which is useless to the document's author.
    let message = message.split_once(", set DuplicateKeyPolicy").map_or(message, |(message, _)| message);
    let message = field.map_or_else(|| message.to_owned(), |field| format!("`{field}`: {message}"));
    TaskDocumentError::Malformed { message: cut(&message, 400), line, column }
}

fn json_error(error: &serde_json::Error) -> TaskDocumentError {
    let (line, column) = (error.line() as u64, error.column() as u64);
    let full = error.to_string();
    let message = full.strip_suffix(&format!(" at line {line} column {column}")).unwrap_or(&full);
    let mut quoted = message.split('`').skip(1).step_by(2);
    if let Some(field) = quoted.next().filter(|_| message.starts_with("unknown field `")) {
        let nearest = nearest(field, quoted);
        return TaskDocumentError::UnknownField { field: cut(field, 64), nearest, line, column };
    }
    TaskDocumentError::Malformed { message: cut(message, 400), line, column }
}
