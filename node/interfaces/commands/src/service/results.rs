//! The `result-…` datasets that the node has made of a service's `task:` inputs.
//!
//! They outlast the service, because one may be the last copy of a model whose task has expired. So `service down` asks
//! before it deletes them, and otherwise names them.

use crate::client::Extra;
use crate::owner::work::list_all;
use crate::{CliError, Client, Context, confirm, encode};
use node_api::datasets::DatasetView;
use node_api::services::ServiceView;
use reqwest::Method;
use serde_json::Value;
use std::io::IsTerminal as _;

/// The datasets that nothing but `service` and its replicas uses.
pub(super) async fn used_only_by(client: &Client, service: &ServiceView) -> Result<Vec<String>, CliError> {
    let is_service = |dependant: &Value| dependant["kind"] == "service" && dependant["name"] == service.name.as_str();
    let is_replica = |dependant: &Value| {
        service.replicas.iter().filter_map(|replica| replica.task.as_deref()).any(|task| dependant["name"] == task)
    };

    let mut names = Vec::new();
    for dataset in &list_all::<DatasetView>(client, "/v1/datasets", Vec::new()).await?.items {
        let prefix = dataset.task.as_ref().map(|task| format!("result-{}-", task.to_lowercase()));
        if !prefix.is_some_and(|prefix| dataset.name.starts_with(&prefix)) {
            continue;
        }

        let query = vec![("kind", Some("dataset".to_owned())), ("name", Some(dataset.name.clone()))];
        let dependants = list_all::<Value>(client, "/v1/dependants", query).await?;
        if dependants.items.iter().any(is_service) && dependants.items.iter().all(|it| is_service(it) || is_replica(it))
        {
            names.push(dataset.name.clone());
        }
    }
    Ok(names)
}

/// Asks a person whether to delete `datasets`. `--yes` confirms only the service's removal.
pub(super) fn should_delete(context: &Context, datasets: &[String], yes: bool) -> bool {
    if datasets.is_empty() {
        return false;
    }

    let names = datasets.join(" ");
    let question = format!("also delete its copy of a task's results, {names}");
    if !yes && std::io::stdin().is_terminal() && confirm(&question, false).is_ok() {
        return true;
    }

    context.output.say(format!("its copy of a task's results is kept until `causeway data delete {names}`"));
    false
}

/// Call this once the service is gone.
pub(super) async fn delete(context: &Context, client: &Client, datasets: &[String]) -> Result<(), CliError> {
    for name in datasets {
        client.call(Method::DELETE, &format!("/v1/datasets/{}", encode(name)), Extra::default()).await?;
        context.output.say(format!("deleted {name}"));
    }
    Ok(())
}
