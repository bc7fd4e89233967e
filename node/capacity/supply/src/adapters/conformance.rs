//! Runs the conformance suite against this node's backends, at most once per adapter at a time. The latest result is
//! kept in memory.

use adapter_contract::contract::Adapter;
use adapter_host::conformance;
use adapter_host::conformance::{CaseResult, Options, programs};
use cpi::resource::PoolSpec;
use node_api::adapters::{AdapterTestView, CaseView};
use node_telemetry::spawn::spawn_task;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How long a run may take to show a state change that should be immediate.
const STATE_CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
/// A suite that runs longer is considered hung.
const SUITE_MAX: Duration = Duration::from_secs(3_600);

/// The latest suite run of each adapter.
#[derive(Clone, Default)]
pub struct AdapterTests(Arc<Mutex<BTreeMap<String, AdapterTestView>>>);

impl AdapterTests {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, AdapterTestView>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the latest suite run of `adapter`.
    pub fn get(&self, adapter: &str) -> Option<AdapterTestView> {
        self.lock().get(adapter).cloned()
    }

    /// Starts the suite in `class` of `pool`, or returns `None` if it is already running. `kind` selects simulated or
    /// shell test programs.
    pub fn begin(
        &self,
        name: &str,
        kind: &str,
        adapter: Arc<dyn Adapter>,
        pool: &PoolSpec,
        class: &str,
    ) -> Option<AdapterTestView> {
        let mut all = self.lock();
        if all.get(name).is_some_and(|one| one.state == "running") {
            return None;
        }
        let view = AdapterTestView {
            adapter: name.to_owned(),
            state: "running".to_owned(),
            pool: pool.name.clone(),
            class: class.to_owned(),
            passed: 0,
            not_offered: 0,
            failed: 0,
            cases: Vec::new(),
        };
        all.insert(name.to_owned(), view.clone());
        drop(all);
        let mut chips: Vec<_> = pool.classes.iter().filter_map(|class| Some(class.chip.as_ref()?.kind)).collect();
        chips.sort_unstable();
        chips.dedup();
        let options = Options {
            pool: pool.name.clone(),
            class: class.to_owned(),
            chips,
            program: if kind == "fake" { Box::new(programs::played) } else { Box::new(programs::shell) },
            patience: STATE_CHANGE_TIMEOUT,
        };
        let (tests, mut done) = (self.clone(), view.clone());
        spawn_task(async move {
            let ran = tokio::time::timeout(SUITE_MAX, conformance::run(adapter.as_ref(), &options)).await;
            let results = ran.unwrap_or_else(|_| {
                let failure = Some(format!("the suite did not finish within {} s", SUITE_MAX.as_secs()));
                vec![CaseResult { case: "the_suite_ends", chip: None, failure, offered: true, instead: None }]
            });
            done.cases = results.into_iter().map(case_view).collect();
            done.passed = count(&done.cases, "held");
            done.not_offered = count(&done.cases, "not_offered");
            done.failed = count(&done.cases, "failed");
            "done".clone_into(&mut done.state);
            tests.lock().insert(done.adapter.clone(), done);
        });
        Some(view)
    }
}

fn count(cases: &[CaseView], state: &str) -> u32 {
    u32::try_from(cases.iter().filter(|case| case.state == state).count()).unwrap_or(u32::MAX)
}

fn case_view(result: CaseResult) -> CaseView {
    CaseView {
        case: result.case.to_owned(),
        chip: result.chip.map(|kind| kind.code().to_owned()),
        state: result.state().to_owned(),
        failure: result.failure,
        instead: result.instead.map(str::to_owned),
    }
}
