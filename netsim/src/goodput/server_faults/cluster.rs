//! The servers, their faults and reboots, and the progress of the jobs that a scheduler starts on them.

use super::trace::Fault;
use super::{Order, RunEnd, SERVERS, Scheduler};
use crate::goodput::{CHECKPOINT_EVERY_MS, DAY_MS, HOUR_MS, MINUTE_MS};
use consensus_gang::Verdict;
use cpi::reason::ReasonCode;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// How long a save blocks the program, and how much later it is safe.
const SAVE_MS: u64 = 5_000;
const COPY_MS: u64 = 3 * MINUTE_MS;
const SAVE_CYCLE_MS: u64 = CHECKPOINT_EVERY_MS + SAVE_MS;
/// From a server's death to the end of its run.
const DETECTION_MS: u64 = 35_000;
/// From the start of a later run to its first step.
const RESTART_MS: u64 = 5 * MINUTE_MS;
/// A drain lasts until the runs' last saves are safe. The reboot follows it.
const DRAIN_MS: u64 = SAVE_MS + COPY_MS;
const REBOOT_MS: u64 = 10 * MINUTE_MS;
const WEEK_MS: u64 = 7 * DAY_MS;

/// The sizes of the gangs, and how many of each are open at any time.
const GANGS: [(u32, usize); 2] = [(64, 2), (8, 24)];
const SMALL_JOB: JobKind = JobKind { ranks: 1, work_ms: 4 * HOUR_MS };
/// The servers that the gangs leave over.
const SMALL_JOBS: u64 = 80;

#[derive(Debug, Clone, Copy)]
pub(super) struct JobKind {
    pub ranks: u32,
    pub work_ms: u64,
}

/// The sums over the jobs of one size.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Totals {
    pub work_ms: u64,
    /// From each job's first start to its end.
    pub elapsed_ms: u64,
    pub finished: u32,
    pub failed: u32,
    pub restarts: u32,
    /// The longest time between two runs of a job.
    pub longest_wait_ms: u64,
}

impl Totals {
    pub fn goodput(&self) -> f64 {
        self.work_ms as f64 / self.elapsed_ms.max(1) as f64
    }
}

#[derive(Debug, Default)]
pub(super) struct Report {
    by_ranks: BTreeMap<u32, Totals>,
    /// The time of all servers in runs, and in service.
    pub allocated_ms: u64,
    pub in_service_ms: u64,
}

impl Report {
    pub fn of(&self, ranks: u32) -> Totals {
        self.by_ranks.get(&ranks).copied().unwrap_or_default()
    }

    pub fn failed(&self) -> u32 {
        self.by_ranks.values().map(|totals| totals.failed).sum()
    }
}

struct Job {
    kind: JobKind,
    first_start_ms: Option<u64>,
    last_end_ms: u64,
    /// The work that its ended runs have preserved.
    saved_ms: u64,
    run: Option<Run>,
}

struct Run {
    servers: Vec<u32>,
    start_ms: u64,
    first_step_ms: u64,
    end_ms: u64,
    /// The work that it preserves if it ends at `end_ms`.
    kept_ms: u64,
    findings: Vec<Verdict>,
}

impl Run {
    fn work_at(&self, now_ms: u64) -> u64 {
        let ms = now_ms.saturating_sub(self.first_step_ms);
        ms / SAVE_CYCLE_MS * CHECKPOINT_EVERY_MS + (ms % SAVE_CYCLE_MS).min(CHECKPOINT_EVERY_MS)
    }

    fn safe_work_at(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.first_step_ms + COPY_MS) / SAVE_CYCLE_MS * CHECKPOINT_EVERY_MS
    }
}

/// Simultaneous events happen in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    /// Both have the fault's position in the trace.
    Fault(usize),
    Repair(usize),
    /// Both have the number of a quarter of the servers.
    Drain(u32),
    Rebooted(u32),
    RunEnd(u64),
}

pub(super) fn host_name(server: u32) -> String {
    format!("w{server}")
}

fn servers_of_quarter(quarter: u32) -> Range<u32> {
    quarter * SERVERS / 4..(quarter + 1) * SERVERS / 4
}

pub(super) struct Cluster<'a> {
    scheduler: &'a mut dyn Scheduler,
    faults: &'a [Fault],
    small_jobs_save: bool,
    now_ms: u64,
    events: BTreeSet<(u64, Event)>,
    jobs: BTreeMap<u64, Job>,
    submitted: u64,
    /// The job on each server that has one.
    tenants: BTreeMap<u32, u64>,
    /// For each server that is out of service, the number of faults and reboots that keep it so.
    outages: BTreeMap<u32, u32>,
    report: Report,
}

impl<'a> Cluster<'a> {
    pub fn new(scheduler: &'a mut dyn Scheduler, faults: &'a [Fault], small_jobs_save: bool) -> Self {
        let deaths = faults.iter().enumerate().map(|(position, fault)| (fault.start_ms, Event::Fault(position)));
        let drains = (0..4).map(|quarter| (WEEK_MS / 2 + u64::from(quarter) * HOUR_MS, Event::Drain(quarter)));

        Self {
            scheduler,
            faults,
            small_jobs_save,
            now_ms: 0,
            events: deaths.chain(drains).collect(),
            jobs: BTreeMap::new(),
            submitted: 0,
            tenants: BTreeMap::new(),
            outages: BTreeMap::new(),
            report: Report::default(),
        }
    }

    /// Jobs that are open at `until_ms` count with their work and their time so far.
    pub fn run(mut self, until_ms: u64) -> anyhow::Result<Report> {
        for (ranks, count) in GANGS {
            (0..count).for_each(|_| self.submit(JobKind { ranks, work_ms: 2 * WEEK_MS }));
        }
        // The one-server jobs are all alike, so only the head of their queue is submitted. The next follows when it starts.
        self.submit(SMALL_JOB);
        self.obey()?;

        while self.now_ms < until_ms {
            let next_event_ms = self.events.first().map_or(until_ms, |(at_ms, _)| *at_ms);
            let next_timeout_ms = self.scheduler.next_timeout_ms().unwrap_or(until_ms);
            let step_ms = next_event_ms.min(next_timeout_ms).min(until_ms).saturating_sub(self.now_ms);

            self.report.allocated_ms += step_ms * self.tenants.len() as u64;
            self.report.in_service_ms += step_ms * (u64::from(SERVERS) - self.outages.len() as u64);
            self.now_ms += step_ms;
            self.scheduler.advance(self.now_ms);
            self.obey()?;

            if next_event_ms <= self.now_ms
                && let Some((_, event)) = self.events.pop_first()
            {
                self.handle(event);
                self.obey()?;
            }
        }

        for job in std::mem::take(&mut self.jobs).into_values() {
            self.count(&job);
        }
        Ok(self.report)
    }

    fn submit(&mut self, kind: JobKind) {
        self.submitted += 1;
        self.jobs.insert(self.submitted, Job { kind, first_start_ms: None, last_end_ms: 0, saved_ms: 0, run: None });
        self.scheduler.submit(self.submitted, kind);
    }

    fn obey(&mut self) -> anyhow::Result<()> {
        while let Some(order) = self.scheduler.poll_order() {
            match order {
                Order::Start { job, servers } => self.start_run(job, servers)?,
                Order::Fail { job } => self.close_job(job, false),
            }
        }
        Ok(())
    }

    fn start_run(&mut self, number: u64, servers: Vec<u32>) -> anyhow::Result<()> {
        for server in &servers {
            anyhow::ensure!(self.tenants.insert(*server, number).is_none(), "server {server} was given to two jobs");
        }

        let job = self.jobs.get_mut(&number).expect("only an open job starts");
        let is_restart = job.first_start_ms.is_some();
        job.first_start_ms.get_or_insert(self.now_ms);

        if self.now_ms == 0 && job.kind.ranks == 1 {
            // The pool was busy before the replay began.
            job.saved_ms = number % SMALL_JOBS * job.kind.work_ms / SMALL_JOBS;
        }

        let left_ms = job.kind.work_ms - job.saved_ms;
        let first_step_ms = self.now_ms + if is_restart { RESTART_MS } else { 0 };
        let end_ms = first_step_ms + left_ms + left_ms.saturating_sub(1) / CHECKPOINT_EVERY_MS * SAVE_MS;
        job.run =
            Some(Run { servers, start_ms: self.now_ms, first_step_ms, end_ms, kept_ms: left_ms, findings: Vec::new() });
        self.events.insert((end_ms, Event::RunEnd(number)));

        if is_restart {
            let totals = self.report.by_ranks.entry(job.kind.ranks).or_default();
            totals.restarts += 1;
            totals.longest_wait_ms = totals.longest_wait_ms.max(self.now_ms - job.last_end_ms);
        } else if job.kind.ranks == 1 {
            self.submit(SMALL_JOB);
        }
        Ok(())
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Fault(position) => {
                let Fault { server, duration_ms, .. } = self.faults[position];
                self.begin_outage(server, ReasonCode::RunLost);
                self.events.insert((self.now_ms + duration_ms, Event::Repair(position)));
            }
            Event::Repair(position) => self.end_outage(self.faults[position].server),
            Event::Drain(quarter) => {
                servers_of_quarter(quarter).for_each(|server| self.begin_outage(server, ReasonCode::PoolCordoned));
                self.events.insert((self.now_ms + DRAIN_MS + REBOOT_MS, Event::Rebooted(quarter)));
                self.events.insert((self.now_ms + WEEK_MS, event));
            }
            Event::Rebooted(quarter) => servers_of_quarter(quarter).for_each(|server| self.end_outage(server)),
            Event::RunEnd(number) => return self.end_run(number),
        }
        self.scheduler.close(self.outages.keys().copied().collect());
    }

    /// Takes a server out of service, and stops its run. The run saves first, unless the server has died.
    fn begin_outage(&mut self, server: u32, code: ReasonCode) {
        *self.outages.entry(server).or_default() += 1;

        let Some(&number) = self.tenants.get(&server) else { return };
        let run = self.jobs.get_mut(&number).and_then(|job| job.run.as_mut()).expect("a tenant has a run");
        let has_died = code == ReasonCode::RunLost;
        let kept_ms = if has_died { run.safe_work_at(self.now_ms) } else { run.work_at(self.now_ms) };
        run.kept_ms = run.kept_ms.min(kept_ms);
        if !run.findings.is_empty() {
            return;
        }

        // The survivors exit first.
        for (rank, &host) in (0..).zip(&run.servers) {
            let code = if host == server { code } else { ReasonCode::ExitNonzero };
            run.findings.push(Verdict::of(code.into()).at(rank, Some(host_name(host))));
        }
        run.findings.sort_by_key(|finding| finding.reason.code == code);

        self.events.remove(&(run.end_ms, Event::RunEnd(number)));
        run.end_ms = self.now_ms + if has_died { DETECTION_MS } else { DRAIN_MS };
        self.events.insert((run.end_ms, Event::RunEnd(number)));
    }

    fn end_outage(&mut self, server: u32) {
        if let Some(count @ 2..) = self.outages.remove(&server) {
            self.outages.insert(server, count - 1);
        }
    }

    fn end_run(&mut self, number: u64) {
        let job = self.jobs.get_mut(&number).expect("a job is open until its run ends");
        let run = job.run.take().expect("a run ends once");
        for server in &run.servers {
            self.tenants.remove(server);
        }

        let has_saved = run.kept_ms > 0 && (job.kind.ranks > 1 || self.small_jobs_save);
        let is_finished = run.findings.is_empty();
        if has_saved || is_finished {
            job.saved_ms += run.kept_ms;
        }
        job.last_end_ms = self.now_ms;

        if is_finished {
            self.close_job(number, true);
        }
        self.scheduler
            .end_run(number, RunEnd { findings: run.findings, wall_ms: self.now_ms - run.start_ms, has_saved });
    }

    /// Counts a job that has ended. A gang that has run is followed by another.
    fn close_job(&mut self, number: u64, is_finished: bool) {
        let job = self.jobs.remove(&number).expect("a job ends once");
        let totals = self.count(&job);
        totals.finished += u32::from(is_finished);
        totals.failed += u32::from(!is_finished);

        if job.kind.ranks > 1 && job.first_start_ms.is_some() {
            self.submit(job.kind);
        }
    }

    fn count(&mut self, job: &Job) -> &mut Totals {
        let totals = self.report.by_ranks.entry(job.kind.ranks).or_default();
        let Some(first_start_ms) = job.first_start_ms else { return totals };

        totals.elapsed_ms += self.now_ms - first_start_ms;
        totals.work_ms += job.saved_ms;
        match &job.run {
            Some(run) => totals.work_ms += run.work_at(self.now_ms).min(run.kept_ms),
            None => totals.longest_wait_ms = totals.longest_wait_ms.max(self.now_ms - job.last_end_ms),
        }
        totals
    }
}
