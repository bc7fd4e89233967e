//! The step before every removal: refuses it, or ends and moves its dependants.
//!
//! A cascade stores nothing of its own. The target is removed last, so an interrupted cascade leaves no orphan, and
//! continues when its request is repeated.

use crate::graph::{self, Dependant};
use crate::object::{Effect, Id, Kind};
use crate::record::Dependencies;
use node_api::access::Permission;
use node_api::alerts::NewAlert;
use node_api::problem::{ApiError, Code};
use node_http::caller::Caller;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use utoipa::IntoParams;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Options of a removal.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct RemovalQuery {
    /// End the dependants that can neither move nor wait. Repeat the request while it fails with `busy`.
    #[serde(default)]
    cascade: bool,
}

impl RemovalQuery {
    /// The mode that it selects.
    pub fn mode(&self) -> Mode {
        Mode::new(self.cascade, false)
    }
}

/// How a removal treats the dependants that block it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// It is refused.
    Refuse,
    /// They are ended or moved first.
    Cascade,
    /// They are left as they are.
    Force,
}

impl Mode {
    /// The mode of a request with these options.
    pub fn new(cascade: bool, force: bool) -> Self {
        match (cascade, force) {
            (true, _) => Self::Cascade,
            (false, true) => Self::Force,
            (false, false) => Self::Refuse,
        }
    }
}

/// The extractor of a handler that removes something. A cascade cannot be undone, so make all other checks first.
pub struct Removal {
    /// `None` in a program that serves single features.
    pub(crate) record: Option<Arc<Dependencies>>,
    pub(crate) caller: Caller,
    pub(crate) wait: Duration,
}

impl Removal {
    /// Returns once `target` may be removed.
    pub async fn prepare(self, target: Id, mode: Mode) -> Result<(), ApiError> {
        self.plan(target, mode).await?.carry_out().await
    }

    /// Checks that the removal is allowed, and changes nothing. A target that does not exist has no dependants.
    pub async fn plan(self, target: Id, mode: Mode) -> Result<Plan, ApiError> {
        let dependants = self.dependants(&target).await?;
        let blocking: Vec<Dependant> = dependants.iter().filter(|it| it.effect.blocks()).cloned().collect();

        if mode == Mode::Refuse && !blocking.is_empty() {
            let detail = format!("{target} has dependants: {}", self.describe(&blocking));
            return Err(ApiError::new(Code::Conflict, detail).hint(advice(&target, &blocking)));
        }
        if mode == Mode::Cascade {
            self.authorize(&blocking)?;
        }

        let deadline = Instant::now() + self.wait;
        Ok(Plan { removal: self, target, mode, dependants, deadline })
    }

    async fn dependants(&self, target: &Id) -> Result<Vec<Dependant>, ApiError> {
        let Some(record) = &self.record else { return Ok(Vec::new()) };
        Ok(record.dependants_of_existing(target).await?.unwrap_or_default())
    }

    fn describe(&self, dependants: &[Dependant]) -> String {
        graph::describe(dependants, &|id| id.is_visible_to(&self.caller))
    }

    /// A cascade may do only what its caller could do step by step.
    fn authorize(&self, dependants: &[Dependant]) -> Result<(), ApiError> {
        for dependant in dependants.iter().filter(|it| it.effect.needs_action()) {
            let id = &dependant.object.id;
            let project = id.project.as_deref().filter(|_| dependant.effect == Effect::Ends);
            let permission = match id.kind {
                _ if project.is_none() => Permission::Pools,
                Kind::Booking | Kind::Machine => Permission::Machines,
                Kind::ServiceKey => Permission::Submit,
                _ => Permission::Cancel,
            };

            if self.caller.require(permission, project).is_err() {
                let what = self.describe(std::slice::from_ref(dependant));
                let detail = format!("{} lacks the permission `{permission}` for {what}", self.caller.user());
                return Err(ApiError::new(Code::Denied, detail));
            }
        }
        Ok(())
    }
}

/// What to do about a refusal.
fn advice(target: &Id, blocking: &[Dependant]) -> String {
    let general = "Remove them first, or accept these effects with --cascade. --dry-run lists all dependants.";
    let has_volume = blocking.iter().any(|it| it.object.id.kind == Kind::Volume && it.effect == Effect::Ends);

    if has_volume && target.kind != Kind::Project {
        format!("{general} A cascade deletes volumes, unless their owners first run `causeway volume move`.")
    } else {
        general.to_owned()
    }
}

/// A removal that is allowed.
pub struct Plan {
    removal: Removal,
    target: Id,
    mode: Mode,
    dependants: Vec<Dependant>,
    deadline: Instant,
}

impl Plan {
    /// Whether dependants will be ended or moved. If so, close the target to new work first.
    pub fn is_cascade(&self) -> bool {
        self.mode == Mode::Cascade && self.dependants.iter().any(|it| it.effect.needs_action())
    }

    /// Notifies the owners and, in a cascade, ends and moves the dependants. Fails with [`Code::Busy`] if they need more
    /// time than one request has.
    pub async fn carry_out(self) -> Result<(), ApiError> {
        self.release(std::convert::identity).await
    }

    /// Carries out only the relocations. Call it before closing a target in which they must run tasks.
    pub async fn relocate(&self) -> Result<(), ApiError> {
        if self.dependants.iter().any(|it| it.effect == Effect::Relocates) {
            self.release(graph::relocations).await?;
        }
        Ok(())
    }

    async fn release(&self, select: fn(Vec<Dependant>) -> Vec<Dependant>) -> Result<(), ApiError> {
        let Some(record) = &self.removal.record else { return Ok(()) };
        self.notify_owners(record);
        if !self.is_cascade() {
            return Ok(());
        }

        node_http::audited::note("dependants", graph::describe(&self.dependants, &|_| true));
        let mut obstacle = String::new();
        loop {
            let mut remaining = select(self.removal.dependants(&self.target).await?);
            remaining.retain(|it| it.effect.needs_action());
            if remaining.is_empty() {
                return record.finish_cascade().await;
            }
            if Instant::now() >= self.deadline {
                let detail = format!("{} waits for {}{obstacle}", self.target, self.removal.describe(&remaining));
                return Err(ApiError::new(Code::Busy, detail).hint("Repeat the request to continue the removal."));
            }

            // Some may be newer than the plan.
            self.removal.authorize(&remaining)?;
            for dependant in graph::unused(&remaining) {
                match record.release(dependant, self.removal.caller.user()).await {
                    Err(error) if error.code == Code::Conflict => obstacle = format!(": {}", error.detail),
                    Err(error) if error.code != Code::NotFound => return Err(error),
                    _ => {}
                }
                if Instant::now() >= self.deadline {
                    break;
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Raises one alert in each project in which other users' objects are affected.
    fn notify_owners(&self, record: &Dependencies) {
        let user = self.removal.caller.user();
        let mut by_project = BTreeMap::<&str, Vec<Dependant>>::new();
        for dependant in self.dependants.iter().filter(|it| it.effect.blocks() || it.effect == Effect::Waits) {
            let object = &dependant.object;
            if let Some(project) = &object.id.project
                && object.user.as_deref() != Some(user)
            {
                by_project.entry(project).or_default().push(dependant.clone());
            }
        }

        for (project, affected) in by_project {
            let list = graph::describe(&affected, &|_| true);
            let alert = NewAlert {
                kind: "dependency_removed",
                subject: self.target.to_string(),
                summary: format!("{user} is removing {}, which affects {list}", self.target),
                next_step: "Replace what was removed, and start again what has ended.".to_owned(),
                ..NewAlert::default()
            };
            (record.notify)(project, alert);
        }
    }
}
