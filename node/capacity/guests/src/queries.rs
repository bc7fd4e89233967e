//! Lists guests and their runs at a provider, and resolves a pseudonym at its origin. The lists block on the disk.

use crate::names::{self, GuestKey};
use crate::trace::{GUEST_RUNS, NO_FENCE, RunKey, TracedRun};
use crate::{Ban, Guests, failed};
use consensus_base::time::Timestamp;
use consensus_core::admission::Guest;
use cpi::ids::TaskId;
use node_api::guests::{GuestRunView, PseudonymView, ResolvedPseudonym};
use node_api::page::{Page, PageRequest};
use node_api::problem::{ApiError, Code};
use node_api::time::rfc3339;
use node_storage::Key as _;
use node_tasks::pseudonyms::Bearer;
use std::collections::BTreeSet;

/// Selects runs. An absent field admits all.
#[derive(Debug)]
pub(crate) struct RunFilter {
    pub guest: Option<Guest>,
    pub task: Option<TaskId>,
    pub host: Option<String>,
    pub since: Option<Timestamp>,
    pub until: Option<Timestamp>,
}

impl RunFilter {
    fn admits(&self, task: TaskId, run: &TracedRun) -> bool {
        self.task.is_none_or(|wanted| wanted == task)
            && self.host.as_ref().is_none_or(|host| run.hosts.contains(host))
            && self.since.zip(run.ended_at).is_none_or(|(since, ended_at)| since <= ended_at)
            && self.until.is_none_or(|until| run.started_at <= until)
    }
}

impl Guests {
    /// Every guest that has a run on record, or a ban.
    pub(crate) fn list(&self) -> Result<Vec<PseudonymView>, ApiError> {
        let started = self.trace.guests().map_err(failed)?;
        let running = self.trace.running();

        let mut guests: BTreeSet<Guest> = self.bans.borrow().keys().copied().collect();
        guests.extend(started.keys());

        let view = |guest| self.view_of(guest, running.get(&guest).copied(), started.get(&guest).copied());
        Ok(guests.into_iter().map(view).collect())
    }

    pub(crate) fn view(&self, guest: Guest) -> Result<PseudonymView, ApiError> {
        let newest = GUEST_RUNS.rows(&self.trace.records).within(&GuestKey(guest)).descending().values().next();
        let started_at = newest.transpose().map_err(failed)?.map(|run| run.started_at);

        Ok(self.view_of(guest, self.trace.running().get(&guest).copied(), started_at))
    }

    fn view_of(&self, guest: Guest, running: Option<u32>, started_at: Option<Timestamp>) -> PseudonymView {
        PseudonymView {
            guest: names::text_of(guest, &self.members),
            origin: self.members.region(guest.origin),
            running: running.unwrap_or(0),
            last_started_at: started_at.map(rfc3339),
            ban: self.ban_of(guest).as_ref().map(Ban::view),
        }
    }

    /// A page of runs, by guest and then newest first.
    pub(crate) fn runs(&self, filter: &RunFilter, page: &PageRequest) -> Result<Page<GuestRunView>, ApiError> {
        let mut rows = GUEST_RUNS.rows(&self.trace.records).descending();
        if let Some(guest) = filter.guest {
            rows = rows.within(&GuestKey(guest));
        }
        if let Some(after) = &page.after {
            let wrong = || ApiError::new(Code::InvalidPageToken, "`page_token` was not given by this list");
            rows = rows.before(&RunKey::read_key(after).ok_or_else(wrong)?);
        }

        let selected = rows.filter(|row| match row {
            Ok(((_, (task, _)), run)) => filter.admits(*task, run),
            Err(_) => true,
        });
        let mut found: Vec<_> = selected.take(page.limit + 1).collect::<Result<_, _>>().map_err(failed)?;

        let has_more = found.len() > page.limit;
        found.truncate(page.limit);
        let next_page_token = found.last().filter(|_| has_more).map(|(key, _)| page.token(&GUEST_RUNS.key(key)));

        let items = found.into_iter().map(|(key, run)| self.run_view(key, run)).collect();
        Ok(Page { items, next_page_token, total: None })
    }

    fn run_view(&self, key: RunKey, run: TracedRun) -> GuestRunView {
        let (GuestKey(guest), (task, fence)) = key;

        GuestRunView {
            guest: names::text_of(guest, &self.members),
            task: task.to_string(),
            fence: (fence != NO_FENCE).then(|| fence.to_string()),
            kind: run.kind,
            pool: run.pool,
            hosts: run.hosts,
            started_at: rfc3339(run.started_at),
            ended_at: run.ended_at.map(rfc3339),
        }
    }

    /// Names the user of this region behind a pseudonym.
    pub(crate) fn resolve(&self, guest: Guest) -> Result<ResolvedPseudonym, ApiError> {
        let text = names::text_of(guest, &self.members);

        if guest.origin != self.trace.me {
            let origin = self.members.region(guest.origin);
            let error = ApiError::new(Code::Refused, format!("only {origin} can resolve its pseudonyms"));
            return Err(error.hint(format!("Ask the operator of {origin} to run `causeway guest resolve {text}`.")));
        }
        let Some(pseudonym) = guest.pseudonym else {
            let error =
                ApiError::new(Code::Refused, format!("{text} is all the work that an earlier release admitted"));
            return Err(error.hint("Ask the provider for the task's id, and see `causeway task get`."));
        };

        match self.negotiation.pseudonyms().resolve(pseudonym).map_err(failed)? {
            Some(Bearer::User(known)) => {
                let projects = known.projects.into_iter().collect();
                Ok(ResolvedPseudonym { guest: text, user: Some(known.user), is_probe: false, projects })
            }
            Some(Bearer::Probe) => {
                Ok(ResolvedPseudonym { guest: text, user: None, is_probe: true, projects: Vec::new() })
            }
            None => {
                let hint =
                    "Check the text. A user is forgotten `guests.retention_days` after the end of the last work.";
                Err(ApiError::new(Code::NotFound, format!("this region knows no user behind {text}")).hint(hint))
            }
        }
    }
}
