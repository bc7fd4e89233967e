//! Asks the owners of chips. This region is called like any other.

use crate::Chips;
use crate::protocol::{LIST, LOOKUP, List, Lookup, RUNS, Refusal, Selection};
use async_trait::async_trait;
use cpi::filter::Filter;
use cpi::identifier::Cpi;
use cpi::ids::{MemberId, TaskId};
use futures::future::join_all;
use node_api::chips::{ChipHistoryView, ChipView, ChipsQuery, ResolvedChip, RunChipsView};
use node_api::identifiers::{IdentifierView, ResolvedView};
use node_api::page::{Page, PageRequest};
use node_api::problem::{ApiError, Code};
use node_api::tasks::TaskView;
use node_mesh::CallError;
use node_registry::chips::{ChipResolver, parent_keys};
use std::collections::{BTreeMap, BTreeSet};

fn internal(error: impl std::fmt::Display) -> ApiError {
    ApiError::new(Code::Internal, error.to_string())
}

impl Chips {
    fn unanswered(&self, member: MemberId, error: &CallError) -> ApiError {
        let region = self.parts.members.region(member);
        ApiError::new(Code::Unavailable, format!("{region} owns the chips, and did not respond: {error}"))
    }

    fn refused(&self, member: MemberId, refusal: Refusal) -> ApiError {
        let region = self.parts.members.region(member);
        match refusal {
            Refusal::Private(pool) => {
                let detail = format!("{region} keeps the chips of pool {pool} private");
                ApiError::new(Code::Denied, detail)
                    .hint(format!("Its operator can run `causeway chip publish {pool}`."))
            }
            Refusal::Unknown(why) => ApiError::new(Code::NotFound, format!("{region}: {why}"))
                .hint("`causeway chip list REGION/POOL` shows a pool's chips."),
        }
    }

    fn member_of(&self, region: &str) -> Option<MemberId> {
        let members = self.parts.members.load();
        let named = members.iter().filter(|(_, member)| member.place.region.as_str() == region);
        named.max_by_key(|(_, member)| member.active).map(|(id, _)| *id)
    }

    /// The owner of a chip, and the registry's entry of its pool. That may be retired: the owner then names the chip's
    /// successor.
    pub(crate) fn parent_of(&self, chip: &Cpi) -> Result<(MemberId, ResolvedView), ApiError> {
        let entries = parent_keys(chip).filter_map(|key| self.parts.identifiers.resolve(key, None).ok());
        let Some(parent) = entries.min_by_key(|entry| entry.identifier.state != "active") else {
            let key = chip.stable_key();
            return Err(ApiError::new(Code::NotFound, format!("neither chip {key} nor its pool is registered")));
        };
        Ok((parent.identifier.owner.parse().map_err(internal)?, parent))
    }

    /// Has a result for each of `identifiers`.
    async fn look_up_at(
        &self,
        owner: MemberId,
        identifiers: Vec<String>,
        with_faults: bool,
    ) -> Vec<Result<ChipHistoryView, ApiError>> {
        let count = identifiers.len();
        match self.parts.mesh.call(LOOKUP, owner, &Lookup { identifiers, with_faults }).await {
            Ok(results) if results.len() == count => {
                results.into_iter().map(|result| result.map_err(|refusal| self.refused(owner, refusal))).collect()
            }
            Ok(_) => vec![Err(internal("the chips' owner returned a wrong number of results")); count],
            Err(error) => vec![Err(self.unanswered(owner, &error)); count],
        }
    }

    /// Describes a chip by the identifier that its owner returned, which has the pool's present attributes.
    fn describe(&self, asked: &Cpi, parent: ResolvedView, chip: ChipView) -> Result<ResolvedChip, ApiError> {
        if parent.identifier.state != "active" {
            let IdentifierView { key, state, owner_region, .. } = &parent.identifier;
            let error = ApiError::new(Code::NotFound, format!("the identifier {key} of the chip's pool is {state}"));
            return Err(error.hint(format!("`causeway chip list {owner_region}/` shows the present identifiers.")));
        }

        let key = asked.stable_key();
        let current = Cpi::parse(&chip.cpi).ok().filter(|cpi| cpi.stable_key() == key);
        let current = current.ok_or_else(|| internal("the chip's owner returned another chip"))?;

        let mut description = cpi::resolve::describe(&current, &self.parts.dictionary.current())?;
        description.status = parent.description.and_then(|parent| parent.status);

        let identifier = IdentifierView { key: key.to_string(), cpi: chip.cpi.clone(), ..parent.identifier };
        Ok(ResolvedChip { resolved: ResolvedView { identifier, description: Some(description) }, chip })
    }

    pub(crate) async fn history(&self, chip: &Cpi) -> Result<ChipHistoryView, ApiError> {
        let (owner, _) = self.parent_of(chip)?;
        self.look_up_at(owner, vec![chip.to_string()], true).await.swap_remove(0)
    }

    /// The region that a list is for.
    async fn owner_for(&self, query: &ChipsQuery) -> Result<MemberId, ApiError> {
        if let Some(region) = &query.region {
            return self.member_of(region).ok_or_else(|| ApiError::not_found(format!("region {region:?}")));
        }
        let Some(name) = &query.pool else { return Ok(self.parts.me) };

        let pools = self.parts.negotiation.pools().await?;
        let owners: Vec<MemberId> = pools.iter().filter(|pool| pool.digest.name == *name).map(|it| it.member).collect();
        match owners[..] {
            [owner] => Ok(owner),
            _ if owners.is_empty() || owners.contains(&self.parts.me) => Ok(self.parts.me),
            _ => {
                let regions: Vec<String> = owners.iter().map(|owner| self.parts.members.region(*owner)).collect();
                Err(ApiError::parameter("region", format!("pool {name} exists in {}; name one", regions.join(", "))))
            }
        }
    }

    pub(crate) async fn list(&self, query: ChipsQuery) -> Result<Page<ChipView>, ApiError> {
        let name = format!("chips\n{:?}\n{:?}\n{:?}", query.region, query.pool, query.filter);
        let page = PageRequest::new(query.limit, query.page_token.as_deref(), &name)?;
        query.filter.as_deref().map(Filter::parse).transpose()?;

        let after = page.after_text()?;
        let after = after.as_deref().and_then(|place| place.split_once('\n'));
        let after = after.map(|(server, device)| (server.to_owned(), device.to_owned()));

        let owner = self.owner_for(&query).await?;
        let selection = Selection { filter: query.filter, prefix: None };
        let request = List { pool: query.pool, selection, after, limit: page.limit };

        let response = self.parts.mesh.call(LIST, owner, &request).await;
        let listing = response.map_err(|error| self.unanswered(owner, &error))?;
        let listing = listing.map_err(|refusal| self.refused(owner, refusal))?;

        let last = listing.chips.last().filter(|_| listing.has_more);
        let next_page_token = last.map(|chip| page.token(format!("{}\n{}", chip.server, chip.device).as_bytes()));
        Ok(Page { items: listing.chips, next_page_token, total: None })
    }

    /// The runs of a task that had chips, or whose provider cannot say.
    pub(crate) async fn of_task(&self, id: TaskId, task: &TaskView) -> Result<Vec<RunChipsView>, ApiError> {
        let entry = self.parts.negotiation.read_model().task(id).map_err(internal)?;
        if entry.is_some_and(|entry| entry.record.need.variants.iter().all(|way| way.chips.milli_on(None) == Some(0))) {
            return Ok(Vec::new());
        }

        let mut runs = runs_of(task);
        let regions: BTreeSet<String> = runs.iter().map(|run| run.region.clone()).collect();
        let calls = regions.into_iter().filter_map(|region| {
            let member = self.member_of(&region)?;
            Some(async move { (region, member, self.parts.mesh.call(RUNS, member, &id).await) })
        });
        let calls: Vec<_> = calls.collect();

        for (region, member, response) in join_all(calls).await {
            for run in runs.iter_mut().filter(|run| run.region == region) {
                run.problem = response.as_ref().err().map(|error| self.unanswered(member, error).detail);

                for host in response.iter().flatten().filter(|host| host.fence == run.fence) {
                    match &host.chips {
                        Ok(chips) => run.chips.extend(chips.iter().cloned()),
                        Err(refusal) => run.problem = Some(self.refused(member, refusal.clone()).detail),
                    }
                }
            }
        }

        runs.retain(|run| !run.chips.is_empty() || run.problem.is_some());
        Ok(runs)
    }
}

/// The ended runs and the current one, without their chips.
fn runs_of(task: &TaskView) -> Vec<RunChipsView> {
    let view = |run: u32, fence: &str, region: &str| RunChipsView {
        run,
        fence: fence.to_owned(),
        region: region.to_owned(),
        chips: Vec::new(),
        problem: None,
    };
    let mut runs: Vec<_> = task.ended_runs.iter().map(|run| view(run.run, &run.fence, &run.region)).collect();

    let has_current = task.runs > 0 && runs.iter().all(|run| run.run != task.runs);
    if has_current && let Some((fence, place)) = task.fence.as_ref().zip(task.place.as_ref()) {
        runs.push(view(task.runs, fence, &place.region));
    }
    runs
}

#[async_trait]
impl ChipResolver for Chips {
    async fn resolve(&self, chips: Vec<Cpi>) -> Vec<Result<ResolvedChip, ApiError>> {
        let mut results = BTreeMap::new();
        let mut by_owner = BTreeMap::<MemberId, Vec<(usize, ResolvedView)>>::new();
        for (index, chip) in chips.iter().enumerate() {
            match self.parent_of(chip) {
                Ok((owner, parent)) => by_owner.entry(owner).or_default().push((index, parent)),
                Err(error) => drop(results.insert(index, Err(error))),
            }
        }

        let mut calls = Vec::new();
        for (owner, parents) in &by_owner {
            let identifiers = parents.iter().map(|(index, _)| chips[*index].to_string()).collect();
            calls.push(self.look_up_at(*owner, identifiers, false));
        }
        let responses = join_all(calls).await;

        for ((index, parent), found) in by_owner.into_values().flatten().zip(responses.into_iter().flatten()) {
            results.insert(index, found.and_then(|found| self.describe(&chips[index], parent, found.chip)));
        }
        results.into_values().collect()
    }
}
