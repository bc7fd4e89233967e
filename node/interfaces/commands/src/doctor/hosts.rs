//! The `doctor` check for machines, disks and chips that are out of service.

use super::Findings;
use node_api::hosts::{HostFault, HostState, HostView};

pub(super) fn check(findings: &mut Findings, hosts: &[HostView]) {
    for fault in hosts.iter().flat_map(faults_to_show) {
        let chip = fault.chip.as_ref().map(|chip| format!(" --chip {chip}")).unwrap_or_default();
        let fix = match fault.state {
            HostState::Quarantined | HostState::Excluded => {
                format!("after the repair, run `causeway host return {}{chip}`", fault.host)
            }
            HostState::Offline => "check the machine, its network and `journalctl -u causeway-worker`".to_owned(),
            _ => "it returns by itself when the cause is gone".to_owned(),
        };
        let is_wrong = fault.state == HostState::Quarantined && !fault.planned;
        findings.add(&format!("host {}", fault.host), is_wrong.then_some(false), fault.to_string(), &fix);
    }
}

/// A quarantined part does not return by itself, so that it is also unavailable is left out.
fn faults_to_show(host: &HostView) -> impl Iterator<Item = &HostFault> {
    host.faults.iter().filter(|fault| {
        let mut same_part = host.faults.iter().filter(|other| other.part == fault.part && other.chip == fault.chip);
        fault.state != HostState::Unavailable || same_part.all(|other| other.state != HostState::Quarantined)
    })
}
