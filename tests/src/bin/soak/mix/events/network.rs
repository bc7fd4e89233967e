//! Events in the network between the regions. Each disturbs the path between the buyer and the seller, and none may
//! freeze or restart a run.

use super::Event;
use crate::mix::checks::continuity::{self, Watch};
use crate::mix::findings::{Check, Findings};
use crate::mix::machines;
use crate::mix::world::World;
use anyhow::{Context as _, bail, ensure};
use e2e::internet::Condition;
use rand::RngExt as _;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// The longest outage that a lease of 30 s must outlast.
const CUT: Duration = Duration::from_secs(20);
/// A fault that leaves a path lasts longer than a lease, so that renewals must get through it.
const LASTING: Duration = Duration::from_secs(35);
/// The period of renewals. An event begins at any phase of it.
const RENEWAL_MS: u64 = 5_000;
const FLAPS: usize = 3;
/// The last parts of a NAT's public addresses.
const NAT_HOST: u8 = 200;
const NEXT_NAT_HOST: u8 = 201;

/// Applies a network event at the buyer or the seller, heals it, and checks what went on meanwhile.
pub fn inject(world: &mut World, event: Event, at: usize, findings: &mut Findings) -> anyhow::Result<()> {
    let watch = Watch::start(world).context("before the event")?;
    sleep(Duration::from_millis(world.random.random_range(0..RENEWAL_MS)));

    let mut fault = Fault { world, findings, watch: &watch, at };
    let outage = fault.apply(event)?;
    for region in &mut world.regions {
        region.set_conditions(&[])?;
    }

    watch.finish(world, outage, findings)
}

struct Fault<'a> {
    world: &'a mut World,
    findings: &'a mut Findings,
    watch: &'a Watch,
    at: usize,
}

impl Fault<'_> {
    /// Returns for how long the buyer and the seller had no lasting path.
    fn apply(&mut self, event: Event) -> anyhow::Result<Duration> {
        match event {
            Event::Cut => return self.cut(),
            Event::Flap => return self.flap(),
            Event::DeadRelay => return self.kill_relay(),
            Event::OneWay => self.block_one_way()?,
            Event::Loss => self.hold(Condition::Loss(5))?,
            Event::SmallMtu => self.hold(Condition::Mtu(1400))?,
            Event::UdpBlocked => self.hold(Condition::UdpBlocked)?,
            Event::UdpLossy => self.hold(Condition::UdpLoss(12))?,
            Event::UdpThrottled => self.hold(Condition::UdpThrottled(125_000))?,
            Event::NatForgets => self.reset_nat(NAT_HOST)?,
            Event::NatMoves => self.reset_nat(NEXT_NAT_HOST)?,
            Event::NameMoves => self.move_name()?,
            _ => bail!("{} is no network event", event.name()),
        }
        Ok(Duration::ZERO)
    }

    fn set(&self, conditions: &[Condition]) -> anyhow::Result<()> {
        self.world.regions[self.at].set_conditions(conditions)
    }

    /// The position of the region at the path's other end.
    fn partner(&self) -> usize {
        if self.at == self.world.buyer { self.world.seller } else { self.world.buyer }
    }

    fn partner_site(&self) -> anyhow::Result<u8> {
        Ok(self.world.regions[self.partner()].site()?.number())
    }

    fn draw_seconds(&mut self, range: std::ops::RangeInclusive<u64>) -> Duration {
        Duration::from_secs(self.world.random.random_range(range))
    }

    fn cut(&mut self) -> anyhow::Result<Duration> {
        self.set(&[Condition::Cut])?;
        machines::begin_deletion(self.world, None)?;
        sleep(CUT);
        Ok(CUT)
    }

    fn flap(&mut self) -> anyhow::Result<Duration> {
        let began = Instant::now();
        for _ in 0..FLAPS {
            self.set(&[Condition::Cut])?;
            sleep(self.draw_seconds(3..=10));
            self.set(&[])?;
            sleep(self.draw_seconds(3..=6));
        }
        Ok(began.elapsed())
    }

    /// Keeps a condition until files, sessions and requests have all got through it.
    fn hold(&mut self, condition: Condition) -> anyhow::Result<()> {
        let began = Instant::now();
        self.set(&[condition])?;

        self.findings.record(Check::Progress, "a transfer", continuity::transfer(self.world));
        self.watch.wait_for_traffic(self.world)?;
        sleep(LASTING.saturating_sub(began.elapsed()));
        Ok(())
    }

    fn block_one_way(&mut self) -> anyhow::Result<()> {
        let partner = self.partner_site()?;
        let is_inbound = self.world.random.random_bool(0.5);
        self.hold(if is_inbound { Condition::BlockedFrom(partner) } else { Condition::BlockedTo(partner) })
    }

    /// Puts the region behind a NAT, which then loses its mappings and continues at `next_host`.
    fn reset_nat(&mut self, next_host: u8) -> anyhow::Result<()> {
        self.set(&[Condition::Nat(NAT_HOST)])?;
        self.watch.wait_for_traffic(self.world)?;
        self.hold(Condition::Nat(next_host))
    }

    /// The region cannot dial out, so the others must resolve its name again.
    fn move_name(&mut self) -> anyhow::Result<()> {
        self.set(&[Condition::InboundOnly])?;
        let network = self.world.network.as_ref().context("the regions share one network")?;
        network.renumber(self.world.regions[self.at].site()?)?;
        self.hold(Condition::InboundOnly)
    }

    /// Forces the path through the third region, and cuts that off. The direct path may return before the relay does.
    fn kill_relay(&mut self) -> anyhow::Result<Duration> {
        let partner = self.partner();
        let relay = (0..self.world.regions.len()).find(|at| *at != self.at && *at != partner);
        let relay = relay.context("there is no third region")?;

        let partner_site = self.partner_site()?;
        self.set(&[Condition::BlockedFrom(partner_site), Condition::BlockedTo(partner_site)])?;
        self.world.shell.eventually(|| {
            let view = self.world.regions[self.at].get(&format!("members/{}", self.world.regions[partner].name))?;
            ensure!(view["relay"] == self.world.regions[relay].name, "the path is not relayed: {view}");
            Ok(())
        })?;
        self.watch.wait_for_traffic(self.world)?;

        let outage = if self.world.random.random_bool(0.5) { self.draw_seconds(2..=8) } else { CUT };
        let began = Instant::now();
        self.world.regions[relay].set_conditions(&[Condition::Cut])?;
        sleep(outage);
        if outage < CUT {
            self.set(&[])?;
            sleep(CUT.saturating_sub(began.elapsed()));
        }
        self.world.regions[relay].set_conditions(&[])?;
        Ok(outage)
    }
}
