//! The task document of a workspace.

use cpi::task::job::TaskDocument;
use node_api::problem::ApiError;
use node_api::workspaces::WorkspaceSpec;
use node_http::state::AppState;
use node_tasks::routes::DocumentBody;
use serde_json::{Value, json};

/// Keeps the run alive, and ends it at once when it is stopped.
pub(crate) const SCRIPT: &str = "trap exit TERM; while :; do sleep 86400 & wait; done";
/// Enough for JupyterLab or an editor's server.
const MEMORY: &str = "2 GiB";

pub(crate) fn volume_of(name: &str) -> String {
    format!("{name}-home")
}

/// The fields of a workspace's task, without its volume.
pub(crate) fn fields(name: &str, spec: &WorkspaceSpec, without_chips: bool) -> Value {
    let memory = spec.memory.as_deref().or(spec.gpus.is_none().then_some(MEMORY));
    let resources = if without_chips && spec.gpus.is_some() {
        json!({ "cpu": 1, "memory": MEMORY, "storage": spec.storage })
    } else {
        json!({ "gpus": spec.gpus, "cpu": spec.cpu, "memory": memory, "storage": spec.storage })
    };
    without_nulls(json!({
        "name": name,
        "image": spec.image,
        "command": ["sh", "-c", SCRIPT],
        "resources": without_nulls(resources),
        "max_runtime": spec.max_runtime.as_deref().unwrap_or("7d"),
        "env": spec.env,
        "secrets": spec.secrets,
    }))
}

/// The fields of a workspace's task, with its volume.
pub fn fields_with_home(name: &str, spec: &WorkspaceSpec, without_chips: bool) -> Value {
    let mut fields = fields(name, spec, without_chips);
    fields["volumes"] = json!([{ "name": volume_of(name), "path": "home", "home": true }]);
    fields
}

/// The validated task, with its volume.
pub(crate) fn document(
    state: &AppState,
    name: &str,
    spec: &WorkspaceSpec,
    without_chips: bool,
) -> Result<TaskDocument, ApiError> {
    DocumentBody::json(&fields_with_home(name, spec, without_chips)).parse(state)
}

fn without_nulls(mut value: Value) -> Value {
    if let Value::Object(fields) = &mut value {
        fields.retain(|_, value| !value.is_null() && *value != json!([]) && *value != json!({}));
    }
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_without_chips_asks_for_none_and_for_little_else() {
        let mut spec = WorkspaceSpec::default();
        assert_eq!(fields("a", &spec, false)["resources"], json!({ "memory": "2 GiB" }));
        (spec.gpus, spec.cpu) = (Some("H800:8".to_owned()), Some("96".to_owned()));
        assert_eq!(fields("a", &spec, false)["resources"], json!({ "gpus": "H800:8", "cpu": "96" }));
        assert_eq!(fields("a", &spec, true)["resources"], json!({ "cpu": 1, "memory": "2 GiB" }));
    }
}
