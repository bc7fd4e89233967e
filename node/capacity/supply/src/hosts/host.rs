//! What is out of service on one host, as follows from its reports and its operator's commands.

use super::chips::HostPlace;
use super::history::RunChips;
use adapter_contract::contract::RunKey;
use adapter_contract::host::{ChipReport, HostReport, Problem, Severity};
use node_api::hosts::{HostFault, HostPart, HostState};
use node_api::time::timestamp;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Bounds what a worker can make the node store.
const CHIPS_MAX: usize = 256;
const TASKS_MAX: usize = 100;

/// A part of a host, with its id if it is a chip.
pub(super) type Part<'a> = (HostPart, Option<&'a str>);
pub(super) const MACHINE: Part<'static> = (HostPart::Machine, None);

/// One chip, or else the whole machine.
pub(super) fn part_for(chip: Option<&str>) -> Part<'_> {
    if chip.is_some() { (HostPart::Chip, chip) } else { MACHINE }
}

fn part_of(fault: &HostFault) -> Part<'_> {
    (fault.part, fault.chip.as_deref())
}

fn is_lasting(fault: &HostFault) -> bool {
    matches!(fault.state, HostState::Quarantined | HostState::Excluded)
}

/// The fault that a periodic check has found, until the operator's check passes again.
pub(super) fn quarantining_failure(report: &HostReport) -> Option<&Problem> {
    report.check.as_ref().filter(|problem| problem.severity > Severity::Transient)
}

/// What survives a restart.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Row {
    chips: BTreeSet<String>,
    faults: Vec<HostFault>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    models: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Host {
    pub name: String,
    /// Every chip that it has reported, so that one is missed after a reboot too.
    pub chips: BTreeSet<String>,
    /// The model of each of `chips` that was detected. It is part of the chip's identifier.
    pub models: BTreeMap<String, String>,
    /// A worker's pool.
    pub pool: Option<String>,
    /// A copy of a worker's place, so that a lookup needs no lock but this host's. `None` before its first connection.
    pub place: Option<HostPlace>,
    /// A worker's new devices, which its class does not count yet. They have no identifiers until it does.
    pub unplaced: BTreeSet<String>,
    pub faults: Vec<HostFault>,
    pub report: HostReport,
    /// The runs in `report` whose chips are stored.
    pub recorded_runs: BTreeSet<RunKey>,
    /// The runs in `report` that have ended. It lists them until they are removed.
    pub ended_runs: BTreeSet<RunKey>,
    /// Why its connected worker is not ready.
    unready: Option<String>,
    /// Until then, a failed run does not start the operator's check.
    pub next_check_at: Option<std::time::Instant>,
    /// What is on disk.
    stored: Row,
    /// Whether `chips` or `models` may differ from `stored`. Comparing them at each poll would visit every chip.
    has_unstored_chips: bool,
}

impl Host {
    pub fn new(name: String, stored: Row) -> Self {
        let Row { chips, faults, models } = stored.clone();
        Self { name, chips, models, faults, stored, ..Self::default() }
    }

    pub fn row(&self) -> Row {
        Row {
            chips: self.chips.clone(),
            faults: self.faults.iter().filter(|fault| is_lasting(fault)).cloned().collect(),
            models: self.models.clone(),
        }
    }

    /// Its row, unless that is on disk.
    pub fn unstored_row(&self) -> Option<Row> {
        let has_same_faults = self.faults.iter().filter(|fault| is_lasting(fault)).eq(&self.stored.faults);
        (self.has_unstored_chips || !has_same_faults).then(|| self.row())
    }

    /// Records that `row` is on disk. The host may have changed since it was taken.
    pub fn note_stored(&mut self, row: Row) {
        self.has_unstored_chips = row.chips != self.chips || row.models != self.models;
        self.stored = row;
    }

    /// Puts a part into a state for `reason`, or ends that state if there is none. A quarantine keeps its first reason.
    pub fn set(&mut self, part: Part<'_>, state: HostState, reason: Option<&str>) {
        match (self.faults.iter().position(|fault| part_of(fault) == part && fault.state == state), reason) {
            (Some(index), None) => {
                let subject = self.faults.remove(index).subject();
                tracing::info!(subject, state = state.name(), "host fault ended");
            }
            (Some(index), Some(reason)) if state != HostState::Quarantined => {
                reason.clone_into(&mut self.faults[index].reason)
            }
            (None, Some(reason)) => {
                let mut fault = HostFault::default();
                (fault.host, fault.part, fault.chip) = (self.name.clone(), part.0, part.1.map(str::to_owned));
                (fault.state, fault.reason) = (state, reason.to_owned());
                fault.since = format!("{:.0}", timestamp());
                fault.planned = state == HostState::Excluded;
                tracing::warn!(subject = fault.subject(), state = state.name(), reason, "out of service");
                self.faults.push(fault);
                self.faults.sort_by_key(|fault| (fault.part, fault.state));
            }
            _ => {}
        }
    }

    fn apply_problem(&mut self, part: Part<'_>, problem: Option<&Problem>) {
        let transient = problem.filter(|problem| problem.severity == Severity::Transient);
        self.set(part, HostState::Unavailable, transient.map(|problem| problem.detail.as_str()));
        if let Some(problem) = problem.filter(|_| transient.is_none()) {
            self.set(part, HostState::Quarantined, Some(&problem.detail));
        }
    }

    /// Returns the devices whose model was not known before.
    pub fn apply(&mut self, report: HostReport) -> Vec<String> {
        self.set(MACHINE, HostState::ShuttingDown, report.is_shutting_down.then_some(""));
        self.apply_problem((HostPart::Disk, None), report.disk.as_ref());
        if let Some(problem) = quarantining_failure(&report) {
            self.set(MACHINE, HostState::Quarantined, Some(&problem.detail));
        }

        let mut new_devices = Vec::new();
        for chip in &report.chips {
            if self.models.get(&chip.id) == Some(&chip.model) {
                continue;
            }
            if self.chips.len() < CHIPS_MAX {
                self.has_unstored_chips |= self.chips.insert(chip.id.clone());
            }
            if self.chips.contains(&chip.id) && !chip.model.is_empty() {
                self.models.insert(chip.id.clone(), chip.model.clone());
                self.has_unstored_chips = true;
                new_devices.push(chip.id.clone());
            }
        }
        if self.pool.is_some() {
            self.unplaced.extend(new_devices.iter().cloned());
        }

        let is_listed = |run: &RunKey| report.chips.iter().any(|chip| chip.runs.contains(run));
        self.recorded_runs.retain(is_listed);
        self.ended_runs.retain(is_listed);

        let absence = report.absence();
        for id in self.chips.clone() {
            let chip = report.chips.iter().find(|chip| chip.id == id);
            self.apply_problem(part_for(Some(&id)), chip.map_or(Some(&absence), |chip| chip.problem.as_ref()));
        }
        self.report = report;
        self.update_availability();
        new_devices
    }

    pub fn set_unready(&mut self, why: Option<String>) {
        self.unready = why;
        self.update_availability();
    }

    /// Why the operator's check keeps runs away.
    fn check_reason(&self) -> Option<&str> {
        let failure = self.report.check.as_ref().map(|problem| problem.detail.as_str());
        failure.or(self.report.is_checking.then_some("the operator's check is running"))
    }

    fn update_availability(&mut self) {
        let reason = self.check_reason().or(self.unready.as_deref()).map(str::to_owned);
        self.set(MACHINE, HostState::Unavailable, reason.as_deref());
    }

    /// Whether `fault` only reflects that the operator's check is running.
    pub fn is_only_checking(&self, fault: &HostFault) -> bool {
        let is_unavailable = part_of(fault) == MACHINE && fault.state == HostState::Unavailable;
        is_unavailable && self.report.is_checking && self.report.check.is_none()
    }

    fn chip(&self, id: &str) -> Option<&ChipReport> {
        self.report.chips.iter().find(|chip| chip.id == id)
    }

    fn problem(&self, chip: Option<&str>) -> Option<&Problem> {
        chip.map_or(self.report.disk.as_ref(), |id| self.chip(id)?.problem.as_ref())
    }

    /// Returns a chip, or else the machine and its disk, to service. A chip that is not there is forgotten. The error
    /// is what the latest check still found.
    pub fn put_back(&mut self, chip: Option<&str>) -> Result<(), String> {
        let failure = quarantining_failure(&self.report).filter(|_| chip.is_none());
        if let Some(problem) = self.problem(chip).or(failure) {
            return Err(problem.detail.clone());
        }
        self.faults.retain(|fault| fault.chip.as_deref() != chip || (chip.is_none() && !is_lasting(fault)));
        if let Some(id) = chip.filter(|id| self.chip(id).is_none()) {
            self.chips.remove(id);
            self.models.remove(id);
            self.has_unstored_chips = true;
        }
        Ok(())
    }

    /// Whether it gets no runs at all. The workers' monitor answers for connections.
    pub fn is_closed(&self) -> bool {
        self.faults.iter().any(|fault| match fault.part {
            HostPart::Machine if fault.state == HostState::Unavailable => self.check_reason().is_some(),
            HostPart::Machine => is_lasting(fault) || fault.state == HostState::ShuttingDown,
            part => part == HostPart::Disk,
        })
    }

    /// The chips that the host must not assign, whatever its own checks find.
    pub fn excluded_chips(&self) -> BTreeSet<String> {
        self.faults.iter().filter(|fault| is_lasting(fault)).filter_map(|fault| fault.chip.clone()).collect()
    }

    /// How many of the `offered` chips of a model it cannot provide. Devices that no pool offers serve as spares.
    pub fn shortage(&self, model: &str, offered: u32) -> u32 {
        let out: BTreeSet<&str> = self.faults.iter().filter_map(|fault| fault.chip.as_deref()).collect();
        let faulty = out
            .iter()
            .filter(|id| self.chip(id).is_none_or(|chip| chip.model.is_empty() || chip.model == model))
            .count();
        let healthy = self.report.chips.iter().filter(|chip| chip.model == model && !out.contains(chip.id.as_str()));
        offered.saturating_sub(healthy.count() as u32).min(faulty as u32)
    }

    /// Each run once for every chip of it that is out of service.
    pub fn runs_on_faulty_chips(&self) -> Vec<RunKey> {
        let out: BTreeSet<&str> = self.faults.iter().filter_map(|fault| fault.chip.as_deref()).collect();
        let faulty = self.report.chips.iter().filter(|chip| out.contains(chip.id.as_str()));
        faulty.flat_map(|chip| chip.runs.iter().copied()).collect()
    }

    pub fn chips_of(&self, run: RunKey) -> Vec<String> {
        self.report.chips.iter().filter(|chip| chip.runs.contains(&run)).map(|chip| chip.id.clone()).collect()
    }

    /// The chips of the reported runs that are not in `recorded_runs`.
    pub fn unrecorded_runs(&self) -> BTreeMap<RunKey, RunChips> {
        let mut runs = BTreeMap::new();
        for chip in &self.report.chips {
            let Some(model) = self.models.get(&chip.id) else { continue };
            for run in chip.runs.iter().filter(|run| !self.recorded_runs.contains(run)) {
                let row = runs.entry(*run).or_insert_with(|| RunChips {
                    fence: run.fence.to_string(),
                    host: self.name.clone(),
                    pool: self.pool.clone(),
                    models: BTreeMap::new(),
                    at_ms: node_api::time::now_ms(),
                });
                row.models.insert(chip.id.clone(), model.clone());
            }
        }
        runs
    }

    /// The faults of the parts that one of its runs uses.
    pub fn faults_of(&self, run: RunKey) -> impl Iterator<Item = &HostFault> {
        let chips = self.chips_of(run);
        self.faults.iter().filter(move |fault| fault.chip.as_ref().is_none_or(|chip| chips.contains(chip)))
    }

    /// A shutdown, or a problem of at least `severity` that the latest check found in a part that the run uses.
    pub fn cause_for(&self, run: RunKey, severity: Severity) -> Option<&HostFault> {
        self.faults_of(run).find(|fault| match fault.part {
            HostPart::Machine if fault.state == HostState::Unavailable => {
                self.report.check.as_ref().is_some_and(|problem| problem.severity >= severity)
            }
            HostPart::Machine => fault.state == HostState::ShuttingDown,
            _ => self.problem(fault.chip.as_deref()).is_some_and(|problem| problem.severity >= severity),
        })
    }

    /// Lists a run's task with the faults that affect it.
    pub fn note_task(&mut self, run: RunKey) {
        let (chips, task) = (self.chips_of(run), run.task.to_string());
        for fault in self.faults.iter_mut().filter(|fault| fault.chip.as_ref().is_none_or(|chip| chips.contains(chip)))
        {
            if fault.tasks.len() < TASKS_MAX && !fault.tasks.contains(&task) {
                fault.tasks.push(task.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::ids::{Epoch, Fence, MemberId, TaskId};

    fn report(chips: &[(&str, Option<Severity>)]) -> HostReport {
        let mut report = HostReport::default();
        for (id, severity) in chips {
            let mut chip = ChipReport::default();
            (chip.id, chip.model, chip.problem) =
                (id.to_string(), "M".to_owned(), severity.map(|one| one.because("bad")));
            report.chips.push(chip);
        }
        report
    }

    #[test]
    fn a_quarantine_outlasts_its_cause_and_a_restart_but_a_transient_problem_does_not() {
        let mut host = Host::default();
        host.apply(report(&[("a", Some(Severity::Broken)), ("b", Some(Severity::Transient)), ("c", None)]));
        assert_eq!([host.shortage("M", 3), host.shortage("M", 1), host.shortage("other", 8)], [2, 0, 0]);
        assert_eq!(host.put_back(Some("a")), Err("bad".to_owned()));

        // After a reboot, `c` is gone.
        let (mut host, rebooted) = (Host::new(String::new(), host.row()), report(&[("a", None), ("b", None)]));
        host.apply(rebooted.clone());
        host.put_back(None).unwrap();
        assert_eq!((Vec::from_iter(host.excluded_chips()).join(" "), host.is_closed()), ("a c".to_owned(), false));
        host.put_back(Some("a")).and(host.put_back(Some("c"))).unwrap();
        host.apply(rebooted);
        assert_eq!((host.faults.len(), host.chips.len()), (0, 2));
    }

    #[test]
    fn a_row_is_written_only_after_a_change() {
        let mut host = Host::default();
        assert_eq!(host.apply(report(&[("a", None)])), ["a"]);
        let first = host.unstored_row().unwrap();

        // A chip appears during the write.
        assert_eq!(host.apply(report(&[("a", None), ("b", None)])), ["b"]);
        host.note_stored(first);
        host.note_stored(host.unstored_row().unwrap());

        host.apply(report(&[("a", None), ("b", None)]));
        assert_eq!(host.unstored_row(), None);
        host.apply(report(&[("a", None), ("b", Some(Severity::Broken))]));
        assert!(host.unstored_row().is_some());
    }

    #[test]
    fn a_running_check_closes_the_host_but_only_a_failed_one_explains_a_failure() {
        let epoch = Epoch { counter: 1, member: MemberId(1) };
        let run = RunKey { task: TaskId([1; 16]), fence: Fence { epoch, attempt: 1 } };
        let mut host = Host::default();

        for (is_checking, has_failed) in [(true, false), (false, true), (true, true), (false, false)] {
            let report = HostReport {
                is_checking,
                check: has_failed.then(|| Severity::Transient.because("bad")),
                ..Default::default()
            };
            host.apply(report);
            host.set_unready(None);

            assert_eq!(host.is_closed(), is_checking || has_failed);
            assert_eq!(host.cause_for(run, Severity::Transient).is_some(), has_failed);
            assert!(host.cause_for(run, Severity::Lost).is_none(), "its other runs continue");
            assert_eq!(host.faults.iter().any(|fault| host.is_only_checking(fault)), is_checking && !has_failed);
        }
    }

    #[test]
    fn a_failed_periodic_check_quarantines_until_it_passes_and_the_host_is_returned() {
        let mut host = Host::default();
        let failed = HostReport { check: Some(Severity::Broken.because("bad memory")), ..Default::default() };

        host.apply(failed);
        assert_eq!(host.put_back(None), Err("bad memory".to_owned()));

        host.apply(HostReport::default());
        assert!(host.is_closed());

        host.put_back(None).unwrap();
        assert!(!host.is_closed());
    }

    #[test]
    fn a_full_disk_closes_the_host_until_it_has_space() {
        let (mut host, mut full) = (Host::default(), HostReport::default());
        full.disk = Some(Severity::Transient.because("full"));
        host.apply(full);
        assert!(host.is_closed() && host.row() == Row::default());
        host.apply(HostReport::default());
        assert!(!host.is_closed());
    }
}
