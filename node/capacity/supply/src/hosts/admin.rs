//! Lists and checks hosts, and excludes and returns their parts.

use super::host::{part_for, quarantining_failure};
use super::{Hosts, Machine, key_of, reason_of, unstored};
use adapter_contract::host::HostRequest;
use node_api::hosts::{ExcludeHost, HostState, HostView};
use node_api::problem::{ApiError, Code, FieldError};

const REASON_CHARS_MAX: usize = 200;
/// Shorter than the timeout of an HTTP request, and of a hanging tool.
const CHECK_WAIT: std::time::Duration = std::time::Duration::from_secs(20);
/// How long a return waits for the operator's own check, which may take an hour.
const OWN_CHECK_WAIT: std::time::Duration = std::time::Duration::from_secs(8);
const OWN_CHECK_POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(200);

impl Hosts {
    pub(super) fn machine(&self, name: &str) -> Result<Machine, ApiError> {
        let found = self.machines().into_iter().find(|machine| machine.name == name);
        found.ok_or_else(|| ApiError::not_found(format!("host {name:?}")).hint("`causeway host list` shows the hosts."))
    }

    pub(super) async fn poll(&self, machine: &Machine, request: HostRequest) -> Result<(), ApiError> {
        if machine.offline_for.is_some() {
            return Err(ApiError::new(
                Code::Conflict,
                format!("worker {} is offline, so it cannot be checked", machine.name),
            ));
        }
        let checked = self.table.check(&machine.name, machine.adapter.as_ref(), request).await;
        checked.map_err(|error| ApiError::new(Code::Busy, error.reason.detail))
    }

    async fn recheck(&self, machine: &Machine, request: HostRequest) -> Result<(), ApiError> {
        tokio::time::timeout(CHECK_WAIT, self.poll(machine, request)).await.unwrap_or_else(|_| {
            let detail = format!(
                "the check has not ended after {} s; the disk or the vendor's tool may hang",
                CHECK_WAIT.as_secs()
            );
            Err(ApiError::new(Code::Conflict, detail)
                .hint(format!("`causeway host show {}` will show its result.", machine.name)))
        })
    }

    fn view_of(&self, machine: &Machine) -> HostView {
        let mut view = HostView::default();
        view.name.clone_from(&machine.name);
        (view.chips, view.faults) =
            self.table.with(&machine.name, |host| (host.chips.iter().cloned().collect(), host.faults.clone()));
        view
    }

    pub(crate) fn view(&self, name: &str) -> Result<HostView, ApiError> {
        Ok(self.view_of(&self.machine(name)?))
    }

    /// All hosts, by name.
    pub(crate) fn views(&self) -> Vec<HostView> {
        let mut views: Vec<_> = self.machines().iter().map(|machine| self.view_of(machine)).collect();
        views.sort_by(|a, b| a.name.cmp(&b.name));
        views
    }

    /// A host, and the full id of its chip that has the id or unique prefix `chip`.
    fn machine_with(&self, name: &str, chip: Option<&str>) -> Result<(Machine, Option<String>), ApiError> {
        let machine = self.machine(name)?;
        let Some(chip) = chip else { return Ok((machine, None)) };
        let mut found: Vec<String> =
            self.table.with(name, |host| host.chips.iter().filter(|id| id.starts_with(chip)).cloned().collect());
        let hint = format!("`causeway host show {name}` lists its chips.");
        // An exact match sorts first.
        if found.len() > 1 && found[0] != chip {
            let message = format!("{} chips on {name} have an id that begins with {chip:?}", found.len());
            return Err(ApiError::field(FieldError::new("chip", message)).hint(hint));
        }
        if found.is_empty() || chip.is_empty() {
            return Err(ApiError::not_found(format!("chip {chip:?} on {name}")).hint(hint));
        }
        Ok((machine, Some(found.swap_remove(0))))
    }

    /// Stores a change, and applies it to the host and to placement. An offline worker gets it when it connects.
    async fn publish(&self, machine: &Machine) -> Result<HostView, ApiError> {
        self.table.save().await.map_err(unstored)?;
        let _ = self.poll(machine, HostRequest::default()).await;
        self.announce().await?;
        Ok(self.view_of(machine))
    }

    /// Checks a host's disk and chips now, and starts its operator's check.
    pub(crate) async fn check(&self, name: &str) -> Result<HostView, ApiError> {
        let (machine, mut request) = (self.machine(name)?, HostRequest::default());
        (request.recheck_disk, request.recheck_chips) = (true, true);
        request.start_check = true;
        self.recheck(&machine, request).await?;
        self.publish(&machine).await
    }

    pub(crate) async fn exclude(&self, name: &str, request: ExcludeHost) -> Result<HostView, ApiError> {
        let (chip, why) = (request.chip.as_deref(), request.reason.as_deref().unwrap_or_default());
        if why.chars().count() > REASON_CHARS_MAX || why.chars().any(char::is_control) {
            let message = format!("expected at most {REASON_CHARS_MAX} characters, and no control characters");
            return Err(ApiError::field(FieldError::new("reason", message)));
        }
        let (machine, chip) = self.machine_with(name, chip)?;
        let chip = chip.as_deref();
        self.table.with(name, |host| host.set(part_for(chip), HostState::Excluded, Some(why)));
        let view = self.publish(&machine).await?;
        let mut leases = if request.move_runs { self.leases().await? } else { Vec::new() };
        leases.retain(|lease| machine.has(lease));
        for lease in leases {
            let reason = self.table.with(name, |host| {
                let mut faults = host.faults_of(key_of(&lease));
                faults.find(|fault| fault.state == HostState::Excluded && fault.chip.as_deref() == chip).map(reason_of)
            });
            if let Some(reason) = reason {
                self.displace(&lease, reason).await?;
            }
        }
        Ok(view)
    }

    /// Ends a quarantine or an exclusion, if the part passes its check.
    pub(crate) async fn put_back(&self, name: &str, chip: Option<&str>) -> Result<HostView, ApiError> {
        let (machine, chip) = self.machine_with(name, chip)?;
        let (chip, mut request) = (chip.as_deref(), HostRequest::default());
        (request.recheck_disk, request.recheck_chips) = (chip.is_none(), chip.is_some());
        self.recheck(&machine, request).await?;
        if chip.is_none() {
            self.repeat_failed_check(&machine).await?;
        }

        self.table.with(name, |host| host.put_back(chip)).map_err(|why| still_failing(&why))?;
        self.publish(&machine).await
    }

    /// Repeats the operator's own check if it has quarantined the machine, and fails unless it passes in a few seconds.
    async fn repeat_failed_check(&self, machine: &Machine) -> Result<(), ApiError> {
        let report = || self.table.with(&machine.name, |host| host.report.clone());
        let Some(failure) = quarantining_failure(&report()).map(|problem| problem.detail.clone()) else {
            return Ok(());
        };

        let until_ended = async {
            let request = HostRequest { start_check: !report().is_checking, ..Default::default() };
            self.poll(machine, request).await?;

            while report().is_checking {
                tokio::time::sleep(OWN_CHECK_POLL_INTERVAL).await;
                self.poll(machine, HostRequest::default()).await?;
            }
            report().check.map_or(Ok(()), |problem| Err(still_failing(&problem.detail)))
        };
        tokio::time::timeout(OWN_CHECK_WAIT, until_ended).await.unwrap_or_else(|_| {
            let detail = format!("its check is running again; the last one failed: {failure}");
            Err(ApiError::new(Code::Conflict, detail).hint("Try again when the check has had time to end."))
        })
    }
}

fn still_failing(why: &str) -> ApiError {
    ApiError::new(Code::Conflict, format!("it still fails its check: {why}")).hint("Repair it, and try again.")
}
