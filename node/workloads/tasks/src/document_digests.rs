//! Shows an origin that a provider runs the document that was submitted, although the run's terms were written into it.

use adapter_contract::job::AVOID_HOSTS_VARIABLE;
use consensus_core::negotiation::read_document;
use cpi::ids::ContentDigest;
use serde_json::{Value, json};

/// Fields that are shortened for one run: to a pool's limit or the task's remaining time, and to a spot notice.
const RUN_TERMS: [&str; 2] = ["max_runtime", "grace_period"];

/// The digests that a provider presents for a run's document, in turn. Releases before 0.4.0 accept only the first.
pub(crate) fn to_present(document: &[u8]) -> [ContentDigest; 2] {
    let as_submitted = without_hosts_to_avoid(document).unwrap_or_else(|| ContentDigest::of(document));
    [as_submitted, without_run_terms(document).unwrap_or(as_submitted)]
}

pub(crate) fn is_of(submitted: &[u8], presented: ContentDigest) -> bool {
    presented == ContentDigest::of(submitted) || Some(presented) == without_run_terms(submitted)
}

/// Encodes the document as an origin does. `None` if it names no hosts.
fn without_hosts_to_avoid(document: &[u8]) -> Option<ContentDigest> {
    let mut task = read_document(document).ok()?;
    task.spec.env.remove(AVOID_HOSTS_VARIABLE)?;
    Some(ContentDigest::of(&serde_json::to_vec(&task).ok()?))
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

    fn submitted() -> Vec<u8> {
        let text = br#"{"name": "a", "command": ["train"], "max_runtime": "14d", "grace_period": "5m"}"#;
        serde_json::to_vec(&read_document(text).unwrap()).unwrap()
    }

    fn presented_with(field: &str, value: Value) -> [ContentDigest; 2] {
        let mut task: Value = serde_json::from_slice(&submitted()).unwrap();
        task[field] = value;
        to_present(task.to_string().as_bytes())
    }

    #[test]
    fn only_the_terms_of_a_run_may_differ() {
        let is_accepted = |field, value| presented_with(field, value).iter().any(|digest| is_of(&submitted(), *digest));

        assert!(is_accepted("max_runtime", json!("2d")));
        assert!(is_accepted("grace_period", json!("30s")));
        assert!(is_accepted("env", json!({ AVOID_HOSTS_VARIABLE: "n2" })));

        assert!(!is_accepted("command", json!(["env"])));
        assert!(!is_accepted("env", json!({ AVOID_HOSTS_VARIABLE: "n2", "LD_PRELOAD": "a.so" })));
    }

    #[test]
    fn an_older_origin_recognises_a_document_with_hosts_to_avoid() {
        let [first, _] = presented_with("env", json!({ AVOID_HOSTS_VARIABLE: "n2" }));
        assert_eq!(first, ContentDigest::of(&submitted()));
    }
}
