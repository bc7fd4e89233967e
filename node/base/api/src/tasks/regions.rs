//! Checks that each region named in a task document belongs to a member. A misspelt name would exclude nothing, or
//! everything.

use crate::members::MemberView;
use cpi::ids::RegionName;
use cpi::task::{FieldError, TaskSpec};

/// The regions that the document allows or excludes.
pub fn named_regions(task: &TaskSpec) -> impl Iterator<Item = &RegionName> {
    task.placement.regions.iter().chain(&task.placement.exclude_regions)
}

/// Whether the region of a member in this `state` is a valid name. A suspended member may return, so it counts.
pub fn counts(state: &str) -> bool {
    matches!(state, "active" | "suspended")
}

/// The regions of active and suspended members.
pub fn known_regions(members: Vec<MemberView>) -> Vec<String> {
    members.into_iter().filter(|member| counts(&member.state)).map(|member| member.region).collect()
}

/// Rejects regions that are not in `known`. Accepts everything if `known` is empty.
///
/// # Errors
/// One error per unknown name, with the closest known name.
pub fn check_regions(task: &TaskSpec, known: &[String]) -> Result<(), Vec<FieldError>> {
    if known.is_empty() {
        return Ok(());
    }
    let lists = [("regions", &task.placement.regions), ("exclude_regions", &task.placement.exclude_regions)];
    let mut errors = Vec::new();
    for (list, regions) in lists {
        for (index, region) in regions.iter().enumerate() {
            let name = region.to_string();
            if !known.contains(&name) {
                let field = format!("placement.{list}[{index}]");
                let message = format!("no member has the region {name:?}");
                errors.push(FieldError { field, message, nearest: nearest(&name, known) });
            }
        }
    }
    if errors.is_empty() { Ok(()) } else { Err(errors) }
}

fn nearest(name: &str, known: &[String]) -> Option<String> {
    let scored = known.iter().map(|region| (strsim::jaro_winkler(name, region), region));
    let near = scored.filter(|(likeness, _)| *likeness > 0.75);
    near.max_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, region)| region.clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::task::{Format, parse_document};

    #[test]
    fn a_region_that_no_member_has_is_refused_with_the_nearest_name() {
        let known = ["dalian".to_owned(), "guangzhou".to_owned()];
        let task = |placement: &str| {
            let resources = "{ cpu: 1, memory: 1 GiB, storage: 1 GiB }";
            let text = format!("name: a\ncommand: [./a]\nresources: {resources}\nplacement: {placement}\n");
            parse_document(text.as_bytes(), Format::Yaml).expect("a task")
        };
        for list in ["regions", "exclude_regions"] {
            let errors =
                check_regions(&task(&format!("{{ {list}: [dalian, guangzou] }}")), &known).expect_err("refused");
            assert_eq!(errors.len(), 1);
            assert_eq!(errors[0].field, format!("placement.{list}[1]"));
            assert!(errors[0].message.contains("guangzou"), "{}", errors[0].message);
            assert_eq!(errors[0].nearest.as_deref(), Some("guangzhou"));
        }
        assert_eq!(check_regions(&task("{ regions: [guangzhou] }"), &known), Ok(()));
        assert_eq!(check_regions(&task("{ regions: [guangzou] }"), &[]), Ok(()));
        assert!(counts("suspended") && !counts("expelled") && !counts("waiting"));
    }
}
