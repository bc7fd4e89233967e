//! A credit note's row, its id and its tables.

use crate::service::internal;
use consensus_base::time::Timestamp;
use consensus_billing::incident::Incident;
use consensus_billing::money::Money;
use consensus_store::{RecordBatch, Records};
use cpi::ids::{ContentDigest, MemberId, TaskId};
use cpi::run::RunId;
use node_api::billing::credit_notes::{CreditNoteCause, CreditNoteState};
use node_api::problem::ApiError;
use node_storage::{Table, tables};
use serde::{Deserialize, Serialize};

/// The run's task, and a hash of what the note is for, so that a repeated request names the same note.
pub(super) type NoteId = (TaskId, u32);

pub(super) const NOTES: Table<NoteId, Note> = Table::versioned::<1>(tables::CREDIT_NOTES);
/// The notes that this node has yet to decide, issue or report.
const OPEN: Table<NoteId, Vec<u8>> = Table::plain(tables::OPEN_CREDIT_NOTES);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Note {
    pub number: u32,
    pub run: RunId,
    pub provider: MemberId,
    pub buyer: MemberId,
    pub project: Option<String>,
    pub cause: CreditNoteCause,
    pub incident: Option<Incident>,
    pub state: CreditNoteState,
    pub amount: Money,
    pub reason: String,
    pub reply: Option<String>,
    pub requested_by: Option<String>,
    pub decided_by: Option<String>,
    pub created_at: Timestamp,
    /// At the buyer: why the provider does not know the current state.
    pub undelivered: Option<String>,
    /// At the provider: it is issued, but the buyer has not countersigned its correction, which a restore could lose.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unconfirmed: bool,
}

impl Note {
    /// A requested note. Notes of one run and cause with the same `identity` are the same note.
    pub fn new(
        (run, provider, buyer): (RunId, MemberId, MemberId),
        (cause, identity): (CreditNoteCause, impl Serialize),
        amount: Money,
        reason: String,
    ) -> Self {
        let identity = serde_json::to_vec(&(run, cause, identity)).expect("an identity has only plain fields");
        let [a, b, c, d, ..] = ContentDigest::of(&identity).0;
        Self {
            number: u32::from_be_bytes([a, b, c, d]),
            run,
            provider,
            buyer,
            project: None,
            cause,
            incident: None,
            state: CreditNoteState::Requested,
            amount,
            reason,
            reply: None,
            requested_by: None,
            decided_by: None,
            created_at: node_api::time::now(),
            undelivered: None,
            is_unconfirmed: false,
        }
    }

    pub fn id(&self) -> NoteId {
        (self.run.task, self.number)
    }

    pub fn name(&self) -> String {
        format!("{}-{:08x}", self.run.task, self.number)
    }

    pub fn is_open(&self) -> bool {
        let is_pending = matches!(self.state, CreditNoteState::Requested | CreditNoteState::Approved);
        is_pending || self.is_unconfirmed || self.undelivered.is_some()
    }

    pub fn put(&self, batch: &mut RecordBatch) {
        NOTES.put(batch, &self.id(), self);
        OPEN.set(batch, &self.id(), self.is_open().then(Vec::new).as_ref());
    }
}

pub(super) fn parse_id(text: &str) -> Option<NoteId> {
    let (task, number) = text.rsplit_once('-')?;
    Some((task.parse().ok()?, u32::from_str_radix(number, 16).ok()?))
}

pub(super) fn get(records: &Records, id: NoteId) -> Result<Option<Note>, ApiError> {
    NOTES.get(records, &id).map_err(internal)
}

pub(super) fn open(records: &Records) -> Result<Vec<Note>, ApiError> {
    OPEN.rows(records)
        .keys()
        .filter_map(|id| id.map_err(internal).and_then(|id| get(records, id)).transpose())
        .collect()
}

pub(super) fn of_run(records: &Records, run: RunId) -> Result<Vec<Note>, ApiError> {
    let notes: Vec<Note> =
        NOTES.rows(records).within(&run.task).values().collect::<Result<_, _>>().map_err(internal)?;
    Ok(notes.into_iter().filter(|note| note.run == run).collect())
}

node_storage::stored_tables!(json: NOTES; binary: OPEN);
