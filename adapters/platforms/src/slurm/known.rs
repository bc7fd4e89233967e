//! Caches converted jobs. Slurm returns every job on each poll, and comparing a job is cheaper than converting it.

use super::answers::{Handle, Job};
use super::convert::JobStatus;
use adapter_rules::Rules;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The conversions of the last job list.
#[derive(Default)]
pub(super) struct Known {
    /// The rules that produced the cached conversions.
    rules: Option<Arc<Rules>>,
    /// The status is `None` if the job is not a run or the rules cannot convert it.
    jobs: BTreeMap<Handle, (Job, Option<JobStatus>)>,
}

impl Known {
    /// Returns the status of the runs in `jobs`. Calls `read` only for new or changed jobs, or for all if `rules`
    /// changed.
    pub fn take<'a>(
        &mut self,
        rules: Arc<Rules>,
        jobs: impl Iterator<Item = &'a Job>,
        read: impl Fn(&Job) -> Option<JobStatus>,
    ) -> Vec<JobStatus> {
        let mut before = std::mem::take(&mut self.jobs);
        if self.rules.as_ref().is_none_or(|known| !Arc::ptr_eq(known, &rules)) {
            before.clear();
            self.rules = Some(rules);
        }
        for job in jobs {
            let same = before.remove(&job.handle()).filter(|(was, _)| was == job);
            self.jobs.insert(job.handle(), same.unwrap_or_else(|| (job.clone(), read(job))));
        }
        self.jobs.values().filter_map(|(_, status)| status.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::slurm::convert::Converter;
    use adapter_contract::contract::RunState;
    use std::cell::Cell;

    #[test]
    fn reconverts_only_changed_jobs_unless_the_rules_change() {
        let (converter, _) = Converter::open(None).unwrap();
        let job = |job_id, state: &str| Job {
            job_id,
            name: format!("00000000000000000000000001-1.m1.{job_id}"),
            comment: String::new(),
            job_state: state.to_owned(),
            state_reason: String::new(),
            exit_code: 0,
            submit_time: 0,
            ..Job::default()
        };
        let (mut known, reads) = (Known::default(), Cell::new(0));
        let mut take = |rules: &Arc<Rules>, jobs: &[Job]| {
            reads.set(0);
            let read = |job: &Job| {
                reads.set(reads.get() + 1);
                converter.job(job).unwrap()
            };
            let statuses = known.take(Arc::clone(rules), jobs.iter(), read);
            let ended = statuses.iter().map(|status| matches!(status.state, RunState::Ended(_)));
            (ended.collect::<Vec<_>>(), reads.get())
        };
        let rules = converter.rules("");
        let (one, two) = (job(1, "RUNNING"), job(2, "RUNNING"));
        assert_eq!(take(&rules, &[one.clone(), two.clone()]), (vec![false, false], 2));
        assert_eq!(take(&rules, &[one.clone(), two.clone()]), (vec![false, false], 0));
        assert_eq!(take(&rules, &[one.clone(), job(2, "COMPLETED")]), (vec![false, true], 1));
        // A job that Slurm purged is dropped, since its ID may be reused.
        assert_eq!(take(&rules, std::slice::from_ref(&one)), (vec![false], 0));
        assert_eq!(take(&rules, &[one.clone(), two]), (vec![false, false], 1));
        let other = Converter::open(None).unwrap().0.rules("");
        assert_eq!(take(&other, &[one]), (vec![false], 1));
    }
}
