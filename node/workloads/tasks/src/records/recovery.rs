//! Fetches tasks and leases from the peers after a restore, and serves the same to them.
//!
//! Copies are staged as they arrive, and merged into the task tables only before the negotiator starts.

use super::rows::{CUSTODY, KEPT, LEASES, TOMBSTONES};
use super::{TaskRecords, TaskRecordsError};
use crate::negotiation::TaskReadModel;
use crate::privacy::OriginSecret;
use consensus_base::time::Timestamp;
use consensus_core::negotiation::recovery::{TaskCopy, UNVERIFIED_OWNER};
use consensus_core::negotiation::{LeaseRecord, Record, read_document};
use consensus_store::RecordBatch;
use cpi::dictionary::Dictionary;
use cpi::ids::{Fence, MemberId, TaskId};
use cpi::task::job::{ARRAY_ID_VARIABLE, ARRAY_INDEX_VARIABLE};
use ed25519_dalek::SigningKey;
use node_mesh::{Endpoint, MeshHandle};
use node_storage::{Table, tables};
use node_telemetry::spawn::spawn_blocking;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

const COPIES: Endpoint<Request, Page> =
    Endpoint::new("restore.task_copies").bytes_max(1 << 10, 2 << 20).timeout(Duration::from_secs(20));
pub(super) const STAGED: Table<(TaskId, MemberId), TaskCopy> =
    Table::versioned::<2>(tables::RECOVERED_TASKS).under(b"copy/");
const AWAITED: Table<(), BTreeSet<MemberId>> = Table::versioned::<1>(tables::RECOVERED_TASKS).under(b"awaited");
/// A page ends after this many rows were read, or once it has this many bytes.
const PAGE_ROWS: usize = 4096;
const PAGE_BYTES: usize = 512 << 10;
/// Tasks in one write.
const BATCH_TASKS: usize = 256;
const EVENTS_MAX: u32 = 128;

type Failure = Box<dyn Error + Send + Sync>;

#[derive(Serialize, Deserialize)]
struct Request {
    /// Tasks that ended earlier are left out.
    since: Timestamp,
    after: Cursor,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
enum Cursor {
    Task(Option<TaskId>),
    Lease(Option<(TaskId, Fence)>),
}

#[derive(Default, Serialize, Deserialize)]
struct Page {
    copies: Vec<TaskCopy>,
    next: Option<Cursor>,
    /// The size of `copies` in JSON, while the page is being filled.
    #[serde(skip)]
    bytes: usize,
}

impl Page {
    fn push(&mut self, copy: TaskCopy) -> Result<(), serde_json::Error> {
        self.bytes += serde_json::to_vec(&copy)?.len();
        self.copies.push(copy);
        Ok(())
    }
}

/// What [`TaskRecords::merge_copies`] changed.
#[derive(Debug, Default)]
pub struct Merged {
    /// Tasks of this origin that were added or brought up to date.
    pub tasks: u64,
    /// Leases of this provider that were added.
    pub leases: u64,
}

/// What the recovered tasks lack.
#[derive(Debug, Default)]
pub struct Gaps {
    /// Tasks whose owner is unknown.
    pub unverified: Vec<TaskId>,
    /// Arrays of which only elements are left, with the name and the indices of those.
    pub arrays: BTreeMap<TaskId, (String, BTreeSet<u64>)>,
    /// Arrays with elements that have ended and whose tasks have not returned, with the name and the indices of those.
    pub elements: BTreeMap<TaskId, (String, Vec<u32>)>,
}

impl TaskRecords {
    /// Serves to each member the tasks of which it is the origin, a custodian or the provider.
    pub fn serve_copies(
        &self,
        mesh: &MeshHandle,
        dictionary: impl Fn() -> Arc<Dictionary> + Clone + Send + Sync + 'static,
    ) {
        let me = mesh.me();
        mesh.serve(COPIES, (self.clone(), dictionary), move |(records, dictionary), from, request| async move {
            let page = spawn_blocking(move || records.page(me, from, &request, &dictionary()));
            page.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
        });
    }

    fn page(&self, me: MemberId, to: MemberId, request: &Request, dictionary: &Dictionary) -> Result<Page, Failure> {
        let mut page = Page::default();
        let secret = OriginSecret::stored(&self.records)?;
        match request.after {
            Cursor::Task(after) => {
                page.next = Some(Cursor::Lease(None));
                for row in after.iter().fold(CUSTODY.rows(&self.records), |rows, key| rows.after(key)).take(PAGE_ROWS) {
                    let (task, custody) = row?;
                    page.next = Some(Cursor::Task(Some(task)));
                    let provides = custody.binding.as_ref().is_some_and(|binding| binding.provider == to);
                    let is_wanted = match custody.end.as_ref().filter(|_| custody.closed) {
                        Some(end) => custody.origin == to && end.at >= request.since,
                        None => custody.origin == to || custody.is_seated(to) || provides,
                    };
                    if is_wanted
                        && custody.is_seated(me)
                        && let Some(mut copy) = self.copy_of(task)?
                    {
                        let is_custodian = custody.origin == to || custody.is_seated(to);
                        if is_custodian {
                            copy.events =
                                self.events(task, custody.events.saturating_sub(EVENTS_MAX), EVENTS_MAX as usize)?;
                        }

                        // Without the secret, this node has no private task.
                        secret.iter().for_each(|secret| secret.encrypt_copy(me, &mut copy));
                        if !is_custodian {
                            copy.restrict_to_provider();
                        }
                        page.push(copy)?;
                    }
                    if page.bytes >= PAGE_BYTES {
                        break;
                    }
                }
            }
            Cursor::Lease(after) => {
                for row in after.iter().fold(LEASES.rows(&self.records), |rows, key| rows.after(key)).take(PAGE_ROWS) {
                    let (key, lease) = row?;
                    page.next = Some(Cursor::Lease(Some(key)));
                    if lease.origin == to
                        && let Some(lease) = self.with_whole_document(lease)
                        && let Some(copy) = TaskCopy::of_lease(me, &lease, dictionary)
                    {
                        page.push(copy)?;
                    }
                    if page.bytes >= PAGE_BYTES {
                        break;
                    }
                }
            }
        }
        Ok(page)
    }

    /// `None` if this provider has only the outline. An ended lease has no document.
    fn with_whole_document(&self, lease: LeaseRecord) -> Option<LeaseRecord> {
        if !lease.facts.profile.is_outline || lease.document.is_empty() {
            return Some(lease);
        }
        Some(LeaseRecord { document: self.run_document(lease.attempt)?, ..lease })
    }

    pub(super) fn copy_of(&self, task: TaskId) -> Result<Option<TaskCopy>, TaskRecordsError> {
        let rows = self.task(task)?.zip(self.custody(task)?);
        Ok(rows.map(|(record, custody)| TaskCopy::new(record, custody)))
    }

    fn missing_lease(&self, me: MemberId, copy: &TaskCopy) -> Result<Option<LeaseRecord>, TaskRecordsError> {
        let Some(lease) = copy.lease_at(me) else { return Ok(None) };
        let is_over = self.custody(lease.attempt.task)?.is_some_and(|it| it.closed || it.fence > lease.fence());
        Ok((!is_over && !LEASES.contains(&self.records, &(lease.attempt.task, lease.fence()))?).then_some(lease))
    }

    /// Fetches and stages the copies that `from` has. Returns how many were staged, and how many were invalid. If the
    /// negotiator `is_running`, it stages only what the custody protocol does not repair by itself.
    pub async fn fetch_copies(
        &self,
        mesh: &MeshHandle,
        key: &SigningKey,
        from: MemberId,
        since: Timestamp,
        is_running: bool,
    ) -> Result<(u64, u64), Failure> {
        let (me, mut next, mut staged, mut invalid) = (mesh.me(), Some(Cursor::Task(None)), 0, 0);
        let secret = OriginSecret::load(&self.records, key)?;
        while let Some(after) = next {
            let page = mesh.call(COPIES, from, &Request { since, after }).await?;
            let mut batch = RecordBatch::default();
            for mut copy in page.copies {
                secret.decrypt_copy(me, &mut copy);
                let Some(copy) = copy.checked(from, me, key) else {
                    invalid += 1;
                    continue;
                };
                let task = copy.record.task;
                // A provider that is also a custodian has sent the whole task already.
                if copy.is_from_lease
                    && copy.custody.is_seated(from)
                    && STAGED.contains(&self.records, &(task, from))?
                {
                    continue;
                }
                let known = self.copy_of(task)?;
                let is_needed = |merged: TaskCopy| match &known {
                    _ if !is_running => true,
                    Some(known) => known.record != merged.record || copy.is_from_lease,
                    None => merged.custody.origin == me,
                };
                let is_removed = known.is_none() && TOMBSTONES.contains(&self.records, &task)?;
                let is_new = !is_removed && copy.merged(from, me, known.as_ref()).is_some_and(is_needed);
                if is_new || self.missing_lease(me, &copy)?.is_some() {
                    STAGED.put(&mut batch, &(task, from), &copy);
                    staged += 1;
                }
            }
            self.records.commit(batch).await?;
            next = page.next;
        }
        Ok((staged, invalid))
    }

    /// Merges the staged copies into the task tables. The negotiator must not be running. Blocking.
    pub fn merge_copies(&self, me: MemberId) -> Result<Merged, TaskRecordsError> {
        let mut counts = Merged::default();
        loop {
            let (mut batch, mut tasks, mut leases) = (RecordBatch::default(), BTreeMap::new(), BTreeMap::new());
            for ((task, from), copy) in STAGED.rows(&self.records).page(BATCH_TASKS)? {
                STAGED.delete(&mut batch, &(task, from));
                let known = tasks.get(&task).cloned().or(self.copy_of(task)?);
                tasks.extend(copy.merged(from, me, known.as_ref()).map(|merged| (task, merged)));
                if let Some(lease) = self.missing_lease(me, &copy)?
                    && leases.get(&lease.attempt).is_none_or(|other: &LeaseRecord| other.epoch < lease.epoch)
                {
                    leases.insert(lease.attempt, lease);
                }
            }
            if batch.is_empty() {
                return Ok(counts);
            }
            let summaries = TaskReadModel::new(self.clone());
            for (task, TaskCopy { record, custody, events, .. }) in tasks {
                let mut rows = Vec::new();
                if self.task(task)?.as_ref() != Some(&record) {
                    rows.push(if custody.origin == me {
                        Record::Task(record.into())
                    } else {
                        Record::Kept(record.into())
                    });
                }
                rows.extend(events.into_iter().map(Box::new).map(Record::Event));
                rows.iter().for_each(|row| Self::put(&mut batch, row));
                counts.tasks += u64::from(custody.origin == me);
                let state = Record::Custody(custody.into());
                Self::put(&mut batch, &state);
                rows.push(state);
                summaries.summarise(&mut batch, &rows);
            }
            counts.leases += leases.len() as u64;
            for lease in leases.into_values() {
                Self::put(&mut batch, &Record::Lease(lease.into()));
            }
            self.records.commit_blocking(batch)?;
        }
    }

    /// The leases of a task at this provider.
    pub(crate) fn leases_of(&self, task: TaskId) -> Result<Vec<LeaseRecord>, TaskRecordsError> {
        Ok(LEASES.rows(&self.records).within(&task).values().collect::<Result<_, _>>()?)
    }

    /// The members whose copies a restore still waits for. A run of theirs without a lease is not an orphan yet.
    pub fn awaited(&self) -> Result<BTreeSet<MemberId>, TaskRecordsError> {
        Ok(AWAITED.get(&self.records, &())?.unwrap_or_default())
    }

    /// Adds the value of [`Self::awaited`] to a batch.
    pub fn put_awaited(batch: &mut RecordBatch, members: &BTreeSet<MemberId>) {
        AWAITED.put(batch, &(), members);
    }
}

impl TaskReadModel {
    /// See [`Gaps::elements`]. It leaves out the arrays that ended before `since`. Blocking.
    fn lost_elements(&self, since: Timestamp) -> Result<BTreeMap<TaskId, (String, Vec<u32>)>, TaskRecordsError> {
        let deferred = self.deferred();
        let mut arrays = Vec::new();
        deferred.each(|id, _, _| arrays.push(id));
        arrays.retain(|id| deferred.end_of_parent(*id).flatten().is_none_or(|end| end >= since));

        let mut lost = BTreeMap::new();
        for id in arrays {
            let read = deferred.read(id, |array| {
                let ended = BTreeSet::from_iter(array.ended_tasks());
                let mut elements = array.created();
                elements.retain(|(_, element)| ended.contains(element));
                (array.row.name.clone(), elements)
            });
            let Some((name, elements)) = read else { continue };

            let mut indices = Vec::new();
            for (index, element) in elements {
                if self.state(element)?.is_none() {
                    indices.push(index);
                }
            }
            if !indices.is_empty() {
                lost.insert(id, (name, indices));
            }
        }
        Ok(lost)
    }

    /// Reports this origin's tasks that ended after `since` to billing and credit, which count each run once. Blocking.
    pub fn replay_recovered(&self, since: Timestamp) -> Result<Gaps, TaskRecordsError> {
        let (tasks, mut gaps) = (self.records(), Gaps::default());
        let mut rows = CUSTODY.rows(&tasks.records);
        loop {
            let (page, mut ended, mut batch) = (rows.page(BATCH_TASKS)?, Vec::new(), RecordBatch::default());
            if page.is_empty() {
                gaps.elements = self.lost_elements(since)?;
                return Ok(gaps);
            }
            for (task, custody) in page {
                if custody.end.as_ref().is_some_and(|end| end.at < since) || KEPT.contains(&tasks.records, &task)? {
                    continue;
                }
                let Some(record) = tasks.task(task)? else { continue };
                gaps.unverified.extend((record.principal == UNVERIFIED_OWNER).then_some(task));
                if let Ok(document) = read_document(&record.document)
                    && let Some(array) = document.env.get(ARRAY_ID_VARIABLE).and_then(|id| id.parse::<TaskId>().ok())
                    && !self.deferred().contains(array)
                {
                    let (_, indices) = gaps.arrays.entry(array).or_insert((document.name.clone(), BTreeSet::new()));
                    indices.extend(document.env.get(ARRAY_INDEX_VARIABLE).and_then(|index| index.parse::<u64>().ok()));
                }
                ended.extend(custody.closed.then(|| Record::Custody(custody.into())));
            }
            tasks.observer.iter().for_each(|observer| observer.stored(&ended));
            tasks.write_hook.iter().for_each(|hook| hook(&ended, &mut batch));
            tasks.records.commit_blocking(batch)?;
        }
    }
}

node_storage::stored_tables!(json: AWAITED, STAGED);

#[cfg(test)]
golden::calls!(COPIES);
