//! Turns the edits of a request into a difference of complete, canonical entries.

use super::fields::{canonical, check_values, quoted};
use cpi::dictionary::difference::{Difference, EntryChange, TableName};
use cpi::dictionary::{Chip, Dictionary};
use node_api::dictionary_changes::DictionaryEdit;
use node_api::problem::{ApiError, Code, FieldError};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// The first day of the built-in codes. Unlike today's date, it has begun on every member's clock, and members that
/// propose the same entry on different days vote on one proposal.
const VALID_FROM_DEFAULT: &str = "2020-01-01";
const SOURCE_DEFAULT: &str = "stated by the publisher";
const CONFIDENCE_DEFAULT: &str = "low";

/// The difference that `edits` make to `base`. An edit that would change nothing is left out.
pub(super) fn difference_of(edits: &[DictionaryEdit], base: &Dictionary) -> Result<Difference, ApiError> {
    if edits.is_empty() {
        return Err(invalid("changes", "expected at least one change"));
    }
    let document = serde_json::to_value(base.to_document()).expect("a release has only plain fields");
    let release = BaseRelease { dictionary: base, document };

    let mut edited = BTreeSet::new();
    let mut changes = Vec::new();
    for (index, edit) in edits.iter().enumerate() {
        let path = format!("changes[{index}]");
        let table = table_named(&edit.table, &path)?;

        let (change, entry_path) = match (&edit.add, &edit.code, &edit.set) {
            (Some(entry), None, None) => {
                let entry_path = format!("{path}.add");
                (release.add(table, entry, &entry_path)?, entry_path)
            }
            (None, Some(code), Some(patch)) => {
                let entry_path = format!("{path}.set");
                (release.set(table, code, patch, &entry_path)?, entry_path)
            }
            _ => return Err(invalid(path, "expected either `add`, or both `code` and `set`")),
        };

        if !edited.insert((table, change.key().to_owned())) {
            return Err(invalid(path, format!("an earlier change is about {} too; combine them", change.key())));
        }
        if change.before != change.after {
            changes.push((change, entry_path));
        }
    }

    for (change, path) in &changes {
        release.check_relations(change, &edited, path)?;
    }
    Ok(Difference(changes.into_iter().map(|(change, _)| change).collect()))
}

fn invalid(field: impl Into<String>, message: impl Into<String>) -> ApiError {
    ApiError::field(FieldError::new(field, message))
}

fn table_named(name: &str, path: &str) -> Result<TableName, ApiError> {
    TableName::ALL.into_iter().find(|table| table.name() == name).ok_or_else(|| {
        let known = TableName::ALL.map(TableName::name).join(", ");
        invalid(format!("{path}.table"), format!("unknown table \"{}\"; expected one of {known}", quoted(name)))
    })
}

/// The release that is edited, typed and as JSON.
struct BaseRelease<'a> {
    dictionary: &'a Dictionary,
    document: Value,
}

impl BaseRelease<'_> {
    fn entry(&self, table: TableName, key: &str) -> Option<&Value> {
        self.document[table.name()].as_array()?.iter().find(|entry| entry[table.key_field()] == key)
    }

    fn add(&self, table: TableName, stated: &Map<String, Value>, path: &str) -> Result<EntryChange, ApiError> {
        check_values(table, stated, path).map_err(ApiError::field)?;

        let key = stated.get(table.key_field()).and_then(Value::as_str).unwrap_or_default();
        let before = self.entry(table, key).cloned();
        let mut entry = before.clone().unwrap_or_else(|| self.defaults(table, stated));
        merge(&mut entry, stated);
        let after = canonical(table, &entry, path).map_err(ApiError::field)?;

        if before.as_ref().is_some_and(|before| *before != after) {
            let name = table.name();
            let detail = format!("`{path}.{}`: {name} already has {key}, with other values", table.key_field());
            let hint = format!("Choose another code, or run `causeway dict change {name} {key} FIELD=VALUE`.");
            return Err(ApiError::new(Code::Conflict, detail).hint(hint));
        }
        Ok(EntryChange { table, before, after: Some(after) })
    }

    fn set(
        &self,
        table: TableName,
        key: &str,
        patch: &Map<String, Value>,
        path: &str,
    ) -> Result<EntryChange, ApiError> {
        let Some(before) = self.entry(table, key) else {
            let hint = format!("`causeway dict get {}` lists the entries.", table.name());
            return Err(ApiError::not_found(format!("code \"{}\" in {}", quoted(key), table.name())).hint(hint));
        };

        check_values(table, patch, path).map_err(ApiError::field)?;
        if patch.get(table.key_field()).is_some_and(|stated| stated != key) {
            let message = "it cannot change; add a new entry, and expire this one";
            return Err(invalid(format!("{path}.{}", table.key_field()), message));
        }

        let mut entry = before.clone();
        merge(&mut entry, patch);
        let after = canonical(table, &entry, path).map_err(ApiError::field)?;
        Ok(EntryChange { table, before: Some(before.clone()), after: Some(after) })
    }

    /// Checks an entry's period of validity, and that the codes which it names are in the release or among `edited`.
    fn check_relations(
        &self,
        change: &EntryChange,
        edited: &BTreeSet<(TableName, String)>,
        path: &str,
    ) -> Result<(), ApiError> {
        let Some(entry) = &change.after else { return Ok(()) };

        // Canonical dates sort as texts.
        if let (Some(from), Some(to)) = (entry["valid_from"].as_str(), entry["valid_to"].as_str())
            && to <= from
        {
            return Err(invalid(format!("{path}.valid_to"), format!("expected a day after {from}, its `valid_from`")));
        }

        for field in ["successor", "same_as"] {
            let Some(code) = entry[field].as_str() else { continue };
            if change.before.as_ref().is_some_and(|before| before[field] == code) {
                continue;
            }

            let exists = self.entry(change.table, code).is_some() || edited.contains(&(change.table, code.to_owned()));
            if !exists || code == change.key() {
                let message = format!("expected another code of {}, not {code}", change.table.name());
                return Err(invalid(format!("{path}.{field}"), message));
            }
        }
        Ok(())
    }

    /// The values of the fields that an addition does not state.
    fn defaults(&self, table: TableName, stated: &Map<String, Value>) -> Value {
        let text = |field: &str| stated.get(field).and_then(Value::as_str).unwrap_or_default();
        let code = text("code");

        let mut entry = json!({ "valid_from": VALID_FROM_DEFAULT });
        match table {
            TableName::Cities if code.starts_with('G') => entry["country"] = json!("CN"),
            TableName::Cities => entry["country"] = json!(code.get(1..3)),
            TableName::Industries if code.starts_with('G') => entry["scheme"] = json!("GB/T 4754-2017"),
            TableName::Industries => entry["scheme"] = json!("ISIC Rev.4"),
            TableName::Chips => {
                entry["peaks"] = json!({});
                entry["source"] = json!(SOURCE_DEFAULT);
                entry["confidence"] = json!(CONFIDENCE_DEFAULT);
                entry["platforms"] = self.usual_platform_names(code, text("kind"), text("vendor"));
            }
            _ => {}
        }
        entry
    }

    /// The names that other chips of this kind have. Slurm has none: each cluster chooses its own.
    fn usual_platform_names(&self, code: &str, kind: &str, vendor: &str) -> Value {
        let of_kind: Vec<&Chip> = self.dictionary.chips.iter().filter(|chip| chip.kind.code() == kind).collect();
        let resource_class = of_kind.iter().find_map(|chip| chip.platforms.openstack_resource_class.as_ref());
        let cyborg_type = of_kind.iter().find_map(|chip| chip.platforms.cyborg_type.as_ref());

        // Some vendors have one Kubernetes resource for all models, and others one for each.
        let of_vendor = of_kind.iter().filter(|chip| chip.vendor.eq_ignore_ascii_case(vendor));
        let resources: BTreeSet<&Vec<String>> = of_vendor.map(|chip| &chip.platforms.kubernetes).collect();
        let kubernetes = resources.first().filter(|_| resources.len() == 1).map(|names| names.to_vec());

        let trait_kind = if kind == "FPG" { "FPGA" } else { kind };
        json!({
            "kubernetes": kubernetes.unwrap_or_default(),
            "openstack_resource_class": resource_class,
            "openstack_trait": format!("CUSTOM_{trait_kind}_{code}"),
            "cyborg_type": cyborg_type,
        })
    }
}

/// Applies a JSON merge patch (RFC 7396).
fn merge(target: &mut Value, patch: &Map<String, Value>) {
    let mut fields = match target.take() {
        Value::Object(fields) => fields,
        _ => Map::new(),
    };

    for (name, value) in patch {
        match value {
            Value::Null => drop(fields.remove(name)),
            Value::Object(nested) => merge(fields.entry(name.clone()).or_insert(Value::Null), nested),
            other => drop(fields.insert(name.clone(), other.clone())),
        }
    }
    *target = Value::Object(fields);
}
