//! The owner of a task or operation, as it is stored in the record's `principal` field.

use super::DEFAULT_PROJECT;
use consensus_core::admission::{join_owner, split_owner};
use std::fmt;

/// A user and a project. The stored form is `USER/PROJECT`, or `USER` in the default project, so that the owner is written
/// and replicated atomically with the record, and older records belong to the default project.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Owner<'a> {
    /// The user's name in its region.
    pub user: &'a str,
    /// The project's name in that region.
    pub project: &'a str,
}

impl<'a> Owner<'a> {
    /// Reads the stored form.
    pub fn parse(stored: &'a str) -> Self {
        let (user, project) = split_owner(stored);
        Self { user, project }
    }
}

impl fmt::Display for Owner<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&join_owner(self.user, self.project))
    }
}

/// The project of a record from a node that has none.
pub(crate) fn default_project() -> String {
    DEFAULT_PROJECT.to_owned()
}
