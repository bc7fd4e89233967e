//! Two nodes with their drivers, the stream of writes between them, and the witness.

use super::history::History;
use super::{Fault, StandbyBug};
use crate::lived::Lived;
use crate::trace::{Detail, Step, Trace};
use consensus_base::time::Monotonic;
use consensus_registry::pair::{Action, Command, Input, Mode, NodeId, Pair, Record, Request, State, Timing};
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::collections::{BTreeMap, BTreeSet};

/// The client writes to each running node at this interval.
const TICK_MS: u64 = 250;
/// A stream that confirms nothing for this long is broken.
const STALL_MS: u64 = 4_000;
/// The time between the two frames of a seed, during which the standby has nothing.
const SEED_MS: u64 = 600;
/// The longest delay of a heartbeat, or of a message to or from the witness.
const DELAY_MS_MAX: u64 = 8_000;

enum Frame {
    Wipe,
    Writes(BTreeSet<u64>),
}

/// What happens at a node. A request reaches the witness even if its sender has crashed.
enum Event {
    Tick,
    Input(Input),
    Request(Request),
    Frame { stream: u64, generation: u64, index: u64, frame: Frame },
    Confirm { stream: u64, count: u64 },
}

/// The active node's end of a stream. The counts are of frames.
#[derive(Default)]
struct Stream {
    id: u64,
    sent: u64,
    confirmed: u64,
    /// What had been sent when writes began to wait for the standby.
    barrier: Option<u64>,
    progress_ms: u64,
}

/// What a crash destroys.
struct Process {
    pair: Pair,
    mode: Mode,
    outgoing: Option<Stream>,
    /// The standby's end of a stream: its id, and the frames applied.
    incoming: (u64, u64),
    /// Unacknowledged writes, each with the count of frames that includes it.
    waiting: Vec<(u64, u64)>,
}

#[derive(Default)]
struct Node {
    process: Option<Process>,
    state: Option<State>,
    writes: BTreeSet<u64>,
    /// The node crashes after this many more actions.
    crash_after: Option<u32>,
    down_until: u64,
    paused_until: u64,
    isolated_until: u64,
}

pub(super) struct Region {
    nodes: [Node; 2],
    record: Option<Record>,
    has_witness: bool,
    no_quorum_until: u64,
    cut_until: u64,
    is_healed: bool,
    /// When the last frame arrives. Frames keep their order.
    last_frame_ms: u64,
    now: u64,
    /// By time and order of scheduling.
    events: BTreeMap<(u64, u64), (usize, Event)>,
    /// The source of that order, and of the ids of streams and nodes.
    counter: u64,
    random: ChaCha8Rng,
    bug: Option<StandbyBug>,
    history: History,
    trace: Trace,
}

impl Region {
    pub fn new(seed: u64, has_witness: bool, bug: Option<StandbyBug>, lines: bool) -> Self {
        let mut region = Self {
            nodes: [Node { state: Some(State::first(NodeId(0))), ..Node::default() }, Node::default()],
            record: None,
            has_witness,
            no_quorum_until: 0,
            cut_until: 0,
            is_healed: false,
            last_frame_ms: 0,
            now: 0,
            events: BTreeMap::new(),
            counter: 0,
            random: ChaCha8Rng::seed_from_u64(!seed),
            bug,
            history: History::default(),
            trace: Trace::new(seed, if lines { Detail::Lines } else { Detail::Digest }),
        };
        region.schedule(0, 0, Event::Tick);
        region.schedule(TICK_MS / 2, 1, Event::Tick);
        region
    }

    pub fn run(&mut self, ms: u64) {
        let end = self.now + ms;
        while let Some(next) = self.events.first_entry().filter(|next| next.key().0 <= end) {
            let ((now, _), (at, event)) = next.remove_entry();
            self.now = now;
            let paused_until = self.nodes[at].paused_until;
            if now < paused_until && !matches!(event, Event::Request(_)) {
                self.schedule(paused_until, at, event);
            } else {
                self.on_event(at, event);
            }
        }
        self.now = end;
    }

    pub fn inject(&mut self, fault: Fault, at: usize, ms: u64) {
        self.note("fault", at, fault as u64, || format!("{fault:?}, {ms} ms"));
        let until = self.now + ms;
        match fault {
            Fault::Crash => {
                self.nodes[at].crash_after = Some(self.random.random_range(0..8));
                self.nodes[at].down_until = until;
            }
            Fault::Stop => {
                self.command(at, Command::Leave);
                (self.nodes[at].process, self.nodes[at].down_until) = (None, until);
            }
            Fault::Pause => self.nodes[at].paused_until = until,
            Fault::CutLink => self.cut_until = until,
            Fault::Isolate => self.nodes[at].isolated_until = until,
            Fault::NoQuorum => self.no_quorum_until = until,
            Fault::Switch => {
                if !self.command(at, Command::HandOver) {
                    self.command(1 - at, Command::HandOver);
                }
            }
            Fault::Voters => self.has_witness = !self.has_witness,
            // Losing the only copy is beyond any protocol.
            Fault::LoseDisk if self.is_in_sync() => self.nodes[at] = Node { down_until: until, ..Node::default() },
            Fault::LoseDisk => {}
        }
    }

    /// Lets the faults end, and checks that the pair recovers within `ms`.
    pub fn finish(mut self, ms: u64) -> Lived {
        self.is_healed = true;
        self.run(ms);
        let before = self.history.count();
        self.run(4 * TICK_MS);
        if !self.is_in_sync() || self.history.count() == before {
            self.history.violate("pair_recovers", "the pair is not in sync, or acknowledges nothing".to_owned());
        }
        for (at, node) in self.nodes.iter().enumerate() {
            self.history.require_all(at, &node.writes);
        }
        let counts = [("acknowledged", self.history.count()), ("generations", self.history.generations())];
        Lived {
            trace: self.trace.digest().hex(),
            lines: self.trace.lines().to_vec(),
            violations: self.history.violations(),
            ends: counts.into_iter().map(|(name, count)| (name.to_owned(), count as u32)).collect(),
        }
    }

    fn is_in_sync(&self) -> bool {
        let in_sync = |process: &Process| process.pair.status(Monotonic(self.now)).in_sync;
        self.nodes.iter().all(|node| node.process.as_ref().is_some_and(in_sync))
    }

    fn note(&mut self, kind: &'static str, node: usize, what: u64, words: impl FnOnce() -> String) {
        self.trace.note(self.now * 1_000, Step { kind, node, other: None, task: None, what }, words);
    }

    fn next_id(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    fn schedule(&mut self, ms: u64, at: usize, event: Event) {
        let order = self.next_id();
        self.events.insert((ms, order), (at, event));
    }

    fn is_linked(&self) -> bool {
        self.now >= self.cut_until && self.nodes.iter().all(|node| self.now >= node.isolated_until)
    }

    /// Sends a message that may be lost, duplicated or very late.
    fn send(&mut self, to: usize, event: impl Fn() -> Event) {
        let luck: u32 = if self.is_healed { 99 } else { self.random.random_range(0..100) };
        if luck >= 10 {
            let ms = self.now + self.random.random_range(1..30_u64);
            self.schedule(ms, to, event());
        }
        if (4..14).contains(&luck) {
            let ms = self.now + self.random.random_range(0..DELAY_MS_MAX);
            self.schedule(ms, to, event());
        }
    }

    fn send_frame(&mut self, from: usize, frame: Frame, ms: u64) {
        let Some(process) = &mut self.nodes[from].process else { return };
        let Some(stream) = &mut process.outgoing else { return };
        let (generation, index) = (process.pair.state().generation(), stream.sent);
        stream.sent += 1;
        let event = Event::Frame { stream: stream.id, generation, index, frame };
        if self.is_linked() {
            self.last_frame_ms = self.last_frame_ms.max(self.now + ms);
            self.schedule(self.last_frame_ms, 1 - from, event);
        }
    }

    fn input(&mut self, at: usize, input: Input) {
        if let Some(process) = &mut self.nodes[at].process {
            process.pair.handle(Monotonic(self.now), input);
            self.perform(at);
        }
    }

    fn command(&mut self, at: usize, command: Command) -> bool {
        let (now, node) = (self.now, &mut self.nodes[at]);
        let Some(process) = node.process.as_mut().filter(|_| now >= node.paused_until) else { return false };
        let result = process.pair.command(Monotonic(now), command);
        self.perform(at);
        result.is_ok()
    }

    fn perform(&mut self, at: usize) {
        loop {
            let node = &mut self.nodes[at];
            let Some(process) = &mut node.process else { return };
            let Some(action) = process.pair.poll_action() else { break };
            if node.crash_after == Some(0) {
                (node.process, node.crash_after) = (None, None);
                self.note("crash", at, 0, String::new);
                return;
            }
            node.crash_after = node.crash_after.map(|left| left - 1);
            match action {
                Action::Persist(_) if self.bug == Some(StandbyBug::ForgetRelease) && process.pair.may_reseed() => {}
                Action::Persist(state) => node.state = Some(state),
                Action::Mode(mode) => {
                    if mode != Mode::Both {
                        process.outgoing = None;
                    }
                    if mode == Mode::Standby {
                        process.waiting.clear();
                    }
                    process.mode = mode;
                    let generation = process.pair.state().generation();
                    self.note("mode", at, mode as u64, || format!("{mode:?} in generation {generation}"));
                }
                Action::Send(heartbeat) => {
                    if self.is_linked() {
                        self.send(1 - at, || Event::Input(Input::Heartbeat(heartbeat)));
                    }
                }
                Action::Witness(request) => {
                    if self.now >= self.nodes[at].isolated_until {
                        self.send(at, || Event::Request(request));
                    }
                }
            }
        }
        self.acknowledge(at);
    }

    fn acknowledge(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        let Some(process) = &mut node.process else { return };
        let confirmed = match process.mode {
            Mode::Alone => u64::MAX,
            Mode::Blocked if self.bug == Some(StandbyBug::AloneWithoutWitness) => u64::MAX,
            Mode::Both => process.outgoing.as_ref().map_or(0, |stream| stream.confirmed),
            Mode::Blocked | Mode::Standby => return,
        };
        let generation = process.pair.state().generation();
        for (write, _) in process.waiting.extract_if(.., |(_, count)| *count <= confirmed) {
            self.history.acknowledge(at, generation, write, &node.writes);
        }
    }

    fn on_event(&mut self, at: usize, event: Event) {
        match event {
            Event::Tick => {
                self.schedule(self.now + TICK_MS, at, Event::Tick);
                self.start(at);
                self.tick(at);
            }
            Event::Input(input) => self.input(at, input),
            Event::Request(request) if self.now >= self.no_quorum_until => self.witness(at, request),
            Event::Request(_) => {}
            Event::Frame { stream, generation, index, frame } => self.apply(at, stream, generation, index, frame),
            Event::Confirm { stream, count } => self.confirm(at, stream, count),
        }
    }

    fn witness(&mut self, from: usize, mut request: Request) {
        if let (Request::Claim { revision, .. }, Some(StandbyBug::AcceptAnyClaim)) = (&mut request, self.bug) {
            *revision = u64::MAX;
        }
        if let Some(record) = request.apply(self.record) {
            self.record = Some(record);
            self.note("witness", from, record.revision, || format!("{record:?}"));
        }
        if let Some(record) = self.record.filter(|_| self.now >= self.nodes[from].isolated_until) {
            self.send(from, || Event::Input(Input::Witnessed(record)));
        }
    }

    /// Starts the node if it is due. One with an empty disk first joins in place of its predecessor.
    fn start(&mut self, at: usize) {
        if self.nodes[at].process.is_some() || self.now < self.nodes[at].down_until {
            return;
        }
        if self.nodes[at].state.is_none() {
            let id = NodeId(self.next_id());
            if self.command(1 - at, Command::Remove) && self.command(1 - at, Command::Add(id)) {
                let active = self.nodes[1 - at].process.as_ref().map(|process| process.pair.heartbeat());
                self.nodes[at].state = active.map(|active| State::joining(id, &active));
            }
        }
        let Some(state) = self.nodes[at].state.clone() else { return };
        let pair = Pair::new(state, Timing::default(), Monotonic(self.now));
        self.nodes[at].process =
            Some(Process { pair, mode: Mode::Standby, outgoing: None, incoming: (0, 0), waiting: Vec::new() });
        self.perform(at);
    }

    fn tick(&mut self, at: usize) {
        let (now, id) = (self.now, self.next_id());
        let Some(process) = &mut self.nodes[at].process else { return };
        process.pair.handle_timeout(Monotonic(now));
        if process.outgoing.take_if(|stream| now > stream.progress_ms + STALL_MS).is_some() {
            process.pair.handle(Monotonic(now), Input::StreamBroken);
        }
        self.input(at, Input::Automatic(self.has_witness));
        let node = &mut self.nodes[at];
        let Some(process) = node.process.as_mut().filter(|process| process.mode != Mode::Standby) else { return };
        let is_near = process.pair.status(Monotonic(now)).peer_silent_ms.is_some_and(|ms| ms < 1_000);
        let seeds = process.mode == Mode::Alone && process.outgoing.is_none() && is_near;
        let write = self.history.begin();
        node.writes.insert(write);
        process.waiting.push((write, process.outgoing.as_ref().map_or(u64::MAX, |stream| stream.sent + 1)));
        if seeds {
            process.outgoing = Some(Stream { id, progress_ms: now, ..Stream::default() });
            let all = node.writes.clone();
            self.send_frame(at, Frame::Wipe, 5);
            self.send_frame(at, Frame::Writes(all), SEED_MS);
        } else {
            self.send_frame(at, Frame::Writes(BTreeSet::from([write])), 5);
        }
        self.acknowledge(at);
    }

    fn apply(&mut self, at: usize, stream: u64, generation: u64, index: u64, frame: Frame) {
        let node = &mut self.nodes[at];
        let Some(process) = &mut node.process else { return };
        if process.mode != Mode::Standby || generation != process.pair.state().generation() {
            return;
        }
        match frame {
            Frame::Wipe if stream > process.incoming.0 && process.pair.may_reseed() => node.writes.clear(),
            Frame::Writes(writes) if process.incoming == (stream, index) => node.writes.extend(writes),
            _ => return,
        }
        process.incoming = (stream, index + 1);
        if self.is_linked() {
            self.schedule(self.now + 5, 1 - at, Event::Confirm { stream, count: index + 1 });
        }
    }

    fn confirm(&mut self, at: usize, id: u64, count: u64) {
        let Some(process) = &mut self.nodes[at].process else { return };
        let Some(stream) = process.outgoing.as_mut().filter(|stream| stream.id == id) else { return };
        (stream.confirmed, stream.progress_ms) = (stream.confirmed.max(count), self.now);
        let input = match stream.barrier {
            None if count >= 2 => {
                stream.barrier = Some(stream.sent);
                Input::CaughtUp
            }
            Some(barrier) if count >= barrier => Input::Synced,
            _ => return self.acknowledge(at),
        };
        self.input(at, input);
    }
}
