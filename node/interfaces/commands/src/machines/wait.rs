//! Requests a change of a machine and polls until it is over. Giving up the wait never undoes the change.

use super::{list_if_available, show};
use crate::client::{Extra, encode};
use crate::exit::{CliError, Exit};
use crate::output::age;
use crate::task::submit::may_be_taken;
use crate::{Client, Context, Reply, system};
use node_api::machines::{MachineState, RentedMachine};
use reqwest::Method;
use std::time::{Duration, Instant};

const POLL_INTERVAL_MIN: Duration = Duration::from_millis(200);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(2);
/// How long a wait outlasts a node that does not respond, as during its restart.
const OUTAGE_MAX: Duration = Duration::from_secs(120);

/// What a change does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verb {
    Create,
    Start,
    Stop,
    Restart,
    Resize,
    Delete,
}

impl Verb {
    pub fn name(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Start => "start",
            Self::Stop => "stop",
            Self::Restart => "restart",
            Self::Resize => "resize",
            Self::Delete => "delete",
        }
    }

    /// Whether the change was made, given the machine after it.
    pub fn has_succeeded(self, machine: &RentedMachine) -> bool {
        match self {
            // Starting a running machine changes nothing, so the flag may be that of an earlier change.
            Self::Start => machine.state == MachineState::Ready,
            Self::Stop => machine.state == MachineState::Stopped,
            Self::Delete => machine.state == MachineState::Deleted,
            Self::Create | Self::Restart => machine.state == MachineState::Ready && !machine.last_change_failed,
            Self::Resize => machine.state.exists() && !machine.last_change_failed,
        }
    }
}

/// A change of one machine.
#[derive(Debug, Clone, Copy)]
pub(super) struct Change<'a> {
    pub verb: Verb,
    /// As the user gave it.
    pub name: &'a str,
    /// The caller acts as the provider's operator.
    pub is_hosted: bool,
    pub is_detached: bool,
}

impl Change<'_> {
    /// The route of the machine.
    pub fn path(&self) -> String {
        if self.is_hosted { format!("/v1/hosted-machines/{}", encode(self.name)) } else { super::path(self.name) }
    }

    /// Sends the request, waits for its outcome and prints that.
    pub async fn make(
        &self,
        context: &Context,
        client: &Client,
        method: Method,
        path: &str,
        extra: Extra<'_>,
    ) -> Result<(), CliError> {
        let mut interrupts = system::interrupts()?;

        let accepted = tokio::select! {
            response = client.call_as::<RentedMachine>(method, path, extra) => match response {
                Err(error) if may_be_taken(&error) && !matches!(error, CliError::Connect { .. }) => {
                    return Err(self.unconfirmed(&error.to_string(), error.exit()));
                }
                response => response?,
            },
            _ = interrupts.recv() => return Err(self.unconfirmed("interrupted", Exit::Failed)),
        };

        let outcome = tokio::select! {
            outcome = self.wait(context, client, accepted) => outcome?,
            _ = interrupts.recv() => return Err(self.abandoned("interrupted", Exit::Failed)),
        };
        self.report(context, outcome)
    }

    /// Returns the machine once there is nothing more to wait for, or `None` if it no longer exists.
    async fn wait(
        &self,
        context: &Context,
        client: &Client,
        mut machine: Reply<RentedMachine>,
    ) -> Result<Option<Reply<RentedMachine>>, CliError> {
        let began = Instant::now();
        let mut last_response = began;
        let mut offer = Announcement::default();
        let mut progress = Announcement::default();

        loop {
            // If a provider refuses the order, the node takes the next offer, which has another place and price.
            if self.verb == Verb::Create && machine.state.exists() {
                offer.update(context, show::offer_text(&machine));
            }

            let is_work_order = self.verb == Verb::Create && machine.lead_time_s.is_some();
            if !machine.state.is_changing() || self.is_detached || is_work_order {
                return Ok(Some(machine));
            }

            let status = format!("machine {} is {}", self.name, show::state_text(&machine));
            progress.update(context, status.clone());
            if let Some(limit) = context.limit().filter(|limit| began.elapsed() >= *limit) {
                let error = CliError::TimedOut { what: "the wait".to_owned(), limit };
                return Err(self.abandoned(&format!("{error}; {status}"), Exit::Unavailable));
            }

            tokio::time::sleep(poll_interval(began)).await;
            match self.fetch(client, &machine).await {
                Ok(Some(current)) => {
                    machine = current;
                    last_response = Instant::now();
                }
                Ok(None) => return Ok(None),
                Err(error) if error.exit() == Exit::Unavailable && last_response.elapsed() < OUTAGE_MAX => {}
                Err(error) => return Err(self.abandoned(&error.to_string(), error.exit())),
            }
        }
    }

    /// Polls by id, because a name is free again after a deletion.
    async fn fetch(&self, client: &Client, machine: &RentedMachine) -> Result<Option<Reply<RentedMachine>>, CliError> {
        if !self.is_hosted {
            return match client.get_as(&super::path(&machine.id), Vec::new()).await {
                Err(error) if error.exit() == Exit::NotFound => Ok(None),
                response => response.map(Some),
            };
        }

        let Some(page) = list_if_available(client, "/v1/hosted-machines", Vec::new()).await? else {
            let message = "following a hosted machine needs the permission `inspect`".to_owned();
            return Err(CliError::Failed { message, exit: Exit::Denied });
        };
        let found = page.rows().find(|(hosted, _)| hosted.id == machine.id);
        found.map(|(_, json)| Reply::parse(json.clone())).transpose()
    }

    fn report(&self, context: &Context, outcome: Option<Reply<RentedMachine>>) -> Result<(), CliError> {
        let output = context.output.refreshed();
        let name = self.name;
        let failure = |why: String| CliError::Failed {
            message: format!("failed to {} machine {name}: {why}", self.verb.name()),
            exit: Exit::Failed,
        };

        let is_gone = outcome.as_ref().is_none_or(|machine| machine.state == MachineState::Deleted);
        if self.verb == Verb::Delete && is_gone {
            output.say(format!("deleted {name}"));
            return Ok(());
        }
        let Some(machine) = outcome else { return Err(failure("it was deleted meanwhile".to_owned())) };

        show::one(&output, &machine)?;
        if machine.state.is_changing() {
            if let Some(seconds) = machine.lead_time_s.filter(|_| self.verb == Verb::Create) {
                let lead_time = age(i64::try_from(seconds).unwrap_or(i64::MAX));
                output.say(format!("{} delivers it by a work order, with a lead time of {lead_time}", machine.region));
            }
            output.say(self.consequence());
            return Ok(());
        }

        if !self.verb.has_succeeded(&machine) {
            let mut why = format!("it is {}", show::state_text(&machine));
            if self.verb == Verb::Create && machine.state == MachineState::Failed {
                why.push_str(&format!("\nhint: it is not charged; `causeway machine delete {name}` frees its name"));
            }
            return Err(failure(why));
        }

        if self.verb == Verb::Stop && machine.stopped_hour_micro > 0 && !self.is_hosted {
            let price = show::price(machine.stopped_hour_micro, 24, &machine.currency);
            output.say(format!("it costs {price} a day until `causeway machine delete {name}`"));
        }
        Ok(())
    }

    /// What happens without this command.
    fn consequence(&self) -> String {
        let name = self.name;
        let status = self.status_command();

        match self.verb {
            Verb::Create => format!(
                "the order goes on, and the machine is charged once it is ready: see `{status}`, or end it with \
                 `causeway machine delete {name}`"
            ),
            Verb::Start | Verb::Restart | Verb::Resize => {
                format!("the {} goes on, and the machine is charged: see `{status}`", self.verb.name())
            }
            Verb::Stop => format!("the stop goes on, and the machine is charged in full until then: see `{status}`"),
            Verb::Delete => format!("the deletion goes on, and the machine is no longer charged: see `{status}`"),
        }
    }

    fn status_command(&self) -> String {
        match self.is_hosted {
            true => "causeway machine list --hosted".to_owned(),
            false => format!("causeway machine status {}", self.name),
        }
    }

    /// The error for a wait that ends before the change does.
    fn abandoned(&self, why: &str, exit: Exit) -> CliError {
        CliError::Failed { message: format!("{why}\nhint: {}", self.consequence()), exit }
    }

    /// The error for a request without a response.
    fn unconfirmed(&self, why: &str, exit: Exit) -> CliError {
        let message = format!("{why}\nhint: the node may have accepted the request; if so, {}", self.consequence());
        CliError::Failed { message, exit }
    }
}

/// A message that is printed whenever it changes.
#[derive(Default)]
struct Announcement {
    printed: String,
}

impl Announcement {
    fn update(&mut self, context: &Context, text: String) {
        if text != self.printed {
            context.output.say(&text);
            self.printed = text;
        }
    }
}

fn poll_interval(began: Instant) -> Duration {
    (began.elapsed() / 10).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX)
}

/// For `ssh` and `port-forward`: waits for a machine that is about to run, and refuses one that will not.
pub(crate) async fn until_running(
    context: &Context,
    client: &Client,
    mut machine: Reply<RentedMachine>,
) -> Result<Reply<RentedMachine>, CliError> {
    let began = Instant::now();
    let mut progress = Announcement::default();

    loop {
        let name = &machine.name;
        let status = format!("machine {name} is {}", show::state_text(&machine));
        let refusal =
            |next: &str| CliError::Failed { message: format!("{status}\nhint: {next}"), exit: Exit::Conflict };

        match machine.state {
            // A machine may run during a resize. If it does not, the stream says so.
            MachineState::Ready | MachineState::Resizing => return Ok(machine),
            MachineState::Creating if machine.lead_time_s.is_some() => {
                return Err(refusal(&format!("`causeway machine status {name}` shows when its work order is done")));
            }
            MachineState::Creating | MachineState::Starting => {}
            MachineState::Stopped => {
                return Err(refusal(&format!("run `causeway machine start {name}`")));
            }
            _ => return Err(refusal(&format!("see `causeway machine status {name}`"))),
        }

        if let Some(limit) = context.limit().filter(|limit| began.elapsed() >= *limit) {
            return Err(CliError::TimedOut { what: format!("waiting for machine {name} to start"), limit });
        }
        progress.update(context, format!("waiting: {status}"));

        tokio::time::sleep(poll_interval(began)).await;
        machine = client.get_as(&super::path(&machine.id), Vec::new()).await?;
    }
}
