//! Reports each audited read of another region's content to that region, which adds it to its own audit log.
//!
//! A report is stored until its origin has it, because users read at a custodian just when the origin is down.

use crate::places::failed;
use crate::service::{TaskService, origin_of_id};
use cpi::ids::{ContentDigest, MemberId, TaskId};
use cpi::reason::Reason;
use node_api::audit::{AuditEntry, AuditOutcome};
use node_api::time::timestamp;
use node_http::audit::AuditLog;
use node_mesh::Endpoint;
use node_storage::{Table, tables};
use node_telemetry::background;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const REPORT: Endpoint<Vec<Read>, ()> = Endpoint::new("audit.reads").bytes_max(256 << 10, 1 << 10);
/// By origin, and an id that sorts by time.
const UNREPORTED: Table<(MemberId, TaskId), Read> =
    Table::versioned::<1>(tables::PLACE_NOTES).under(b"r").skipping_damaged();
const SEND_EVERY: Duration = Duration::from_secs(2);
const READS_PER_CALL: usize = 100;
const TEXT_CHARS_MAX: usize = 200;

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Read {
    time: jiff::Timestamp,
    principal: String,
    route: String,
    path: String,
    /// `None` for a file of a dataset.
    task: Option<TaskId>,
}

fn printable(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(TEXT_CHARS_MAX).collect()
}

impl TaskService {
    /// Reports the reads in `log` and accepts other members' reports, until `stop`.
    pub fn report_reads(self: &Arc<Self>, log: AuditLog, stop: &CancellationToken) {
        let mut reads = log.observe_reads();
        let this = Arc::clone(self);
        let note_all = async move {
            while let Some(entry) = reads.recv().await {
                if let Err(reason) = this.note_read(entry).await {
                    tracing::error!(%reason, "failed to store a read for its origin");
                }
            }
        };
        background::spawn("foreign_reads", stop.clone().run_until_cancelled_owned(note_all));

        let send = |this: Arc<Self>| async move { this.send_reads().await };
        background::every("foreign_read_reports", SEND_EVERY, stop, Arc::clone(self), send);

        self.parts.mesh.serve(REPORT, (Arc::clone(self), log), |(this, log), from, reads: Vec<Read>| async move {
            for read in reads.iter().take(READS_PER_CALL) {
                log.push(this.entry_of(from, read));
            }
            log.flush().await.map_err(|error| error.to_string())
        });
    }

    async fn note_read(&self, entry: AuditEntry) -> Result<(), Reason> {
        let noted = |name: &str| entry.detail.get(name).and_then(|value| value.as_str());
        let digest = noted("digest").and_then(|text| text.parse::<ContentDigest>().ok());
        let task = noted("task").or(entry.path.split('/').nth(3)).and_then(|text| text.parse::<TaskId>().ok());

        let mut origins = match digest {
            Some(digest) => self.origins_of(&digest)?,
            None => task.into_iter().map(|id| (self.origin_of(id), Some(id))).collect(),
        };
        origins.retain(|origin, _| *origin != self.parts.mesh.me() && self.parts.members.load().contains_key(origin));

        for (origin, task) in origins {
            let AuditEntry { time, principal, route, path, .. } = entry.clone();
            let key = (origin, TaskId(crate::service::ids::new_id(self.parts.mesh.me())));
            let read = Read { time, principal, route, path, task };
            UNREPORTED.store(self.store_of_records(), &key, &read).await.map_err(failed)?;
        }
        Ok(())
    }

    /// A provider has no record of its guests' tasks.
    fn origin_of(&self, id: TaskId) -> MemberId {
        self.read_model().task(id).ok().flatten().map_or_else(|| origin_of_id(id), |task| task.custody.origin)
    }

    /// The regions whose tasks or datasets have this content here, each with one such task.
    fn origins_of(&self, digest: &ContentDigest) -> Result<BTreeMap<MemberId, Option<TaskId>>, Reason> {
        let mut origins = BTreeMap::new();
        if let Some(catalogue) = self.datasets.get() {
            origins.extend(catalogue.homes_of(digest)?.into_iter().map(|home| (home, None)));
        }
        origins.extend(self.parts.store.tasks_with(digest).into_iter().map(|id| (self.origin_of(id), Some(id))));
        Ok(origins)
    }

    async fn send_reads(&self) -> Result<(), Reason> {
        let records = self.store_of_records();
        if UNREPORTED.rows(records).next().is_none() {
            return Ok(());
        }

        let members: Vec<MemberId> = self.parts.members.load().keys().copied().collect();
        for origin in members.into_iter().filter(|member| self.parts.mesh.is_connected(*member)) {
            let (keys, reads): (Vec<(MemberId, TaskId)>, Vec<Read>) =
                UNREPORTED.rows(records).within(&origin).take(READS_PER_CALL).flatten().unzip();
            if reads.is_empty() {
                continue;
            }

            if let Err(error) = self.parts.mesh.call(REPORT, origin, &reads).await {
                tracing::debug!(member = %origin, %error, "failed to report reads; will retry");
                continue;
            }
            let mut batch = consensus_store::RecordBatch::default();
            keys.iter().for_each(|key| UNREPORTED.delete(&mut batch, key));
            records.commit(batch).await.map_err(failed)?;
        }
        Ok(())
    }

    /// The record of a read at `from`. A ticket's holder is one of this region's users, and has that in its name.
    fn entry_of(&self, from: MemberId, read: &Read) -> AuditEntry {
        let region = self.parts.members.region(from);
        let key = read.task.and_then(|id| self.read_model().key_for(from, id));
        let user = printable(&key.map_or_else(|| read.principal.clone(), |key| key.decrypt_text(&read.principal)));
        let task = read.task.and_then(|id| self.get(id).ok());

        let mut entry = AuditEntry {
            time: timestamp(),
            principal: if user.contains('@') { user } else { format!("{user}@{region}") },
            method: "GET".to_owned(),
            route: printable(&read.route),
            path: printable(&read.path),
            status: Some(200),
            outcome: Some(AuditOutcome::Ok),
            project: task.as_ref().map(|task| task.project.clone()),
            ..AuditEntry::default()
        };
        entry.detail.insert("read_in".to_owned(), region.into());
        entry.detail.insert("read_at".to_owned(), read.time.to_string().into());
        entry.detail.extend(task.map(|task| ("task".to_owned(), task.id.into())));
        entry
    }
}

#[cfg(test)]
golden::calls!(REPORT);
