//! Follows an addition on the node, cancels it on Ctrl-C, and prints its result.

use super::advice;
use crate::client::{Client, Extra};
use crate::exit::{CliError, Exit};
use crate::output::{Column, Format, Kind, column, print};
use crate::{Context, Reply};
use node_api::additions::{AddAdapter, AdditionState, AdditionStep, AdditionView};
use reqwest::Method;
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) const CLASSES: &[Column] = &[
    column("POOL", "pool", Kind::Text),
    column("CLASS", "class", Kind::Text),
    column("SERVERS", "servers", Kind::Text),
    column("CORES", "per_server.cpu_milli", Kind::Milli),
    column("MEMORY", "per_server.memory_bytes", Kind::Bytes),
    column("CHIP", "chip_model", Kind::Text),
    column("CHIPS", "per_server.chip_milli", Kind::Milli),
];

/// SIGINT, SIGTERM and SIGHUP.
pub(super) struct Interruptions([Signal; 3]);

impl Interruptions {
    pub(super) fn catch() -> std::io::Result<Self> {
        Ok(Self([signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?, signal(SignalKind::hangup())?]))
    }

    async fn next(&mut self) {
        futures::future::select_all(self.0.iter_mut().map(|signal| Box::pin(signal.recv()))).await;
    }
}

fn is_table(context: &Context) -> bool {
    matches!(context.output.format, Format::Table | Format::Wide)
}

/// Polls until the addition ends, and prints each new fact once.
pub(super) async fn follow(
    context: &Context,
    client: &Client,
    path: &str,
    mut view: Reply<AdditionView>,
    mut interruptions: Interruptions,
) -> Result<Reply<AdditionView>, CliError> {
    let (mut printed, mut has_table, mut is_cancelled) = (BTreeSet::new(), false, false);
    loop {
        if !has_table && !view.classes.is_empty() && is_table(context) {
            context.output.list(&json!(view.classes), CLASSES, "pool")?;
            has_table = true;
        }
        if !view.classes.is_empty() || view.state != AdditionState::Running {
            for message in messages(&view) {
                if printed.insert(message.clone()) {
                    context.output.say(message);
                }
            }
        }
        if view.state != AdditionState::Running {
            return Ok(view);
        }
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            () = interruptions.next() => {
                if std::mem::replace(&mut is_cancelled, true) {
                    let message = "interrupted; the node finishes cleaning up".to_owned();
                    return Err(CliError::Failed { message, exit: Exit::Failed });
                }
                client.call(Method::DELETE, path, Extra::default()).await?;
                context.output.say("cancelling");
            }
        }
        view = client.get_as(path, Vec::new()).await?;
    }
}

/// A health note as this command prints it. An added adapter has no `[[pools]]` to edit, so `chip_names` becomes `--chip`.
pub(super) fn note(text: &str) -> String {
    let as_flag = || {
        let (before, rest) = text.split_once("chip_names = { \"")?;
        let (name, after) = rest.split_once("\" = \"MODEL\" }")?;
        let flag = format!("{name}=MODEL");
        let flag = format!("--chip {}", shlex::try_quote(&flag).ok()?);
        let before = before.replace("Add to the pool: ", "Repeat this command with ");
        Some(format!("{}{flag}{after}", before.replace("add to its pool: ", "repeat this command with ")))
    };
    let text = as_flag().unwrap_or_else(|| text.to_owned());
    if text.starts_with("warning: ") { text } else { format!("note: {text}") }
}

fn messages(view: &AdditionView) -> Vec<String> {
    let mut messages: Vec<String> = view.notes.iter().map(|text| note(text)).collect();
    if let Some(gateway) = view.gateway.as_ref().filter(|_| view.step >= AdditionStep::Job) {
        let (listen, url) = (&gateway.listen, &gateway.url);
        messages.push(match view.opens_gateway {
            true => format!("opened the runner gateway on TCP {listen}; jobs connect to {url}"),
            false => format!("jobs connect to the runner gateway at {url}"),
        });
    }
    messages.extend(view.job.as_ref().map(|job| format!("submitted the test job {job}")));
    messages.extend(view.waiting.as_ref().map(|why| format!("waiting: {why}")));
    messages
}

/// Prints the result of an addition that has ended.
pub(super) fn report(context: &Context, request: &AddAdapter, view: &Reply<AdditionView>) -> Result<Exit, CliError> {
    let (output, name) = (&context.output, &view.adapter);
    let advice = view.failure.as_ref().map(|failure| advice::of(request, view, failure));
    if matches!(output.format, Format::Json | Format::Yaml) {
        let mut document = view.json.clone();
        document["cause"] = json!(advice.as_ref().map(|advice| advice.cause));
        document["hint"] = json!(advice.as_ref().and_then(|advice| advice.hint.as_ref()));
        print(&output.document(&document)?)?;
    }
    if let Some((failure, advice)) = view.failure.as_ref().zip(advice) {
        let hint = advice.hint.map(|hint| format!("\nhint: {hint}")).unwrap_or_default();
        let message = format!("{}\nnothing was changed{hint}", crate::terminal::line(failure));
        return Err(CliError::Failed { message, exit: advice.exit });
    }
    if view.state == AdditionState::Cancelled {
        return Err(CliError::Failed { message: "cancelled; nothing was changed".to_owned(), exit: Exit::Failed });
    }
    if request.dry_run {
        if is_table(context) {
            let yaml = crate::Output { format: Format::Yaml, ..output.clone() };
            print(&format!("\n{}", yaml.document(&json!(view.registration))?))?;
        }
        if let Some(gateway) = view.gateway.as_ref().filter(|_| view.opens_gateway) {
            output.say(format!("the runner gateway would open on TCP {}, as {}", gateway.listen, gateway.url));
        }
        output.say("dry run: nothing was changed");
        return Ok(Exit::Ok);
    }
    if output.format == Format::Name {
        print(&format!("{name}\n"))?;
    }
    let pools: BTreeSet<&str> = view.classes.iter().map(|class| class.pool.as_str()).collect();
    let tested = if request.skip_job { "no test job was run" } else { "the test job succeeded" };
    output.say(format!("{tested}; adapter {name} shares {}", Vec::from_iter(pools).join(", ")));
    output.next(format!("causeway adapter servers {name}"));
    Ok(Exit::Ok)
}
