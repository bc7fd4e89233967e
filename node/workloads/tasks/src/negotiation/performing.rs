//! Performs the negotiator's actions without blocking: batches records into one write per tick, holds messages until
//! their records are durable, and passes run orders to the executor.

use super::control::Switch;
use super::driver::{Driver, UNSYNCED_MAX};
use super::outgoing::send_notice;
use super::results::Fetched;
use super::urgency::{LATER, sync_delay};
use crate::records::TaskRecords;
use consensus_base::time::Monotonic;
use consensus_core::custody::Durability;
use consensus_core::negotiation::{
    Action, AskMode, Attempt, FileRef, Input, Message, PersistId, Record, RunGrant, RunOrder,
};
use consensus_store::RecordBatch;
use cpi::ids::{MemberId, TaskId};
use node_runs::channel::{RunCommand, RunLease};
use node_telemetry::spawn::spawn_task;
use node_telemetry::trace::TraceId;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

impl Driver {
    /// Performs all pending actions and delivers messages that this node sent to itself. Never blocks.
    pub(super) fn perform(&mut self) {
        loop {
            let Some(action) = self.machine.poll_action() else {
                if let Some(message) = self.loopback.pop_front() {
                    self.machine.handle(self.now(), Input::Message { from: self.me, message });
                    continue;
                }

                let Some((to, mut notice)) = self.machine.poll_notice() else { return };
                self.read_model.encrypt_notice(to, &mut notice);
                if to == self.me {
                    self.machine.handle_notice(self.now(), to, notice);
                } else {
                    send_notice(self.peers.as_ref(), to, &notice);
                }
                continue;
            };
            match action {
                Action::Persist { id, records } => {
                    self.written = id;
                    self.undecided.observe(&records, self.machine.directory());
                    self.sync_delay = self.sync_delay.min(sync_delay(self.me, &records));
                    self.writing.extend(records);
                }
                Action::Send { to, message, after } => match after.filter(|after| *after > self.synced) {
                    Some(after) => self.held.push(after, to, message),
                    None => self.send(to, message),
                },
                Action::Custody { to, mut message, after } => {
                    self.read_model.encrypt_custody(&mut message);
                    self.custody.push(to, *message, after.filter(|after| *after > self.synced));
                }
                Action::Load { task } => {
                    let found = self.records.find(task).unwrap_or_else(|error| {
                        // Unreadable is not the same as absent, so the node must stop instead of making promises about
                        // this task.
                        tracing::error!(task_id = %task, %error, "failed to read task records");
                        self.stop.cancel();
                        None
                    });
                    if !self.stop.is_cancelled() {
                        let now = self.now();
                        self.machine.handle(now, Input::Loaded { task, found });
                    }
                }
                Action::Durable { task, durability } => {
                    self.read_model.note_durable(task, durability);
                    if let Some(answer) = self.submits.remove(&task) {
                        let _ = answer.send(Ok(durability));
                    }
                }
                // The caller gets its response on `Action::Durable`.
                Action::Admitted { result: Ok(_), .. } => {}
                Action::Admitted { task, result: Err(reason) } => {
                    self.undecided.remove(task);
                    if let Some(answer) = self.submits.remove(&task) {
                        let _ = answer.send(Err(reason));
                    }
                }
                Action::Planned(plan) => {
                    if let Some(answer) = self.plans.remove(&plan.plan) {
                        let _ = answer.send(*plan);
                    }
                }
                Action::Run { order, after } => self.orders.push(order, after),
                Action::Fetch { attempt, from, files } => self.fetch(attempt, from, files),
            }
        }
    }

    pub(super) fn send(&mut self, to: MemberId, mut message: Message) {
        self.read_model.encrypt_message(to, &mut message);
        match &message {
            Message::Bound(run) => self.undecided.bound(run.task),
            Message::Release(run) => drop(self.statements.take_offer(to, *run)),
            Message::Ask(ask) if ask.mode == AskMode::CommitIf => self.read_model.note_asked(ask.task, to),
            Message::Award(award) => self.read_model.note_asked(award.task, to),
            _ => {}
        }
        if to == self.me {
            self.loopback.push_back(message);
        } else {
            let trace = message.attempt().map_or(TraceId::NONE, |attempt| self.traces.of(attempt.task));
            self.outgoing.push(to, trace, message);
        }
    }

    pub(super) fn fetch(&mut self, attempt: Attempt, from: MemberId, files: Vec<FileRef>) {
        // The negotiator repeats its request while a long transfer is in flight.
        if !self.fetching.insert(attempt) {
            return;
        }
        let results = Arc::clone(&self.results);
        let fetched = self.fetched.clone();
        spawn_task(async move {
            let result = results.fetch_results(attempt.task, from, files).await;
            let moved = result.as_ref().ok().map(|moved| (from, moved.bytes, moved.took.as_millis() as u64));
            // Sending fails only if the driver has stopped.
            let _ = fetched.send(Fetched { attempt, result: result.map(drop), moved });
        });
    }

    /// Converts an order to an executor command. The remaining lease time is measured from this call.
    pub(super) fn command(&self, order: RunOrder) -> RunCommand {
        let now = self.now().mono;
        let at = |until: Monotonic| Instant::now() + Duration::from_millis(until.since_ms(now));
        let lease = |grant: RunGrant| {
            let opened = grant.is_outline.then(|| self.records.run_document(grant.attempt)).flatten();
            Box::new(RunLease {
                key: grant.attempt,
                trace: self.traces.of(grant.attempt.task),
                lease: grant.lease,
                origin: grant.origin,
                custodians: grant.custodians,
                pool: grant.target.pool.to_string(),
                class: grant.target.class.to_string(),
                variant: grant.target.variant,
                need: grant.quantity,
                is_outline: grant.is_outline && opened.is_none(),
                document: opened.unwrap_or(grant.document),
                job: grant.job,
                guest: grant.guest,
                lease_ttl_ms: grant.lease_ttl_ms,
                freeze_on_lapse: grant.freeze_on_lapse,
            })
        };
        match order {
            RunOrder::Prepare(grant) => RunCommand::Prepare(lease(*grant)),
            RunOrder::Start { attempt, until } => RunCommand::Start { key: attempt, until: at(until) },
            RunOrder::Reattach(grant) => RunCommand::Reattach(lease(*grant)),
            RunOrder::Renew { runs, until } => RunCommand::Renew { keys: runs, until: at(until) },
            RunOrder::Cancel(attempt) => RunCommand::Cancel(attempt),
            RunOrder::Release(attempt) => RunCommand::Release(attempt),
        }
    }

    /// Ends the tick: one write, one frame per peer and class, orders to the executor.
    pub(super) fn flush(&mut self) {
        while self.orders.is_ready(self.synced) {
            let Ok(permit) = self.runs.clone().try_reserve_owned() else { break };
            if let Some(order) = self.orders.pop(self.synced) {
                permit.send(self.command(order));
            }
        }
        // Report unsent asks as `PeerBusy`. That may produce more messages, which get one more flush.
        let unsent = self.outgoing.flush(self.peers.as_ref(), &self.seal);
        for (member, messages) in unsent {
            for message in messages {
                if let Message::Ask(ask) = message {
                    let attempt = Some(Attempt { task: ask.task, fence: ask.fence });
                    self.input(Input::PeerBusy { member, attempt, question: true });
                }
            }
        }
        self.outgoing.flush(self.peers.as_ref(), &self.seal);
        self.flush_custody();
        self.write();
    }

    pub(super) fn flush_custody(&mut self) {
        self.custody.batch_writes(std::time::Instant::now(), &mut self.replicas);
        self.custody.flush(self.peers.as_ref());
    }

    pub(super) fn write(&mut self) {
        if self.writing.is_empty() && self.switched.is_empty() {
            return;
        }
        let records = std::mem::take(&mut self.writing);
        let mut batch = RecordBatch::default();
        TaskRecords::put_all(&mut batch, &records);
        self.statements.write(&mut batch);
        self.read_model.keys().inspect(|keys| keys.keep_shares(&mut batch, &records));
        self.read_model.summarise(&mut batch, &records);
        if let Some(hook) = &self.records.write_hook {
            hook(&records, &mut batch);
        }
        let mut answers = Vec::new();
        for (switch, answer) in std::mem::take(&mut self.switched) {
            match &switch {
                Switch::Cordon { pool, on } => {
                    let configured = self.configured.get(pool).copied().unwrap_or(false);
                    TaskRecords::put_cordon(&mut batch, pool, *on, configured);
                }
                Switch::Draining { on } => TaskRecords::put_draining(&mut batch, *on),
            }
            answers.push(answer);
        }
        let (id, delay) = (self.written, std::mem::replace(&mut self.sync_delay, LATER));
        // Writes that wait must not hold up new work.
        let may_wait = answers.is_empty() && self.unsynced.len() < UNSYNCED_MAX / 2;
        self.unsynced.push_back((id, records));
        let synced = self.synced_out.clone();
        self.records.records().write_within(if may_wait { delay } else { Duration::ZERO }, batch, move |result| {
            if result.is_ok() {
                for answer in answers {
                    let _ = answer.send(());
                }
            }
            // Sending fails only if the driver has stopped.
            let _ = synced.send(result.map(|()| id));
        });
    }

    /// A submission that gets no `Action::Durable`, because its custodians had a later state of the task. That happens
    /// to the elements of an array that was restored from a backup.
    fn taken_over(&self, record: &Record) -> Option<(TaskId, Durability)> {
        let Record::Custody(custody) = record else { return None };
        let is_later = custody.closed || custody.promised.counter > 1;
        (is_later && self.submits.contains_key(&custody.task)).then(|| (custody.task, custody.quorum().durability()))
    }

    /// Handles a completed write: publishes its records to the read model and releases the messages that waited for it.
    pub(super) fn on_disk(&mut self, up_to: PersistId) {
        self.synced = self.synced.max(up_to);
        while self.unsynced.front().is_some_and(|(id, _)| *id <= up_to) {
            let Some((_, records)) = self.unsynced.pop_front() else { break };
            self.copies.start_needed(&records);
            if let Some(observer) = &self.records.observer {
                observer.stored(&records);
            }
            let taken_over: Vec<_> = records.iter().filter_map(|record| self.taken_over(record)).collect();
            self.read_model.show(records);
            for (task, durability) in taken_over {
                self.undecided.remove(task);
                if let Some(answer) = self.submits.remove(&task) {
                    let _ = answer.send(Ok(durability));
                }
            }
        }
        self.custody.on_disk(up_to);
        while let Some((to, message)) = self.held.pop(self.synced) {
            self.send(to, message);
        }
        self.input(Input::Persisted { up_to });
    }
}
