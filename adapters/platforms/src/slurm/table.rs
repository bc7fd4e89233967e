//! The last known state of Causeway's jobs. Responses may arrive out of order, so each job keeps its newest record.

use super::answers::Job;
use super::verdict;
use cpi::reason::Reason;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How long the job of a removed run may keep running, so that its runner can clean up and exit.
const EXIT_GRACE: Duration = Duration::from_secs(15);

/// Jobs by name, then by handle number.
pub(super) type ByName = BTreeMap<String, BTreeMap<i64, Job>>;

struct Record {
    job: Job,
    /// When the request that returned it began, or when Slurm accepted the job.
    as_of: Instant,
    /// When its run was removed. Slurm still lists the job for a while, and a new run may reuse the name.
    removed: Option<Instant>,
}

#[derive(Default)]
pub(super) struct Table {
    records: BTreeMap<String, BTreeMap<i64, Record>>,
}

/// Whether the job is running or may still run.
pub(super) fn is_live(job: &Job) -> bool {
    matches!(
        job.job_state.as_str(),
        "PENDING"
            | "CONFIGURING"
            | "RUNNING"
            | "SUSPENDED"
            | "COMPLETING"
            | "REQUEUED"
            | "RESIZING"
            | "SIGNALING"
            | "STAGE_OUT"
            | "STOPPED"
            | "REQUEUE_HOLD"
            | "RESV_DEL_HOLD"
            | "SPECIAL_EXIT"
    )
}

/// Whether cancelling the job would change anything.
pub(super) fn is_cancellable(job: &Job) -> bool {
    is_live(job) && job.job_state != "COMPLETING"
}

/// The authoritative job among those with one name: the first live one, otherwise the newest.
pub(super) fn authoritative_job(jobs: &BTreeMap<i64, Job>) -> Option<&Job> {
    jobs.values().find(|job| is_live(job)).or_else(|| jobs.values().next_back())
}

impl Table {
    /// Adds a job that Slurm has just accepted.
    pub fn accept(&mut self, job: Job) {
        let of_name = self.records.entry(job.name.clone()).or_default();
        let (number, as_of) = (job.handle().number, Instant::now());
        match of_name.get_mut(&number).filter(|known| known.removed.is_none()) {
            // A poll has found it already.
            Some(known) => known.job.signal_seconds = job.signal_seconds,
            None => drop(of_name.insert(number, Record { job, as_of, removed: None })),
        }
    }

    /// Applies the response to a request that began at `began`, for the job or array `only`, or else for all jobs.
    pub fn update(&mut self, only: Option<i64>, began: Instant, jobs: impl Iterator<Item = Job>) {
        for mut job in jobs {
            let of_name = self.records.entry(job.name.clone()).or_default();
            let (number, mut removed) = (job.handle().number, None);
            if let Some(known) = of_name.get(&number) {
                if known.as_of > began {
                    continue;
                }
                // The verdict outlasts the cancellation that follows it.
                (job.verdict, job.signal_seconds) = (known.job.verdict.clone(), known.job.signal_seconds);
                removed = known.removed;
                if job.user_name.is_empty() {
                    job.user_name.clone_from(&known.job.user_name);
                }
            }
            job.verdict = job.verdict.take().or_else(|| verdict::of(&job));
            of_name.insert(number, Record { job, as_of: began, removed });
        }
        self.records.retain(|_, of_name| {
            of_name.retain(|number, record| record.as_of >= began || only.is_some_and(|only| only != *number));
            !of_name.is_empty()
        });
    }

    /// The jobs of one name, without those of a removed run.
    pub fn named(&self, name: &str) -> BTreeMap<i64, Job> {
        let records = self.records.get(name).into_iter().flatten().filter(|(_, record)| record.removed.is_none());
        records.map(|(number, record)| (*number, record.job.clone())).collect()
    }

    /// All jobs, without those of removed runs.
    pub fn all(&self) -> ByName {
        let all = self.records.keys().map(|name| (name.clone(), self.named(name)));
        all.filter(|(_, jobs)| !jobs.is_empty()).collect()
    }

    /// Ends the run of a job that has not started. The next poll cancels the job.
    pub fn end_if_pending(&mut self, name: &str, reason: &Reason) {
        let records = self.records.get_mut(name).into_iter().flat_map(BTreeMap::values_mut);
        for record in records.filter(|record| record.job.job_state == "PENDING") {
            record.job.verdict.get_or_insert_with(|| reason.clone());
        }
    }

    /// Hides the jobs of a removed run.
    pub fn remove(&mut self, name: &str) {
        for record in self.records.get_mut(name).into_iter().flat_map(BTreeMap::values_mut) {
            record.removed.get_or_insert_with(Instant::now);
        }
    }

    /// The jobs of removed runs that Slurm has shown alive since.
    pub fn leftovers(&self) -> Vec<Job> {
        let is_left = |record: &&Record| {
            let grace = if record.job.job_state == "RUNNING" { EXIT_GRACE } else { Duration::ZERO };
            is_cancellable(&record.job) && record.removed.is_some_and(|at| record.as_of > at + grace)
        };
        self.records.values().flat_map(BTreeMap::values).filter(is_left).map(|record| record.job.clone()).collect()
    }

    /// The IDs of at most `count` live jobs or arrays, those with the oldest records first.
    pub fn stalest(&self, count: usize) -> Vec<i64> {
        let live = self.records.values().flatten().filter(|(_, record)| is_live(&record.job));
        let mut live: Vec<(Instant, i64)> = live.map(|(number, record)| (record.as_of, *number)).collect();
        live.sort_unstable();
        live.dedup_by_key(|(_, number)| *number);
        live.into_iter().take(count).map(|(_, number)| number).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(job_id: i64, state: &str) -> Job {
        Job { job_id, name: "n".to_owned(), job_state: state.to_owned(), ..Job::default() }
    }

    fn later(seconds: u64) -> Instant {
        Instant::now() + Duration::from_secs(seconds)
    }

    #[test]
    fn slow_list_does_not_undo_newer_records() {
        let (mut table, began) = (Table::default(), Instant::now());
        table.update(None, began, [job(1, "RUNNING"), job(2, "RUNNING"), job(3, "RUNNING")].into_iter());
        table.update(Some(1), later(9), [job(1, "COMPLETED")].into_iter());
        table.update(Some(4), later(9), [job(4, "PENDING")].into_iter());
        table.update(None, later(1), [job(1, "RUNNING"), job(2, "RUNNING")].into_iter());
        let states: Vec<_> = table.named("n").into_values().map(|job| (job.job_id, job.job_state)).collect();
        assert_eq!(states, [(1, "COMPLETED".to_owned()), (2, "RUNNING".to_owned()), (4, "PENDING".to_owned())]);
        assert_eq!(table.stalest(5), [2, 4]);
    }

    #[test]
    fn verdict_outlasts_the_cancellation() {
        let mut table = Table::default();
        table.update(None, later(1), [job(1, "REQUEUE_HOLD")].into_iter());
        table.update(None, later(2), [job(1, "CANCELLED")].into_iter());
        assert!(table.named("n")[&1].verdict.is_some());
    }

    #[test]
    fn jobs_that_outlive_their_removed_run_are_leftovers() {
        let jobs = || [job(1, "PENDING"), job(2, "RUNNING"), job(3, "COMPLETED")].into_iter();
        let mut table = Table::default();
        table.update(None, Instant::now(), jobs());
        table.remove("n");
        assert!(table.all().is_empty() && table.leftovers().is_empty());
        for (seconds, left) in [(1, 1), (60, 2)] {
            table.update(None, later(seconds), jobs());
            assert_eq!(table.leftovers().len(), left);
        }
    }

    #[test]
    fn live_job_takes_precedence_over_ended_ones() {
        let counts = |list: &[(i64, &str)]| {
            let jobs = list.iter().map(|(id, state)| (*id, job(*id, state))).collect();
            authoritative_job(&jobs).map(|job| job.job_id)
        };
        assert_eq!(counts(&[(1, "CANCELLED"), (2, "RUNNING"), (3, "COMPLETED")]), Some(2));
        assert_eq!(counts(&[(1, "FAILED"), (3, "COMPLETED")]), Some(3));
        assert_eq!(counts(&[]), None);
    }
}
