//! The response of `GET /v1/dictionary`, which the CLI also builds without a node.

use crate::problem::ApiError;
use cpi::dictionary::Dictionary;
use serde_json::{Value, json};

/// Returns the sizes of the tables, one table, or one entry.
pub fn select(dictionary: &Dictionary, table: Option<String>, code: Option<String>) -> Result<Value, ApiError> {
    let document = serde_json::to_value(dictionary.to_document()).expect("a release document is plain JSON");
    let tables = || {
        let object = document.as_object().into_iter().flatten();
        object.filter_map(|(name, table)| Some((name.clone(), table.as_array()?.len())))
    };
    let Some(table) = table else {
        let sizes: serde_json::Map<String, Value> = tables().map(|(name, len)| (name, json!(len))).collect();
        return Ok(json!({
            "release": dictionary.release(), "issued": dictionary.issued().to_string(), "tables": sizes,
        }));
    };
    let Some(rows) = document[&table].as_array() else {
        let known: Vec<String> = tables().map(|(name, _)| name).collect();
        return Err(ApiError::parameter(
            "table",
            format!("unknown table {table:?}: expected one of {}", known.join(", ")),
        ));
    };
    match code {
        None => Ok(json!({ "release": dictionary.release(), "items": rows })),
        Some(code) => {
            let found = rows.iter().find(|row| row["code"] == code || row["code"]["code"] == code);
            found.cloned().ok_or_else(|| ApiError::not_found(format!("code {code:?} in {table}")))
        }
    }
}
