//! What a name stands for if it is not a job's: a service, a workspace or a machine.
//!
//! `ps`, `cost`, `logs` and `cancel` take any of these names. A task of the same name comes first, unless it is the
//! workspace's own run.

pub(crate) mod cancel_all;
pub(crate) mod named;
pub(crate) mod totals;
pub(crate) mod work;

use crate::client::encode;
use crate::exit::{CliError, Exit};
use crate::output::text_at;
use crate::service::ServiceCommand;
use crate::task::logs::LogOptions;
use crate::workspace::WorkspaceCommand;
use crate::{Client, Context, confirm};
use cpi::ids::TaskId;
use serde_json::Value;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OwnerKind {
    Service,
    Workspace,
    Machine,
}

impl OwnerKind {
    const ALL: [Self; 3] = [Self::Service, Self::Workspace, Self::Machine];

    /// The word for it in messages, and its `kind` in the list of costs.
    pub fn noun(self) -> &'static str {
        match self {
            Self::Service => "service",
            Self::Workspace => "workspace",
            Self::Machine => "machine",
        }
    }
}

/// Something that a user made, and that outlasts its runs.
pub(crate) struct Owner {
    pub kind: OwnerKind,
    pub name: String,
    pub project: String,
    /// As the node shows it.
    pub view: Value,
}

/// Warns that a service has the name by which a task was found, because the user may have meant the service.
pub(crate) async fn warn_of_service(context: &Context, name: &str) {
    if name.parse::<TaskId>().is_err()
        && let Ok(client) = context.client()
        && let Ok(Some(_)) = Owner::get(&client, OwnerKind::Service, name).await
    {
        context.output.warn_always(&format!(
            "{name} means the task here, but is also a service: `causeway ps --service {name}` shows that, and \
             `causeway service scale {name} 0` stops it"
        ));
    }
}

impl Owner {
    fn new(kind: OwnerKind, view: Value) -> Self {
        Self { kind, name: text_at(&view, "name"), project: text_at(&view, "project"), view }
    }

    /// `None` if it does not exist, or the caller may not see it. An outage is an error, and not an absence.
    async fn get(client: &Client, kind: OwnerKind, name: &str) -> Result<Option<Self>, CliError> {
        match client.get(&format!("/v1/{}s/{}", kind.noun(), encode(name)), Vec::new()).await {
            Ok(view) => Ok(Some(Self::new(kind, view))),
            Err(error) if error.exit() == Exit::Unavailable => Err(error),
            Err(_) => Ok(None),
        }
    }

    /// Finds `name` after the search for a task has failed with `error`. Returns that error if nothing has the name.
    pub async fn instead_of_task(context: &Context, name: &str, error: CliError) -> Result<Self, CliError> {
        if error.exit() != Exit::NotFound {
            return Err(error);
        }

        let client = context.client()?;
        let mut found = Vec::new();
        for kind in OwnerKind::ALL {
            found.extend(Self::get(&client, kind, name).await?);
        }

        if let [first, second, ..] = &found[..] {
            let first = first.kind.noun();
            let second = second.kind.noun();
            return Err(CliError::Usage {
                message: format!("{name:?} names both a {first} and a {second}"),
                hint: Some(format!("use the commands of `causeway {first}` or `causeway {second}`")),
            });
        }
        found.pop().ok_or(error)
    }

    pub async fn print_logs(self, context: &Context, options: LogOptions) -> Result<Exit, CliError> {
        let Self { kind, name, .. } = self;
        match kind {
            OwnerKind::Service => {
                let command = ServiceCommand::Logs { name, replica: None, failed: false, options };
                Box::pin(crate::service::run(command, context)).await
            }
            OwnerKind::Workspace => Err(CliError::NotFound(format!("workspace {name} has no run whose log is kept"))),
            OwnerKind::Machine => {
                Err(CliError::NotFound(format!("{name} is a machine, which has no log here: `causeway ssh {name}`")))
            }
        }
    }

    /// Stops it. Its files, keys and disks stay.
    pub async fn stop(self, context: &Context, wait: bool, yes: bool) -> Result<Exit, CliError> {
        let Self { kind, name, .. } = self;
        confirm(&format!("stop {} {name}", kind.noun()), yes)?;

        let rest = match kind {
            OwnerKind::Service => {
                let command = ServiceCommand::Scale { name: name.clone(), replicas: (0, 0), wait };
                Box::pin(crate::service::run(command, context)).await?;
                format!("its keys are kept; `causeway service down {name}` removes it")
            }
            OwnerKind::Workspace => {
                Box::pin(crate::workspace::run(WorkspaceCommand::Stop { name: name.clone() }, context)).await?;
                format!("its home is kept and charged until `causeway workspace delete {name}`")
            }
            OwnerKind::Machine => {
                Box::pin(crate::machines::stop(&name, wait, context)).await?;
                format!("it is kept, and may be charged, until `causeway machine delete {name}`")
            }
        };
        context.output.say(rest);
        Ok(Exit::Ok)
    }
}
