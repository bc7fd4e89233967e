//! `portal`: prints a one-time login link to the web portal, and opens it on a desktop.

use crate::exit::{CliError, Exit};
use crate::output::{Format, print};
use crate::{Context, Reply, duration};
use clap::Args;
use node_api::access::{LoginLink, NewLoginLink};
use std::io::IsTerminal as _;
use std::process::Stdio;
use std::time::Duration;

/// Arguments of `portal`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  causeway portal\n  causeway portal --no-open --ttl 1h")]
pub struct PortalArgs {
    /// Only print the link. By default it is also opened in a browser, if this is a terminal on a desktop.
    #[arg(long)]
    no_open: bool,
    /// How long the link can be opened, at most 24h. Default: 5m.
    #[arg(long, value_name = "TIME", value_parser = duration)]
    ttl: Option<Duration>,
}

/// Runs the command.
pub async fn run(arguments: PortalArgs, context: &Context) -> Result<Exit, CliError> {
    let (client, output) = (context.client()?, &context.output);
    let request = NewLoginLink { ttl_s: arguments.ttl.map(|ttl| ttl.as_secs().max(1)) };
    let link: Reply<LoginLink> = client.post_as("/v1/login-links", &request).await?;
    if matches!(output.format, Format::Json | Format::Yaml) {
        print(&output.document(&link.json)?)?;
        return Ok(Exit::Ok);
    }
    print(&format!("{}\n", link.url))?;
    output.say(format!("The link works once, until {}. Whoever opens it is logged in as you.", link.expires_at));
    // The URL comes from the node, and the opener would also start other programs than a browser.
    let is_web = ["http://", "https://"].iter().any(|scheme| link.url.starts_with(scheme));
    if !arguments.no_open
        && is_web
        && has_desktop()
        && let Err(error) = open(&link.url)
    {
        output.say(format!("failed to start a browser ({error}); open the link yourself"));
    }
    Ok(Exit::Ok)
}

pub(crate) fn has_desktop() -> bool {
    std::io::stdout().is_terminal() && crate::system::browser().is_some()
}

pub(crate) fn open(url: &str) -> std::io::Result<()> {
    let mut browser = crate::system::browser().ok_or_else(|| std::io::Error::other("this machine has no desktop"))?;
    browser.arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().map(drop)
}
