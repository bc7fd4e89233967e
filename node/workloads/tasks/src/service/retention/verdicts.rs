//! Lets the copies in other regions last as long as their origin's.
//!
//! A custodian or provider deletes nothing by its own timer. When that is due it asks the origin, and asks again at the
//! time that the origin names. An origin that does not respond may have lost its disk, so its files stay. The same
//! request reports what the owner has downloaded with a ticket.

use super::TaskRetention;
use crate::copies::RepairError;
use crate::negotiation::TaskEntry;
use crate::records::copies::EXPIRED;
use crate::service::{TaskService, now_ms};
use adapter_contract::sync::lock;
use cpi::ids::{ContentDigest, MemberId, TaskId};
use node_api::access::Owner;
use node_api::storage::ResultKind;
use node_artifacts::PinOwner;
use node_artifacts::downloads::{self, Receipt};
use node_mesh::Endpoint;
use node_storage::gate::{self, Action};
use node_telemetry::spawn::spawn_blocking;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// To the origin of the tasks. The response has a verdict for each, in the same order.
const VERDICTS: Endpoint<Vec<Inquiry>, Vec<Verdict>> = Endpoint::new("tasks.retention").bytes_max(2 << 20, 2 << 20);
/// A task has at most about 1,000 results, which take 200 kB under both of their names.
const INQUIRIES_MAX: usize = 8;
const ASK_AGAIN_MS_MIN: u64 = 60_000;

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Inquiry {
    task: TaskId,
    /// The results that its owner has received from the caller, and how many ms ago.
    received: Vec<(ContentDigest, u64)>,
    /// Whether the caller's operator limits what it keeps, unless a user has asked to keep it.
    is_limited: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum Verdict {
    /// The member is not the origin, or does not know the task.
    Unknown,
    Expired,
    Kept {
        /// Nothing more expires before this time has passed.
        for_ms: u64,
        /// The results that have expired.
        expired: Vec<ContentDigest>,
        /// Those that the origin has.
        stored: Vec<ContentDigest>,
    },
}

impl TaskService {
    pub(super) fn serve_verdicts(self: &Arc<Self>) {
        self.parts.mesh.serve(VERDICTS, Arc::clone(self), |this, from, inquiries| async move {
            this.verdicts(from, inquiries).await.map_err(|error| error.to_string())
        });
    }

    async fn verdicts(self: Arc<Self>, from: MemberId, inquiries: Vec<Inquiry>) -> Result<Vec<Verdict>, RepairError> {
        gate::check(Action::ExpireFiles).map_err(std::io::Error::other)?;

        let mut verdicts = Vec::new();
        for inquiry in inquiries.into_iter().take(INQUIRIES_MAX) {
            let task = self.read_model().task(inquiry.task)?;
            let Some(task) = task.filter(|task| task.custody.origin == self.parts.mesh.me()) else {
                let is_removed = self.read_model().records().was_removed_by(self.parts.mesh.me(), inquiry.task)?;
                verdicts.push(if is_removed { Verdict::Expired } else { Verdict::Unknown });
                continue;
            };

            if from == task.custody.origin || task.custody.is_seated(from) {
                self.take_reported(&task, &inquiry.received).await?;
            }
            let this = Arc::clone(&self);
            verdicts.push(spawn_blocking(move || this.verdict(from, &task, inquiry.is_limited)).await??);
        }
        Ok(verdicts)
    }

    async fn take_reported(&self, task: &TaskEntry, received: &[(ContentDigest, u64)]) -> Result<(), RepairError> {
        let user = Owner::parse(&task.record.principal).user;
        let store = &self.parts.store;
        let received = received.iter().map(|(name, age_ms)| (store.plain_digest(task.record.task, *name), age_ms));
        for (digest, age_ms) in received.filter(|(digest, _)| store.names(task.record.task, digest)) {
            let receipt = Receipt { user, ticket_task: None, at_ms: now_ms().saturating_sub(*age_ms) };
            store.note_received(self.read_model().records().records(), &[digest], receipt).await?;
        }
        Ok(())
    }

    /// Blocking.
    fn verdict(&self, from: MemberId, task: &TaskEntry, is_limited: bool) -> Result<Verdict, RepairError> {
        let id = task.record.task;
        let now_ms = now_ms();
        let results = self.results();
        let ended_ms = task.custody.end.as_ref().filter(|_| task.custody.closed).map(|end| end.at.0);

        let fetches = results.read(task)?;
        let expiry_ms = results.expiry_ms(id, ended_ms, fetches.all())?;
        let is_unkept = ended_ms.is_some() && self.read_model().records().kept_until_ms(id)? <= Some(now_ms);
        if expiry_ms.is_some_and(|ms| ms <= now_ms) || self.parts.store.is_deleted(id) || (is_limited && is_unkept) {
            return Ok(Verdict::Expired);
        }

        // A download that comes now starts the whole retention.
        let mut for_ms = results.results_ms.min(expiry_ms.map_or(u64::MAX, |ms| ms - now_ms));
        let mut files = Vec::new();
        for kind in ResultKind::ALL {
            files.extend(results.files(task, kind)?.unwrap_or_default());
            let expiry_ms = results.expiry_ms(id, ended_ms, fetches.of(kind))?;
            for_ms = for_ms.min(expiry_ms.filter(|ms| *ms > now_ms).map_or(u64::MAX, |ms| ms - now_ms));
        }

        // Only a region that took part learns the digests.
        let takes_part = crate::service::holdings::regions_of(self.read_model(), task)?.contains(&from);
        files.retain(|_| takes_part);
        let store = &self.parts.store;
        let (expired, mut stored): (Vec<_>, Vec<_>) = files.into_iter().partition(|it| store.is_discarded(id, it));
        stored.retain(|digest| store.names(id, digest) && store.has(digest));

        let names = |digests| self.read_model().names_for(from, id, digests);
        Ok(Verdict::Kept { for_ms, expired: names(expired), stored: names(stored) })
    }

    /// Asks about the tasks that are due, and applies the verdicts.
    pub(super) async fn ask_origins(self: &Arc<Self>, retention: TaskRetention) -> Result<(), RepairError> {
        let this = Arc::clone(self);
        let by_member = spawn_blocking(move || this.due_inquiries(retention)).await??;

        // For each task, the verdict of each member that was asked. `None` if it did not respond.
        let mut verdicts = BTreeMap::<TaskId, Vec<Option<Verdict>>>::new();
        for (member, inquiries) in by_member {
            let mesh = &self.parts.mesh;
            let has_left = !self.parts.members.load().get(&member).is_some_and(|member| member.active);
            let mut is_reachable = member == mesh.me() || mesh.is_connected(member);

            for inquiries in inquiries.chunks(INQUIRIES_MAX) {
                let response = match is_reachable {
                    true => mesh.call(VERDICTS, member, &inquiries.to_vec()).await.ok(),
                    false => None,
                };
                is_reachable = response.is_some();

                let mut response = response.into_iter().flatten();
                for inquiry in inquiries {
                    let verdict = response.next().or(has_left.then_some(Verdict::Unknown));
                    verdicts.entry(inquiry.task).or_default().push(verdict);
                }
            }
        }

        let this = Arc::clone(self);
        spawn_blocking(move || verdicts.into_iter().try_for_each(|(id, all)| this.apply_verdicts(id, all, retention)))
            .await?
    }

    /// Blocking.
    fn due_inquiries(&self, retention: TaskRetention) -> Result<BTreeMap<MemberId, Vec<Inquiry>>, RepairError> {
        let now_ms = now_ms();
        let next_ask = &self.read_model().retention().next_ask;
        let with_receipts = self.parts.store.take_ticket_tasks();
        lock(next_ask).extend(with_receipts.into_iter().map(|id| (id, 0)));
        let due: Vec<TaskId> = lock(next_ask).iter().filter(|(_, at)| **at <= now_ms).map(|(id, _)| *id).collect();

        let mut by_member = BTreeMap::<_, Vec<_>>::new();
        for id in due {
            let mut inquiry = Inquiry { task: id, received: Vec::new(), is_limited: false };
            let mut members = self.parts.store.kept_for(id);
            let task = self.read_model().task(id)?;
            if let Some(task) = &task {
                // A provider serves a result before its copy of the record names it. A later round reports the download.
                if task.custody.end.is_none() {
                    continue;
                }
                members = [task.custody.origin].into();
                inquiry.received = self.received_with_tickets(task, now_ms)?;
            }
            inquiry.is_limited = !retention.keeps_unfetched && self.is_due(task.as_ref(), retention)?;

            if members.is_empty() {
                lock(next_ask).remove(&id);
            }
            members.into_iter().for_each(|member| by_member.entry(member).or_default().push(inquiry.clone()));
        }
        Ok(by_member)
    }

    /// Whether this node's own timer lets the files of another origin's task go. A ticket's receipt is reported earlier.
    fn is_due(&self, task: Option<&TaskEntry>, retention: TaskRetention) -> Result<bool, RepairError> {
        let Some(task) = task else { return Ok(true) };
        let expiry_ms = self.read_model().records().expiry_ms(&task.custody, retention.results_ms)?;
        Ok(task.custody.origin != self.parts.mesh.me() && expiry_ms.is_some_and(|ms| ms <= now_ms()))
    }

    fn received_with_tickets(&self, task: &TaskEntry, now_ms: u64) -> Result<Vec<(ContentDigest, u64)>, RepairError> {
        let holder = self.ticket_holder(Owner::parse(&task.record.principal).user, task.custody.origin);
        let mut received = Vec::new();
        for kind in ResultKind::ALL {
            for digest in self.results().files(task, kind)?.unwrap_or_default() {
                let last_ms = downloads::last_ms(self.read_model().records().records(), &digest, &holder)?;
                received.extend(last_ms.map(|ms| (digest, now_ms.saturating_sub(ms))));
            }
        }
        Ok(received)
    }

    /// A provider without the task's record asks all members for which it keeps the files. Blocking.
    fn apply_verdicts(
        &self,
        id: TaskId,
        all: Vec<Option<Verdict>>,
        retention: TaskRetention,
    ) -> Result<(), RepairError> {
        let now_ms = now_ms();
        let store = &self.parts.store;
        let next_ask = &self.read_model().retention().next_ask;
        let task = self.read_model().task(id)?;

        let has_all_responses = all.iter().all(Option::is_some);
        if !self.is_due(task.as_ref(), retention)? {
            if has_all_responses {
                lock(next_ask).remove(&id);
            }
            return Ok(());
        }

        if let Some(Verdict::Kept { for_ms, expired, stored }) =
            all.iter().flatten().find(|verdict| matches!(verdict, Verdict::Kept { .. }))
        {
            store.expire(id, expired)?;
            for digest in stored.iter().filter(|_| task.is_none()) {
                store.mark_expendable(PinOwner::Task(id), digest)?;
            }
            // The origin's own sweep comes first.
            lock(next_ask).insert(id, now_ms + retention.results_ms.min(*for_ms) + ASK_AGAIN_MS_MIN);
            return Ok(());
        }

        // An origin that does not know the task may be in the middle of a restore.
        let is_orphan = has_all_responses && super::submitted_ms(id) <= now_ms.saturating_sub(retention.tasks_ms);
        if all.contains(&Some(Verdict::Expired)) || is_orphan || !retention.keeps_unfetched {
            if task.is_some() {
                let mut batch = consensus_store::RecordBatch::default();
                EXPIRED.put(&mut batch, &id, &now_ms);
                self.read_model().records().records().write_blocking(batch)?;
            }
            store.unpin(PinOwner::Task(id))?;
            lock(next_ask).remove(&id);
        } else {
            let pause_ms = if has_all_responses { retention.results_ms } else { retention.results_ms / 168 };
            lock(next_ask).insert(id, now_ms + pause_ms.max(ASK_AGAIN_MS_MIN));
        }
        Ok(())
    }
}

#[cfg(test)]
golden::calls!(VERDICTS);
