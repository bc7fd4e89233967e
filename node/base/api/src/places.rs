//! Where data may be: the restrictions that follow it, and the policy of its project.

use cpi::residency::{CLASSIFICATION_SHAPE, common_areas, is_area, is_classification};
use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::ToSchema;

/// The most entries in a list of areas, classifications or regions.
pub const LIST_MAX: usize = 64;

/// What binds a dataset, a volume or the results of a task, and all that is made from them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = DataRestrictions)]
pub struct Restrictions {
    /// The countries and provinces that it must stay in, such as `CN`. Empty: anywhere.
    pub residency: Vec<String>,
    /// What a region must be cleared for to have it, such as `internal`.
    pub classifications: Vec<String>,
}

/// Two residencies without a common area.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoCommonArea(pub Vec<String>, pub Vec<String>);

impl fmt::Display for NoCommonArea {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "no place is both in {} and in {}", self.0.join(", "), self.1.join(", "))
    }
}

impl std::error::Error for NoCommonArea {}

impl Restrictions {
    /// Sorts both lists, so that equal restrictions compare as equal.
    pub fn new(mut residency: Vec<String>, mut classifications: Vec<String>) -> Self {
        for list in [&mut residency, &mut classifications] {
            list.sort();
            list.dedup();
        }
        Self { residency, classifications }
    }

    /// Whether nothing is restricted.
    pub fn is_empty(&self) -> bool {
        self.residency.is_empty() && self.classifications.is_empty()
    }

    /// What binds data that is made from both.
    pub fn and(&self, other: &Self) -> Result<Self, NoCommonArea> {
        let residency = common_areas(&self.residency, &other.residency);
        let residency = residency.ok_or_else(|| NoCommonArea(self.residency.clone(), other.residency.clone()))?;
        Ok(Self::new(residency, [&self.classifications[..], &other.classifications[..]].concat()))
    }

    /// Whether these are at least as strict as `other`.
    pub fn implies(&self, other: &Self) -> bool {
        let is_inside = |area: &String| {
            other.residency.iter().any(|outer| outer == area || area.split('-').next() == Some(outer.as_str()))
        };
        let has_areas =
            other.residency.is_empty() || (!self.residency.is_empty() && self.residency.iter().all(is_inside));
        has_areas && other.classifications.iter().all(|name| self.classifications.contains(name))
    }

    /// The first field that is not valid, and what it expects.
    pub fn problem(&self) -> Option<(&'static str, String)> {
        if self.residency.len() > LIST_MAX || !self.residency.iter().all(|area| is_area(area)) {
            let expected = format!("expected at most {LIST_MAX} countries or provinces, such as CN or CN-LN");
            return Some(("residency", expected));
        }

        let are_names = self.classifications.iter().all(|name| is_classification(name));
        if self.classifications.len() > LIST_MAX || !are_names {
            return Some(("classifications", format!("expected at most {LIST_MAX} names of {CLASSIFICATION_SHAPE}")));
        }
        None
    }
}

/// Completes a sentence whose subject is the data.
impl fmt::Display for Restrictions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let areas = (!self.residency.is_empty()).then(|| format!("must stay in {}", self.residency.join(", ")));
        let classes = self.classifications.iter().map(|class| format!("is classified as {class}"));
        let rules: Vec<String> = areas.into_iter().chain(classes).collect();
        if rules.is_empty() { f.write_str("has no restrictions") } else { f.write_str(&rules.join(" and ")) }
    }
}

/// Lifts restrictions. Its lists are those that remain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Declassification {
    /// Why, for the audit log.
    pub reason: String,
    /// The areas that it must still stay in, such as `CN`. Default: anywhere.
    #[serde(default)]
    pub residency: Vec<String>,
    /// The classifications that it keeps, such as `internal`. Default: none.
    #[serde(default)]
    pub classifications: Vec<String>,
}

/// The regions that may have a project's work and data. Its own region always stores them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ProjectPolicy {
    /// The regions that may run its tasks, keep its volumes and sell it bookings, such as `dalian`. Null, the default:
    /// all.
    pub providers: Option<Vec<String>>,
    /// The other regions that may store its tasks and get automatic copies, such as `jinhua`. Null: all. Default: none.
    pub custodians: Option<Vec<String>>,
    /// The countries and provinces in which both must lie, such as `CN`. Empty: anywhere.
    pub areas: Vec<String>,
}

impl Default for ProjectPolicy {
    fn default() -> Self {
        Self { providers: None, custodians: Some(Vec::new()), areas: Vec::new() }
    }
}

/// A project's policy, and its consequences.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProjectPolicyView {
    /// The project.
    pub project: String,
    /// Null if it has none.
    pub policy: Option<ProjectPolicy>,
    /// The active regions that may run its tasks, such as `dalian`.
    pub providers: Vec<String>,
    /// The other active regions that may be custodians. With fewer than two, only this region stores its tasks.
    pub custodians: Vec<String>,
    /// The regions that may keep this region's escrow under the policies of all projects, such as `dalian`.
    pub escrow: Vec<String>,
    /// Up to 100 objects that are older than the policy and do not meet it, such as `volume work`.
    pub outside: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn restrictions(areas: &str, classes: &str) -> Restrictions {
        let list = |text: &str| text.split_whitespace().map(str::to_owned).collect();
        Restrictions::new(list(areas), list(classes))
    }

    #[test]
    fn combined_restrictions_imply_both_parts() {
        let all =
            [("", ""), ("CN", ""), ("CN-LN DE", "a"), ("CN DE", "b"), ("", "a b")].map(|(a, c)| restrictions(a, c));
        for (at, one) in all.iter().enumerate() {
            for other in &all[at + 1..] {
                let both = one.and(other).unwrap();
                assert!(both.implies(one) && both.implies(other), "{one} and {other}");
                assert!(!one.implies(other) || !other.implies(one), "{one} and {other}");
            }
        }

        assert!(!restrictions("CN", "").implies(&restrictions("CN-LN", "")));
        assert!(restrictions("CN-BJ", "").and(&restrictions("CN-LN DE", "")).is_err());
    }

    #[test]
    fn a_policy_allows_no_custodian_unless_it_says_so() {
        let read = |json: &str| serde_json::from_str::<ProjectPolicy>(json).unwrap().custodians;
        assert_eq!(read(r#"{ "areas": ["CN"] }"#), Some(Vec::new()));
        assert_eq!(read(r#"{ "custodians": null }"#), None);
    }
}
