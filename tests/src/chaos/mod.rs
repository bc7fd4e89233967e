//! Chaos test: kills nodes of a working federation with SIGKILL at seeded points and checks invariants afterwards.
//!
//! A point consists of a stage of the work, the nodes to kill and a delay. The driver brings the federation to that
//! stage, waits for the delay, kills the nodes and restarts them. It then checks that:
//!
//! - every acknowledged registration and revision, whether committed or pending, is committed and active at every node;
//! - every acknowledged task succeeds and ends exactly once, its result comes from the attempt that was collected, and
//!   that attempt's program started only once;
//! - the killed nodes recover without intervention;
//! - debits equal credits at each node, each pair's ledgers agree, nothing stays reserved, every metered run has a countersigned
//!   receipt or a dispute that both parties show, and no task is charged for more time than it ran.

mod ledgers;
mod point;
mod promises;
mod registrations;
mod tasks;

pub use self::ledgers::{Audited, audit, compare_ledgers};

use self::point::{Point, Role, Stage};
use self::promises::{Promises, TaskEvent};
use crate::ring::{Ring, RingOptions};
use anyhow::{Context as _, bail};
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// A run with at least this many points must kill right after each event in the list below, or its coverage is
/// incomplete. Events that occur within the same millisecond form one group.
const POINTS_FOR_ALL: u64 = 150;
const REQUIRED_EVENTS: [&[&str]; 8] = [
    &["submitted"],
    &["asked"],
    &["offered", "awarded"],
    &["accepted", "bound"],
    &["staged"],
    &["started"],
    &["run_ended"],
    &["collected", "ended"],
];

/// Statistics of a chaos run.
#[derive(Debug, Default, Clone)]
pub struct Tally {
    /// Points hit, by stage.
    pub by_stage: BTreeMap<&'static str, u32>,
    /// Number of kills by the task's last event before the kill, according to its history.
    pub struck_after: BTreeMap<String, u32>,
    /// Nodes killed.
    pub kills: u32,
    /// Tasks acknowledged.
    pub tasks: u32,
    /// Registrations and revisions acknowledged as committed.
    pub committed: u32,
    /// Registrations and revisions acknowledged as waiting for a quorum.
    pub waiting: u32,
    /// The longest time that killed nodes took to become ready again.
    pub slowest_return: Duration,
    /// The result of the last audit of the ledgers.
    pub billing: Audited,
}

/// Runs `points` kill points against a fresh federation of three.
///
/// # Errors
/// Fails if an invariant is violated. The error names the invariant, seed and point, and includes the task's history.
pub async fn run(seed: u64, points: u64, mut say: impl FnMut(&str)) -> anyhow::Result<Tally> {
    // Cover both award modes: immediate commit within limits, and comparing held offers.
    let section = |mode: &str| {
        format!("[negotiation]\nmode = \"{mode}\"\nlease_ttl_ms = 5000\nlease_renew_ms = 1500\nretry_ms_max = 1000\n")
    };
    let each = vec![section("hold"), section("commit_if"), section("hold")];
    let extra = "[billing]\ninterim_every_s = 1\n".to_owned();
    let ring = Ring::start(RingOptions { each, extra, ..RingOptions::production() }).await?;
    let mut world = World {
        ring,
        random: ChaCha8Rng::seed_from_u64(seed),
        promises: Promises::default(),
        tally: Tally::default(),
        // Identifier 0 is used in the pool configs.
        next_identifier: 1,
        offsets: BTreeMap::new(),
    };
    world.calibrate().await.context("before the first point")?;
    // A founder that is still the only voter would commit the writes that must stay pending.
    crate::registry::voters(&world.ring, 0, 3).await?;
    for number in 0..points {
        let point = Point::draw(&mut world.random, number, world.ring.nodes.len());
        if let Err(error) = world.hit(&point).await {
            let kept = world.ring.keep();
            bail!("seed {seed}, point {number} ({}): {error:#}\nlogs and data: {}", point.describe(), kept.display());
        }
        *world.tally.by_stage.entry(point.name).or_default() += 1;
        if (number + 1).is_multiple_of(10) || number + 1 == points {
            if let Err(error) = world.check_all().await {
                bail!("seed {seed}, after point {number}: {error:#}\nlogs and data: {}", world.ring.keep().display());
            }
            let Tally { kills, tasks, committed, waiting, .. } = world.tally;
            say(&format!(
                "{} of {points} points, {kills} kills; verified {tasks} tasks, {committed} committed writes and \
                 {waiting} pending writes",
                number + 1
            ));
        }
    }
    let struck = |kinds: &&[&str]| kinds.iter().any(|kind| world.tally.struck_after.contains_key(*kind));
    let missed: Vec<&[&str]> = REQUIRED_EVENTS.into_iter().filter(|kinds| !struck(kinds)).collect();
    if points >= POINTS_FOR_ALL && !missed.is_empty() {
        bail!("seed {seed}: no kill landed after {missed:?}; kills by event: {:?}", world.tally.struck_after);
    }
    Ok(world.tally)
}

struct World {
    ring: Ring,
    random: ChaCha8Rng,
    promises: Promises,
    tally: Tally,
    next_identifier: u64,
    /// Moving average of the time from submission to each event, by origin and event kind.
    offsets: BTreeMap<(usize, String), Duration>,
}

impl World {
    /// Checks everything since the first point.
    async fn check_all(&mut self) -> anyhow::Result<()> {
        self.promises.check_registered(&self.ring, self.promises.registered.keys()).await?;
        self.tally.billing = audit(&self.ring.nodes, &self.promises.elapsed_ms).await?;
        Ok(())
    }

    async fn hit(&mut self, point: &Point) -> anyhow::Result<()> {
        let all: BTreeSet<usize> = (0..self.ring.nodes.len()).collect();
        let victims = match point.role {
            Role::Origin => BTreeSet::from([point.origin]),
            Role::Provider => BTreeSet::from([point.provider]),
            Role::Leader => BTreeSet::from([self.ring.leader().await?]),
            Role::Both => BTreeSet::from([point.origin, point.provider]),
            Role::Everyone => all.clone(),
        };
        let (mut touched, mut down, mut task) = (BTreeSet::new(), victims.clone(), None);
        match point.stage {
            Stage::Registration => touched = self.register_while_killing(point, &victims).await?,
            Stage::Revision => touched = self.revise_while_killing(point, &victims).await?,
            Stage::Pending => {
                touched = self.register_without_quorum(point).await?;
                down = all;
            }
            Stage::Submission | Stage::Aim(_) | Stage::After(_) => {
                task = Some(self.task_while_killing(point, &victims).await?)
            }
        }
        self.bring_back(&down).await?;
        self.promises.check_registered(&self.ring, touched.iter()).await?;
        let histories = self.promises.check_tasks(&self.ring).await?;
        if let Some(killed_at) = task
            && let Some((_, events)) = histories.last()
        {
            *self.tally.struck_after.entry(last_before(events, killed_at)).or_default() += 1;
            for (task, events) in &histories {
                self.learn_offsets(task, events, killed_at);
            }
        }
        Ok(())
    }

    fn kill(&mut self, victims: &BTreeSet<usize>) -> anyhow::Result<jiff::Timestamp> {
        for victim in victims {
            self.ring.nodes[*victim].kill()?;
            self.tally.kills += 1;
        }
        Ok(jiff::Timestamp::now())
    }

    async fn bring_back(&mut self, down: &BTreeSet<usize>) -> anyhow::Result<()> {
        let begin = Instant::now();
        for at in down {
            self.ring.nodes[*at].start()?;
        }
        for at in down {
            self.ring.ready(*at).await.with_context(|| format!("r{at} did not recover after being killed"))?;
        }
        self.tally.slowest_return = self.tally.slowest_return.max(begin.elapsed());
        Ok(())
    }

    /// Kills the victims while `writing` runs. Returns its output and the time of the kill.
    async fn kill_during<T>(
        &mut self,
        victims: &BTreeSet<usize>,
        delay: Duration,
        writing: impl Future<Output = T>,
    ) -> anyhow::Result<(T, jiff::Timestamp)> {
        let mut writing = Box::pin(writing);
        let answered = tokio::select! {
            answered = &mut writing => Some(answered),
            () = tokio::time::sleep(delay) => None,
        };
        let killed_at = self.kill(victims)?;
        let answered = match answered {
            Some(answered) => answered,
            None => writing.await,
        };
        Ok((answered, killed_at))
    }
}

/// The kind of the last event before `instant`.
fn last_before(events: &[TaskEvent], instant: jiff::Timestamp) -> String {
    let mut before = events.iter().filter(|event| event.at <= instant);
    before.next_back().map_or("nothing", |event| &event.kind).to_owned()
}
