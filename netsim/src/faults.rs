//! Fault injection: crashes, power cuts, partitions, clock drift and misbehaving peers, all applied from outside the
//! state machines.

use crate::disk::Disk;
use crate::executor::RunPhase;
use crate::invariants::Fact;
use crate::queue::Event;
use crate::testing::task_id;
use crate::world::World;
use consensus_core::negotiation::{Ask, AskMode, Attempt, Input, Limits, Message, Need, Target};
use cpi::ids::{Epoch, Fence};

/// First task number of the fake tasks that greedy peers request holds for.
pub const PHANTOM: u64 = 1 << 40;
/// Time until an unreachable peer is reported as disconnected, in ms.
const DISCONNECTED_MS: u64 = 8_000;
/// Time until a peer that is reachable again is reported as connected, in ms.
const CONNECTED_MS: u64 = 1_000;

impl World {
    /// Stops a region's node in an orderly way, which takes a second. It announces that it is back within `for_ms`.
    pub fn stop(&mut self, index: usize, for_ms: u64) {
        if self.nodes[index].machine.is_some() {
            self.update(index, |machine, now| machine.announce_stop(now, for_ms));
            self.run_until(self.now_ms + 1_000);
            self.crash(index);
        }
    }

    /// Kills a region's node. Its runs continue.
    pub fn crash(&mut self, index: usize) {
        if self.nodes[index].machine.take().is_some() {
            let node = &mut self.nodes[index];
            node.disk.crash();
            node.backlog.clear();
            node.held_back.clear();
            node.custody_back.clear();
            node.admitted.clear();
            // The node process fetches inputs, so transfers in flight die with it.
            node.runs.retain(|_, run| !matches!(run.phase, RunPhase::Staging { .. }));
            self.note("crash", index, None, 0);
            self.after_ms(DISCONNECTED_MS, Event::Watch);
        }
    }

    /// Kills a region's node and every run in it: a power cut.
    pub fn destroy(&mut self, index: usize) {
        self.crash(index);
        let gone: Vec<Attempt> = self.nodes[index].runs.keys().copied().collect();
        self.nodes[index].runs.clear();
        for attempt in gone {
            self.stopped(index, attempt);
        }
        self.note("power_cut", index, None, 0);
    }

    /// Destroys a region permanently, including its runs and disk.
    pub fn lose(&mut self, index: usize) {
        self.destroy(index);
        self.nodes[index].disk = Disk::default();
        self.lost.insert(index);
        self.note("lost", index, None, 0);
    }

    /// Restarts a region's node, unless the region was permanently lost.
    pub fn restart(&mut self, index: usize) {
        if self.nodes[index].machine.is_none() && !self.lost.contains(&index) {
            self.restart_billing(index);
            self.start(index);
            self.set_tariff(index);
            self.introduce(index);
            self.healed();
        }
    }

    /// Partitions two groups of regions in both directions.
    pub fn cut(&mut self, one: &[usize], other: &[usize]) {
        self.wan.partition(one, other);
        self.invariants.observe(self.now_ms, &Fact::Parted);
        self.note("cut", one.first().copied().unwrap_or(0), None, one.len() as u64);
        self.after_ms(DISCONNECTED_MS, Event::Watch);
    }

    /// Drops all messages from `from` to `to`.
    pub fn cut_one_way(&mut self, from: usize, to: usize) {
        self.wan.cut_one_way(from, to);
        self.invariants.observe(self.now_ms, &Fact::Parted);
        self.note("cut_one_way", from, None, to as u64);
        self.after_ms(DISCONNECTED_MS, Event::Watch);
    }

    /// Removes all partitions and link delays.
    pub fn heal(&mut self) {
        self.wan.heal();
        self.note("heal", 0, None, 0);
        self.healed();
    }

    fn healed(&mut self) {
        self.invariants.observe(self.now_ms, &Fact::Healed);
        self.after_ms(CONNECTED_MS, Event::Watch);
    }

    /// Simulates pings: recomputes reachability and reports any changes to the state machines.
    pub(crate) fn watch(&mut self) {
        for a in 0..self.nodes.len() {
            if self.nodes[a].machine.is_none() {
                continue;
            }
            for b in self.peers_of(a) {
                let up =
                    a == b || (self.nodes[b].machine.is_some() && self.wan.is_open(a, b) && self.wan.is_open(b, a));
                let member = self.nodes[b].member;
                if up && self.disconnected.remove(&(a, b)) {
                    let rtt_ms = Some(self.wan.rtt_us(a, b).div_ceil(1000) as u32);
                    self.handle(a, Input::Rtt { member, rtt_ms });
                    self.update(a, |machine, now| machine.handle_connection(now, member));
                } else if !up && self.disconnected.insert((a, b)) {
                    self.handle(a, Input::Rtt { member, rtt_ms: None });
                }
            }
        }
    }

    /// Sets the drift of a region's monotonic clock, in parts per million.
    pub fn set_clock_rate(&mut self, index: usize, rate_ppm: i32) {
        let us = self.now_us;
        self.nodes[index].clock.set_rate(us, rate_ppm.clamp(-500_000, 500_000));
        self.nodes[index].armed_us = None;
        self.arm(index);
    }

    /// Makes a region request holds for `per_s` fake tasks per second.
    pub fn become_greedy(&mut self, index: usize, per_s: u32) {
        self.nodes[index].manners.greedy_per_s = per_s;
        self.after_ms(1, Event::Greedy { node: index });
    }

    pub(crate) fn request_fake_hold(&mut self, index: usize) {
        let count = self.nodes[index].manners.greedy_per_s;
        if count == 0 {
            return;
        }
        let need = Need::of(&crate::testing::task(), &self.dictionary);
        for _ in 0..count {
            let other = self.random(self.nodes.len() as u64) as usize;
            self.phantoms += 1;
            let task = task_id(PHANTOM + self.phantoms);
            let Some(pool) = self.nodes[other].pools.first().filter(|_| other != index) else { continue };
            let Some(class) = pool.spec.classes.first() else { continue };
            let target = Target { variant: 0, pool: pool.spec.name.as_str().into(), class: class.name.as_str().into() };
            let epoch = Epoch { counter: 1, member: self.nodes[index].member };
            let ask = Ask {
                task,
                fence: Fence { epoch, attempt: 1 },
                need: need.clone(),
                targets: vec![target],
                limits: Limits::default(),
                mode: AskMode::Hold { ttl_ms: 5_000 },
                ttl_ms: 1_000,
                round: 1,
                document: None,
                custodians: Vec::new(),
                details: Default::default(),
            };
            let to = self.nodes[other].member;
            self.transmit(index, to, Message::Ask(Box::new(ask)));
        }
        self.after_ms(1_000, Event::Greedy { node: index });
    }
}
