//! Gives each workspace that 0.3.0 made a task document. That release stored only a `spec`.

use super::{Fields, convert_each};
use consensus_store::{Records, StoreError};
use node_storage::{Table, tables};
use serde_json::{Value, json};

const WORKSPACES: Table<(String, String), Fields> = Table::versioned::<1>(tables::WORKSPACES);

pub(super) fn run(records: &Records) -> Result<(), StoreError> {
    convert_each(records, WORKSPACES, |batch, key, mut workspace| {
        let lacks_document = workspace.get("document").is_none_or(Value::is_null);
        let Some(spec) = workspace.get("spec").filter(|_| lacks_document) else { return Ok(()) };

        let mut document = set_fields(spec, &["image", "max_runtime", "env", "secrets"]);
        let resources = set_fields(spec, &["gpus", "cpu", "memory", "storage"]);
        if !resources.is_empty() {
            document.insert("resources".to_owned(), resources.into());
        }

        workspace.insert("document".to_owned(), document.into());
        WORKSPACES.put(batch, &key, &workspace);
        Ok(())
    })
}

/// Those of the named fields that are neither null nor empty.
fn set_fields(spec: &Value, names: &[&str]) -> Fields {
    let empty = [Value::Null, json!([]), json!({})];
    let fields = names.iter().map(|name| ((*name).to_owned(), spec[*name].clone()));

    fields.filter(|(_, value)| !empty.contains(value)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::steps::testing::{fields, open, put, recorded};

    fn converted(workspace: &Fields) -> Fields {
        let (_folder, records) = open();
        let key = ("vision".to_owned(), "lab".to_owned());
        put(&records, WORKSPACES, &key, workspace);

        run(&records).unwrap();
        WORKSPACES.get(&records, &key).unwrap().unwrap()
    }

    #[test]
    fn the_spec_becomes_the_document() {
        let mut workspace = recorded("WORKSPACES").remove(0);
        let actual = converted(&workspace);

        let document = json!({
            "image": "text3",
            "max_runtime": "text8",
            "env": { "text9": "text10" },
            "secrets": ["text11"],
            "resources": { "gpus": "text4", "cpu": "text5", "memory": "text6", "storage": "text7" },
        });
        workspace.insert("document".to_owned(), document);
        assert_eq!(actual, workspace);
    }

    #[test]
    fn unset_fields_are_left_out_and_a_stored_document_stays() {
        let bare = fields(json!({ "spec": { "image": null, "env": {}, "secrets": [] }, "document": null }));
        assert_eq!(converted(&bare)["document"], json!({}));

        let current = fields(json!({ "spec": { "cpu": "4" }, "document": { "inputs": ["data:rows"] } }));
        assert_eq!(converted(&current), current);
    }
}
