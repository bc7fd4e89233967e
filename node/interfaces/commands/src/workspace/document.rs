//! Builds a workspace's task document from a file and flags, and uploads its local inputs as a task's are.

use crate::exit::CliError;
use crate::task::document::{check_task, parse};
use crate::task::files::{SavedState, read_inputs};
use crate::task::work::{WorkArgs, canonical_fields, parse_fields, remove_empty_fields};
use crate::{Client, Context};
use node_api::workspaces::BATCH_FIELDS;
use serde_json::{Map, Value, json};

/// The value of a flag that removes its field.
const NONE: &str = "none";

/// A document that is being changed.
pub(super) struct Draft<'a> {
    document: Value,
    /// The file to which its local paths are relative, or empty.
    file: &'a str,
}

impl<'a> Draft<'a> {
    /// Begins with the document in `file`, or else with `stored`.
    pub fn new(context: &Context, file: Option<&'a str>, stored: Map<String, Value>) -> Result<Self, CliError> {
        let Some(file) = file else { return Ok(Self { document: stored.into(), file: "" }) };
        let parsed = parse(file)?;
        let written =
            |name: &str| Some(parsed.places.locate(name)).filter(|(_, at)| at.is_some()).map(|(name, _)| name);

        let unused: Vec<String> =
            BATCH_FIELDS.iter().filter(|name| **name != "run").filter_map(|name| written(name)).collect();
        if !unused.is_empty() {
            context.output.say(format!("{file}: a workspace leaves out `{}`", unused.join("`, `")));
        }

        let mut document = canonical_fields(&parsed);
        if let Value::Object(fields) = &mut document {
            fields
                .retain(|name, _| name != "name" && !BATCH_FIELDS.contains(&name.as_str()) && written(name).is_some());
        }
        Ok(Self { document, file })
    }

    /// Applies `fields`, which are those of `work`, checks the result, and uploads what it names on this machine.
    pub async fn finish(
        mut self,
        context: &Context,
        upload_to: Option<&Client>,
        work: &WorkArgs,
        mut fields: Value,
    ) -> Result<Map<String, Value>, CliError> {
        remove_nones(&mut fields, &mut self.document);
        work.apply_fields(&mut self.document, fields, self.file)?;
        remove_empty_fields(&mut self.document);

        let mut whole = self.document.clone();
        whole["name"] = json!("workspace");
        whole["command"] = json!(["sh"]);
        let source = if self.file.is_empty() { "causeway workspace" } else { self.file };
        let mut task = check_task(source, parse_fields(&whole)?, context).await?;

        let before = json!(task);
        let mut inputs = read_inputs(&mut task, self.file, work.links, SavedState::Send, &context.output)?;
        if let Some(client) = upload_to {
            inputs.use_list_names(client, &mut task).await;
            crate::spending::check_residency(client, &task).await?;
            inputs.upload(client, &context.output).await?;
        }
        let after = json!(task);

        // The other fields stay as they were written, without the defaults of a task.
        let names = [&before, &after].into_iter().filter_map(Value::as_object).flat_map(Map::keys);
        for name in names.filter(|name| before[*name] != after[*name]) {
            self.document[name] = after[name].clone();
        }
        remove_empty_fields(&mut self.document);
        Ok(self.document.as_object().cloned().unwrap_or_default())
    }
}

/// Removes each field that the flags set to `none`, from them and from the document.
fn remove_nones(fields: &mut Value, document: &mut Value) {
    let (Value::Object(fields), Value::Object(document)) = (fields, document) else { return };
    fields.retain(|name, value| {
        if matches!(name.as_str(), "resources" | "placement" | "environment") {
            remove_nones(value, document.entry(name).or_insert_with(|| json!({})));
        }

        let is_none = *value == NONE || *value == json!([NONE]);
        if is_none {
            document.retain(|other, _| other != name);
        }
        !is_none
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn none_removes_a_field_but_is_an_ordinary_value_of_a_variable() {
        let mut document = json!({ "image": "a", "inputs": ["data:rows"], "resources": { "cpu": 4, "memory": "1G" } });
        let mut fields = json!({ "inputs": ["none"], "resources": { "cpu": "none" }, "env": { "A": "none" } });
        remove_nones(&mut fields, &mut document);
        assert_eq!(document, json!({ "image": "a", "resources": { "memory": "1G" } }));
        assert_eq!(fields, json!({ "resources": {}, "env": { "A": "none" } }));
    }
}
