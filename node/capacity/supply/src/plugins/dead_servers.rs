//! The servers that plugins' platforms report as failed. Each gets an alert, so that one which stays down hides no other.

use super::manager::{Plugins, lock};
use std::collections::BTreeMap;

/// The most alerts for one plugin's servers. A power cut must not evict all other alerts.
const NAMED_MAX: usize = 20;

fn printable(text: &str, chars_max: usize) -> String {
    text.chars().filter(|c| !c.is_control()).take(chars_max).collect()
}

/// Turns the reasons by server into the summaries of alerts by subject.
pub(super) fn summarise(adapter: &str, servers: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut summaries = BTreeMap::new();
    for (server, reason) in servers.iter().take(NAMED_MAX) {
        let server = printable(server, 100);
        let summary = format!("server {server} of adapter {adapter} is down: {}", printable(reason, 200));
        summaries.insert(format!("{adapter}/{server}"), summary);
    }

    if servers.len() > NAMED_MAX {
        summaries.insert(adapter.to_owned(), format!("more than {NAMED_MAX} servers of adapter {adapter} are down"));
    }
    summaries
}

impl Plugins {
    /// By plugin and subject, the summaries of alerts about dead servers. They stay while a plugin cannot be polled.
    pub fn dead_servers(&self) -> BTreeMap<String, BTreeMap<String, String>> {
        let mut summaries = lock(&self.seen).dead_servers.clone();

        // A plugin without pools is no longer polled.
        summaries.retain(|name, _| !self.backends.pools_of(name).is_empty());
        summaries
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_dead_server_has_an_alert_up_to_a_limit() {
        let summaries = |count: usize| {
            let servers = (0..count).map(|n| (format!("n{n:03}"), "Not\u{7} responding".to_owned())).collect();
            summarise("hpc", &servers)
        };

        assert_eq!(Vec::from_iter(summaries(2).keys()), ["hpc/n000", "hpc/n001"]);
        assert_eq!(summaries(1)["hpc/n000"], "server n000 of adapter hpc is down: Not responding");

        let many = summaries(1000);
        assert_eq!(many.len(), NAMED_MAX + 1);
        assert_eq!(many["hpc"], "more than 20 servers of adapter hpc are down");
    }
}
