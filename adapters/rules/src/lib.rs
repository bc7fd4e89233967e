//! Declarative conversion between the standard model and a platform's own fields.
//!
//! A rule file applies to one backend kind, platform version and set of pools. Its sections are named by direction
//! (`south` to the platform, `north` from it) and subject (`submit`, `state`, `server`). Each field of a section has a
//! source, a transformation (a CEL expression, which always terminates, or a lookup table) and a destination.
//!
//! An unmapped source field is an error that names the rule to add, so nothing is dropped silently. A `north` section
//! may ignore all unmapped fields with `*` and a reason. Each section has input/output examples that are verified on
//! every load; a file whose examples fail is not used.

mod convert;
mod error;
mod expression;
mod file;
mod library;
mod path;
mod value;

pub use convert::{Explanation, FILE_BYTES_MAX, Rules, Step};
pub use error::{ConvertError, Direction, LoadRulesError};
pub use expression::Expression;
pub use library::{RuleLibrary, RuleProblem};

#[cfg(test)]
mod tests;
