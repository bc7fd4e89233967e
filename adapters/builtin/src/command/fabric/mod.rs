//! The variables by which NCCL, HCCL and Gloo find the interconnect.
//!
//! The task's variables win over the pool's, those over the image's and the platform's, and those over `nccl.conf`.
//! Causeway guesses only what none of them sets.

mod nccl;
#[cfg(test)]
mod tests;
mod warnings;

use super::variables::{Variables, add_task, number, text};
use adapter_contract::gang::OWN_ADDRESS_VARIABLE;
use adapter_contract::{CHOSEN_ADDRESS_VARIABLE, FABRIC_PREFIX, INTERFACES_VARIABLE};
use adapter_machine::Links;
use nccl::NcclSettings;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

pub use warnings::warnings;

/// How long a rank's first warning is its progress, from which the node makes an event. It must then give way to other
/// ranks' warnings.
pub const WARNING_SHOWN_FOR: Duration = Duration::from_secs(180);

const NCCL_INTERFACES: &str = "NCCL_SOCKET_IFNAME";
const HCCL_INTERFACES: &str = "HCCL_SOCKET_IFNAME";
const GLOO_INTERFACES: &str = "GLOO_SOCKET_IFNAME";

/// Applies the pool's settings, which `Fabric::job_variables` has put into `variables`. Call this before `add_task`.
pub fn add_pool(variables: &mut Variables) {
    if variables.contains_key(INTERFACES_VARIABLE) {
        add_interfaces(variables, &Links::read());
    }

    let mut env = BTreeMap::new();
    variables.retain(|name, value| {
        let Some(name) = name.strip_prefix(FABRIC_PREFIX) else { return true };
        env.insert(name.to_owned(), String::from_utf8_lossy(value).into_owned());
        false
    });
    add_task(variables, &env);
}

/// Those of the pool's interfaces that this server has.
fn stated_interfaces<'a>(variables: &Variables, links: &'a Links) -> Vec<&'a str> {
    let patterns = text(variables, INTERFACES_VARIABLE).unwrap_or_default().split(',');
    patterns.flat_map(|pattern| links.interfaces(pattern)).collect()
}

fn add_interfaces(variables: &mut Variables, links: &Links) {
    let names = stated_interfaces(variables, links);
    let Some(first) = names.first() else { return };

    // Gloo needs the same number of interfaces on every rank.
    variables.insert(GLOO_INTERFACES.to_owned(), first.as_bytes().to_vec());
    for name in [NCCL_INTERFACES, HCCL_INTERFACES] {
        variables.insert(name.to_owned(), format!("={}", names.join(",")).into_bytes());
    }
}

/// Points each library that has no setting at the interface by which the other ranks reach this one. Gloo would take
/// the address of the host name, and the others the first interface, which may be a container bridge.
pub(super) fn add_guesses(variables: &mut Variables, links: &Links, root: &Path) {
    let address = number::<IpAddr>(variables, OWN_ADDRESS_VARIABLE);
    let Some((own, _)) = links.addresses.iter().find(|(_, other)| Some(*other) == address) else { return };

    // NCCL prefers IP over InfiniBand by itself, which is faster than a management network.
    let has_faster = !variables.contains_key(CHOSEN_ADDRESS_VARIABLE)
        && !own.starts_with("ib")
        && !links.interfaces("ib*").is_empty();
    if !has_faster && NcclSettings::read(variables, root).get(NCCL_INTERFACES).is_none() {
        variables.insert(NCCL_INTERFACES.to_owned(), format!("={own}").into_bytes());
    }
    if !variables.contains_key("HCCL_IF_IP") {
        variables.entry(HCCL_INTERFACES.to_owned()).or_insert_with(|| format!("={own}").into_bytes());
    }
    variables.entry(GLOO_INTERFACES.to_owned()).or_insert_with(|| own.clone().into_bytes());
}
