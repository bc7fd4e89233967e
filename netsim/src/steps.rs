//! The event loop: dispatches events to their regions until a given time or condition.

use crate::bug::Bug;
use crate::queue::Event;
use crate::told_starts;
use crate::trace::{Step, name_of};
use crate::world::World;
use consensus_core::negotiation::{Input, Message};
use cpi::reason::ReasonCode;

impl World {
    /// Processes the next event. Returns false if the queue is empty.
    pub fn step(&mut self) -> bool {
        let Some((us, event)) = self.queue.pop() else { return false };
        self.now_us = self.now_us.max(us);
        self.now_ms = self.now_us / 1000;
        match event {
            Event::Deliver { from, to, message } => self.deliver(from, to, *message),
            Event::Notice { from, to, notice } => {
                let from = self.nodes[from].member;
                self.update(to, |machine, now| machine.handle_notice(now, from, *notice));
            }
            Event::Custody { from, to, message } => {
                let (task, what) = (message.task(), crate::trace::revision_of(&message));
                let step = Step { kind: message.name(), node: from, other: Some(to), task, what };
                self.trace.note(self.now_us, step, || format!("revision {what}"));
                if self.nodes[to].manners.denies_holders && proves_liveness(&message) {
                    return true;
                }
                let from = self.nodes[from].member;
                self.handle(to, Input::Custody { from, message });
            }
            Event::Gossip { to, digest } => {
                self.digests += 1;
                self.handle(to, Input::Digest(digest));
            }
            Event::Catalogue { from, to, message } => self.receive_packet(from, to, *message),
            Event::Wake { node, incarnation } => self.wake(node, incarnation),
            Event::Synced { node, incarnation } => self.synced(node, incarnation),
            Event::Digest { node, incarnation } => {
                if self.nodes[node].machine.is_some() && self.nodes[node].incarnation == incarnation {
                    self.publish_digest(node);
                    self.after_ms(self.pace.interval_ms, Event::Digest { node, incarnation });
                }
                if node == 0 {
                    self.observe_twice();
                }
            }
            Event::Run { node, attempt } => self.run_due(node, attempt),
            Event::Staged { node, attempt } => self.on_inputs_staged(node, attempt),
            Event::Fetched { node, from, attempt, incarnation } => {
                let there = self.nodes[from].machine.is_some() && self.wan.is_open(node, from);
                let result = if there { Ok(()) } else { Err(ReasonCode::PeerUnreachable.into()) };
                if self.nodes[node].incarnation == incarnation {
                    self.feed(node, Input::Fetched { attempt, result });
                }
            }
            Event::Checkpoint { node, attempt } => self.save_periodic_checkpoint(node, attempt),
            Event::Stop { node, attempt } => {
                self.cancel_run(node, attempt);
                self.perform(node);
            }
            Event::Watch => self.watch(),
            Event::Billing => self.tick_billing(),
            Event::Greedy { node } => self.request_fake_hold(node),
        }
        true
    }

    fn deliver(&mut self, from: usize, to: usize, message: Message) {
        let task = message.attempt().map(|a| a.task);
        let what = message.attempt().map_or(0, |a| u64::from(a.fence.attempt));
        let step = Step { kind: name_of(&message), node: from, other: Some(to), task, what };
        self.trace.note(self.now_us, step, || match &message {
            Message::Decline(decline) => format!("attempt {what} {}", decline.reason),
            _ => format!("attempt {what}"),
        });
        if self.nodes[to].manners.ignores_asks && matches!(message, Message::Ask(_)) {
            return;
        }
        if matches!(message, Message::Offer(_) | Message::Decline(_)) {
            let rtt_us = self.wan.rtt_us(to, from);
            self.metrics.answered(&message, rtt_us);
        }
        let from = self.nodes[from].member;
        let declined = told_starts::declined(&message);
        match message {
            // Respond as the node's driver would: a region has a task's inputs if it is the task's `input_site`.
            Message::Seek(about, contents) if self.nodes[to].machine.is_some() => {
                let is_here = self.job(about.task).input_site == Some(to);
                let presence = contents.into_iter().map(|content| (content, is_here)).collect();
                self.transmit(to, from, Message::Has(about, presence));
            }
            message => self.feed(to, Input::Message { from, message }),
        }
        if let Some(task) = declined {
            self.note_start_estimate(to, task);
        }
    }

    fn wake(&mut self, index: usize, incarnation: u64) {
        let node = &mut self.nodes[index];
        if node.incarnation != incarnation {
            return;
        }
        if node.armed_us.is_some_and(|armed| armed > self.now_us) {
            // This wake-up is stale, and nothing is due before the one that is armed.
            return;
        }
        node.armed_us = None;
        let now = node.clock.now(self.now_us);
        let Some(machine) = &node.machine else { return };
        if self.bug == Some(Bug::NoTimers) {
            return;
        }
        if machine.poll_timeout().is_none_or(|at| at > now.mono) {
            self.arm(index);
            return;
        }
        self.read_mail(index);
        if let Some(machine) = &mut self.nodes[index].machine {
            machine.handle_timeout(now);
        }
        self.perform(index);
    }

    /// Schedules a wake-up if the state machine's next timeout is earlier than the one already armed.
    pub(crate) fn arm(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let Some(at) = node.machine.as_ref().and_then(|machine| machine.poll_timeout()) else { return };
        let us = node.clock.when(at).max(self.now_us);
        if self.abridged.as_ref().is_some_and(|abridged| us > abridged.ends_us) {
            return;
        }
        if node.armed_us.is_none_or(|armed| us < armed) {
            node.armed_us = Some(us);
            let incarnation = node.incarnation;
            self.at_us(us, Event::Wake { node: index, incarnation });
        }
    }

    /// Runs until `ms`.
    pub fn run_until(&mut self, ms: u64) {
        self.run_until_us(ms * 1000);
    }

    /// Runs until `us`.
    pub fn run_until_us(&mut self, us: u64) {
        while self.queue.next_us().is_some_and(|next| next <= us) {
            self.step();
        }
        self.now_us = self.now_us.max(us);
        self.now_ms = self.now_us / 1000;
    }

    /// Runs until `done` returns true or `ms` have elapsed. Returns the final value of `done`.
    pub fn run_while(&mut self, ms: u64, done: impl Fn(&World) -> bool) -> bool {
        let end = self.now_us + ms * 1000;
        while !done(self) {
            if self.queue.next_us().is_none_or(|next| next > end) {
                return done(self);
            }
            self.step();
        }
        true
    }
}

/// Whether a message proves to a custodian that the task's owner is alive. A lying custodian drops such messages, so
/// its state machine claims the task as if it were orphaned.
fn proves_liveness(message: &consensus_core::custody::Message) -> bool {
    use consensus_core::custody::Message;
    matches!(message, Message::Beat { .. } | Message::Write(_) | Message::Refused { .. })
}
