//! Makes the federation's release the dictionary of this process, for the commands that look up a name themselves.

use crate::Context;
use adapter_contract::dictionary;
use cpi::dictionary::Dictionary;
use std::sync::Arc;
use std::time::Duration;

/// These commands also work without a node, so they do not wait long for one that is down.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// Fetches and activates the release of the selected node, and returns it. Without a node that responds, returns `None`,
/// and the built-in dictionary stays active.
pub(crate) async fn load(context: &Context) -> Option<Arc<Dictionary>> {
    let client = context.client().ok()?;
    let fetched = tokio::time::timeout(FETCH_TIMEOUT, crate::dict::active(&client)).await;
    let release = Arc::new(fetched.ok()?.ok()?);

    dictionary::activate(Arc::clone(&release));
    Some(release)
}
