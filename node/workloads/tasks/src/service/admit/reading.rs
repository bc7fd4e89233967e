//! The first step of admission: validates a document, and derives the negotiator's input from it.

use super::{Candidate, Purpose};
use crate::checkpoints::ResumeSource;
use crate::service::{TaskError, TaskService, document_of};
use adapter_files::outputs::report::KEEP_UPLOADS_VARIABLE;
use consensus_core::admission::TaskKind;
use consensus_core::negotiation::{Need, Preferences, long_contents};
use cpi::ids::ContentDigest;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::{ARRAY_ID_VARIABLE, ARRAY_INDEX_VARIABLE};
use cpi::task::{InputFile, TaskDocument, validate_task};
use node_api::access::DEFAULT_PROJECT;
use std::borrow::Cow;

/// The document without the variables that the node has given an element, which a user may not set.
fn as_written<'a>(candidate: &Candidate<'a>) -> Cow<'a, TaskDocument> {
    if !matches!(candidate.kind, TaskKind::Element { .. }) {
        return Cow::Borrowed(candidate.spec);
    }

    let mut spec = candidate.spec.clone();
    for name in [ARRAY_INDEX_VARIABLE, ARRAY_ID_VARIABLE, KEEP_UPLOADS_VARIABLE] {
        spec.env.remove(name);
    }
    Cow::Owned(spec)
}

/// The digests of the files that a document names.
pub(crate) fn file_digests(spec: &TaskDocument) -> Vec<ContentDigest> {
    spec.inputs.iter().filter_map(|input| input.digest).collect()
}

impl TaskService {
    /// Makes the checks of admission that depend neither on the project nor on the stored inputs.
    pub(crate) fn check(&self, spec: &TaskDocument) -> Result<(), TaskError> {
        let hidden = file_digests(spec);
        self.read(&Candidate::of_project(DEFAULT_PROJECT, spec, Purpose::Preview { hidden: &hidden }))?;
        document_of(spec).map(drop)
    }

    /// Checks that `project` has the secrets that a task names.
    pub(crate) fn check_secrets(&self, project: &str, spec: &TaskDocument) -> Result<(), Reason> {
        node_secrets::check_available(self.read_model().records().records(), project, spec)
    }

    /// Validates the document, and returns its need with the smallest default amounts.
    pub(super) fn read(&self, candidate: &Candidate<'_>) -> Result<(Need, Preferences), TaskError> {
        let spec = &*as_written(candidate);
        let dictionary = (self.parts.dictionary)();
        validate_task(&ResumeSource::removed_from(spec), &dictionary).map_err(TaskError::Invalid)?;

        let hidden = match candidate.purpose {
            Purpose::Preview { hidden } | Purpose::Estimate { hidden } => hidden,
            Purpose::Run | Purpose::Release { .. } | Purpose::Keep => {
                self.find_inputs(spec)?;
                &[]
            }
        };

        let mut need = Need::of_document(spec, &dictionary);
        need.residency = self.task_residency(spec).map_err(|error| TaskError::Invalid(vec![error]))?;

        let inputs = self.sized_inputs(spec, hidden);
        need.input_bytes = inputs.iter().map(|(_, bytes)| *bytes).fold(0, u64::saturating_add);
        if !need.is_bounded() {
            // Peers would reject the whole frame that carries this need, including its other messages.
            let why = "a task may have at most 256 areas in `placement.residency` and match at most 256 chip models";
            return Err(TaskError::Refused(Reason::new(ReasonCode::InvalidTask, why)));
        }

        let visible = inputs.into_iter().filter(|(digest, _)| !hidden.contains(digest));
        let wishes = Preferences { inputs: long_contents(visible), ..Preferences::of(spec)? };
        Ok((need, wishes))
    }

    /// The digest and size of each file, folder, model and dataset. A `hidden` file has the size that it declares.
    fn sized_inputs(&self, spec: &TaskDocument, hidden: &[ContentDigest]) -> Vec<(ContentDigest, u64)> {
        let sized = |input: &InputFile| {
            let digest = input.digest?;
            let stored = if hidden.contains(&digest) { None } else { self.parts.store.size(&digest) };
            Some((digest, stored.or(input.size_bytes)?))
        };

        let files = spec.inputs.iter().filter_map(sized);
        let folders = spec.job.folders.iter().map(|folder| (folder.digest, folder.size_bytes));
        let datasets = spec.job.pinned_datasets().filter_map(|it| Some((it.digest?, it.size_bytes)));
        files.chain(folders).chain(spec.job.pinned_models()).chain(datasets).collect()
    }
}
