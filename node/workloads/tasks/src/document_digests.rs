//! Shows an origin that a provider runs the document that was submitted, although the run's terms were written into it.

use adapter_contract::job::AVOID_HOSTS_VARIABLE;
use cpi::ids::ContentDigest;
use serde_json::{Value, json};

/// Fields that are shortened for one run: to a pool's limit or the task's remaining time, and to a spot notice.
const RUN_TERMS: [&str; 2] = ["max_runtime", "grace_period"];

/// The digest that a provider presents for a run's document.
pub(crate) fn to_present(document: &[u8]) -> ContentDigest {
    without_run_terms(document).unwrap_or_else(|| ContentDigest::of(document))
}

pub(crate) fn is_of(submitted: &[u8], presented: ContentDigest) -> bool {
    presented == ContentDigest::of(submitted) || Some(presented) == without_run_terms(submitted)
}

fn without_run_terms(document: &[u8]) -> Option<ContentDigest> {
    let mut task: Value = serde_json::from_slice(document).ok()?;

    let fields = task.as_object_mut()?;
    fields.retain(|name, _| !RUN_TERMS.contains(&name.as_str()));
    fields.entry("env").or_insert_with(|| json!({})).as_object_mut()?.remove(AVOID_HOSTS_VARIABLE);

    task.sort_all_objects();
    Some(ContentDigest::of(task.to_string().as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use consensus_core::negotiation::read_document;

    fn submitted() -> Vec<u8> {
        let text = br#"{"name": "a", "command": ["train"], "max_runtime": "14d", "grace_period": "5m"}"#;
        serde_json::to_vec(&read_document(text).unwrap()).unwrap()
    }

    fn presented_with(field: &str, value: Value) -> ContentDigest {
        let mut task: Value = serde_json::from_slice(&submitted()).unwrap();
        task[field] = value;
        to_present(task.to_string().as_bytes())
    }

    #[test]
    fn only_the_terms_of_a_run_may_differ() {
        let is_accepted = |field, value| is_of(&submitted(), presented_with(field, value));

        assert!(is_accepted("max_runtime", json!("2d")));
        assert!(is_accepted("grace_period", json!("30s")));
        assert!(is_accepted("env", json!({ AVOID_HOSTS_VARIABLE: "n2" })));

        assert!(!is_accepted("command", json!(["env"])));
        assert!(!is_accepted("env", json!({ AVOID_HOSTS_VARIABLE: "n2", "LD_PRELOAD": "a.so" })));
    }
}
