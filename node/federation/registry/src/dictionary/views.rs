//! Shows a difference of the dictionary field by field.

use cpi::dictionary::difference::{Difference, EntryChange};
use node_api::proposals::ChangeView;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// One view for each changed field, with nested fields dotted. An addition has one for each field that it states.
pub fn change_views(difference: &Difference) -> Vec<ChangeView> {
    let mut views = Vec::new();
    for change in &difference.0 {
        let before = fields_of(change.before.as_ref());
        let after = fields_of(change.after.as_ref());

        let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
        for name in names.into_iter().filter(|name| before.get(*name) != after.get(*name)) {
            views.push(ChangeView {
                subject: subject_of(change),
                field: name.clone(),
                before: before.get(name).cloned(),
                after: after.get(name).cloned(),
            });
        }
    }
    views
}

/// The table and code, as in `chips NVH800S80`.
pub(super) fn subject_of(change: &EntryChange) -> String {
    format!("{} {}", change.table.name(), change.key())
}

fn fields_of(entry: Option<&Value>) -> BTreeMap<String, String> {
    let mut fields = BTreeMap::new();
    if let Some(entry) = entry {
        collect("", entry, &mut fields);
    }
    fields
}

fn collect(path: &str, value: &Value, fields: &mut BTreeMap<String, String>) {
    let text = match value {
        Value::Null => return,
        Value::Object(object) => {
            for (name, nested) in object {
                let nested_path = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
                collect(&nested_path, nested, fields);
            }
            return;
        }
        Value::Array(items) => items.iter().map(plain).collect::<Vec<_>>().join(", "),
        other => plain(other),
    };
    fields.insert(path.to_owned(), text);
}

fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
