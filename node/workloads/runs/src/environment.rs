//! What the region adds to a task's document for its runs: the pool's default image, the region's mirrors, and the
//! variables that activate a built environment.

use adapter_contract::role::{ReplicaNetwork, RunRole, variables};
use consensus_core::admission::RunKind;
use cpi::task::TaskDocument;
use cpi::task::job::{Environment, EnvironmentStage};
use std::collections::BTreeMap;

/// The variable that holds the environment's absolute path.
const ENVIRONMENT_VARIABLE: &str = "CAUSEWAY_ENVIRONMENT";

/// The variables of which a task sets all or none, because they name the same index.
const INDEX_VARIABLES: [&str; 3] = ["PIP_INDEX_URL", "UV_DEFAULT_INDEX", "UV_INDEX_URL"];

/// Adds what the task itself does not state.
pub(crate) fn add_defaults(spec: &mut TaskDocument, image: Option<String>, mirrors: BTreeMap<String, String>) {
    if spec.image.is_none() {
        spec.image = image;
    }

    let is_set = |name: &str| spec.env.contains_key(name) || spec.job.secrets.iter().any(|secret| secret == name);
    let has_own_index = INDEX_VARIABLES.into_iter().any(is_set);

    // pip ignores an index without TLS, unless its host is trusted.
    let plain_host = mirrors.get("PIP_INDEX_URL").and_then(|url| plain_http_host(url));
    if let Some(host) = plain_host.filter(|_| !has_own_index) {
        let hosts = spec.env.entry("PIP_TRUSTED_HOST".to_owned()).or_default();
        *hosts = format!("{hosts} {host}").trim_start().to_owned();
    }

    for (name, value) in mirrors {
        if !(has_own_index && INDEX_VARIABLES.contains(&name.as_str())) {
            spec.env.entry(name).or_insert(value);
        }
    }
}

/// Gives a build the region's proxy, unless its task names one.
pub(crate) fn add_build_proxy(spec: &mut TaskDocument, proxy: BTreeMap<String, String>) {
    let resolved = spec.job.environment.as_ref().and_then(|environment| environment.resolved.as_ref());
    let is_build = resolved.is_some_and(|resolved| resolved.stage == EnvironmentStage::Building);

    let is_set = |name: &str| spec.env.keys().chain(&spec.job.secrets).any(|own| own.eq_ignore_ascii_case(name));
    if !is_build || ["http_proxy", "https_proxy", "all_proxy", "pip_proxy"].into_iter().any(is_set) {
        return;
    }

    let added: Vec<_> = proxy.into_iter().filter(|(name, _)| !is_set(name)).collect();
    spec.env.extend(added);
}

/// The host and port of an `http://` URL.
fn plain_http_host(url: &str) -> Option<&str> {
    let authority = url.strip_prefix("http://")?.split('/').next()?;
    authority.rsplit('@').next()
}

/// What the backend of a run of this `kind` must know.
pub(crate) fn role_of(kind: RunKind, spec: &TaskDocument) -> RunRole {
    match kind {
        RunKind::Batch => RunRole::Batch,
        RunKind::Replica { has_own_network: true, .. } => RunRole::Replica(ReplicaNetwork::Own),
        RunKind::Replica { .. } => RunRole::Replica(ReplicaNetwork::Pool),
        RunKind::Workspace => RunRole::Workspace { ready_file: variables::ready_file(&spec.env) },
        RunKind::Snapshot => {
            let streamed_output = variables::streamed_output(&spec.env).filter(|path| may_stream(spec, path));
            RunRole::Snapshot { streamed_output }
        }
    }
}

/// Only an output that becomes a dataset may be streamed. A stream can exceed the task's `storage`, which bounds the
/// egress that is charged for results. A dataset's egress is charged by its size.
fn may_stream(spec: &TaskDocument, path: &str) -> bool {
    let index = spec.outputs.iter().position(|output| output.path == path);
    index.is_some_and(|index| spec.job.is_dataset_output(index))
}

/// Activates the task's environment in the variables of a run. Backends expand `$PWD` to the run's folder.
pub(crate) fn activate(spec: &TaskDocument, env: &mut BTreeMap<String, String>) {
    env.remove(ENVIRONMENT_VARIABLE);
    let resolved = spec.job.environment.as_ref().and_then(|environment| environment.resolved.as_ref());
    let Some(resolved) = resolved.filter(|resolved| resolved.stage == EnvironmentStage::Ready) else { return };

    let folder = format!("$PWD/{}", Environment::FOLDER);
    let path = env.get("PATH").map_or("$PATH", String::as_str);
    env.insert("PATH".to_owned(), format!("{folder}/bin:{path}"));
    env.insert(ENVIRONMENT_VARIABLE.to_owned(), folder);

    for (name, value) in resolved.variables.iter().filter(|(name, _)| !name.starts_with("CAUSEWAY_")) {
        // A search path that both extend keeps the entries of both.
        let own = format!("${name}");
        let value = match env.get(name) {
            None => value.clone(),
            Some(written) if name.ends_with("PATH") && value.contains(&own) => value.replace(&own, written),
            Some(_) => continue,
        };
        env.insert(name.clone(), value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_built_environment_comes_first_and_the_tasks_variables_stay() {
        let variables = json!({ "VIRTUAL_ENV": "$PWD/e", "TZ": "UTC", "PYTHONPATH": "$PWD/src:$PYTHONPATH" });
        let spec: TaskDocument = serde_json::from_value(json!({
            "name": "t",
            "env": { "PATH": "/opt/bin:$PATH", "TZ": "Asia/Shanghai", "PYTHONPATH": "lib" },
            "environment": { "resolved": { "stage": "ready", "variables": variables } },
        }))
        .unwrap();

        let mut env = spec.env.clone();
        activate(&spec, &mut env);
        assert_eq!(env["PATH"], "$PWD/.causeway-environment/bin:/opt/bin:$PATH");
        assert_eq!([&env["VIRTUAL_ENV"], &env["TZ"], &env["PYTHONPATH"]], ["$PWD/e", "Asia/Shanghai", "$PWD/src:lib"]);
    }

    #[test]
    fn only_a_build_without_a_proxy_gets_the_regions() {
        for (stage, env, is_added) in [
            ("building", json!({}), true),
            ("building", json!({ "HTTP_PROXY": "own" }), false),
            ("ready", json!({}), false),
        ] {
            let task = json!({ "name": "t", "env": env, "environment": { "resolved": { "stage": stage } } });
            let mut spec: TaskDocument = serde_json::from_value(task).unwrap();

            add_build_proxy(&mut spec, [("https_proxy".to_owned(), "region".to_owned())].into());
            assert_eq!(spec.env.contains_key("https_proxy"), is_added, "{stage} {env}");
        }
    }

    #[test]
    fn pip_trusts_a_mirror_only_if_it_has_no_tls() {
        for (mirror, env, expected) in [
            ("http://user:key@mirror:8081/simple", json!({}), Some("mirror:8081")),
            ("http://mirror/simple", json!({ "PIP_TRUSTED_HOST": "own" }), Some("own mirror")),
            ("http://mirror/simple", json!({ "PIP_INDEX_URL": "own" }), None),
            ("https://mirror/simple", json!({}), None),
        ] {
            let mut spec: TaskDocument = serde_json::from_value(json!({ "name": "t", "env": env })).unwrap();
            add_defaults(&mut spec, None, [("PIP_INDEX_URL".to_owned(), mirror.to_owned())].into());
            assert_eq!(spec.env.get("PIP_TRUSTED_HOST").map(String::as_str), expected, "{mirror} {env}");
        }
    }

    #[test]
    fn the_tasks_image_and_index_win_over_the_regions() {
        let mirrors =
            || ["PIP_INDEX_URL", "UV_DEFAULT_INDEX"].map(|name| (name.to_owned(), "mirror".to_owned())).into();
        let task = |fields| serde_json::from_value::<TaskDocument>(fields).unwrap();

        let mut plain = task(json!({ "name": "t" }));
        add_defaults(&mut plain, Some("base".to_owned()), mirrors());
        assert_eq!((plain.image.as_deref(), plain.env.len()), (Some("base"), 2));

        let mut own = task(json!({ "name": "t", "image": "mine", "env": { "PIP_INDEX_URL": "own" } }));
        add_defaults(&mut own, Some("base".to_owned()), mirrors());
        assert_eq!((own.image.as_deref(), json!(own.env)), (Some("mine"), json!({ "PIP_INDEX_URL": "own" })));
    }

    #[test]
    fn only_a_snapshots_output_that_becomes_a_dataset_is_streamed() {
        let outputs = json!([{ "path": "result" }, { "path": "kept", "to": "data:kept" }]);
        let mut spec: TaskDocument = serde_json::from_value(json!({ "name": "t", "outputs": outputs })).unwrap();

        for (path, is_streamed) in [("kept", true), ("result", false), ("unknown", false)] {
            spec.env.insert(variables::STREAMED_OUTPUT_VARIABLE.to_owned(), path.to_owned());

            let streamed_output = is_streamed.then(|| path.to_owned());
            assert_eq!(role_of(RunKind::Snapshot, &spec), RunRole::Snapshot { streamed_output });
            assert_eq!(role_of(RunKind::Batch, &spec), RunRole::Batch);
        }
    }
}
