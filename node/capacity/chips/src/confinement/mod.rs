//! Admits a task whose placement names a server or a chip: finds the worker, and writes it into the task's filter as a
//! [`Confinement`]. A path that cannot be enforced is refused.

mod path;

use crate::Chips;
use crate::protocol::{FIND, FoundServer};
use async_trait::async_trait;
use consensus_core::negotiation::Confinement;
use cpi::ids::MemberId;
use cpi::task::{ChipRequest, TaskDocument};
use futures::future::join_all;
use node_api::page::{LIMIT_MAX, PageRequest};
use node_api::problem::{ApiError, Code, FieldError};
use node_registry::identifiers::Search;
use node_tasks::service::resolve::Resolver;
use node_telemetry::spawn::spawn_blocking;
use path::PathRequest;
use std::collections::BTreeSet;
use std::sync::Arc;

const LIST_HINT: &str = "`causeway chip list REGION/POOL` shows the chips and their servers.";

fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::field(FieldError::new("placement", message)).hint(LIST_HINT)
}

/// What the registry has for a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Registered {
    Nothing,
    /// An identifier that no pool lists, such as a chip that was registered by hand.
    Unlisted,
    /// The identifier of a pool. The path then chooses that pool, as any filter does.
    Pool,
}

#[async_trait]
impl Resolver for Chips {
    async fn resolve(&self, _project: &str, task: &mut TaskDocument) -> Result<(), ApiError> {
        let placement = &task.placement;
        let Some(request) = PathRequest::of(placement.filter.as_deref(), placement.prefix.as_deref()) else {
            return Ok(());
        };

        let registered = if request.member.is_some() { Registered::Nothing } else { self.registered(&request).await? };
        if registered == Registered::Pool {
            return Ok(());
        }

        let (member, server) = self.find_server(task, &request, registered).await?;
        let place = format!("{}/{}", self.parts.members.region(member), server.name);
        confine(task, &request, member, server, &place)
    }
}

impl Chips {
    async fn registered(&self, request: &PathRequest) -> Result<Registered, ApiError> {
        let selection = request.selection.clone();
        let search = Search { prefix: selection.prefix, filter: selection.filter, state: None };
        let page = PageRequest::new(Some(LIMIT_MAX), None, "paths")?;

        let identifiers = Arc::clone(&self.parts.identifiers);
        let found = spawn_blocking(move || identifiers.search(&search, &page)).await;
        let found = found.map_err(|error| ApiError::new(Code::Internal, error.to_string()))??;
        if found.items.is_empty() {
            return Ok(Registered::Nothing);
        }

        let keys: BTreeSet<String> = found.items.into_iter().map(|identifier| identifier.key).collect();
        let pools = self.parts.negotiation.pools().await?;
        let is_listed =
            pools.iter().flat_map(|pool| pool.digest.identifiers.iter()).any(|key| keys.contains(&key.to_string()));

        Ok(if is_listed { Registered::Pool } else { Registered::Unlisted })
    }

    /// The regions that may own the chips, among those that the task's placement allows.
    fn candidates(&self, task: &TaskDocument, request: &PathRequest) -> Vec<MemberId> {
        let owners = request.identifiers.iter().filter_map(|chip| self.parent_of(chip).ok());
        let owners: BTreeSet<MemberId> = owners.map(|(owner, _)| owner).chain(request.member).collect();

        let placement = &task.placement;
        let mut candidates = Vec::new();
        for (id, member) in self.parts.members.load().iter() {
            let region = &member.place.region;
            let is_named = placement.regions.is_empty() || placement.regions.contains(region);
            let is_allowed = member.active && is_named && !placement.exclude_regions.contains(region);

            if is_allowed && (owners.is_empty() || owners.contains(id)) {
                candidates.push(*id);
            }
        }
        candidates
    }

    /// The one server with chips that match.
    async fn find_server(
        &self,
        task: &TaskDocument,
        request: &PathRequest,
        registered: Registered,
    ) -> Result<(MemberId, FoundServer), ApiError> {
        let members = self.candidates(task, request);
        let calls: Vec<_> =
            members.iter().map(|member| self.parts.mesh.call(FIND, *member, &request.selection)).collect();
        let responses = join_all(calls).await;

        let mut servers = Vec::new();
        let mut gaps = Vec::new();
        let mut is_transient = false;
        for (member, response) in members.iter().copied().zip(responses) {
            let region = self.parts.members.region(member);
            match response {
                Ok(found) => {
                    servers.extend(found.servers.into_iter().map(|server| (member, server)));
                    gaps.extend(found.has_private_pools.then(|| format!("; {region} keeps some chips private")));
                }
                Err(_) => {
                    gaps.push(format!("; {region} did not respond"));
                    is_transient = true;
                }
            }
        }

        if let [(one, first), (other, second), ..] = &servers[..] {
            let first = format!("{}/{}", self.parts.members.region(*one), first.name);
            let second = format!("{}/{}", self.parts.members.region(*other), second.name);
            return Err(invalid(format!(
                "chips of several servers match, such as {first} and {second}, but a task can be confined to only one; \
                 add a `region` or an `address` to the filter"
            )));
        }

        servers.pop().ok_or_else(|| {
            let why = match registered {
                Registered::Unlisted => {
                    "the path is registered, but is no worker's, and only workers can confine a task"
                }
                _ => "no chip of a worker matches the path in the regions that the task may use",
            };
            let detail = format!("{why}{}", gaps.concat());
            if is_transient { ApiError::new(Code::Unavailable, detail).hint(LIST_HINT) } else { invalid(detail) }
        })
    }
}

/// Confines `task` to `server`, which messages call `place`.
fn confine(
    task: &mut TaskDocument,
    request: &PathRequest,
    member: MemberId,
    server: FoundServer,
    place: &str,
) -> Result<(), ApiError> {
    let Some(class) = server.class else {
        let pool = server.pool;
        return Err(invalid(format!("{place} is in the `local` pool {pool}, and only workers can confine a task")));
    };
    let limits_chips = request.names_chips || server.has_other_chips;
    if limits_chips && !server.can_confine {
        return Err(invalid(format!("worker {place} needs release 0.5.0 or later to confine a task to chips")));
    }
    if task.ranks > 1 {
        return Err(invalid(format!("the task has {} ranks, but is confined to the one server {place}", task.ranks)));
    }

    for volume in &task.job.lasting_volumes {
        let Some(site) = &volume.site else { continue };
        let is_on_server = site.host.as_ref().is_none_or(|host| *host == server.name);
        if site.member != member || !site.pools.contains(&server.pool) || !is_on_server {
            return Err(invalid(format!(
                "the task is confined to {place}, which does not have volume {}",
                volume.name
            )));
        }
    }

    let requested =
        task.resources.chips.as_ref().map_or(0, |chips| {
            chips.count.map(u64::from).or(chips.milli.map(|milli| milli.div_ceil(1000))).unwrap_or(1)
        });
    let matching = server.uids.len() as u64;
    if requested > matching {
        return Err(invalid(format!(
            "the task requests {requested} chips, but its path selects {matching} on {place}"
        )));
    }

    // Whoever names a chip means to use it.
    if request.names_chips && task.resources.chips.is_none() {
        task.resources.chips = Some(ChipRequest { model: Some(server.model), kind: None, count: Some(1), milli: None });
    }

    let chips = if limits_chips { server.uids } else { Vec::new() };
    let confinement = Confinement { member, pool: server.pool, class, worker: server.name, chips };
    let filter = confinement.to_filter(request.others.as_deref());
    if Confinement::split(&filter).is_none_or(|(_, read)| read != confinement) {
        return Err(ApiError::new(Code::Internal, format!("the owner of {place} returned invalid names")));
    }

    task.placement.filter = Some(filter);
    if request.has_prefix {
        task.placement.prefix = None;
    }
    Ok(())
}
