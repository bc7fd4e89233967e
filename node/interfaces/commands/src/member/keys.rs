//! `member keys` and `member rotate-keys`.

use crate::exit::{CliError, Exit};
use crate::output::{Column, Kind, column};
use crate::{Client, Context, Reply, confirm};
use node_api::members::{KeysView, RotateKeysRequest};
use std::time::{Duration, Instant};

/// How long to wait for a rotation without `--timeout`.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

const COLUMNS: &[Column] = &[
    column("STATE", "state", Kind::Text),
    column("SIGNING KEY", "signing_key", Kind::Text),
    column("TRANSPORT KEY", "transport_key", Kind::Text),
    column("PEER ID", "peer_id", Kind::Text),
    column("WAITING FOR", "waiting_for", Kind::Text),
];

async fn keys(client: &Client) -> Result<Reply<KeysView>, CliError> {
    client.get_as("/v1/keys", Vec::new()).await
}

pub(super) async fn show(context: &Context, client: &Client) -> Result<(), CliError> {
    context.output.one(&keys(client).await?.json, COLUMNS, "signing_key")
}

/// Starts a rotation, or joins the one in progress, and waits for its end.
pub(super) async fn rotate(context: &Context, client: &Client, force: bool, yes: bool) -> Result<(), CliError> {
    confirm("replace this node's keys and restart it", yes)?;
    let request = RotateKeysRequest { signing_key: keys(client).await?.signing_key.clone(), force };
    match client.post_as::<KeysView>("/v1/keys:rotate", &request).await {
        Ok(_) => {}
        // The node may have restarted before it responded, so compare its keys to find out.
        Err(error @ CliError::Connect { .. }) => {
            if wait(context).await?.signing_key == request.signing_key {
                return Err(error);
            }
        }
        Err(error) => return Err(error),
    }
    context.output.one(&wait(context).await?.json, COLUMNS, "signing_key")?;
    context.output.say("the old keys are retired: this member's open votes and invitations have lapsed, and earlier backups cannot be used");
    context.output.next("make a new backup");
    Ok(())
}

/// Polls until no rotation is in progress.
async fn wait(context: &Context) -> Result<Reply<KeysView>, CliError> {
    let (began, limit) = (Instant::now(), context.limit().unwrap_or(ROTATION_TIMEOUT));
    loop {
        // The node restarts on the way, possibly on another port, so find it again each time.
        let cause = match async { keys(&context.client()?).await }.await {
            Ok(view) if view.state == "current" => return Ok(view),
            Ok(view) => view.waiting_for.clone().unwrap_or_else(|| "the registry".to_owned()),
            Err(error) => format!("the node to start ({error})"),
        };
        if began.elapsed() > limit {
            let message = format!(
                "the rotation is still waiting for {cause}; it continues, and `causeway member keys` shows its state"
            );
            return Err(CliError::Failed { message, exit: Exit::Unavailable });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
