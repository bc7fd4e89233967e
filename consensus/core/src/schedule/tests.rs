//! A seeded property test of schedules under crashes, refusals, cancellations and retries.

use super::*;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

const DEPENDENCY: TaskId = TaskId([1; 16]);

/// A schedule with its driver and its disk.
struct World {
    schedule: Schedule,
    disk: Snapshot,
    /// The tasks, by position and round.
    tasks: BTreeMap<(u32, u8), TaskState>,
    in_flight: Vec<Action>,
    dependency: TaskState,
    rng: ChaCha8Rng,
}

impl World {
    fn key(&self, position: u32) -> (u32, u8) {
        (position, self.schedule.snapshot().elements[position as usize].round)
    }

    fn save(&mut self) {
        self.disk = self.schedule.snapshot().clone();
    }

    /// Completes one action. With `crashes`, the schedule never learns of the result.
    fn complete(&mut self, failure: Option<Failure>, crashes: bool) {
        if self.in_flight.is_empty() {
            return;
        }
        match self.in_flight.swap_remove(self.rng.random_range(0..self.in_flight.len())) {
            Action::Prepare => self.schedule.prepared(failure.map_or(Ok(()), Err)),
            Action::Merge => self.schedule.merged(failure.map_or(Ok(()), Err)),
            Action::Create(position) => {
                if failure.is_none() {
                    assert_eq!(self.dependency, TaskState::Succeeded, "created before its dependency succeeded");
                    let earlier = self.tasks.range((position, 0)..=(position, u8::MAX)).map(|(_, state)| state);
                    assert!(earlier.into_iter().all(|state| matches!(state, TaskState::Failed | TaskState::Cancelled)));
                    assert_eq!(self.tasks.insert(self.key(position), TaskState::Pending), None, "created twice");
                }
                if !crashes {
                    self.schedule.created(position, failure.map_or(Ok(TaskState::Pending), Err));
                }
            }
            Action::Cancel(position) if failure.is_none() => self.advance(position, TaskState::Cancelled),
            Action::Cancel(_) => {}
        }
    }

    fn advance(&mut self, position: u32, state: TaskState) {
        let key = self.key(position);
        if let Some(task) = self.tasks.get_mut(&key).filter(|task| !task.is_ended()) {
            *task = state;
            self.schedule.observe(position, state);
        }
    }

    fn tick(&mut self) {
        if self.dependency.is_ended() {
            let failure = (self.dependency != TaskState::Succeeded).then(String::new);
            self.schedule.dependency_ended(DEPENDENCY, failure);
        }
        self.schedule.resume();
    }

    fn poll_and_check(&mut self) {
        while let Some(action) = self.schedule.poll_action() {
            assert!(matches!(action, Action::Cancel(_)) || self.schedule.snapshot().stopped.is_none());
            self.in_flight.push(action);
        }
        let (snapshot, open) = (self.schedule.snapshot(), self.tasks.values().filter(|s| !s.is_ended()).count());
        assert!(open <= snapshot.concurrency as usize, "over the concurrency limit");
        assert!(open == 0 || !self.schedule.state().is_ended(), "ended before its tasks");
        for (state, count) in &self.schedule.counts {
            assert_eq!(snapshot.elements.iter().filter(|element| element.state == *state).count(), *count as usize);
        }
    }

    fn random_step(&mut self) {
        let position = self.rng.random_range(0..self.disk.elements.len() as u32);
        let why = Reason::from(ReasonCode::Busy);
        match self.rng.random_range(0..100) {
            0..35 => self.complete(None, false),
            35..39 => self.complete(Some(Failure::Temporary(why)), false),
            39 => self.complete(Some(Failure::Permanent(why)), false),
            40..50 => self.advance(position, TaskState::Running),
            50..68 => self.advance(position, TaskState::Succeeded),
            68..74 => self.advance(position, TaskState::Failed),
            74..80 if self.dependency != TaskState::Succeeded => {
                self.dependency = if self.rng.random_bool(0.8) { TaskState::Succeeded } else { TaskState::Failed };
            }
            80..84 => self.save(),
            84 => {
                self.schedule.cancel();
                self.save();
            }
            85..88 => {
                self.schedule.retry();
                self.save();
            }
            88..92 => {
                self.complete(None, true);
                self.in_flight.clear();
                self.schedule = Schedule::restore(self.disk.clone(), |at, round| self.tasks.get(&(at, round)).copied());
            }
            _ => self.tick(),
        }
    }

    /// Lets everything that is still open succeed.
    fn finish(&mut self) {
        self.dependency = TaskState::Succeeded;
        for _ in 0..1000 {
            self.tick();
            self.poll_and_check();
            while !self.in_flight.is_empty() {
                self.complete(None, false);
            }
            for position in self.schedule.live().collect::<Vec<_>>() {
                self.advance(position, TaskState::Succeeded);
            }
            if self.schedule.state().is_ended() {
                return;
            }
        }
        panic!("the schedule is stuck: {:?}", self.schedule);
    }
}

#[test]
fn every_element_succeeds_exactly_once_within_the_limit() {
    for seed in 0..500 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let len = rng.random_range(1..12);
        let schedule = Schedule::new(len, rng.random_range(1..6), [DEPENDENCY].into());
        let (disk, dependency) = (schedule.snapshot().clone(), TaskState::Running);
        let mut world = World { schedule, disk, tasks: BTreeMap::new(), in_flight: Vec::new(), dependency, rng };
        for _ in 0..200 {
            world.random_step();
            world.poll_and_check();
        }
        world.finish();
        world.schedule.retry();
        world.finish();
        assert_eq!(world.schedule.state(), TaskState::Succeeded, "seed {seed}");
        assert_eq!(world.tasks.values().filter(|state| **state == TaskState::Succeeded).count(), len, "seed {seed}");
    }
}

#[test]
fn a_failed_dependency_fails_every_element_without_a_task() {
    let mut schedule = Schedule::new(3, 3, [DEPENDENCY].into());
    assert_eq!((schedule.poll_action(), schedule.state()), (None, TaskState::Pending));
    schedule.dependency_ended(DEPENDENCY, Some("it failed".to_owned()));
    assert_eq!((schedule.poll_action(), schedule.state()), (None, TaskState::Failed));
    assert_eq!(schedule.snapshot().stopped, Some(Reason::new(ReasonCode::DependencyFailed, "it failed")));
}

#[test]
fn the_limit_on_failures_spares_running_elements_and_a_compacted_array_can_be_retried() {
    use TaskState::{Cancelled, Failed, Pending, Running, Succeeded};
    let mut schedule = Schedule::new(100_000, 3, BTreeSet::new());
    schedule.limit_failures(1);
    for (position, state) in (0..).zip([Running, Running, Pending]) {
        assert_eq!(schedule.poll_action(), Some(Action::Create(position)));
        schedule.created(position, Ok(state));
    }
    schedule.observe(1, Failed);
    assert_eq!((schedule.poll_action(), schedule.poll_action()), (Some(Action::Cancel(2)), None));
    schedule.observe(2, Cancelled);
    schedule.observe(0, Succeeded);
    let elements = schedule.snapshot().elements.clone();
    schedule.compact();
    assert_eq!((schedule.state(), schedule.count(Cancelled), schedule.poll_action()), (Failed, 99_998, None));
    assert_eq!((schedule.runs.len(), schedule.snapshot().elements.capacity()), (4, 0));
    assert!(schedule.elements().eq(elements));
    assert_eq!((schedule.retry(), schedule.poll_action()), (99_999, Some(Action::Create(1))));
}

/// Three elements, of which the first runs, the second is queued, and the third waits for its creation.
fn one_running_and_one_queued() -> Schedule {
    let mut schedule = Schedule::new(3, 2, BTreeSet::new());
    for (position, state) in (0..).zip([TaskState::Running, TaskState::Pending]) {
        assert_eq!(schedule.poll_action(), Some(Action::Create(position)));
        assert_eq!(schedule.ahead_of(position), position as usize);
        schedule.created(position, Ok(state));
    }
    schedule
}

#[test]
fn a_suspension_withdraws_queued_elements_and_they_start_after_it() {
    let disabled = Reason::new(ReasonCode::NotPermitted, "user ada is disabled");
    let mut schedule = one_running_and_one_queued();

    schedule.suspend(Some(disabled.clone()));
    assert_eq!((schedule.poll_action(), schedule.poll_action()), (Some(Action::Cancel(1)), None));
    schedule.observe(1, TaskState::Cancelled);
    schedule.observe(0, TaskState::Succeeded);
    schedule.resume();
    assert_eq!((schedule.poll_action(), schedule.obstacle()), (None, Some(&disabled)));
    assert_eq!(schedule.element(1), Element { round: 1, is_created: false, state: TaskState::Pending });

    schedule.suspend(None);
    for position in [1, 2] {
        assert_eq!(schedule.poll_action(), Some(Action::Create(position)));
        schedule.created(position, Ok(TaskState::Succeeded));
    }
    assert_eq!((schedule.state(), schedule.obstacle()), (TaskState::Succeeded, None));
}

#[test]
fn a_used_up_budget_ends_the_waiting_elements_once_none_runs() {
    let mut schedule = one_running_and_one_queued();
    schedule.stop_unpaid("used up");
    assert_eq!((schedule.is_unpaid(), schedule.poll_action()), (false, None));

    schedule.observe(0, TaskState::Succeeded);
    schedule.stop_unpaid("used up");
    assert_eq!((schedule.poll_action(), schedule.poll_action()), (Some(Action::Cancel(1)), None));
    schedule.observe(1, TaskState::Cancelled);
    assert_eq!((schedule.state(), schedule.is_unpaid()), (TaskState::Failed, true));
}

#[test]
fn an_array_with_a_merge_succeeds_only_after_it() {
    let mut schedule = Schedule::new(1, 1, BTreeSet::new());
    schedule.require_merge();
    assert_eq!(schedule.poll_action(), Some(Action::Create(0)));
    schedule.created(0, Ok(TaskState::Succeeded));
    assert_eq!((schedule.poll_action(), schedule.poll_action()), (Some(Action::Merge), None));

    schedule.merged(Err(Failure::Temporary(ReasonCode::Busy.into())));
    schedule.stop_unpaid("no element needs money");
    assert_eq!((schedule.state(), schedule.poll_action()), (TaskState::Finishing, None));

    schedule.resume();
    assert_eq!(schedule.poll_action(), Some(Action::Merge));
    schedule.merged(Err(Failure::Permanent(ReasonCode::InvalidTask.into())));
    assert_eq!(schedule.state(), TaskState::Failed);

    assert_eq!((schedule.retry(), schedule.poll_action()), (1, Some(Action::Merge)));
    schedule.cancel();
    assert_eq!(schedule.state(), TaskState::Finishing, "the version may yet be written");
    schedule.merged(Ok(()));
    assert_eq!(schedule.state(), TaskState::Succeeded);
}
