//! Runs one background check for each source of devices, and keeps the set of checks in line with the described chips
//! and the dictionary, both of which can change while the backend runs.

use super::detect::{self, Detected};
use super::options::{AcceleratorOptions, ChipSet};
use super::reload::ChipsFile;
use super::vendor::{Tool, Vendor};
use super::{Source, described, fabric, health, tool};
use crate::schedule::Schedule;
use crate::warning::Warning;
use adapter_contract::dictionary;
use adapter_contract::sync::lock;
use futures::future::join_all;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The interval while a device has a problem, or a tool has not worked yet. In the second case it doubles.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// The checks and their latest results. `sources` is locked before any other field.
#[derive(Debug, Default)]
pub(super) struct Checks {
    /// The findings for each described model, and each vendor whose tool is installed.
    pub(super) sources: Mutex<BTreeMap<Source, Result<Detected, Warning>>>,
    running: Mutex<BTreeMap<Source, Running>>,
    /// Replaced as a whole when the described chips change.
    options: Mutex<Arc<AcceleratorOptions>>,
    /// Why the latest edit of the configuration file was not applied.
    file_problem: Mutex<Option<Warning>>,
    stop: CancellationToken,
}

#[derive(Debug, Clone)]
struct Running {
    schedule: Schedule,
    stop: CancellationToken,
    /// `None` for a vendor's tool.
    description: Option<ChipSet>,
}

impl Checks {
    /// Starts the checks, which run until `stop` is cancelled.
    pub(super) async fn start(options: &AcceleratorOptions, stop: &CancellationToken) -> Arc<Self> {
        let checks = Self { options: Mutex::new(Arc::new(options.clone())), stop: stop.clone(), ..Self::default() };
        let checks = Arc::new(checks);
        if !options.detect {
            return checks;
        }

        if let Some(file) = options.chips_file.clone() {
            // The file may have changed since the process loaded it.
            let text = file.read().await;
            if let Some(text) = &text {
                checks.load_chips(&file, text);
            }
            checks.spawn(super::reload::follow_file(Arc::clone(&checks), file, text));
        }

        let mut releases = dictionary::subscribe();
        checks.reconcile();

        for vendor in Vendor::ALL {
            let tools = vendor.tools(options);
            let Some(first) = tools.first() else { continue };

            let pending = detect::tool_warning(&first.path, "has not responded yet");
            lock(&checks.sources).insert(Source::Vendor(vendor), Err(pending));
            checks.start_check(Source::Vendor(vendor), tools, None);
        }

        let follower = Arc::clone(&checks);
        checks.spawn(async move {
            while releases.changed().await.is_ok() {
                follower.reconcile();
            }
        });
        checks
    }

    /// Waits for the first result of every check.
    pub(super) async fn first_results(&self) {
        let running = self.running();
        join_all(running.iter().map(|check| check.stop.run_until_cancelled(check.schedule.first()))).await;
    }

    /// Checks all devices now.
    pub(super) async fn refresh(&self) {
        let running = self.running();
        join_all(running.iter().map(|check| check.stop.run_until_cancelled(check.schedule.refresh()))).await;
    }

    /// The parts of the configuration that are not in effect.
    pub(super) fn warnings(&self) -> Vec<Warning> {
        let options = self.options();
        let unresolved = options.devices.unresolved().map(|(model, why)| {
            let problem = format!("the described devices of {model} are not used: {why}");
            Warning::new(problem, "correct the model, or run `causeway dict add chip`")
        });

        let file_problem = lock(&self.file_problem).clone();
        unresolved.chain(file_problem).collect()
    }

    /// Takes the described chips from the file's `text`, or keeps the current ones if it is invalid. Follow it with
    /// [`Self::reconcile`].
    pub(super) fn load_chips(&self, file: &ChipsFile, text: &str) {
        let chips = match file.parse(text) {
            Ok(chips) => chips,
            Err(why) => {
                tracing::warn!(file = %file.path.display(), why, "invalid configuration; keeping the described chips");
                let problem = format!("the change of {} is not applied: {why}", file.path.display());
                *lock(&self.file_problem) = Some(Warning::new(problem, "correct the file"));
                return;
            }
        };
        *lock(&self.file_problem) = None;

        let mut options = lock(&self.options);
        if options.devices.chips != chips {
            tracing::info!(models = chips.len(), "the described chips changed");
            let mut changed = AcceleratorOptions::clone(&options);
            changed.devices.chips = chips;
            *options = Arc::new(changed);
        }
    }

    /// Starts and stops the checks of described models, and repeats the others, whose devices may have another model now.
    pub(super) fn reconcile(self: &Arc<Self>) {
        let mut sources = lock(&self.sources);
        let options = self.options();
        let wanted: BTreeMap<String, &ChipSet> = options.devices.sets().map(|(chip, set)| (chip.model, set)).collect();

        // A changed description starts afresh. Otherwise a device that the operator removed would count as lost.
        lock(&self.running).retain(|source, check| {
            let Source::Described(model) = source else { return true };
            let is_unchanged = wanted.get(model).copied() == check.description.as_ref();
            if !is_unchanged {
                check.stop.cancel();
                sources.remove(source);
            }
            is_unchanged
        });

        for (source, found) in sources.iter_mut() {
            if let (Source::Vendor(_), Ok(found)) = (source, found) {
                described::remove_from(&mut found.devices, &options.devices);
            }
        }

        // A check that starts below needs no repetition.
        for check in self.running() {
            self.spawn(async move {
                check.stop.run_until_cancelled(check.schedule.refresh()).await;
            });
        }

        for (model, set) in wanted {
            let pending = Warning::new(format!("the devices of {model} are not checked yet"), "wait a moment");
            let source = Source::Described(model);
            if !sources.contains_key(&source) {
                sources.insert(source.clone(), Err(pending));
                self.start_check(source, Vec::new(), Some(set.clone()));
            }
        }
    }

    fn options(&self) -> Arc<AcceleratorOptions> {
        Arc::clone(&lock(&self.options))
    }

    fn running(&self) -> Vec<Running> {
        lock(&self.running).values().cloned().collect()
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(task));
    }

    fn start_check(self: &Arc<Self>, source: Source, tools: Vec<Tool>, description: Option<ChipSet>) {
        let check = Running { schedule: Schedule::default(), stop: self.stop.child_token(), description };
        lock(&self.running).insert(source.clone(), check.clone());

        let stop = check.stop.clone();
        tokio::spawn(stop.run_until_cancelled_owned(Arc::clone(self).watch(source, tools, check)));
    }

    /// Checks one source's devices for ever.
    async fn watch(self: Arc<Self>, source: Source, tools: Vec<Tool>, check: Running) {
        let mut failures = 0_u32;
        loop {
            let began = Instant::now();
            let options = self.options();
            let mut found = source.detect(&tools, &options).await;
            if let Ok(found) = &mut found {
                fabric::check(found, &options).await;
            }

            let is_healthy = {
                let mut sources = lock(&self.sources);
                if check.stop.is_cancelled() {
                    return;
                }
                // A result for an earlier description could list a device twice.
                if !Arc::ptr_eq(&options, &self.options()) {
                    continue;
                }
                sources.get_mut(&source).and_then(|known| {
                    health::update(known, found);
                    Some(known.as_ref().ok()?.devices.iter().all(|device| device.problem.is_none()))
                })
            };

            let has_hung = began.elapsed() >= tool::TIMEOUT;
            let backoff = RETRY_PAUSE * 2_u32.pow(failures.min(7));
            failures = if has_hung || is_healthy.is_none() { failures + 1 } else { 0 };

            let pause = match is_healthy {
                // A hung driver can leave unkillable processes.
                _ if has_hung => {
                    check.schedule.suspend(tokio::time::sleep(backoff)).await;
                    Duration::ZERO
                }
                Some(true) => CHECK_INTERVAL,
                Some(false) => RETRY_PAUSE,
                None => backoff,
            };
            check.schedule.rest(pause).await;
        }
    }
}
