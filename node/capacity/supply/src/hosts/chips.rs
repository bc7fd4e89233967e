//! The single chips of the hosts: the paths in their identifiers, and their state as last reported.

use super::host::Host;
use super::{Hosts, LOCAL};
use consensus_core::negotiation::{Attempt, TakenChips};
use cpi::ids::ContentDigest;
use cpi::resource::Quantity;
use node_api::hosts::{HostState, NODE_HOST};

/// The grammar allows 32 characters in a node id, of which the hash takes 8.
const NAME_CHARS_MAX: usize = 24;

/// The unique id in the identifier of a host's device. Changing this would change every chip's key.
///
/// A UUID follows its chip to another server. Other ids are unique only on their host, and a key does not cover the
/// address, so they are hashed with the host's name.
pub fn chip_uid(host: &str, device: &str) -> String {
    let uuid = device.strip_prefix("GPU-").unwrap_or_default().replace('-', "");
    if uuid.len() == 32 && uuid.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return format!("U{}", uuid.to_ascii_uppercase());
    }

    let hash = ContentDigest::of(format!("{host}\0{device}").as_bytes()).hex();
    format!("S{}", hash[..20].to_ascii_uppercase())
}

/// The address in the identifiers of a host's chips. If the name does not fit the grammar, a hash keeps it apart from
/// similar ones.
pub fn host_address(host: &str) -> String {
    let plain: String = host.chars().filter(char::is_ascii_alphanumeric).take(NAME_CHARS_MAX).collect();
    let hash = if plain == host { String::new() } else { ContentDigest::of(host.as_bytes()).hex()[..8].to_owned() };

    format!("N{plain}{hash}").to_ascii_uppercase()
}

/// A host's place in the pools.
#[derive(Debug, Clone, Default)]
pub struct HostPlace {
    /// A worker's pool, or all `local` pools.
    pub pools: Vec<String>,
    /// A worker's server class, with its size.
    pub class: Option<(String, Quantity)>,
    /// Whether it is a worker that can confine a run to given chips.
    pub can_confine: bool,
}

/// One chip of a host.
#[derive(Debug, Clone)]
pub struct HostChip {
    /// The worker's name, or `@node`.
    pub host: String,
    /// The device's id there.
    pub device: String,
    /// See [`chip_uid`].
    pub uid: String,
    /// Its dictionary code.
    pub model: String,
    /// Why it gets no runs, with the reason.
    pub fault: Option<(HostState, String)>,
    /// Whether a run that has not ended has it.
    pub is_in_use: bool,
    /// Whether its host is connected and detects it. A chip that was moved is still known to its former host.
    pub is_present: bool,
}

impl Host {
    fn chip_state(&self, device: &str) -> Option<HostChip> {
        let model = self.models.get(device).filter(|_| !self.unplaced.contains(device))?.clone();
        let report = self.report.chips.iter().find(|chip| chip.id == device);

        let own_fault = self.faults.iter().find(|fault| fault.chip.as_deref() == Some(device));
        let fault = own_fault.or_else(|| self.faults.iter().find(|fault| fault.chip.is_none()));
        let is_offline = self.faults.iter().any(|fault| fault.state == HostState::Offline);

        Some(HostChip {
            host: self.name.clone(),
            device: device.to_owned(),
            uid: chip_uid(&self.name, device),
            model,
            fault: fault.map(|fault| (fault.state, fault.reason.clone())),
            is_in_use: report.is_some_and(|chip| chip.runs.iter().any(|run| !self.ended_runs.contains(run))),
            is_present: report.is_some() && !is_offline,
        })
    }
}

impl Hosts {
    /// The chips with this unique id, from an index. There are several only if a chip was moved.
    pub fn chips_with_uid(&self, uid: &str) -> Vec<HostChip> {
        let places = self.table.places_of_chip(uid);
        places.iter().filter_map(|(host, device)| self.table.with(host, |host| host.chip_state(device))).collect()
    }

    /// The chips of each host that has any, by the host's name.
    pub fn chips_by_host(&self) -> impl Iterator<Item = (String, Vec<HostChip>)> {
        // Locks each host in turn, so that a long list does not delay a lookup.
        self.table.names_with_chips().into_iter().map(|name| {
            let states = |host: &mut Host| host.models.keys().filter_map(|device| host.chip_state(device)).collect();
            let chips = self.table.with(&name, states);
            (name, chips)
        })
    }

    /// `None` if there is no such host, or it has never connected.
    pub fn place_of(&self, host: &str) -> Option<HostPlace> {
        if host == NODE_HOST {
            return Some(HostPlace { pools: self.plugins.backends().pools_of(LOCAL), ..HostPlace::default() });
        }

        self.table.with(host, |host| host.place.clone())
    }

    /// The chips that a confined task must wait for.
    pub(super) fn taken_chips(&self) -> TakenChips {
        let mut taken = TakenChips::default();
        self.table.for_each(|host| {
            let faulty = host.faults.iter().filter_map(|fault| fault.chip.as_deref());
            taken.uids.extend(faulty.map(|device| chip_uid(&host.name, device)));

            for chip in host.report.chips.iter().filter(|chip| !chip.runs.is_empty()) {
                taken.runs.extend(chip.runs.iter().map(|run| Attempt { task: run.task, fence: run.fence }));
                if chip.runs.iter().any(|run| !host.ended_runs.contains(run)) {
                    taken.uids.insert(chip_uid(&host.name, &chip.id));
                }
            }
        });
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_uuid_is_the_same_on_every_host() {
        let uuid = "GPU-5f0c8e1a-9b3d-4c7e-8a1b-2c3d4e5f6071";
        assert_eq!(chip_uid("a", uuid), "U5F0C8E1A9B3D4C7E8A1B2C3D4E5F6071");
        assert_eq!(chip_uid("a", uuid), chip_uid("b", uuid));

        assert_eq!(chip_uid("a", "0"), "SB0E8DE8D4E6B1207F386");
        assert_ne!(chip_uid("a", "0"), chip_uid("b", "0"));
    }

    #[test]
    fn a_workers_new_chip_is_unknown_until_its_class_counts_it() {
        let chip =
            adapter_contract::host::ChipReport { id: "0".to_owned(), model: "M".to_owned(), ..Default::default() };
        let mut report = adapter_contract::host::HostReport::default();
        report.chips.push(chip);

        let mut host = Host::default();
        host.pool = Some("workers".to_owned());
        host.apply(report.clone());
        assert!(host.chip_state("0").is_none());

        host.unplaced.clear();
        host.apply(report);
        assert!(host.chip_state("0").is_some());
    }

    #[test]
    fn similar_names_get_different_addresses_that_fit_the_grammar() {
        assert_eq!(host_address("gpu11"), "NGPU11");
        assert_ne!(host_address("gpu-1-1"), host_address("gpu-11"));
        assert_ne!(host_address(NODE_HOST), host_address("node"));
        assert_eq!(host_address(&"x".repeat(63)).len(), 33);
    }
}
