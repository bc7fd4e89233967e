//! Scenarios on a lossless link. `netsim` has the seeded test, with writes, faults and reordering.

use super::*;
use consensus_base::time::Monotonic;

/// Two nodes and the registry. Node 0 starts as the active one, with its standby in sync.
struct Region {
    nodes: [Pair; 2],
    is_up: [bool; 2],
    has_quorum: bool,
    record: Option<Record>,
    now: Monotonic,
}

impl Region {
    fn new(is_automatic: bool) -> Self {
        let now = Monotonic(0);
        let mut first = Pair::new(State::first(NodeId(1)), Timing::default(), now);
        first.command(now, Command::Add(NodeId(2))).unwrap();
        let second = Pair::new(State::joining(NodeId(2), &first.heartbeat()), Timing::default(), now);
        let mut region = Self { nodes: [first, second], is_up: [true; 2], has_quorum: is_automatic, record: None, now };
        for input in [Input::Automatic(is_automatic), Input::CaughtUp, Input::Synced] {
            region.nodes[0].handle(now, input);
        }
        region.run(1_000);
        assert_eq!(region.modes(), [Mode::Both, Mode::Standby]);
        region
    }

    fn deliver(&mut self) {
        while let Some((at, action)) = (0..2).find_map(|at| Some((at, self.nodes[at].poll_action()?))) {
            match action {
                Action::Send(heartbeat) if self.is_up[1 - at] => {
                    self.nodes[1 - at].handle(self.now, Input::Heartbeat(heartbeat));
                }
                Action::Witness(request) if self.has_quorum => {
                    self.record = request.apply(self.record).or(self.record);
                    self.nodes[at].handle(self.now, Input::Witnessed(self.record.unwrap()));
                }
                _ => {}
            }
        }
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms / 100 {
            self.now = self.now.plus_ms(100);
            for (node, _) in self.nodes.iter_mut().zip(self.is_up).filter(|(_, is_up)| *is_up) {
                node.handle_timeout(self.now);
            }
            self.deliver();
        }
    }

    fn command(&mut self, at: usize, command: Command) -> Result<(), CommandError> {
        let result = self.nodes[at].command(self.now, command);
        self.deliver();
        result
    }

    fn restart(&mut self, at: usize) {
        self.nodes[at] = Pair::new(self.nodes[at].state().clone(), Timing::default(), self.now);
        self.is_up[at] = true;
    }

    fn modes(&self) -> [Mode; 2] {
        self.nodes.each_ref().map(|node| node.status(self.now).mode)
    }
}

#[test]
fn the_standby_takes_over_and_the_old_node_returns_as_the_standby() {
    let mut region = Region::new(true);
    region.is_up[0] = false;
    region.run(6_000);
    assert_eq!((region.modes()[1], region.nodes[1].state().tenure()), (Mode::Alone, (Origin::Claim, 2)));
    region.restart(0);
    assert_eq!(region.modes()[0], Mode::Blocked);
    region.run(100);
    assert_eq!(region.modes(), [Mode::Standby, Mode::Alone]);
    assert!(region.nodes[0].may_reseed());
}

#[test]
fn a_standby_that_missed_writes_does_not_take_over() {
    let mut region = Region::new(true);
    region.is_up[1] = false;
    region.run(4_000);
    assert_eq!(region.modes()[0], Mode::Alone);
    region.is_up[0] = false;
    region.restart(1);
    region.run(60_000);
    assert_eq!(region.command(1, Command::Promote { force: false }), Err(CommandError::NotInSync));
    assert_eq!(region.command(1, Command::Promote { force: true }), Ok(()));
}

#[test]
fn without_a_quorum_only_a_standby_that_crashed_blocks_writes() {
    let mut region = Region::new(true);
    region.has_quorum = false;
    region.command(1, Command::Leave).unwrap();
    assert_eq!(region.modes()[0], Mode::Alone);

    let mut region = Region::new(true);
    (region.has_quorum, region.is_up[1]) = (false, false);
    region.run(60_000);
    assert_eq!(region.modes()[0], Mode::Blocked);
    assert_eq!(region.command(0, Command::Remove), Err(CommandError::MayTakeOver));
    region.restart(1);
    region.run(1_000);
    assert_eq!(region.modes()[0], Mode::Alone);
    assert_eq!(region.command(0, Command::Remove), Ok(()));
}

#[test]
fn without_a_witness_the_active_node_continues_alone_and_promotion_is_by_hand() {
    let mut region = Region::new(false);
    region.is_up[1] = false;
    region.run(4_000);
    assert_eq!(region.modes()[0], Mode::Alone);
    region.restart(0);
    region.run(4_000);
    assert_eq!(region.modes()[0], Mode::Alone);
    region.is_up[0] = false;
    region.restart(1);
    region.run(4_000);
    assert_eq!(region.command(1, Command::Promote { force: false }), Err(CommandError::NotInSync));

    let mut region = Region::new(false);
    assert_eq!(region.command(1, Command::Promote { force: true }), Err(CommandError::ActiveAlive));
    region.is_up[0] = false;
    region.run(60_000);
    assert_eq!(region.modes()[1], Mode::Standby);
    region.command(1, Command::Promote { force: false }).unwrap();
    region.restart(0);
    assert_eq!(region.modes()[0], Mode::Blocked);
    region.run(100);
    assert_eq!(region.modes(), [Mode::Standby, Mode::Alone]);
}

#[test]
fn a_planned_switch_needs_neither_a_quorum_nor_a_timeout() {
    let mut region = Region::new(true);
    region.has_quorum = false;
    region.command(0, Command::HandOver).unwrap();
    assert_eq!(region.modes(), [Mode::Standby, Mode::Alone]);
    assert_eq!(region.nodes[1].state().tenure(), (Origin::HandOver, 2));
    assert_eq!(region.command(1, Command::HandOver), Err(CommandError::NotInSync));
}

#[test]
fn the_old_node_takes_the_region_back_if_its_successor_is_down() {
    let mut region = Region::new(true);
    region.is_up[1] = false;
    region.command(0, Command::HandOver).unwrap();
    region.run(6_000);
    assert_eq!((region.modes()[0], region.nodes[0].state().tenure()), (Mode::Alone, (Origin::Claim, 3)));
}

#[test]
fn a_claim_without_a_quorum_is_voided_if_the_active_node_resumes() {
    let mut region = Region::new(true);
    (region.has_quorum, region.is_up[0]) = (false, false);
    region.run(8_000);
    assert_eq!(region.command(1, Command::Promote { force: false }), Err(CommandError::AwaitingWitness));
    region.is_up[0] = true;
    region.run(1_000);
    assert_eq!(region.modes(), [Mode::Both, Mode::Standby]);
    region.has_quorum = true;
    region.run(10_000);
    assert_eq!((region.modes(), region.nodes[1].state().claim), ([Mode::Both, Mode::Standby], None));
}

#[test]
fn a_region_restored_from_a_backup_continues_after_its_former_generations() {
    let mut region = Region::new(false);
    (region.has_quorum, region.record) = (true, Some(Record::first(NodeId(8), 5, NodeId(9))));
    region.nodes[0].handle(region.now, Input::Automatic(true));
    region.run(1_000);
    assert_eq!(region.modes(), [Mode::Alone, Mode::Standby]);
    assert_eq!(region.record, Some(Record::first(NodeId(1), 6, NodeId(1))));
    assert_eq!((region.nodes[0].state().tenure(), region.nodes[1].state().generation()), ((Origin::First, 1), 6));
}

#[test]
fn a_heartbeat_cannot_make_the_generation_overflow() {
    let mut region = Region::new(false);
    let heartbeat = Heartbeat { generation: u64::MAX, ..region.nodes[0].heartbeat() };
    region.is_up[0] = false;
    region.nodes[1].handle(region.now, Input::Heartbeat(heartbeat));
    region.run(6_000);
    region.command(1, Command::Promote { force: true }).unwrap();
    assert_eq!(region.nodes[1].state().tenure(), (Origin::Promotion, 2));
}

#[test]
fn a_record_cannot_make_the_generation_overflow() {
    let mut region = Region::new(false);
    let record = Record::first(NodeId(1), u64::MAX, NodeId(1));
    for input in [Input::Witnessed(record), Input::CaughtUp, Input::Synced] {
        region.nodes[0].handle(region.now, input);
    }
    region.command(0, Command::HandOver).unwrap();
    assert_eq!(region.nodes[1].state().tenure(), (Origin::HandOver, 2));
}
