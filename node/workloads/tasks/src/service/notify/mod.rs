//! Messages about tasks. A document's `notify` is stored apart from it, so no other region sees or must understand it.
//!
//! One write records a task's progress and queues its messages. The row stays as long as the task, for retries.

mod progress;

use super::{TaskError, TaskService, now_ms};
use crate::negotiation::TaskEntry;
use crate::records::TaskRecordsError;
use consensus_core::negotiation::TaskState;
use consensus_store::{RecordBatch, Records};
use cpi::ids::{MemberId, TaskId};
use cpi::reason::ReasonCode;
use cpi::task::job::Notification;
use node_alerts::{Alerts, OwnerChannels, Webhook};
use node_api::problem::{ApiError, FieldError};
use node_api::tasks::TaskView;
use node_mail::{Mail, Mailer};
use node_storage::{Table, tables};
use node_telemetry::background::Ticks;
use progress::{Change, Progress, Reported};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, PoisonError};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const SUBSCRIPTIONS: Table<TaskId, Subscription> = Table::versioned::<1>(tables::TASK_NOTIFICATIONS).skipping_damaged();
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How often all rows are read, and how long a row may be without its task.
const SWEEP_EVERY_MS: u64 = 3_600_000;

#[derive(Serialize, Deserialize)]
struct Subscription {
    notify: Notification,
    created_ms: u64,
    reported: Reported,
}

fn abandoned_runs(task: &TaskEntry) -> u32 {
    task.custody.runs.saturating_sub(u32::from(task.custody.binding.is_some() || task.custody.end.is_some()))
}

impl TaskService {
    fn records(&self) -> &Records {
        self.read_model().records().records()
    }

    /// Stores the `notify` of a task that is about to be submitted.
    pub(super) async fn subscribe(&self, id: TaskId, notify: Option<Notification>) -> Result<(), TaskRecordsError> {
        let Some(notify) = notify else { return Ok(()) };
        let row = Subscription { notify, created_ms: now_ms(), reported: Reported::default() };
        SUBSCRIPTIONS.store(self.records(), &id, &row).await?;
        self.follow_subscription(id);
        Ok(())
    }

    /// Makes the notifier follow a task that is new or runs again.
    pub(super) fn follow_subscription(&self, id: TaskId) {
        self.subscribed.lock().unwrap_or_else(PoisonError::into_inner).insert(id);
    }

    /// The `notify` with which a task was submitted here.
    pub(crate) fn notification(&self, id: TaskId) -> Option<Notification> {
        SUBSCRIPTIONS.get(self.records(), &id).ok()?.map(|row| row.notify)
    }

    /// A task's progress, and the task that explains it: itself, or an interrupted element.
    fn progress(&self, id: TaskId, absent: &[MemberId]) -> Result<Option<(Progress, TaskId)>, TaskRecordsError> {
        let deferred = self.deferred().read(id, |task| {
            let (has_started, ended_ms) = (task.row.started.is_some(), task.row.ended.map(|at| at.0));
            let live: Vec<TaskId> = task.schedule.live().map(|position| task.element_id(position)).collect();
            (Progress { has_started, ended_ms, ..Progress::default() }, live)
        });
        if let Some((progress, live)) = deferred {
            let mut elements = live.into_iter().filter_map(|element| self.read_model().task(element).ok()?);
            return Ok(Some(match elements.find(|task| task.summary.started.is_some() && abandoned_runs(task) > 0) {
                Some(element) => (Progress { abandoned_runs: 1, ..progress }, element.record.task),
                None => (progress, id),
            }));
        }
        Ok(self.read_model().task(id)?.map(|task| {
            let summary = &task.summary;
            let is_silent = task.custody.binding.as_ref().is_some_and(|binding| match summary.state {
                // The wait is over, but the run may return until another is bound.
                TaskState::Pending => true,
                TaskState::Placing => !self.reaches(binding.provider),
                state => {
                    let is_waiting = summary.reason.as_ref().is_some_and(|why| why.code == ReasonCode::PeerUnreachable);
                    is_waiting && !state.is_ended() && !absent.contains(&binding.provider)
                }
            });
            let end = task.custody.end.as_ref().filter(|_| summary.state.is_ended());
            // The end of a short run can be the first report of it.
            let has_exited = end.is_some_and(|end| end.outcome.as_ref().is_some_and(|run| run.exit_code.is_some()));
            let has_started = summary.started.is_some() || summary.state == TaskState::Running || has_exited;
            (
                Progress {
                    has_started,
                    abandoned_runs: abandoned_runs(&task),
                    is_silent,
                    ended_ms: end.map(|end| end.at.0),
                },
                id,
            )
        }))
    }
}

/// Sends the messages that tasks ask for. Cheap to clone.
#[derive(Clone)]
pub struct TaskNotifier {
    service: Arc<TaskService>,
    alerts: Alerts,
    mailer: Mailer,
}

impl TaskNotifier {
    /// Sends through the outboxes of `alerts` and `mailer`.
    pub fn new(service: Arc<TaskService>, alerts: Alerts, mailer: Mailer) -> Self {
        alerts.reach_owners_with(owner_channels(&service, mailer.clone()));
        Self { service, alerts, mailer }
    }

    /// Refuses invalid recipients. Returns a warning if mail is wanted and this node sends none.
    pub(crate) fn check(&self, project: &str, notify: &Notification) -> Result<Option<String>, ApiError> {
        let invalid = |why: String| ApiError::field(FieldError::new("notify", why));
        if let Some(address) = notify.addresses().find(|address| !node_mail::is_address(address)) {
            return Err(invalid(format!("{address:?} is not a mail address")));
        }
        for name in notify.webhooks() {
            self.alerts.check_webhook(&Webhook::Named(project.to_owned(), name.clone())).map_err(invalid)?;
        }
        let warning = "notify: no mail is sent until this region's operator sets `mail.relay`";
        Ok(notify.addresses().next().filter(|_| !self.mailer.has_relay()).map(|_| warning.to_owned()))
    }

    /// Follows the tasks until `stop` is cancelled.
    pub async fn run(self, stop: CancellationToken) -> Result<(), TaskRecordsError> {
        let (mut ticks, records) = (Ticks::new(POLL_INTERVAL, &stop), self.service.records());
        let (mut open, mut swept_ms) = (BTreeMap::new(), 0_u64);
        while ticks.next().await {
            let Ok(absent) = self.service.parts.negotiation.inspect(|machine| machine.absent_members()).await else {
                continue;
            };
            let mut ids = std::mem::take(&mut *self.service.subscribed.lock().unwrap_or_else(PoisonError::into_inner));
            if swept_ms.abs_diff(now_ms()) >= SWEEP_EVERY_MS {
                swept_ms = now_ms();
                ids.extend(SUBSCRIPTIONS.rows(records).keys().collect::<Result<Vec<TaskId>, _>>()?);
            }
            ids.extend(open.keys().copied());
            let mut batch = RecordBatch::default();
            for id in ids {
                tokio::task::coop::consume_budget().await;
                let Some(mut row) = open.remove(&id).or_else(|| SUBSCRIPTIONS.get(records, &id).ok()?) else {
                    continue;
                };
                match self.update(&mut batch, id, &mut row, &absent) {
                    Ok(true) => drop(open.insert(id, row)),
                    Ok(false) => {}
                    Err(error) => {
                        tracing::warn!(task_id = %id, %error, "failed to read a task for its messages; will retry")
                    }
                }
            }
            records.commit(batch).await?;
        }
        Ok(())
    }

    /// Queues a task's due messages. Returns whether more may follow.
    fn update(
        &self,
        batch: &mut RecordBatch,
        id: TaskId,
        row: &mut Subscription,
        absent: &[MemberId],
    ) -> Result<bool, TaskError> {
        let Some((progress, cause)) = self.service.progress(id, absent)? else {
            // The task is still being submitted, was refused or has expired.
            let is_new = now_ms().saturating_sub(row.created_ms) < SWEEP_EVERY_MS;
            if !is_new {
                SUBSCRIPTIONS.delete(batch, &id);
            }
            return Ok(is_new);
        };
        let before = row.reported;
        for change in row.reported.advance(progress, now_ms()) {
            let task = self.service.get(id)?;
            if row.notify.includes(change.event(task.state == "failed")) {
                self.send(batch, &row.notify, change, &task, &self.service.get(cause)?);
            }
        }
        if row.reported != before {
            SUBSCRIPTIONS.put(batch, &id, row);
        }
        Ok(progress.ended_ms.is_none())
    }

    fn send(&self, batch: &mut RecordBatch, notify: &Notification, change: Change, task: &TaskView, cause: &TaskView) {
        let (headline, body) = describe(change, task, cause);
        let json = serde_json::json!({ "kind": "task", "event": change, "region": task.origin, "summary": headline, "task": task });
        for name in notify.webhooks().collect::<BTreeSet<_>>() {
            self.alerts.queue(batch, Webhook::Named(task.project.clone(), name.clone()), &body, &json);
        }
        let subject = format!("[{}] {headline}", task.origin);
        self.mailer.queue(batch, &Mail { to: notify.addresses().cloned().collect(), subject, body });
    }
}

/// Lets an alert about a project's object reach the `notify` of the tasks that it affects.
fn owner_channels(service: &Arc<TaskService>, mailer: Mailer) -> OwnerChannels {
    let service = Arc::downgrade(service);
    OwnerChannels {
        recipients_of: Box::new(move |task| {
            let notify = service.upgrade().and_then(|service| service.notification(task.id.parse().ok()?));
            notify.map(|notify| notify.to).unwrap_or_default()
        }),
        queue_mail: Box::new(move |batch, to, body| {
            let subject = body.lines().next().unwrap_or_default().to_owned();
            mailer.queue(batch, &Mail { to, subject, body });
        }),
    }
}

/// The first line of a message, and its whole text.
fn describe(change: Change, task: &TaskView, cause: &TaskView) -> (String, String) {
    let abandoned = cause.ended_runs.iter().rfind(|run| run.run < cause.runs || cause.place.is_none());
    let (what, reason) = match change {
        Change::Started => ("has started", None),
        Change::Interrupted => ("was interrupted and is placed again", abandoned.and_then(|run| run.reason.as_ref())),
        Change::Unreachable => ("is out of contact", task.reason.as_ref()),
        Change::Reachable => ("is in contact again", None),
        Change::Ended if task.state == "cancelled" => ("was cancelled", None),
        Change::Ended => (task.state.as_str(), task.reason.as_ref()),
    };
    let noun = match (&task.array, change) {
        (None, _) => "Task",
        (_, Change::Interrupted) => "An element of array",
        _ => "Array",
    };
    let headline = format!("{noun} {} {what}", task.name);
    let mut lines = vec![headline.clone(), format!("Submitted by {} in project {}", task.principal, task.project)];
    lines.extend(reason.map(|reason| format!("Reason: {} {}", reason.sentence, reason.detail)));
    lines.extend(task.array.as_ref().map(|array| format!("Elements: {}", array.summary)));
    lines
        .extend(task.place.as_ref().map(|place| format!("Run {} in {}, pool {}", task.runs, place.region, place.pool)));
    lines.push(format!("causeway task status {}", task.id));
    (headline, lines.join("\n"))
}

node_storage::stored_tables!(json: SUBSCRIPTIONS);
