//! `task diff`: compares two task documents, from files or by their addresses.
//!
//! The documents are compared after parsing, with defaults applied and units normalised, so `8 GiB` equals `8192 MiB`.

use super::address::Address;
use super::document::parse_task;
use super::recipe::load_document;
use crate::Context;
use crate::exit::{CliError, Exit};
use crate::output::{Column, Kind, column};
use serde_json::{Value, json};
use std::path::Path;

const COLUMNS: &[Column] = &[
    column("FIELD", "field", Kind::Text),
    column("BEFORE", "before", Kind::Text),
    column("AFTER", "after", Kind::Text),
];

async fn read(context: &Context, source: &str) -> Result<Value, CliError> {
    let path = Path::new(source);
    let is_document = path.extension().is_some_and(|end| ["yaml", "yml", "json"].iter().any(|known| end == *known));
    let is_file = source == "-" || is_document || (path.exists() && !path.is_dir());
    if is_file {
        return Ok(json!(parse_task(source)?));
    }

    let id = source.parse::<Address>().map_err(CliError::usage)?.task_id(context).await?;
    Ok(json!(load_document(&context.client()?, &id).await?.document))
}

/// Prints the fields in which two documents differ.
pub(crate) async fn diff(context: &Context, before: &str, after: &str) -> Result<Exit, CliError> {
    let output = &context.output;
    let mut found = Vec::new();
    compare("", &read(context, before).await?, &read(context, after).await?, &mut found);
    if found.is_empty() {
        output.say("no difference");
        return Ok(Exit::Ok);
    }
    output.list(&json!({ "items": found }), COLUMNS, "field")?;
    Ok(Exit::Failed)
}

/// Collects the leaves that differ, by their dotted names.
pub(crate) fn compare(field: &str, before: &Value, after: &Value, found: &mut Vec<Value>) {
    let below = |name: &str| if field.is_empty() { name.to_owned() } else { format!("{field}.{name}") };
    match (before, after) {
        _ if before == after => {}
        (Value::Object(old), Value::Object(new)) => {
            let added = new.keys().filter(|name| !old.contains_key(*name));
            for name in old.keys().chain(added) {
                compare(&below(name), &before[name], &after[name], found);
            }
        }
        (Value::Array(old), Value::Array(new)) if old.iter().chain(new).any(Value::is_object) => {
            for at in 0..old.len().max(new.len()) {
                let (old, new) = (old.get(at).unwrap_or(&Value::Null), new.get(at).unwrap_or(&Value::Null));
                compare(&below(&at.to_string()), old, new, found);
            }
        }
        _ => found.push(json!({ "field": field, "before": before, "after": after })),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::task::{Format, parse_document};

    #[test]
    fn only_semantic_differences_are_shown() {
        let read = |text: &str| json!(parse_document(text.as_bytes(), Format::Yaml).expect("a task"));
        let before = read("{name: a, command: [x], resources: {cpu: 4, memory: 8 GiB}, inputs: [{path: d, from: d}]}");
        let after =
            read("{command: [x, y], name: a, resources: {memory: 8192 MiB, cpu: 2}, inputs: [{path: d, from: e}]}");
        let mut found = Vec::new();
        compare("", &before, &after, &mut found);
        let mut fields: Vec<&str> = found.iter().filter_map(|one| one["field"].as_str()).collect();
        fields.sort_unstable();
        assert_eq!(fields, ["command", "inputs.0.from", "resources.cpu"]);
        found.clear();
        compare("", &before, &before, &mut found);
        assert!(found.is_empty());
    }
}
