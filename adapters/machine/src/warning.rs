//! Something that this machine cannot enforce or provide, and how to get it.

use serde::{Deserialize, Serialize};

/// A problem with its remedy. It is reported as a health note in its `Display` form, which `causeway doctor` parses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Warning {
    /// What is missing, and the consequence.
    pub problem: String,
    /// What the operator can do.
    pub fix: String,
}

impl Warning {
    pub fn new(problem: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { problem: problem.into(), fix: fix.into() }
    }
}

impl std::fmt::Display for Warning {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "warning: {}; to fix: {}", self.problem, self.fix)
    }
}
