//! Explains why a task's `metrics.json` gives no metrics.

use super::download::receive_digest;
use crate::client::{Client, encode};
use crate::output::bytes;
use indicatif::ProgressBar;
use node_api::tasks::TaskView;
use node_api::tasks::table::TaskRow;
use serde_json::Value;

/// The largest file from which a node reads metrics.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// A warning, if the task has returned such a file and the node found no number in it.
pub(crate) async fn metrics_warning(client: &Client, task: &TaskView) -> Option<String> {
    let file =
        task.artifacts.iter().find(|file| file.path.rsplit('/').next() == Some("metrics.json") && !file.expired)?;
    let row = client.get_as::<TaskRow>(&format!("/v1/tasks/{}/row", encode(&task.id)), Vec::new()).await.ok()?;
    if !row.metrics.is_empty() {
        return None;
    }

    let cause = if file.size_bytes > FILE_BYTES_MAX {
        format!("it is larger than {}", bytes(FILE_BYTES_MAX))
    } else {
        let bar = ProgressBar::hidden();
        let read = receive_digest(client, file.digest.parse().ok()?, &bar, |content| {
            let mut json = Vec::new();
            content.read_to_end(&mut json)?;
            Ok(json)
        });
        fault_of(&read.await.ok()?)?
    };
    Some(format!("warning: {:?} gives no metrics: {cause}", file.path))
}

/// `None` if the file has numbers, which the node has then not read yet.
fn fault_of(json: &[u8]) -> Option<String> {
    // Python writes these, and the node passes over them.
    let text = String::from_utf8_lossy(json).replace("-Infinity", "null").replace("Infinity", "null");

    match serde_json::from_str(text.replace("NaN", "null").trim_start_matches('\u{feff}')) {
        Err(error) => Some(format!("it is not valid JSON: {error}")),
        Ok(value @ Value::Object(_)) => {
            (!has_number(&value)).then(|| "none of its fields is a finite number".to_owned())
        }
        Ok(_) => Some(r#"it must be one JSON object, such as {"loss": 0.25}"#.to_owned()),
    }
}

fn has_number(value: &Value) -> bool {
    value.is_number() || value.as_object().is_some_and(|fields| fields.values().any(has_number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_fault_is_named() {
        for (json, cause) in [
            (r#"{"loss": 1,}"#, "trailing comma at line 1"),
            ("{\"loss\": 1}\n{\"loss\": 2}", "trailing characters at line 2"),
            (r#"[{"loss": 1}]"#, "one JSON object"),
            (r#"{"loss": NaN}"#, "finite number"),
        ] {
            assert!(fault_of(json.as_bytes()).unwrap().contains(cause), "{json}");
        }
        assert_eq!(fault_of(br#"{"eval": {"loss": 1}}"#), None);
    }
}
