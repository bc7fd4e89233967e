//! Applies [`crate::places`] to tasks: `inherit` finds what binds a task, `confine` turns that and the project's policy
//! into its providers and custodians, `origin` checks this region itself, `policy` shows the effects of a policy,
//! `tightening` applies it to open tasks, and `reads` reports reads to origins.

mod confine;
mod inherit;
mod origin;
mod policy;
mod reads;
mod tightening;

use super::TaskError;
pub(crate) use confine::Confinement;
use cpi::task::FieldError;
use node_api::places::NoCommonArea;

pub(super) fn invalid(field: &str, message: String) -> TaskError {
    TaskError::Invalid(vec![FieldError { field: field.to_owned(), message, nearest: None }])
}

fn no_place(conflict: NoCommonArea) -> TaskError {
    invalid("placement.residency", format!("the task must stay where all that it reads may be, but {conflict}"))
}

fn unreadable(error: consensus_store::StoreError) -> TaskError {
    TaskError::Records(error.into())
}
