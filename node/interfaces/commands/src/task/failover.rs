//! Sends a task's requests to the selected node and, if that cannot be reached, to the task's custodians.
//!
//! Each custodian gets a client of its own that holds only the ticket, so the user's token cannot reach another region.

use super::status_line::StatusLine;
use super::tickets::{TicketFolder, is_usable};
use crate::Context;
use crate::client::{Client, encode};
use crate::exit::CliError;
use crate::installed::running_nodes;
use crate::output::Output;
use crate::reply::Reply;
use cpi::reason::ReasonCode;
use node_api::tasks::TaskView;
use node_api::tasks::ticket::{CustodianView, TicketView};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// The age at which a ticket is replaced, to follow changes of the custodians and of the origin's key.
const RENEW_AFTER: Duration = Duration::from_secs(600);
/// Interval between liveness probes while a request or stream is open. A lost machine does not close its connections.
const PROBE_EVERY: Duration = Duration::from_secs(3);
/// Timeout of a probe or a renewal.
const PROBE_TIMEOUT: Duration = Duration::from_secs(4);
/// Consecutive failed probes after which a node counts as unreachable.
const PROBES_MISSED_MAX: u32 = 2;
/// The shortest and the longest delay before trying a node that is down again.
const RETRY_PAUSE: (Duration, Duration) = (Duration::from_millis(300), Duration::from_secs(5));

/// A client for one task.
pub(crate) struct TaskClient<'a> {
    /// The task's id.
    pub id: &'a str,
    /// Where to print.
    pub output: &'a Output,
    /// Drawn while a command waits at a terminal.
    pub line: StatusLine,
    /// The selected node, or why none runs.
    node: Result<Client, String>,
    timeout: Duration,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    ticket: Option<TicketView>,
    /// When to ask the node for a new ticket; `None` for never.
    renew_at: Option<Instant>,
    /// The route in use: 0 for the node, and then the custodians in order.
    current: usize,
    /// Retries repeat no message.
    printed: BTreeSet<String>,
    has_responded: bool,
    /// Since when no route has responded.
    outage: Option<Instant>,
}

impl<'a> TaskClient<'a> {
    /// A client of `node` that has no ticket yet.
    pub fn new(node: Client, output: &'a Output, id: &'a str) -> Self {
        Self {
            id,
            output,
            timeout: node.timeout(),
            node: Ok(node),
            state: Mutex::default(),
            line: StatusLine::default(),
        }
    }

    /// A client of the selected node, with the task's saved ticket.
    pub fn open(context: &'a Context, id: &'a str) -> Result<Self, CliError> {
        let Some((ticket, age)) = TicketFolder::of_user().load(id) else {
            return Ok(Self::new(context.client()?, &context.output, id));
        };
        let node = match context.client() {
            _ if would_pick_another_region(context, &ticket.origin) => {
                Err(format!("no node of region {} runs on this machine", ticket.origin))
            }
            Err(CliError::NoNode(message)) => Err(message),
            other => Ok(other?),
        };
        let renew_at = Some(Instant::now() + RENEW_AFTER.saturating_sub(age));
        let state = Mutex::new(State { ticket: Some(ticket), renew_at, ..State::default() });
        Ok(Self {
            id,
            output: &context.output,
            node,
            timeout: context.request_timeout(),
            state,
            line: StatusLine::default(),
        })
    }

    /// Makes the client request a ticket if it has none. For commands that wait.
    pub fn want_ticket(&self) {
        self.state().renew_at.get_or_insert_with(Instant::now);
    }

    /// Uses and saves a ticket that the node returned, unless it names no custodian that can be reached.
    pub fn keep(&self, ticket: Value) {
        self.state().renew_at = Some(Instant::now() + RENEW_AFTER);
        let (Ok(mut ticket), Ok(node)) = (serde_json::from_value::<TicketView>(ticket), &self.node) else { return };
        let known = self.state().ticket.as_ref().map(|old| old.custodians.clone()).unwrap_or_default();
        let reachable = |custodian: CustodianView| match &custodian.url {
            Some(url) => is_usable(url, node.base()).then_some(custodian),
            // An origin that has restarted does not know the address of a custodian that is offline.
            None => known.iter().find(|old| old.region == custodian.region).cloned(),
        };
        ticket.custodians = std::mem::take(&mut ticket.custodians).into_iter().filter_map(reachable).collect();
        if ticket.custodians.is_empty() {
            return;
        }
        if let Err(error) = TicketFolder::of_user().save(&ticket) {
            self.say(format!("warning: cannot save the task's ticket, so later commands need its origin: {error:#}"));
        }
        self.state().ticket = Some(ticket);
    }

    /// The path of the task, followed by `rest`.
    pub fn path(&self, rest: &str) -> String {
        format!("/v1/tasks/{}{rest}", encode(self.id))
    }

    /// Fetches the task.
    pub async fn status(&self) -> Result<Reply<TaskView>, CliError> {
        self.call(async |client| client.get_as(&self.path(""), Vec::new()).await).await
    }

    /// Runs `operation` on each route in turn, starting with the one in use, until one responds. If none does, returns
    /// the node's error, unless a custodian asked for a retry.
    pub async fn call<T>(&self, mut operation: impl AsyncFnMut(&Client) -> Result<T, CliError>) -> Result<T, CliError> {
        let (mut at, mut tried, mut failure) = (self.state().current, 0, None);
        loop {
            let custodian = self.custodian(at);
            let result = match &custodian {
                None => self.at_node(&mut operation).await,
                Some((ticket, custodian)) => self.at_custodian(ticket, custodian, &mut operation).await,
            };
            // The ticket may have been replaced meanwhile.
            let routes = 1 + self.state().ticket.as_ref().map_or(0, |ticket| ticket.custodians.len());
            let error = match result {
                Err(error) if routes > 1 && is_unreachable(&error) => error,
                Err(error) if custodian.is_some() && another_may_serve(&error) => error,
                result => return result,
            };
            self.say(match &custodian {
                None => error.to_string(),
                Some((_, custodian)) => format!("custodian {}: {error}", custodian.region),
            });
            let rank = if status_of(&error) == Some(503) { 2 } else { u8::from(custodian.is_none()) };
            let (rank, error) = failure.take().filter(|(best, _)| *best >= rank).unwrap_or((rank, error));
            tried += 1;
            at = if tried < routes { (at + 1) % routes } else { 0 };
            self.state().current = at;
            if tried >= routes {
                return Err(error);
            }
            failure = Some((rank, error));
        }
    }

    /// The ticket and the custodian of route `at`.
    fn custodian(&self, at: usize) -> Option<(TicketView, CustodianView)> {
        let state = self.state();
        let ticket = state.ticket.as_ref()?;
        Some((ticket.clone(), ticket.custodians.get(at.checked_sub(1)?)?.clone()))
    }

    async fn at_node<T>(&self, operation: &mut impl AsyncFnMut(&Client) -> Result<T, CliError>) -> Result<T, CliError> {
        let node = self.node.as_ref().map_err(|message| CliError::NoNode(message.clone()))?;
        let renewals = async {
            loop {
                self.renew(node).await;
                sleep(PROBE_EVERY).await;
            }
        };
        let result = tokio::select! {
            result = operation(node) => result,
            error = self.silence(node) => Err(error),
            never = renewals => never,
        };
        match &result {
            // A command that has finished needs no first ticket.
            Ok(_) if self.has_ticket() => self.renew(node).await,
            // The node may come back with another key.
            Err(error) if is_unreachable(error) => self.state().renew_at.iter_mut().for_each(|at| *at = Instant::now()),
            _ => {}
        }
        result
    }

    async fn at_custodian<T>(
        &self,
        ticket: &TicketView,
        custodian: &CustodianView,
        operation: &mut impl AsyncFnMut(&Client) -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        let url = custodian.url.as_deref().unwrap_or_default();
        self.say(format!("failing over to custodian {} at {url}, with the task's ticket", custodian.region));
        let mut attempt = async |client: Client| {
            tokio::select! {
                result = operation(&client) => result,
                error = self.silence(&client) => Err(error),
            }
        };
        let connect = |certificate| Client::with_ticket(url, ticket, certificate, self.timeout);
        match attempt(connect(custodian.certificate.as_deref())?).await {
            // After a renewal, or behind a proxy, it serves another certificate, which a public authority may have signed.
            Err(error) if error.is_certificate() && custodian.certificate.is_some() => {
                attempt(connect(None).map_err(|_| error)?).await
            }
            result => result,
        }
    }

    async fn renew(&self, node: &Client) {
        if self.state().renew_at.is_none_or(|at| Instant::now() < at) {
            return;
        }
        match timeout(PROBE_TIMEOUT, node.post(&self.path("/ticket"), json!({}))).await {
            Ok(Ok(ticket)) => self.keep(ticket),
            // The node is not the origin.
            Ok(Err(error)) if !is_unreachable(&error) => self.keep(Value::Null),
            _ => {}
        }
    }

    /// Resolves once the node of `client` has stopped responding, if there is a ticket to fail over with.
    async fn silence(&self, client: &Client) -> CliError {
        let mut missed = 0;
        while missed < PROBES_MISSED_MAX {
            sleep(PROBE_EVERY).await;
            if self.has_ticket() {
                let probe = timeout(PROBE_TIMEOUT, client.get("/livez", Vec::new())).await;
                let responds = probe.is_ok_and(|response| !response.is_err_and(|error| is_unreachable(&error)));
                missed = if responds { 0 } else { missed + 1 };
            }
        }
        CliError::Connect { addr: client.base().to_owned(), cause: "it does not respond".to_owned() }
    }

    fn has_ticket(&self) -> bool {
        self.state().ticket.is_some()
    }

    /// Whether it has failed over.
    pub fn is_at_custodian(&self) -> bool {
        self.state().current != 0
    }

    /// Whether its ticket came with the task's key.
    pub fn has_key(&self) -> bool {
        self.state().ticket.as_ref().is_some_and(|ticket| ticket.key.is_some())
    }

    /// Prints a message on standard error, once.
    pub fn say(&self, message: String) {
        if self.state().printed.insert(message.clone()) {
            self.report(message);
        }
    }

    /// Prints a message on standard error, above the status line.
    pub fn report(&self, message: impl AsRef<str>) {
        self.line.clear();
        self.output.say(message);
    }

    /// Records a response. From then on, an unreachable node is waited for.
    pub fn note_response(&self) {
        self.state().has_responded = true;
        if self.state().outage.take().is_some() {
            self.report("connected again");
        }
    }

    pub fn has_responded(&self) -> bool {
        self.state().has_responded
    }

    pub fn is_disconnected(&self) -> bool {
        self.state().outage.is_some()
    }

    /// If `error` means that a node which has responded is now down, returns when to try again.
    pub fn note_outage(&self, error: &CliError) -> Option<Duration> {
        if !self.has_responded() || !is_unreachable(error) {
            return None;
        }
        if !self.is_disconnected() {
            self.report(format!(
                "{error}; this command waits for the node. A run continues through a planned stop or restart"
            ));
        }
        let lasted = self.state().outage.get_or_insert_with(Instant::now).elapsed();
        Some((lasted / 10).clamp(RETRY_PAUSE.0, RETRY_PAUSE.1))
    }

    /// Like [`Self::call`], and waits for a node that is down, for up to `limit`.
    pub async fn persist<T>(
        &self,
        limit: Option<Duration>,
        mut operation: impl AsyncFnMut(&Client) -> Result<T, CliError>,
    ) -> Result<T, CliError> {
        let began = Instant::now();
        loop {
            let error = match self.call(&mut operation).await {
                Err(error) if limit.is_none_or(|limit| began.elapsed() < limit) => error,
                result => return result.inspect(|_| self.note_response()),
            };
            let is_starting = self.is_disconnected() && status_of(&error) == Some(503);
            sleep(self.note_outage(&error).or(is_starting.then_some(RETRY_PAUSE.1)).ok_or(error)?).await;
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether the command names no node, and those on this machine all belong to other regions than `origin`. They must not
/// get the user's token.
fn would_pick_another_region(context: &Context, origin: &str) -> bool {
    let is_remote = context.target().is_ok_and(|target| target.node.is_none());
    context.wanted().is_any() && !is_remote && running_nodes().iter().all(|node| node.region != origin)
}

fn status_of(error: &CliError) -> Option<u16> {
    match error {
        CliError::Problem(problem) => Some(problem.status),
        _ => None,
    }
}

fn is_unreachable(error: &CliError) -> bool {
    match error {
        CliError::Connect { .. } | CliError::NoNode(_) | CliError::TimedOut { .. } => true,
        // A response without a trace id comes from a proxy in front of the node, or from a node that is starting.
        CliError::Problem(problem) => (502..=504).contains(&problem.status) && problem.trace_id == "-",
        _ => false,
    }
}

/// Whether another custodian may succeed: this one may have been replaced.
fn another_may_serve(error: &CliError) -> bool {
    matches!(status_of(error), Some(401 | 404 | 503)) || super::files::lost_copy(error).is_some()
}

/// Whether a cancellation must wait until a custodian has adopted the task.
pub(crate) fn awaits_adoption(error: &CliError) -> bool {
    let reason = Some(ReasonCode::OriginUnreachable.code());
    matches!(error, CliError::Problem(problem) if problem.reason.as_deref() == reason)
}
