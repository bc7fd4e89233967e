//! Waits for an element of an array. The node knows an element only once the array has submitted it.

use super::follow::is_ended;
use crate::Context;
use crate::client::{Client, encode};
use crate::exit::{CliError, Exit};
use cpi::task::job::TaskArray;
use node_api::tasks::TaskView;
use std::time::{Duration, Instant};

/// An array submits its next elements within moments, but its last ones may take days.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(100);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(2);

/// Waits while `name` is an element that its array may still submit. Fails only at `--timeout`: the caller's own request
/// reports a wrong name.
pub(crate) async fn wait_until_submitted(context: &Context, name: &str) -> Result<(), CliError> {
    let (Some((array, index)), Ok(client)) = (split(name), context.client()) else { return Ok(()) };
    let began = Instant::now();
    let mut is_announced = false;

    while is_unknown(&client, name).await && may_submit(&client, array, index).await {
        if let Some(limit) = context.limit().filter(|limit| began.elapsed() > *limit) {
            return Err(CliError::TimedOut { what: format!("waiting for task {name} to start"), limit });
        }
        if !std::mem::replace(&mut is_announced, true) {
            context.output.say(format!("waiting for array {array} to begin element {index}"));
        }

        tokio::time::sleep(began.elapsed().clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX)).await;
    }
    Ok(())
}

/// The parts of `ARRAY.INDEX` or `ARRAY[INDEX]`.
fn split(name: &str) -> Option<(&str, u32)> {
    let (array, index) = match name.strip_suffix(']') {
        Some(rest) => rest.rsplit_once('[')?,
        None => name.rsplit_once('.')?,
    };
    Some((array, index.parse().ok()?))
}

async fn view(client: &Client, name: &str) -> Result<TaskView, CliError> {
    let reply = client.get_as::<TaskView>(&format!("/v1/tasks/{}", encode(name)), Vec::new()).await?;
    Ok(TaskView::clone(&reply))
}

async fn is_unknown(client: &Client, name: &str) -> bool {
    view(client, name).await.is_err_and(|error| error.exit() == Exit::NotFound)
}

async fn may_submit(client: &Client, array: &str, index: u32) -> bool {
    let Ok(TaskView { state, array: Some(elements), .. }) = view(client, array).await else { return false };
    let indices = TaskArray { indices: elements.indices, concurrency: None }.indices();

    !is_ended(&state) && indices.is_ok_and(|indices| indices.contains(&index))
}
