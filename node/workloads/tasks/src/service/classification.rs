//! Resolves a task's classification to the members that are cleared for it.
//!
//! The origin's operator configures which regions are cleared; a region cannot clear itself. The members are written
//! into the task's residency at submission, so an adopter enforces them without having that configuration.

use cpi::ids::RegionName;
use cpi::residency::narrowed;
use cpi::task::{FieldError, Placement};
use node_membership::known::KnownMembers;
use std::collections::BTreeMap;

/// Returns the residency to store with a task, narrowed to the cleared members.
///
/// # Errors
/// Fails if the classification is unknown or leaves no member, because an empty residency would allow all members.
pub(crate) fn residency_of(
    placement: &Placement,
    classifications: &BTreeMap<String, Vec<RegionName>>,
    members: &KnownMembers,
) -> Result<Vec<String>, FieldError> {
    let Some(name) = &placement.classification else { return Ok(placement.residency.clone()) };
    let wrong = |message| FieldError { field: "placement.classification".to_owned(), message, nearest: None };
    let Some(regions) = classifications.get(name) else {
        let known: Vec<&String> = classifications.keys().collect();
        return Err(wrong(format!(
            "{name:?} is unknown here: expected one of {known:?}, or ask the operator to add it to `negotiation.classifications`"
        )));
    };
    let residency: Vec<String> = members
        .load()
        .iter()
        .filter(|(_, known)| known.active && regions.contains(&known.place.region))
        .filter_map(|(member, known)| narrowed(&placement.residency, *member, &known.place.country, &known.place.city))
        .collect();
    if residency.is_empty() {
        return Err(wrong(format!(
            "no active member inside `placement.residency` is cleared for {name:?}: widen it, or ask the operator to clear one"
        )));
    }
    Ok(residency)
}
