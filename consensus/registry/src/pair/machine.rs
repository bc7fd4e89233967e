//! The state machine of one node of a pair.

use super::state::Replica;
use super::{
    Action, Command, CommandError, Heartbeat, Input, Mode, NodeId, Origin, Record, Request, State, Status, Timing,
};
use consensus_base::time::Monotonic;
use std::collections::VecDeque;

/// The interval at which an unsettled request to the registry is repeated.
const RETRY_MS: u64 = 1_000;
/// Heartbeats and records of a higher generation are ignored, so that a takeover can always begin a later one.
const GENERATION_MAX: u64 = 1 << 48;

/// One node of a pair. After each call, perform [`Pair::poll_action`] until it returns `None`, then re-arm
/// [`Pair::poll_timeout`].
#[derive(Debug)]
pub struct Pair {
    timing: Timing,
    state: State,
    /// The state, mode and request of the latest actions.
    persisted: State,
    mode: Option<Mode>,
    requested: Option<(Request, Monotonic)>,
    /// Whether writes wait for the standby.
    is_replicating: bool,
    /// Whether the node has just started, and does not know yet whether an operator has promoted the other one.
    is_starting: bool,
    is_leaving: bool,
    is_automatic: bool,
    /// Whether the standby's last heartbeat had an unsettled claim.
    peer_claims: bool,
    last_heartbeat: Option<Monotonic>,
    /// When the other node's silence began, not counting the time before this node started or resumed.
    silent_since: Monotonic,
    next_beat: Monotonic,
    actions: VecDeque<Action>,
}

impl Pair {
    /// Starts from the stored state. No stream of writes survives a restart.
    pub fn new(state: State, timing: Timing, now: Monotonic) -> Self {
        let mut pair = Self {
            timing,
            persisted: state.clone(),
            mode: None,
            requested: None,
            is_replicating: false,
            is_starting: state.peer.is_some(),
            is_leaving: false,
            is_automatic: false,
            peer_claims: false,
            last_heartbeat: None,
            silent_since: now,
            next_beat: now,
            actions: VecDeque::new(),
            state,
        };
        if pair.state.is_active() {
            pair.stop_replicating();
        } else {
            pair.note_absence();
        }
        pair.emit(now, false);
        pair
    }

    /// Applies one input.
    pub fn handle(&mut self, now: Monotonic, input: Input) {
        let mut reply = false;
        match input {
            Input::Heartbeat(Heartbeat { generation, .. }) | Input::Witnessed(Record { generation, .. })
                if generation > GENERATION_MAX => {}
            Input::Heartbeat(heartbeat) if self.state.peer == Some(heartbeat.from) => {
                reply = self.last_heartbeat.is_none() || heartbeat.generation < self.state.generation;
                self.on_heartbeat(now, heartbeat);
            }
            Input::Heartbeat(_) => {}
            Input::CaughtUp => self.is_replicating |= self.mode() == Mode::Alone && self.state.peer.is_some(),
            Input::Synced if self.is_replicating && self.state.replica == Replica::Behind => self.declare_in_sync(),
            Input::StreamBroken if self.state.is_active() => self.stop_replicating(),
            Input::Synced | Input::StreamBroken => {}
            Input::Witnessed(record) => self.on_record(record),
            Input::Automatic(is_automatic) => {
                let changed = std::mem::replace(&mut self.is_automatic, is_automatic) != is_automatic;
                if changed && self.is_replicating && self.state.replica != Replica::Behind {
                    self.declare_in_sync();
                }
            }
        }
        self.emit(now, reply);
    }

    /// Applies an operator's request. A refused [`Command::Remove`] still takes the standby out of sync.
    pub fn command(&mut self, now: Monotonic, command: Command) -> Result<(), CommandError> {
        let result =
            if self.state.is_active() { self.run_as_active(now, command) } else { self.run_as_standby(now, command) };
        self.emit(now, false);
        result
    }

    /// Sends a heartbeat and checks the other node's silence, if that is due.
    pub fn handle_timeout(&mut self, now: Monotonic) {
        if now < self.next_beat {
            return;
        }
        let late_ms = now.since_ms(self.next_beat);
        if late_ms >= self.timing.alone_after_ms / 2 {
            // This node was paused, and the other's heartbeats may be waiting to be read.
            self.silent_since = now;
            if !self.state.is_active() && late_ms + self.timing.heartbeat_ms >= self.timing.alone_after_ms {
                self.note_absence();
            }
        }
        self.next_beat = now.plus_ms(self.timing.heartbeat_ms);
        if self.state.is_active() {
            if self.is_silent(now, self.timing.alone_after_ms) {
                self.is_starting = false;
                self.stop_replicating();
            }
        } else if self.state.replica == Replica::Granted && self.is_silent(now, self.timing.takeover_after_ms) {
            self.state.claim = Some(self.state.revision);
        }
        self.emit(now, true);
    }

    /// When to call [`Pair::handle_timeout`].
    pub fn poll_timeout(&self) -> Monotonic {
        self.next_beat
    }

    /// The next action.
    pub fn poll_action(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    /// This node's heartbeat, for [`State::joining`].
    pub fn heartbeat(&self) -> Heartbeat {
        self.state.heartbeat()
    }

    /// The state, which is durable once the pending actions are performed.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Whether this standby may discard its copy, because it cannot become active without being in sync again.
    pub fn may_reseed(&self) -> bool {
        !self.state.is_active() && self.state.replica == Replica::Behind && self.state.claim.is_none()
    }

    /// This node's view of the pair.
    pub fn status(&self, now: Monotonic) -> Status {
        Status {
            mode: self.mode(),
            generation: self.state.generation,
            in_sync: self.state.replica != Replica::Behind,
            automatic: self.state.replica == Replica::Granted,
            peer_silent_ms: self.last_heartbeat.map(|at| now.since_ms(at)),
        }
    }

    fn mode(&self) -> Mode {
        if !self.state.is_active() {
            Mode::Standby
        } else if self.is_replicating {
            Mode::Both
        } else if self.state.grant.is_some() || self.is_starting {
            Mode::Blocked
        } else {
            Mode::Alone
        }
    }

    fn is_silent(&self, now: Monotonic, ms: u64) -> bool {
        now.since_ms(self.silent_since) >= ms
    }

    fn run_as_active(&mut self, now: Monotonic, command: Command) -> Result<(), CommandError> {
        match command {
            Command::Add(node) if self.state.peer.is_some_and(|peer| peer != node) => {
                return Err(CommandError::HasStandby);
            }
            Command::Add(node) => (self.state.peer, self.silent_since) = (Some(node), now),
            Command::Remove => {
                self.stop_replicating();
                if self.state.grant.is_some() {
                    return Err(CommandError::MayTakeOver);
                }
                (self.state.peer, self.last_heartbeat) = (None, None);
                (self.is_starting, self.peer_claims) = (false, false);
            }
            Command::HandOver => {
                let replica = self.state.replica;
                let peer = self.state.peer.filter(|_| replica != Replica::Behind).ok_or(CommandError::NotInSync)?;
                self.begin(self.state.generation.saturating_add(1), peer, Origin::HandOver);
                // This node has every write, so it can take the region back if its successor never starts.
                (self.state.replica, self.silent_since) = (replica, now);
            }
            Command::Promote { force: true } if self.mode() == Mode::Blocked => {
                (self.state.grant, self.is_starting) = (None, false);
            }
            Command::Promote { .. } => return Err(CommandError::AlreadyActive),
            Command::Leave => {}
        }
        Ok(())
    }

    fn run_as_standby(&mut self, now: Monotonic, command: Command) -> Result<(), CommandError> {
        match command {
            Command::Add(_) | Command::Remove | Command::HandOver => return Err(CommandError::NotActive),
            Command::Promote { force } => {
                if !self.is_silent(now, self.timing.alone_after_ms) {
                    return Err(CommandError::ActiveAlive);
                }
                if !force && self.state.heartbeat().may_take_over() {
                    return Err(CommandError::AwaitingWitness);
                }
                if !force && self.state.replica == Replica::Behind {
                    return Err(CommandError::NotInSync);
                }
                self.begin(self.state.generation.saturating_add(1), self.state.me, Origin::Promotion);
            }
            // If the active node is down too, the grant is all that lets this node take over after its restart.
            Command::Leave if self.is_silent(now, self.timing.alone_after_ms) => {}
            Command::Leave => (self.is_leaving, self.state.replica) = (true, Replica::Behind),
        }
        Ok(())
    }

    fn on_heartbeat(&mut self, now: Monotonic, heartbeat: Heartbeat) {
        if heartbeat.generation > self.state.generation {
            self.begin(heartbeat.generation, heartbeat.active, heartbeat.origin);
            if self.state.is_active() && heartbeat.may_take_over() {
                self.state.grant = Some(heartbeat.revision);
            }
        }
        (self.last_heartbeat, self.silent_since, self.is_starting) = (Some(now), now, false);
        if (heartbeat.generation, heartbeat.active) != (self.state.generation, self.state.active) {
            return;
        }
        if !self.state.is_active() {
            self.follow(heartbeat.revision, heartbeat.replica, heartbeat.recorded);
            return;
        }
        self.peer_claims = heartbeat.claim.is_some();
        if !heartbeat.may_take_over() {
            self.state.grant.take_if(|grant| *grant <= heartbeat.revision);
        }
        if heartbeat.revision == self.state.revision && self.state.replica != Replica::Behind {
            if heartbeat.replica == Replica::Behind {
                self.stop_replicating();
            } else if heartbeat.claim == Some(self.state.revision) {
                // Recording a later revision either voids the claim or reveals that it was committed.
                self.declare_in_sync();
            }
        }
    }

    fn on_record(&mut self, record: Record) {
        let state = &mut self.state;
        if record.generation < state.generation {
            return;
        }
        if record.lineage != state.lineage {
            // The region was restored from a backup. Continue after the generations of its former nodes.
            if state.is_active() {
                let (me, (origin, active_since)) = (state.me, state.tenure());
                state.begin(record.generation.saturating_add(1), me, origin);
                (state.active_since, self.is_replicating) = (active_since, false);
            }
        } else if (record.generation, record.active) != (state.generation, state.active) {
            self.begin(record.generation, record.active, Origin::Claim);
        } else if state.is_active() {
            state.recorded = state.recorded.max(record.revision);
            state.grant.take_if(|grant| *grant < record.revision);
        } else {
            let replica = if record.in_sync { Replica::Granted } else { Replica::Behind };
            self.follow(record.revision, replica, record.revision);
        }
    }

    /// On the standby: adopts the status of a later revision. Each is adopted once, so a returned grant stays returned.
    fn follow(&mut self, revision: u64, replica: Replica, recorded: u64) {
        if revision > self.state.revision {
            self.state.revision = revision;
            self.state.replica = if self.is_leaving { Replica::Behind } else { replica };
        }
        self.state.claim.take_if(|claim| *claim < recorded);
    }

    /// On the standby, after it was down: without a grant, the active node may have continued alone meanwhile.
    fn note_absence(&mut self) {
        if self.state.replica == Replica::InSync {
            self.state.replica = Replica::Behind;
        }
    }

    fn begin(&mut self, generation: u64, active: NodeId, origin: Origin) {
        self.state.begin(generation, active, origin);
        (self.is_replicating, self.is_starting, self.is_automatic, self.peer_claims) = (false, false, false, false);
    }

    fn declare_in_sync(&mut self) {
        self.state.revision += 1;
        self.state.replica = Replica::InSync;
        if self.is_automatic {
            (self.state.replica, self.state.grant) = (Replica::Granted, Some(self.state.revision));
        }
    }

    fn stop_replicating(&mut self) {
        self.is_replicating = false;
        if self.state.replica != Replica::Behind {
            self.state.revision += 1;
            self.state.replica = Replica::Behind;
        }
    }

    /// What the registry still has to settle.
    fn request(&self, now: Monotonic) -> Option<Request> {
        let State { me, lineage, generation, revision, .. } = self.state;
        if !self.state.is_active() {
            let claim = self.state.claim.filter(|_| self.is_silent(now, self.timing.takeover_after_ms));
            return claim.map(|revision| Request::Claim { lineage, generation, revision, node: me });
        }
        let has_witness = self.is_automatic || self.state.grant.is_some() || self.peer_claims;
        let in_sync = self.state.replica == Replica::Granted;
        let record = Record { lineage, generation, revision, active: me, in_sync };
        (has_witness && self.state.recorded < revision).then_some(Request::Set(record))
    }

    /// Queues the actions for whatever has changed. The mode comes before the heartbeat, so that a node has stopped
    /// completing writes when it reports that.
    fn emit(&mut self, now: Monotonic, beat: bool) {
        let changed = self.state != self.persisted;
        if changed {
            self.persisted = self.state.clone();
            self.actions.push_back(Action::Persist(self.state.clone()));
        }
        let mode = self.mode();
        if self.mode.replace(mode) != Some(mode) {
            self.actions.push_back(Action::Mode(mode));
        }
        if (changed || beat) && self.state.peer.is_some() {
            self.actions.push_back(Action::Send(self.state.heartbeat()));
        }
        if let Some(request) = self.request(now)
            && self.requested.is_none_or(|(last, at)| last != request || now.since_ms(at) >= RETRY_MS)
        {
            self.requested = Some((request, now));
            self.actions.push_back(Action::Witness(request));
        }
    }
}
