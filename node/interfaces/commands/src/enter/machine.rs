//! What `ssh` and `port-forward` need to reach a rented machine: whether a name means one, and OpenSSH's options for it.

use crate::client::{Client, encode};
use crate::exit::{CliError, Exit};
use crate::machines::wait::until_running;
use crate::task::follow::is_ended;
use crate::{Context, Reply, machines};
use node_api::machines::RentedMachine;
use node_api::workspaces::{WorkspaceState, WorkspaceView};

/// It must not match `*.causeway`, for which `ssh-config` turns host keys off.
pub(super) const DOMAIN: &str = ".causeway-machine";
/// A machine has its own ssh server, with a lasting host key.
pub(super) const OPTIONS: [(&str, &str); 3] = [
    ("StrictHostKeyChecking", "accept-new"),
    // A machine's provider must not get the user's keys or display.
    ("ForwardAgent", "no"),
    ("ForwardX11", "no"),
];

/// The machine `name`, once it runs, unless `task` is open. They differ for `USER@NAME`, which a task may be called too.
/// `None` leaves the name to the tasks, whose errors then apply.
pub(super) async fn find(context: &Context, task: &str, name: &str) -> Result<Option<Reply<RentedMachine>>, CliError> {
    let Ok(client) = context.client() else { return Ok(None) };
    let Some(machine) = look_up(&client, task, name).await? else { return Ok(None) };
    until_running(context, &client, machine).await.map(Some)
}

/// The machine with this name or id, once it runs, whatever tasks there are.
pub(super) async fn get(context: &Context, name: &str) -> Result<Reply<RentedMachine>, CliError> {
    let client = context.client()?;
    let machine = client.get_as(&machines::path(name), Vec::new()).await?;
    until_running(context, &client, machine).await
}

async fn look_up(client: &Client, task: &str, name: &str) -> Result<Option<Reply<RentedMachine>>, CliError> {
    let has_no_open_task = match client.get(&format!("/v1/tasks/{}", encode(task)), Vec::new()).await {
        Ok(view) => view["state"].as_str().is_some_and(is_ended),
        Err(error) => error.exit() != Exit::Unavailable,
    };
    if !has_no_open_task {
        return Ok(None);
    }

    let machine = match client.get_as::<RentedMachine>(&machines::path(name), Vec::new()).await {
        Ok(machine) => machine,
        Err(error) if error.exit() == Exit::Unavailable => return Err(error),
        // There is no such machine, or the caller may not use machines.
        Err(_) => return Ok(None),
    };

    // A workspace that is starting may have no task yet.
    let workspace = client.get_as::<WorkspaceView>(&format!("/v1/workspaces/{}", encode(task)), Vec::new()).await;
    let has_workspace = workspace.is_ok_and(|workspace| workspace.state != WorkspaceState::Stopped);
    Ok((!has_workspace).then_some(machine))
}

/// Whether text from another region can be put into OpenSSH's configuration as it is.
pub(super) fn is_plain(word: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    !word.is_empty() && !word.starts_with('-') && word.chars().all(is_allowed)
}

/// The name of a machine's host key. A later machine with the same name has another key.
pub(super) fn host_key_alias(machine: &RentedMachine) -> String {
    format!("{}{DOMAIN}", machine.id.to_lowercase())
}

/// The user who has the SSH keys, if that is known.
pub(super) fn login(machine: &RentedMachine) -> Option<&str> {
    machine.login.as_deref().filter(|login| is_plain(login))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machines::tests::{client_of, machine};
    use axum::http::StatusCode;
    use axum::routing::get;
    use axum::{Json, Router};
    use serde_json::json;

    async fn is_machine(task_state: Option<&'static str>, machine_status: StatusCode) -> bool {
        let task =
            move || async move { task_state.map(|state| Json(json!({ "state": state }))).ok_or(StatusCode::NOT_FOUND) };
        let found = move || async move { (machine_status, Json(machine("A", "ready"))) };
        let router = Router::new().route("/v1/tasks/box", get(task)).route("/v1/machines/box", get(found));

        look_up(&client_of(router).await, "box", "box").await.expect("no error").is_some()
    }

    #[tokio::test]
    async fn a_name_means_a_machine_only_if_no_open_task_has_it() {
        assert!(is_machine(None, StatusCode::OK).await);
        assert!(is_machine(Some("succeeded"), StatusCode::OK).await);
        assert!(!is_machine(Some("running"), StatusCode::OK).await);
        assert!(!is_machine(None, StatusCode::FORBIDDEN).await);
        assert!(!is_machine(None, StatusCode::NOT_FOUND).await);
    }

    #[test]
    fn a_providers_login_cannot_add_options() {
        assert!(is_plain("ec2-user"));
        assert!(!["", "-oX", "a b", "a%h", "a\nb"].into_iter().any(is_plain));
    }
}
