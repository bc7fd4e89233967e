//! `pool exec`: whether the runs of a pool can be entered.

use crate::Context;
use crate::client::{Extra, encode};
use crate::exit::{CliError, Exit};
use crate::output::{Kind, column};
use clap::Args;
use node_api::streams::PoolExec;
use reqwest::Method;

/// Arguments of `pool exec`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  causeway pool exec h800 refuse")]
pub struct PoolExecArgs {
    /// The pool.
    pool: String,
    /// The new setting. Refusing also closes what is open.
    #[arg(value_parser = ["allow", "refuse"])]
    setting: Option<String>,
}

/// Runs the command.
pub async fn run(arguments: PoolExecArgs, context: &Context) -> Result<Exit, CliError> {
    let (client, path) = (context.client()?, format!("/v1/pools/{}/exec", encode(&arguments.pool)));
    let setting = match arguments.setting {
        Some(word) => {
            let setting = PoolExec { allowed: word == "allow" };
            client.call(Method::PUT, &path, Extra::json(&setting)).await?
        }
        None => client.get(&path, Vec::new()).await?,
    };
    context.output.one(&setting, &[column("ALLOWED", "allowed", Kind::Text)], "allowed")?;
    Ok(Exit::Ok)
}
