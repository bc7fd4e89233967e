//! `worker readmit`: lets a copy of a worker's folder replace the original.

use super::path;
use crate::Context;
use crate::client::EmptyBody;
use crate::exit::{CliError, Exit};
use node_api::workers::WorkerView;

pub async fn readmit(worker: &str, context: &Context) -> Result<Exit, CliError> {
    let client = context.client()?;
    let view = client.post_as::<WorkerView>(&format!("{}/readmit", path(worker)), &EmptyBody {}).await?;

    context.output.say(format!("the next copy of its folder that connects becomes {worker}"));
    context.output.one(&view.json, super::COLUMNS, "name").map(|()| Exit::Ok)
}
