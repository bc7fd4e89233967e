//! The log of an array: the logs of its elements, with the index before each line.

use super::failover::TaskClient;
use super::follow::is_ended;
use super::logs::{LogOptions, print_element_log};
use crate::Context;
use crate::client::{Client, encode};
use crate::exit::{CliError, Exit};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use node_api::tasks::TaskView;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

/// The elements that are followed at once, which is an array's default concurrency. Each takes a connection.
const FOLLOWED_MAX: usize = 100;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// What is shown of the log of an array's first failed element.
const FAILURE_LINES: u32 = 20;

/// The task of an element.
struct Element {
    index: u32,
    id: String,
}

/// Prints the logs of the elements in the order of their indices or, with `--follow`, as they are written. An element
/// whose log cannot be read does not hide the others.
pub(super) async fn print(context: &Context, array: &str, options: LogOptions) -> Result<(), CliError> {
    let client = context.client()?;
    let at_once = if options.follow { FOLLOWED_MAX } else { 1 };
    let print_one = async |element: Element| {
        let task = TaskClient::new(client.clone(), &context.output, &element.id);
        let printed = print_element_log(&task, element.index, options, false, context.limit()).await;
        printed.map_err(|error| (element.index, error))
    };

    let mut finder = Finder { client: &client, array, summary: None, known: BTreeSet::new() };
    let mut queue = VecDeque::new();
    let mut printing = FuturesUnordered::new();
    let mut may_grow = finder.add_new(&mut queue).await? && options.follow;
    let mut polls = tokio::time::interval(POLL_INTERVAL);
    polls.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut unreadable = 0;

    while may_grow || !queue.is_empty() || !printing.is_empty() {
        let count = queue.len().min(at_once - printing.len());
        printing.extend(queue.drain(..count).map(|element| Box::pin(print_one(element))));

        tokio::select! {
            Some(printed) = printing.next() => match printed {
                Ok(()) => {}
                Err((index, error @ CliError::Problem(_))) if error.exit() != Exit::Denied => {
                    context.output.warn_always(&format!("element {index}: {error}"));
                    unreadable += 1;
                }
                Err((_, error)) => return Err(error),
            },
            _ = polls.tick(), if may_grow => match finder.add_new(&mut queue).await {
                Ok(is_open) => may_grow = is_open,
                // The node may be restarting.
                Err(error) if error.exit() == Exit::Unavailable && context.limit().is_none() => {}
                Err(error) => return Err(error),
            },
        }
    }

    if unreadable > 0 {
        let message = format!("failed to read {unreadable} of the logs of the array's elements");
        return Err(CliError::Failed { message, exit: Exit::Failed });
    }
    Ok(())
}

/// Finds the elements that an array has begun.
struct Finder<'a> {
    client: &'a Client,
    array: &'a str,
    /// The counts of its elements when they were last listed.
    summary: Option<String>,
    known: BTreeSet<String>,
}

impl Finder<'_> {
    /// Appends the elements that no earlier call has found. Returns whether the array may begin more.
    async fn add_new(&mut self, queue: &mut VecDeque<Element>) -> Result<bool, CliError> {
        let array = self.client.get_as::<TaskView>(&format!("/v1/tasks/{}", encode(self.array)), Vec::new()).await?;
        let is_open = !is_ended(&array.state);
        let summary = array.array.as_ref().map(|elements| elements.summary.clone());
        if is_open && summary == self.summary {
            return Ok(true);
        }

        let query = vec![("array", Some(self.array.to_owned())), ("limit", Some("1000".to_owned()))];
        let page = self.client.list_as::<TaskView>("/v1/tasks", query, true).await?;
        self.summary = summary;

        let new = page.items.iter().filter(|task| self.known.insert(task.id.clone()));
        let mut new: Vec<Element> =
            new.filter_map(|task| Some(Element { index: task.element.as_ref()?.index, id: task.id.clone() })).collect();
        new.sort_by_key(|element| element.index);
        queue.extend(new);
        Ok(is_open)
    }
}

/// The lowest index that has failed, if `task` is an array.
pub(super) fn first_failed(task: &TaskView) -> Option<u32> {
    task.array.as_ref()?.failed_indices.as_ref()?.split([',', '-']).next()?.parse().ok()
}

/// Shows on standard error how the log of an array's first failed element ends.
pub(super) async fn show_first_failure(context: &Context, array: &TaskView) {
    let Some(index) = first_failed(array).filter(|_| !context.output.quiet) else { return };
    let Ok(client) = context.client() else { return };

    let name = format!("{}.{index}", array.id);
    let element = TaskClient::new(client, &context.output, &name);
    let options = LogOptions { tail: Some(FAILURE_LINES), ..LogOptions::default() };

    // The array's failure is reported all the same, with the command that reads this log.
    let _ = print_element_log(&element, index, options, true, context.limit()).await;
}
