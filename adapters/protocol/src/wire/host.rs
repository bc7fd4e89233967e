//! Conversions between contract and wire types for the checks of a host.

use super::{WireError, ip_addresses, list, proto};
use adapter_contract::host::{ChipReport, HostReport, HostRequest, Problem, Severity};
use cpi::reason::Reason;

/// The node stores these texts and shows them to users.
fn printable(text: String) -> String {
    text.chars().filter(|c| !c.is_control()).take(Reason::DETAIL_CHARS_MAX).collect()
}

impl From<HostRequest> for proto::HostRequest {
    fn from(request: HostRequest) -> Self {
        Self {
            excluded_chips: request.excluded_chips.into_iter().collect(),
            recheck_disk: request.recheck_disk,
            recheck_chips: request.recheck_chips,
            collecting: request.is_collecting,
        }
    }
}

impl From<proto::HostRequest> for HostRequest {
    fn from(wire: proto::HostRequest) -> Self {
        let mut request = Self::default();
        (request.recheck_disk, request.recheck_chips) = (wire.recheck_disk, wire.recheck_chips);
        (request.excluded_chips, request.is_collecting) = (wire.excluded_chips.into_iter().collect(), wire.collecting);
        request
    }
}

impl From<HostRequest> for proto::ChecksRequest {
    fn from(request: HostRequest) -> Self {
        Self { start_check: request.start_check, host: Some(request.into()) }
    }
}

impl From<proto::ChecksRequest> for HostRequest {
    fn from(wire: proto::ChecksRequest) -> Self {
        let mut request = Self::from(wire.host.unwrap_or_default());
        request.start_check = wire.start_check;
        request
    }
}

impl From<HostReport> for proto::ChecksReport {
    fn from(mut report: HostReport) -> Self {
        Self { check: report.check.take().map(Into::into), checking: report.is_checking, host: Some(report.into()) }
    }
}

impl TryFrom<proto::ChecksReport> for HostReport {
    type Error = WireError;

    fn try_from(wire: proto::ChecksReport) -> Result<Self, WireError> {
        let mut report = Self::try_from(wire.host.unwrap_or_default())?;
        report.check = wire.check.map(Into::into);
        report.is_checking = wire.checking;
        Ok(report)
    }
}

impl From<Problem> for proto::HostProblem {
    fn from(problem: Problem) -> Self {
        let severity = match problem.severity {
            Severity::Lost => proto::HostSeverity::Lost,
            Severity::Broken => proto::HostSeverity::Broken,
            _ => proto::HostSeverity::Transient,
        };
        Self { severity: severity.into(), detail: problem.detail }
    }
}

impl From<proto::HostProblem> for Problem {
    fn from(wire: proto::HostProblem) -> Self {
        let severity = match wire.severity() {
            proto::HostSeverity::Lost => Severity::Lost,
            proto::HostSeverity::Broken => Severity::Broken,
            proto::HostSeverity::Transient => Severity::Transient,
        };
        severity.because(printable(wire.detail))
    }
}

impl From<HostReport> for proto::HostReport {
    fn from(report: HostReport) -> Self {
        let chip = |chip: ChipReport| proto::ChipReport {
            id: chip.id,
            model: chip.model,
            problem: chip.problem.map(Into::into),
            runs: chip.runs.into_iter().map(Into::into).collect(),
        };
        Self {
            disk: report.disk.map(Into::into),
            chips: report.chips.into_iter().map(chip).collect(),
            listing_failure: report.listing_failure,
            shutting_down: report.is_shutting_down,
            addresses: report.addresses.iter().map(ToString::to_string).collect(),
        }
    }
}

impl TryFrom<proto::HostReport> for HostReport {
    type Error = WireError;

    fn try_from(wire: proto::HostReport) -> Result<Self, WireError> {
        let chips = list("chips", wire.chips, |wire| {
            let mut chip = ChipReport::default();
            (chip.id, chip.model) = (printable(wire.id), printable(wire.model));
            (chip.problem, chip.runs) = (wire.problem.map(Into::into), list("runs", wire.runs, TryInto::try_into)?);
            Ok(chip)
        })?;
        let mut report = Self::default();
        (report.disk, report.chips) = (wire.disk.map(Into::into), chips);
        (report.listing_failure, report.is_shutting_down) = (wire.listing_failure.map(printable), wire.shutting_down);
        report.addresses = ip_addresses("addresses", &wire.addresses)?;
        Ok(report)
    }
}
