//! The `spec` of a workspace, as a view of some fields of its task document.

use cpi::task::ChipRequest;
use node_api::workspaces::WorkspaceSpec;
use serde_json::{Map, Value, json};

/// A task document as its author wrote it.
pub(crate) type Document = Map<String, Value>;

/// The names under which `resources` may ask for accelerators.
pub(crate) const CHIP_FIELDS: [&str; 4] = ["gpus", "chips", "accelerators", "compute"];

/// Removes the fields that are null, an empty list or an empty map.
pub(crate) fn remove_empty(fields: &mut Document) {
    fields.retain(|_, value| !value.is_null() && *value != json!([]) && *value != json!({}));
}

/// Writes the fields in which `new` differs from `old` into the document.
pub(crate) fn apply(document: &mut Document, old: &WorkspaceSpec, new: &WorkspaceSpec) {
    let [old, new] = [old, new].map(|spec| json!(spec));
    let is_changed = |name: &&str| old[*name] != new[*name];

    for name in ["image", "max_runtime", "env", "secrets"].into_iter().filter(is_changed) {
        document.insert(name.to_owned(), new[name].clone());
    }

    // The parser refuses `resources` of another kind.
    if let Value::Object(resources) = document.entry("resources").or_insert_with(|| json!({})) {
        if is_changed(&"gpus") {
            resources.retain(|name, _| !CHIP_FIELDS.contains(&name.as_str()));
        }
        for name in ["gpus", "cpu", "memory", "storage"].into_iter().filter(is_changed) {
            resources.insert(name.to_owned(), new[name].clone());
        }
        remove_empty(resources);
    }
    remove_empty(document);
}

/// The `spec` of a valid document, whose parsed form is `task`.
pub(crate) fn of(document: &Document, task: &cpi::task::TaskDocument, idle_after_s: Option<u64>) -> WorkspaceSpec {
    let resource = |name: &str| document.get("resources").and_then(|resources| resources.get(name));
    let written_chips = CHIP_FIELDS[..3].iter().find_map(|name| text(resource(name)));

    let mut spec = WorkspaceSpec::default();
    spec.image.clone_from(&task.image);
    spec.gpus = written_chips.or_else(|| task.resources.chips.as_ref().map(chips_text));
    spec.cpu = text(resource("cpu"));
    spec.memory = text(resource("memory"));
    spec.storage = text(resource("storage"));
    spec.max_runtime = text(document.get("max_runtime"));
    spec.env.clone_from(&task.env);
    spec.secrets.clone_from(&task.job.secrets);
    spec.idle_after_s = idle_after_s;
    spec
}

fn text(value: Option<&Value>) -> Option<String> {
    match value? {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    }
}

fn chips_text(chips: &ChipRequest) -> String {
    let amount = chips.milli.map_or(f64::from(chips.count.unwrap_or(1)), |milli| milli as f64 / 1000.0);
    let kind = text(Some(&json!(chips.kind))).unwrap_or_else(|| "GPU".to_owned());
    format!("{}:{amount}", chips.model.as_ref().unwrap_or(&kind))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_released_client_changes_only_what_it_knows() {
        let written =
            json!({ "inputs": ["data:rows"], "resources": { "chips": { "model": "H800", "count": 2 }, "cpu": 4 } });
        let mut document: Document = serde_json::from_value(written).unwrap();
        let old = of(&document, &crate::task::parse("lab", &document).unwrap(), None);
        assert_eq!((old.gpus.as_deref(), old.cpu.as_deref()), (Some("H800:2"), Some("4")));

        let mut new = old.clone();
        new.gpus = Some("A100:1".to_owned());
        new.cpu = None;
        apply(&mut document, &old, &new);
        assert_eq!(Value::from(document), json!({ "inputs": ["data:rows"], "resources": { "gpus": "A100:1" } }));
    }
}
