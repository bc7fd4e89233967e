//! Request and response types for reading and validating task documents.

use cpi::task::job::TaskDocument;
use cpi::task::{FieldError, Places, TaskDocumentError};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa::openapi::schema::{ObjectBuilder, OneOfBuilder, Type};
use utoipa::openapi::{Ref, RefOr, Schema};

fn task_spec() -> RefOr<Schema> {
    Ref::from_schema_name("TaskSpec").into()
}

fn optional_task_spec() -> RefOr<Schema> {
    Schema::from(OneOfBuilder::new().item(task_spec()).item(ObjectBuilder::new().schema_type(Type::Null)).build())
        .into()
}

/// The document of a submitted task. Defaults are filled in, and comments are not stored.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct DocumentView {
    /// The document. Submit it to run the task again.
    #[schema(schema_with = task_spec)]
    pub document: TaskDocument,
    /// The same as YAML.
    pub yaml: String,
    /// The SHA-256 that the upload of an input file has stated, by the file's list name.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub stated_sha256: std::collections::BTreeMap<String, String>,
    /// The address of each input that another task returned, as `task:ID/OUTPUT`, by the input's path.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub task_inputs: std::collections::BTreeMap<String, String>,
    /// The ids of the tasks that it waited for or resumed, and of those that wrote its datasets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parents: Vec<String>,
}

/// A task document to validate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DocumentText {
    /// YAML or JSON.
    pub text: String,
}

/// The result of validating a task document.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Validation {
    /// Whether there are no errors.
    pub valid: bool,
    /// The first error if the text cannot be parsed, otherwise every invalid field.
    pub errors: Vec<DocumentError>,
    /// The document, if the text can be parsed.
    #[schema(schema_with = optional_task_spec)]
    pub document: Option<TaskDocument>,
    /// The same as YAML.
    pub yaml: Option<String>,
}

/// An error in a task document.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DocumentError {
    /// The field, as in `resources.chips.model`. Empty if the error is not about one field.
    pub field: String,
    /// What is wrong and what was expected.
    pub message: String,
    /// Line, from 1. Absent if the field is not in the text.
    pub line: Option<u64>,
    /// Column, from 1.
    pub column: Option<u64>,
    /// The most similar valid name or value.
    pub nearest: Option<String>,
}

impl DocumentError {
    /// A validation error, with the name and position that its field has in the text.
    pub fn located(error: FieldError, places: &Places) -> Self {
        let (field, at) = places.locate(&error.field);
        Self { field, line: at.map(|at| at.line), column: at.map(|at| at.column), ..error.into() }
    }
}

impl From<FieldError> for DocumentError {
    fn from(FieldError { field, message, nearest }: FieldError) -> Self {
        Self { field, message, line: None, column: None, nearest }
    }
}

impl From<TaskDocumentError> for DocumentError {
    fn from(error: TaskDocumentError) -> Self {
        let message = error.to_string();
        let field = error.field().unwrap_or_default().to_owned();
        let (nearest, line, column) = match error {
            TaskDocumentError::UnknownField { nearest, line, column, .. } => (nearest, line, column),
            TaskDocumentError::WrongKind { line, column, .. } | TaskDocumentError::Malformed { line, column, .. } => {
                (None, line, column)
            }
            TaskDocumentError::TooLarge { .. } | TaskDocumentError::NotText { .. } => (None, 0, 0),
        };
        let is_placed = line > 0;
        Self { field, message, line: is_placed.then_some(line), column: is_placed.then_some(column), nearest }
    }
}
