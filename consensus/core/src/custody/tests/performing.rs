//! The test driver, which carries out a custodian's actions.

use super::*;
use crate::custody::{Action, CancelMark, open_frame, seal_frames};
use rand::RngExt as _;

impl Net {
    pub(super) fn sync_at(&mut self, index: usize) -> u64 {
        let took = self.rng.random_range(1..8);
        let node = &mut self.nodes[index];
        node.synced_at_ms = node.synced_at_ms.max(self.now_ms + took);
        node.synced_at_ms
    }

    pub(super) fn perform(&mut self, index: usize) {
        while let Some(action) = self.nodes[index].machine.as_mut().and_then(Custodian::poll_action) {
            match action {
                Action::Persist { id, records } => {
                    self.nodes[index].cache.apply(&records);
                    let (at, incarnation) = (self.sync_at(index), self.nodes[index].incarnation);
                    self.at(at, Event::Persisted { node: index, incarnation, id, records });
                }
                Action::Send { to, message, after } => {
                    let node = &mut self.nodes[index];
                    match after.filter(|after| *after > node.synced) {
                        Some(after) => node.held.push_back((after, to, message)),
                        None => self.transmit(index, to, message),
                    }
                }
                Action::Load { task } => {
                    let found = self.nodes[index].cache.find(task);
                    let now = self.now();
                    if let Some(machine) = &mut self.nodes[index].machine {
                        machine.handle(now, Input::Loaded { task, found });
                    }
                }
                Action::Durable { task, durability } => {
                    let before = self.durable.entry(task).or_insert(durability);
                    *before = durability.max(*before);
                }
                Action::Counted { task, revision } => {
                    self.nodes[index].counted.insert(task, revision);
                    // The origin drops closed tasks without being asked.
                    self.nodes[index]
                        .working
                        .retain(|id, held| !(*id == task && held.closed && held.revision == revision));
                    let record = self.nodes[index].machine.as_ref().and_then(|m| m.record(task)).cloned();
                    // The newest state may be ahead of the committed revision; check it only if they are equal.
                    if let Some(record) = record.filter(|r| r.revision == revision) {
                        self.took_effect(index, record);
                    }
                }
                Action::Adopted { task: restored, from } => {
                    let custody = restored.custody;
                    if from == Some(Self::member(index)) {
                        self.violations.push(format!("{index} adopted {} from itself", custody.task));
                    }
                    self.nodes[index].counted.insert(custody.task, custody.revision);
                    self.nodes[index].working.insert(custody.task, custody.clone());
                    self.took_effect(index, custody);
                }
                Action::Superseded { task, .. } => {
                    if self.nodes[index].working.remove(&task).is_none() {
                        self.violations.push(format!("{index} was superseded for {task} that it did not hold"));
                    }
                }
                Action::Settle { .. } => {}
                Action::Reseat { task, custodians, former } => {
                    self.make(index, task, |record| {
                        record.custodians.clone_from(&custodians);
                        record.former.clone_from(&former);
                    });
                }
                Action::Cancel { task, by } => {
                    self.make(index, task, |record| {
                        let mark = CancelMark { by: by.clone(), at: Timestamp(0) };
                        let _ = record.cancel(mark);
                    });
                }
            }
        }
        if let Some(at) = self.nodes[index].machine.as_ref().and_then(Custodian::poll_timeout) {
            let incarnation = self.nodes[index].incarnation;
            self.at(at.0.max(self.now_ms), Event::Wake { node: index, incarnation });
        }
    }

    pub(super) fn transmit(&mut self, from: usize, to: MemberId, message: Message) {
        if let Message::Written { task, written, .. } = &message
            && self.nodes[from].disk.custody.get(task).is_some_and(|c| *written < c.written)
        {
            self.violations.push(format!("{from} acknowledged an older epoch of {task} than it has"));
        }
        self.refused += u64::from(matches!(message, Message::Refused { .. }));
        self.sent += 1;
        let to = to.0 as usize - 1;
        // Encode every message, as on the wire.
        let frames = seal_frames(&[message]);
        for _ in 0..if self.lost_permille > 0 && self.rng.random_range(0..1000) < 50 { 2 } else { 1 } {
            if self.cut.contains(&(from, to)) || self.rng.random_range(0..1000) < self.lost_permille {
                continue;
            }
            let jitter = if self.lost_permille > 0 { self.rng.random_range(0..200) } else { 0 };
            for frame in &frames {
                let opened = open_frame(Self::member(from), frame);
                let (messages, unreadable) = opened.expect("frames built here are within the limits");
                assert_eq!(unreadable, 0);
                for message in messages {
                    let at = self.now_ms + self.latency_ms + jitter;
                    self.at(at, Event::Deliver { from, to, message: Box::new(message) });
                }
            }
        }
    }

    pub(super) fn onto_disk(&mut self, node: usize, records: &[Record]) {
        for record in records {
            if let Record::Custody(new) = record
                && let Some(old) = self.nodes[node].disk.custody.get(&new.task)
                && (new.promised < old.promised || new.written < old.written)
            {
                self.violations.push(format!("epoch of {} decreased on the disk of {node}", new.task));
            }
        }
        self.nodes[node].disk.apply(records);
    }
}
