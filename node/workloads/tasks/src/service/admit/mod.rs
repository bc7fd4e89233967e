//! Admission: the one function that decides whether a document may become a task, and as what.
//!
//! Submissions, plans, estimates, templates, deferred tasks and purchases each describe a [`Candidate`], and call
//! [`TaskService::admit`]. They differ only in their [`Purpose`]. The result is an [`AdmittedTask`]: the typed record
//! that is stored with the task, and the input that the negotiator needs to place or to plan it.
//!
//! The steps are always the same. `reading` validates the document and derives its need. The restrictions of all that
//! it reads, and its project's policy, narrow that need. The negotiator then chooses the default amounts, and lists the
//! prices from which `quoting` makes the quote.
//!
//! Admission reserves nothing, and stores only the user's pseudonym. Datasets and the environment must be resolved before it.

mod quoting;
mod reading;

use super::restrictions::Confinement;
use super::{TaskError, TaskService, document_of};
use bytes::Bytes;
use consensus_core::admission::Release;
use consensus_core::admission::{Admission, Guest, Quote, TaskKind, TaskNeeds, TaskOwner};
use consensus_core::negotiation::{ListPrice, Need, Preferences};
use cpi::ids::{ContentDigest, TaskId};
use cpi::task::TaskDocument;
use cpi::task::job::{JobId, PathVariables};
use node_api::access::Owner;
use node_api::places::Restrictions;
pub(crate) use quoting::{ShownTotals, costs_of, has_quote};
pub(crate) use reading::file_digests;

/// What a task is admitted for.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Purpose<'a> {
    /// It is about to be stored and placed.
    Run,
    /// Like `Run`, for an element of the array or the waiting task `parent`. It has the quote that its parent got.
    Release { parent: TaskId, quote: Option<&'a Quote> },
    /// Its document is kept, and tasks are made from it later.
    Keep,
    /// It is only planned. Its inputs need not be here, and nothing that is known about the `hidden` ones affects the
    /// result.
    Preview { hidden: &'a [ContentDigest] },
    /// Like `Preview`, but it is priced even if its restrictions conflict. Its submission reports that.
    Estimate { hidden: &'a [ContentDigest] },
}

impl<'a> Purpose<'a> {
    /// The inputs that the caller may not read.
    pub fn hidden(self) -> &'a [ContentDigest] {
        match self {
            Self::Preview { hidden } | Self::Estimate { hidden } => hidden,
            Self::Run | Self::Release { .. } | Self::Keep => &[],
        }
    }
}

/// A document that asks to be admitted.
#[derive(Debug, Clone)]
pub(crate) struct Candidate<'a> {
    pub owner: Owner<'a>,
    pub kind: TaskKind,
    /// The job that it continues.
    pub job: Option<JobId>,
    pub spec: &'a TaskDocument,
    pub purpose: Purpose<'a>,
}

impl<'a> Candidate<'a> {
    /// An ordinary task of `owner`.
    pub fn of_user(owner: Owner<'a>, spec: &'a TaskDocument, purpose: Purpose<'a>) -> Self {
        Self { owner, kind: TaskKind::Batch, job: None, spec, purpose }
    }

    /// An ordinary task of `project` whose user does not matter, because it is neither stored nor offered to providers.
    pub fn of_project(project: &'a str, spec: &'a TaskDocument, purpose: Purpose<'a>) -> Self {
        Self::of_user(Owner { user: "", project }, spec, purpose)
    }
}

/// A task that has passed admission.
pub(crate) struct AdmittedTask {
    pub record: Admission,
    /// The canonical document. Its paths still have their variables.
    pub document: Bytes,
    /// With the largest default amounts that it may get.
    pub need: Need,
    /// With the smallest default amounts. Quotas judge by this.
    pub least_need: Need,
    pub wishes: Preferences,
    /// Its price in each suitable server class. Empty for a released element, and for a run without a quote.
    pub prices: Vec<ListPrice>,
    /// What it has inherited from its inputs and its checkpoint.
    pub inherited: Restrictions,
    pub confinement: Confinement,
}

/// The document of the single task `task`, which may continue `job`, with the variables in its paths and URLs replaced.
pub(crate) fn expanded(spec: &TaskDocument, task: TaskId, job: Option<JobId>) -> Result<Bytes, TaskError> {
    let mut expanded = spec.clone();
    expanded.expand_paths_in_job(&PathVariables::of(spec).with_task(task), job);

    // Providers know no sweeps, so a plan asks them about one element.
    expanded.select_sweep_element(0);
    document_of(&expanded)
}

impl TaskService {
    /// Admits a task, or says why it can never run.
    ///
    /// For `Run` and `Release`, the result holds the lock on the restrictions of the task's volumes. Drop it soon.
    pub(crate) async fn admit(&self, candidate: Candidate<'_>) -> Result<AdmittedTask, TaskError> {
        let Candidate { owner, kind, job, spec, purpose } = &candidate;

        let (mut least_need, mut wishes) = self.read(&candidate)?;
        let document = document_of(spec)?;
        if matches!(purpose, Purpose::Run | Purpose::Keep) {
            self.check_secrets(owner.project, spec).map_err(TaskError::Refused)?;
        }

        let (inherited, confinement) = match self.restrict(&candidate, &mut least_need, &mut wishes).await {
            Err(_) if matches!(purpose, Purpose::Estimate { .. }) => Default::default(),
            restricted => restricted?,
        };

        let (need, prices) = self.size_and_price(&candidate, &least_need, &wishes).await?;
        let record = Admission {
            kind: kind.clone(),
            job: *job,
            owner: TaskOwner { project: owner.project.to_owned(), user: owner.user.to_owned() },
            guest: self.guest_of(&candidate)?,
            needs: TaskNeeds::of(spec),
            restrictions: confinement.restrictions.clone(),
            quote: quoting::quote_of(&candidate, &prices),
            min_release: Release::required_by(spec),
            privacy: consensus_core::privacy::Privacy::Private,
        };
        wishes.min_release = record.min_release;
        Ok(AdmittedTask { record, document, need, least_need, wishes, prices, inherited, confinement })
    }

    /// The name by which providers will know a candidate's user, if it has one.
    fn guest_of(&self, candidate: &Candidate<'_>) -> Result<Option<Guest>, TaskError> {
        let pseudonyms = self.parts.negotiation.pseudonyms();
        let guest = match candidate.kind {
            _ if candidate.owner.user.is_empty() => return Ok(None),
            TaskKind::Probe => pseudonyms.of_probe(),
            _ => pseudonyms.of_user(candidate.owner),
        };
        guest.map(Some).map_err(|error| TaskError::Records(error.into()))
    }

    /// Narrows `need` and `wishes` to where the task may run, and returns what it inherits.
    async fn restrict(
        &self,
        candidate: &Candidate<'_>,
        need: &mut Need,
        wishes: &mut Preferences,
    ) -> Result<(Restrictions, Confinement), TaskError> {
        let Candidate { owner, spec, purpose, .. } = candidate;

        let inherited = match *purpose {
            Purpose::Release { parent, .. } => self.inherited_by_element(parent, spec)?,
            Purpose::Run | Purpose::Keep => self.inherited_by(owner.project, spec, &[]).await?,
            Purpose::Preview { hidden } | Purpose::Estimate { hidden } => {
                self.inherited_by(owner.project, spec, hidden).await?
            }
        };

        let confinement = match purpose {
            Purpose::Run | Purpose::Release { .. } => self.confine(candidate, &inherited, need, wishes).await?,
            _ => self.narrow(candidate, &inherited, need, wishes)?,
        };
        Ok((inherited, confinement))
    }

    /// Raises the amounts that the document omits to its chips' share of a server, and lists the prices of that size.
    async fn size_and_price(
        &self,
        candidate: &Candidate<'_>,
        least_need: &Need,
        wishes: &Preferences,
    ) -> Result<(Need, Vec<ListPrice>), TaskError> {
        let omits_amounts = candidate.spec.omitted_amounts().next().is_some();
        let wants_prices = match candidate.purpose {
            Purpose::Release { .. } => false,
            Purpose::Run => has_quote(&candidate.kind),
            Purpose::Keep | Purpose::Preview { .. } | Purpose::Estimate { .. } => true,
        };
        if !omits_amounts && !wants_prices {
            return Ok((least_need.clone(), Vec::new()));
        }

        let negotiation = &self.parts.negotiation;
        let project = candidate.owner.project.to_owned();
        let funds = negotiation.funds_of(&project);
        let spec = candidate.spec.clone();
        let least_need = least_need.clone();
        let wishes = wishes.clone();

        // One call, so that the size and its prices come from the same catalogues.
        let sized = negotiation.inspect(move |machine| {
            let need = match omits_amounts {
                true => machine.with_shares(&project, &spec, (&least_need, &wishes), &funds),
                false => least_need,
            };
            let prices = match wants_prices {
                true => machine.list_prices(&project, &spec, (&need, &wishes)),
                false => Vec::new(),
            };
            (need, prices)
        });
        Ok(sized.await?)
    }
}
