//! Identifiers, the dictionary and task documents, tested through the public API.

#![allow(clippy::unwrap_used, reason = "a failed unwrap in a test reports its line")]

mod chip_names;
mod common;
mod forgiving_documents;
mod golden_identifiers;
mod identifier_errors;
mod identifier_properties;
mod path_variables;
mod published_grammar;
mod release_one;
mod release_two;
mod task_documents;
