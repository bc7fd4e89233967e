//! Alerts that follow a state: they open once a fault has lasted, and close once it has been over for a while.
//!
//! Only the alerts are stored. After a restart their timers begin again, so an alert is neither repeated nor closed early.

use crate::NewAlert;
use crate::table::{KEPT_MAX, QUIET, Table, age};
use jiff::Timestamp;
use node_api::alerts::{AffectedTask, AlertState};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The most tasks that an alert names.
pub const TASKS_MAX: usize = 100;
/// A fault that came back within an hour must be over for this long, so that it does not flap.
const RECURRENT_CLOSE_AFTER: Duration = Duration::from_secs(900);

/// Something that is wrong now.
#[derive(Debug, Clone, Default)]
pub struct Fault {
    /// The part that has the fault. It identifies the alert within its kind.
    pub subject: String,
    /// What is wrong.
    pub summary: String,
    /// What to do about it.
    pub next_step: String,
    /// The tasks that it affects now.
    pub tasks: Vec<AffectedTask>,
    project: Option<String>,
    user: Option<String>,
    closes_promptly: bool,
}

impl Fault {
    /// Describes a fault.
    pub fn new(subject: &str, summary: String, next_step: &str, tasks: Vec<AffectedTask>) -> Self {
        Self { subject: subject.to_owned(), summary, next_step: next_step.to_owned(), tasks, ..Self::default() }
    }

    /// Closes its alert without the delay against flapping, for an alert that others read as the present state.
    #[must_use]
    pub fn closing_promptly(self) -> Self {
        Self { closes_promptly: true, ..self }
    }

    /// Makes its alert reach a project, whose members must be allowed to see all of it.
    #[must_use]
    pub fn owned_by(self, project: &str, user: Option<&str>) -> Self {
        Self { project: Some(project.to_owned()), user: user.map(str::to_owned), ..self }
    }
}

/// The stored part of an alert about a fault.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct History {
    pub tasks: Vec<AffectedTask>,
    pub closed_at: Option<String>,
    is_recurrent: bool,
}

/// A fault that exists, or has not been over for long.
#[derive(Default)]
pub(crate) struct Timer {
    /// Not reset by a short recovery, so that a part which keeps crashing is reported too.
    faulty: Duration,
    healthy: Duration,
    closes_promptly: bool,
    /// Includes the tasks that have moved elsewhere.
    pub tasks: Vec<AffectedTask>,
}

impl Table {
    /// Applies all current faults of `kind`, `elapsed` after the previous call. Returns the alerts that opened or closed.
    pub fn observe(
        &mut self,
        kind: &'static str,
        (open_after, close_after): (Duration, Duration),
        faults: Vec<Fault>,
        elapsed: Duration,
        now: Timestamp,
    ) -> Vec<u64> {
        let mut faults: BTreeMap<_, _> = faults.into_iter().map(|fault| (fault.subject.clone(), fault)).collect();
        let (mut timers, mut changed) = (self.timers.remove(kind).unwrap_or_default(), Vec::new());
        for (subject, fault) in &faults {
            // Leave other alerts to evict, because an evicted one would open again.
            if timers.len() < KEPT_MAX {
                timers.entry(subject.clone()).or_default().closes_promptly = fault.closes_promptly;
            }
        }
        timers.retain(|subject, timer| {
            let newest = self.newest_of(kind, subject).and_then(|row| Some((row.alert.id, row.fault.as_ref()?)));
            let active = newest.filter(|(_, history)| history.closed_at.is_none()).map(|(id, _)| id);
            let is_recurrent = newest.is_some_and(|(_, history)| {
                history.closed_at.as_ref().map_or(history.is_recurrent, |at| age(at, now) < QUIET)
            });
            let Some(Fault { subject, mut summary, next_step, tasks, project, user, .. }) = faults.remove(subject)
            else {
                timer.healthy += elapsed;
                let may_flap = is_recurrent && !timer.closes_promptly;
                let is_over = timer.healthy >= close_after && (!may_flap || timer.healthy >= RECURRENT_CLOSE_AFTER);
                if let Some(row) = active.filter(|_| is_over).and_then(|id| self.row_mut(id)) {
                    row.alert.state = AlertState::Acknowledged;
                    row.alert.acknowledged_at.get_or_insert_with(|| format!("{now:.0}"));
                    row.fault.get_or_insert_default().closed_at = Some(format!("{now:.0}"));
                    changed.push(row.alert.id);
                }
                return !is_over;
            };
            (timer.faulty, timer.healthy) = (timer.faulty + elapsed, Duration::ZERO);
            let known = timer.tasks.len();
            for task in tasks {
                if timer.tasks.len() < TASKS_MAX && timer.tasks.iter().all(|other| other.id != task.id) {
                    timer.tasks.push(task);
                }
            }
            match timer.tasks.len() {
                0 => {}
                1 => summary.push_str("; it affects 1 task"),
                TASKS_MAX => summary.push_str(&format!("; it affects at least {TASKS_MAX} tasks")),
                count => summary.push_str(&format!("; it affects {count} tasks")),
            }
            let id = match active {
                Some(id) if timer.tasks.len() > known => id,
                None if timer.faulty >= open_after => {
                    let id = self.record(NewAlert { kind, subject, next_step, user, ..NewAlert::default() }, now).id;
                    changed.push(id);
                    id
                }
                _ => return true,
            };
            if let Some(row) = self.row_mut(id) {
                row.alert.summary = summary;
                row.project = project;
                row.fault = Some(History { tasks: timer.tasks.clone(), closed_at: None, is_recurrent });
            }
            true
        });
        self.timers.insert(kind.to_owned(), timers);
        changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consensus_store::Records;
    use cpi::ids::TaskId;

    const STEP: Duration = Duration::from_secs(10);

    /// Each character is a step: a digit is a fault that affects that task, `R` a restart and `A` an acknowledgement.
    /// Returns the steps at which an alert opened or closed.
    fn run(script: &str) -> (Vec<usize>, Table) {
        let folder = tempfile::tempdir().unwrap();
        let (records, mut table, mut steps) = (Records::open(folder.path()).unwrap(), Table::default(), Vec::new());
        for (step, input) in script.bytes().enumerate() {
            if input == b'R' {
                records.commit_blocking(table.take_changes()).unwrap();
                table = Table::load(&records).unwrap();
            } else if input == b'A' {
                table.get_mut(1).unwrap().state = AlertState::Acknowledged;
            }
            let fault = Fault::new("a", "lost".to_owned(), "", vec![AffectedTask::new(TaskId([input; 16]), None)]);
            let faults = if input.is_ascii_digit() { vec![fault] } else { Vec::new() };
            let now = Timestamp::from_second(10 * step as i64).unwrap();
            steps.extend(table.observe("kind", (3 * STEP, 3 * STEP), faults, STEP, now).iter().map(|_| step));
        }
        (steps, table)
    }

    #[test]
    fn a_short_fault_is_ignored_unless_it_keeps_returning() {
        assert!(run("11...11...").0.is_empty());
        assert_eq!(run("1.1.1.1...").0, [4, 9]);
    }

    #[test]
    fn an_alert_outlasts_restarts_and_acknowledgement_and_keeps_all_its_tasks() {
        let (steps, table) = run("122R.333A333R..R...");
        assert_eq!(steps, [2, 14]);
        assert_eq!(table.get(1).unwrap().summary, "lost; it affects 3 tasks");
    }

    #[test]
    fn a_flapping_fault_opens_only_one_more_alert() {
        assert_eq!(run(&format!("{}{}", "111..R....".repeat(20), ".".repeat(90))).0, [2, 7, 12, 284]);
    }

    #[test]
    fn a_second_loss_closes_as_promptly_as_the_first() {
        let mut table = Table::default();
        let loss = vec![Fault::new("a", "lost".to_owned(), "", Vec::new()).closing_promptly()];

        for faults in [loss.clone(), Vec::new(), loss, Vec::new()] {
            assert_eq!(table.observe("kind", (STEP, STEP), faults, STEP, Timestamp::default()).len(), 1);
        }
    }

    #[test]
    fn more_faults_than_are_kept_do_not_evict_each_other() {
        let faults: Vec<_> = (0..KEPT_MAX + 5).map(|n| Fault { subject: n.to_string(), ..Fault::default() }).collect();
        let mut table = Table::default();
        let opened =
            [(); 2].map(|()| table.observe("kind", (STEP, STEP), faults.clone(), STEP, Timestamp::default()).len());
        assert_eq!(opened, [KEPT_MAX, 0]);
    }
}
