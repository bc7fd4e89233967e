//! The conformance suite: the behaviour that the node relies on, tested through the adapter contract alone.
//!
//! Each backend's tests supply the command for each [`Behaviour`] ([`Options::program`]); the cases are the same for
//! all backends.

mod basic;
mod chips;
mod descriptions;
mod faults;
mod jobs;
mod machines;
mod pace;
mod polling;
mod process;
pub mod programs;
pub mod results;
mod runs;
mod tenants;

pub use chips::drives;
pub use pace::Pace;
pub use tenants::Connection;

use adapter_contract::contract::{Adapter, RunKey, RunRequest};
use adapter_contract::resources::Resource;
use adapter_contract::role::RunRole;
use cpi::ids::{Epoch, Fence, MemberId, TaskId};
use cpi::resource::{ChipKind, Quantity};
use futures::future::BoxFuture;
use pace::{Case, Coverage};
use std::collections::BTreeMap;
use std::time::Duration;

/// What a case's program should do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Behaviour {
    /// Exit with this code.
    Exit(i32),
    /// Write this to standard output and end.
    Print(String),
    /// Run for this long, in ms.
    Sleep(u64),
    /// Write a file and end.
    Write {
        /// Its path.
        path: String,
        /// Its content.
        content: String,
    },
}

/// A command and its environment.
pub type Program = (Vec<String>, BTreeMap<String, String>);

/// Backend-specific settings of the suite.
pub struct Options {
    /// The pool to run in.
    pub pool: String,
    /// The server class to run on.
    pub class: String,
    /// Kinds of accelerators that the backend's pools have; each gets cases of its own.
    pub chips: Vec<ChipKind>,
    /// Translates a behaviour into a command for this backend.
    pub program: Box<dyn Fn(&Behaviour) -> Program + Send + Sync>,
    /// Timeout for an immediate state change to become visible.
    pub patience: Duration,
}

/// The result of one case.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CaseResult {
    /// The case's name.
    pub case: &'static str,
    /// The kind of accelerator, for cases about one.
    pub chip: Option<ChipKind>,
    /// `None` if the case passed.
    pub failure: Option<String>,
    /// Whether the backend supports the feature. If not, the case checked that the backend declares that.
    pub offered: bool,
    /// The substitute check that ran, if the test could not create the case's real condition.
    pub instead: Option<&'static str>,
}

impl CaseResult {
    /// `held`, `not_offered` or `failed`.
    pub fn state(&self) -> &'static str {
        match (&self.failure, self.offered) {
            (Some(_), _) => "failed",
            (None, true) => "held",
            (None, false) => "not_offered",
        }
    }
}

/// An action that a test performs directly on the platform, bypassing the backend.
pub type Staged<T> = Box<dyn Fn(T) -> BoxFuture<'static, ()> + Send + Sync>;

/// A fact that a test reads directly from the platform, bypassing the backend.
pub type Observed<T> = Box<dyn Fn(T) -> BoxFuture<'static, bool> + Send + Sync>;

/// Faults that a test can inject, and what it can see of the platform.
#[derive(Default)]
pub struct Disturbances {
    /// Kills the backend's process without warning; the host replaces it.
    pub kill: Option<Box<dyn Fn() + Send + Sync>>,
    /// Suspends (`true`) or resumes (`false`) the backend.
    pub stall: Option<Box<dyn Fn(bool) + Send + Sync>>,
    /// Exhausts (`true`) or restores (`false`) the platform's quota.
    pub quota: Option<Staged<bool>>,
    /// Deletes a run's job on the platform, as a third party might.
    pub lose: Option<Staged<RunKey>>,
    /// Whether the guest of a stopped machine was asked to shut down before its power was cut.
    pub asked_guest: Option<Observed<Resource>>,
    /// Whether the platform's firewall admits a connection.
    pub admits: Option<Observed<Connection>>,
}

type Outcome = Result<(), String>;

/// The context of one case.
struct Suite<'a> {
    adapter: &'a dyn Adapter,
    options: &'a Options,
    next: std::sync::atomic::AtomicU32,
    salt: u64,
    disturbances: &'a Disturbances,
    /// Set if the case is not run in full.
    tried: std::sync::OnceLock<Coverage>,
}

/// Builds the named cases as lazy futures, each with its own [`Suite`].
macro_rules! cases {
    ($suite:expr, $alone:expr, $($case:ident),* $(,)?) => { [$(
        Case {
            name: stringify!($case),
            chip: None,
            alone: $alone,
            future: Box::pin(async move {
                let suite = $suite;
                let outcome = suite.$case().await;
                (outcome, suite.tried())
            }),
        }
    ),*] };
}

/// Runs all cases. Runs that the cases start are removed once they have ended.
pub async fn run(adapter: &dyn Adapter, options: &Options) -> Vec<CaseResult> {
    run_disturbed(adapter, options, &Disturbances::default()).await
}

/// Runs the first part: the minimum that a backend needs to run tasks.
pub fn run_first<'a>(adapter: &'a dyn Adapter, options: &'a Options) -> BoxFuture<'a, Vec<CaseResult>> {
    Box::pin(async move {
        let disturbances = Disturbances::default();
        pace::run(first_part(adapter, options, &disturbances), &Pace::default()).await
    })
}

/// Runs only the cases on what a machine's tenant relies on.
pub fn run_tenant_part<'a>(
    adapter: &'a dyn Adapter,
    options: &'a Options,
    disturbances: &'a Disturbances,
) -> BoxFuture<'a, Vec<CaseResult>> {
    Box::pin(async move { pace::run(tenant_part(adapter, options, disturbances), &Pace::default()).await })
}

/// Runs all cases with the given fault injectors.
pub async fn run_disturbed(adapter: &dyn Adapter, options: &Options, disturbances: &Disturbances) -> Vec<CaseResult> {
    run_paced(adapter, options, disturbances, &Pace::default()).await
}

/// Runs all cases with the concurrency and time limit of `pace`. Always returns a result for each case.
pub fn run_paced<'a>(
    adapter: &'a dyn Adapter,
    options: &'a Options,
    disturbances: &'a Disturbances,
    pace: &'a Pace,
) -> BoxFuture<'a, Vec<CaseResult>> {
    Box::pin(async move {
        let suite = move || Suite::new(adapter, options, disturbances);
        let mut cases = first_part(adapter, options, disturbances);
        cases.extend(cases!(
            suite(),
            false,
            a_cancel_races_with_the_submit,
            a_cancel_races_with_the_end,
            many_runs_at_once_keep_their_own_ends,
            another_attempt_is_another_run,
            a_running_run_cannot_be_removed,
            a_long_log_is_whole,
            a_log_without_a_newline_and_an_empty_one,
            odd_characters_in_a_log,
            an_empty_output_is_an_output,
            an_ended_run_is_not_renewed_into_life,
            a_removed_key_may_be_used_again,
            every_subscriber_hears_of_the_end,
            usage_is_told,
        ));
        cases.extend(cases!(
            suite(),
            true,
            work_is_found_again_after_a_kill,
            a_backend_that_stalls_loses_and_doubles_nothing,
            a_refusal_by_quota_leaves_nothing_behind,
        ));
        cases.extend(cases!(
            suite(),
            false,
            events_and_status_tell_the_same_end,
            a_run_that_its_platform_lost_does_not_run_for_ever,
            more_than_any_server_has_is_refused,
            a_wrong_key_in_a_log_request_changes_nothing,
            what_it_cannot_is_refused_as_unsupported,
            a_run_finds_the_volume_that_it_asked_for,
            a_gang_runs_whole_or_not_at_all,
            every_server_of_the_pool_is_told_once,
            folders_are_unpacked_and_returned,
            a_secret_reaches_the_command_and_is_masked,
            checkpoints_are_saved_periodically_and_at_termination,
            the_grace_period_applies_at_the_time_limit,
            a_cancelled_command_is_killed_after_its_grace_period,
            memory_that_forked_workers_share_counts_once,
        ));
        cases.extend(cases!(
            suite(),
            true,
            a_followed_inventory_tells_changes,
            a_reservation_takes_capacity_once_and_gives_it_back,
            a_reservation_lapses_by_itself,
        ));
        cases.extend(cases!(
            suite(),
            false,
            more_than_there_is_is_refused,
            the_same_tag_is_the_same_machine,
            a_machine_is_changed_and_switched,
        ));
        cases.extend(tenant_part(adapter, options, disturbances));
        cases.extend(cases!(suite(), true, a_released_machine_gives_its_capacity_back));
        cases.extend(cases!(suite(), false, nothing_is_known_of_an_unknown_machine));
        macro_rules! chip_cases {
        ($kind:expr, $($case:ident),* $(,)?) => { [$(
            Case {
                name: stringify!($case),
                chip: Some($kind),
                alone: false,
                future: Box::pin(async move {
                    let suite = suite();
                    let outcome = suite.$case($kind).await;
                    (outcome, suite.tried())
                }),
            }
        ),*] };
    }
        for kind in options.chips.iter().copied() {
            cases.extend(chip_cases!(
                kind,
                chips_are_in_the_inventory,
                one_chip_runs,
                a_part_of_a_chip_runs_or_is_refused,
                all_chips_of_a_server_run,
                a_run_on_chips_is_submitted_once,
                a_run_on_chips_is_cancelled,
            ));
        }
        pace::run(cases, pace).await
    })
}

fn first_part<'a>(adapter: &'a dyn Adapter, options: &'a Options, disturbances: &'a Disturbances) -> Vec<Case<'a>> {
    Vec::from(cases!(
        Suite::new(adapter, options, disturbances),
        false,
        describes_itself,
        a_run_ends_and_says_so,
        the_same_key_is_the_same_run,
        an_exit_code_is_kept,
        logs_are_read_in_pieces,
        a_cancel_ends_a_run_and_may_be_repeated,
        a_run_over_its_time_is_ended,
        a_lapsed_lease_freezes_and_a_renewal_thaws,
        without_freezing_a_run_outlives_its_lease,
        outputs_are_found_with_their_digests,
        a_missing_output_is_a_failure,
        an_optional_output_may_be_missing,
        an_ended_run_is_listed_until_removed,
        nothing_is_known_of_an_unknown_run,
        a_request_without_a_program_is_refused,
    ))
}

fn tenant_part<'a>(adapter: &'a dyn Adapter, options: &'a Options, disturbances: &'a Disturbances) -> Vec<Case<'a>> {
    Vec::from(cases!(
        Suite::new(adapter, options, disturbances),
        false,
        a_stop_asks_the_guest_first,
        a_machine_admits_only_the_node,
    ))
}

fn ensure(condition: bool, otherwise: impl FnOnce() -> String) -> Outcome {
    if condition { Ok(()) } else { Err(otherwise()) }
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

impl<'a> Suite<'a> {
    fn new(adapter: &'a dyn Adapter, options: &'a Options, disturbances: &'a Disturbances) -> Self {
        Self {
            adapter,
            options,
            next: std::sync::atomic::AtomicU32::new(1),
            salt: rand::random(),
            disturbances,
            tried: std::sync::OnceLock::new(),
        }
    }

    /// Marks the case's feature as not offered by the backend.
    #[expect(clippy::unnecessary_wraps, reason = "cases end with it")]
    fn not_offered(&self) -> Outcome {
        self.tried.get_or_init(|| Coverage::NotOffered);
        Ok(())
    }

    /// Records that the substitute check `what` runs in place of the real case.
    fn note_substitute(&self, what: &'static str) {
        self.tried.get_or_init(|| Coverage::Substitute(what));
    }

    fn tried(&self) -> Coverage {
        self.tried.get().copied().unwrap_or(Coverage::Full)
    }

    /// Returns a fresh run key.
    fn key(&self) -> RunKey {
        let mut id = [0; 16];
        id[..8].copy_from_slice(&self.salt.to_be_bytes());
        id[0] &= 0x7f;
        id[12..].copy_from_slice(&self.next.fetch_add(1, std::sync::atomic::Ordering::Relaxed).to_be_bytes());
        let fence = Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt: 1 };
        RunKey { task: TaskId(id), fence }
    }

    fn request(&self, behaviour: &Behaviour) -> RunRequest {
        let (command, env) = (self.options.program)(behaviour);
        RunRequest {
            key: self.key(),
            pool: self.options.pool.clone(),
            class: self.options.class.clone(),
            need: Quantity { cpu_milli: 1000, memory_bytes: 256 << 20, storage_bytes: 1 << 30, chip_milli: 0 },
            ranks: 1,
            command,
            image: None,
            env,
            inputs: Vec::new(),
            outputs: Vec::new(),
            volumes: Vec::new(),
            max_runtime_ms: 60_000,
            lease_ttl_ms: 60_000,
            freeze_on_lapse: true,
            role: RunRole::Batch,
            first_task: None,
        }
    }
}
