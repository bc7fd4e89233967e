//! Runs an experiment: submits each task at its scheduled time and builds the report.

use crate::experiment::{Experiment, START_US};
use crate::input::{TaskExtra, TaskRow};
use crate::report::Report;
use crate::testing::task_id;
use crate::world::{Job, World};
use consensus_core::negotiation::{Input, Need, Preferences, Scores, Submission, long_contents};
use cpi::dictionary::Dictionary;
use cpi::ids::ContentDigest;
use cpi::task::{Budget, TaskSpec};
use cpi::units::DurationText;
use rand::RngExt as _;
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use std::collections::{BTreeMap, VecDeque};

impl Experiment {
    /// Runs the experiment and returns its report and the final world.
    pub fn live(&self) -> (Report, World) {
        self.live_in(self.world(), &[])
    }

    /// Like [`Self::live`], in an adjusted [`Self::world`] and with the optional columns of the tasks.
    pub fn live_in(&self, mut world: World, extras: &[TaskExtra]) -> (Report, World) {
        let has_gangs = extras.iter().any(|extra| extra.ranks.is_some_and(|ranks| ranks > 1));
        world.nodes.iter_mut().flat_map(|node| &mut node.pools).for_each(|pool| pool.gangs |= has_gangs);
        let no_extra = TaskExtra::default();
        world.wake_all();
        if let Some(node) = self.weather.down {
            world.crash(node);
        }
        let mut rng = ChaCha8Rng::seed_from_u64(self.seed ^ 0x6f72_6967_696e);
        let mut up: Vec<usize> = (0..self.sites.len()).filter(|node| Some(*node) != self.weather.down).collect();
        world.jobs = vec![Job::default(); self.tasks.len() + 1];
        let mut shapes = Shapes::default();
        let last_s = self.tasks.last().map_or(0.0, |task| task.submit_s);
        let sample_us = ((last_s + self.tail_s.min(600.0)) * 1e6 / 240.0).max(250_000.0) as u64;
        let mut dies_us = self.weather.dies_at_s.map(|(node, s)| (node, START_US + (s * 1e6) as u64));
        let mut next_sample = 0;
        let mut advance = |world: &mut World, until_us: u64| {
            loop {
                let death = dies_us.map(|(_, us)| us).unwrap_or(u64::MAX);
                let next = until_us.min(next_sample).min(death);
                world.run_until_us(next);
                if next == death {
                    let (node, _) = dies_us.take().expect("checked above");
                    world.destroy(node);
                }
                if next == next_sample {
                    world.sample();
                    next_sample += sample_us;
                }
                if next == until_us {
                    return;
                }
            }
        };
        let mut deadlines: VecDeque<(u64, u64, usize)> = VecDeque::new();
        let give_up_us = self.give_up_s.map(|s| (s * 1e6) as u64);
        for (index, task) in self.tasks.iter().enumerate() {
            while deadlines.front().is_some_and(|(until, ..)| *until <= START_US + (task.submit_s * 1e6) as u64) {
                give_up(&mut world, deadlines.pop_front());
            }
            let number = index as u64 + 1;
            advance(&mut world, START_US + (task.submit_s * 1e6) as u64);
            let run_ms = ((task.duration_s * 1000.0) as u64).max(1);
            world.jobs[number as usize] =
                Job { run_ms, input_bytes: task.input_bytes, input_site: task.input_site, fails: None };
            if let Some((dead, _)) = self.weather.dies_at_s.filter(|(_, at_s)| *at_s <= task.submit_s) {
                up.retain(|node| *node != dead);
            }
            let origin = task.origin.unwrap_or_else(|| up[rng.random_range(0..up.len())]);
            let mut submission = shapes.submission(number, task, extras.get(index).unwrap_or(&no_extra));
            if task.input_site.is_some() {
                let content = ContentDigest::of(&number.to_be_bytes());
                submission.wishes.inputs = long_contents([(content, task.input_bytes)]);
            }
            world.feed(origin, Input::Submit(Box::new(submission)));
            if let Some(us) = give_up_us {
                deadlines.push_back((world.now_us + us, number, origin));
            }
        }
        while let Some(next) = deadlines.pop_front() {
            advance(&mut world, next.0);
            give_up(&mut world, Some(next));
        }
        let end_us = self.ends_us();
        while world.now_us < end_us {
            let until = (world.now_us + sample_us.max(1_000_000)).min(end_us);
            advance(&mut world, until);
            if world.is_quiet() {
                break;
            }
        }
        world.metrics.settle(world.now_us);
        world.settle_renewals();
        world.sample();
        (Report::of(self, &world), world)
    }
}

/// Cancels a timed-out task unless a region has accepted it.
fn give_up(world: &mut World, waited: Option<(u64, u64, usize)>) {
    let Some((_, number, origin)) = waited else { return };
    if world.metrics.tasks[number as usize].accepted_us == 0 {
        world.feed(origin, Input::Cancel { task: task_id(number), principal: "tester".to_owned() });
    }
}

type ShapeKey = (u64, u64, u64, Option<String>, Vec<(String, u64)>, Vec<String>, Option<u64>, Option<u64>, u64, u64);

/// Caches submissions by shape, so that a million tasks do not need a million documents.
#[derive(Default)]
struct Shapes {
    by_key: BTreeMap<(ShapeKey, Option<String>, Option<u32>), Submission>,
}

impl Shapes {
    fn submission(&mut self, number: u64, task: &TaskRow, extra: &TaskExtra) -> Submission {
        let deadline_ms = task.deadline_s.map(|s| (s * 1000.0) as u64);
        let price_fen = task.max_price.map(|price| (price * 100.0) as u64);
        // Without a limit, round `max_runtime` up to whole hours. Prices are compared over this duration.
        let hours = ((task.duration_s / 3_600.0).ceil() as u64).clamp(1, 168);
        let limit_s = extra.limit_s.unwrap_or(hours * 3_600);
        let key = (
            task.cpu_milli,
            task.memory_mib,
            task.chip_milli,
            task.chip_model.clone(),
            task.variants.clone(),
            task.residency.clone(),
            deadline_ms,
            price_fen,
            task.input_bytes,
            limit_s,
        );
        let template = self.by_key.entry((key, extra.name.clone(), extra.ranks)).or_insert_with(|| {
            let mut spec = spec_of(task, deadline_ms, price_fen, limit_s);
            spec.ranks = extra.ranks.unwrap_or(1);
            if let Some(name) = &extra.name {
                spec.name.clone_from(name);
            }
            let mut need = Need::of(&spec, &Dictionary::first());
            need.input_bytes = task.input_bytes;
            Submission {
                task: task_id(0),
                principal: "tester".to_owned(),
                idempotency_key: None,
                document: serde_json::to_vec(&spec).expect("a task is JSON").into(),
                need,
                wishes: Preferences::of(&spec).expect("a task without a filter has valid preferences"),
                deadline_ms,
                retry: spec.retry.clone(),
                plan: None,
                scores: Scores::NotAsked,
                admission: None,
                proof: None,
            }
        });
        let mut submission = Submission { task: task_id(number), ..template.clone() };
        if let Some(user) = &extra.user {
            submission.principal.clone_from(user);
        }
        submission
    }
}

fn resources(task: &TaskRow, chips: Option<(Option<&str>, u64)>) -> serde_json::Value {
    let mut json = serde_json::json!({
        "cpu": format!("{}m", task.cpu_milli),
        "memory": format!("{} MiB", task.memory_mib),
        "storage": "1 MiB",
    });
    if let Some((model, milli)) = chips.filter(|(_, milli)| *milli > 0) {
        let mut chips = if milli % 1000 == 0 {
            serde_json::json!({"count": milli / 1000})
        } else {
            serde_json::json!({"milli": milli})
        };
        if let Some(model) = model {
            chips["model"] = model.into();
        }
        json["chips"] = chips;
    }
    json
}

fn spec_of(task: &TaskRow, deadline_ms: Option<u64>, price_fen: Option<u64>, limit_s: u64) -> TaskSpec {
    let variants: Vec<_> = task
        .variants
        .iter()
        .map(|(model, milli)| {
            let model = (!model.is_empty()).then_some(model.as_str());
            let chips = model.map(|model| (Some(model), *milli));
            serde_json::json!({"name": model.unwrap_or("cpu"), "resources": resources(task, chips)})
        })
        .collect();
    let mut spec: TaskSpec = serde_json::from_value(serde_json::json!({
        "name": "task",
        "command": ["/bin/true"],
        "resources": resources(task, Some((task.chip_model.as_deref(), task.chip_milli))),
        "variants": variants,
        "placement": {"residency": task.residency},
    }))
    .expect("a valid task");
    spec.retry.max_attempts = 20;
    spec.max_runtime = DurationText::from_secs(limit_s);
    spec.deadline = deadline_ms.map(|ms| DurationText::from_secs(ms.div_ceil(1000)));
    spec.budget = price_fen.map(|amount_minor| Budget { amount_minor, currency: "CNY".to_owned() });
    spec
}
