//! Detects token guessing, id enumeration and bursts of denials.
//!
//! Alerts name route templates and never paths, which are the client's text.

use super::counters::Counters;
use crate::address::{host, network};
use crate::caller::Caller;
use node_api::alerts::NewAlert;
use node_config::AlertsSection;
use std::hash::Hash;
use std::net::IpAddr;
use std::time::Instant;

pub(super) struct Probes {
    thresholds: AlertsSection,
    counters: Counters,
}

impl Probes {
    pub fn new(thresholds: &AlertsSection) -> Self {
        Self { thresholds: thresholds.clone(), counters: Counters::new(thresholds.window_s) }
    }

    /// A keyed hash that can stand for a secret.
    pub fn digest(&self, token: impl Hash) -> u64 {
        self.counters.digest(token)
    }

    /// Counts a request without valid credentials. A token that is sent again is a stale one, not a guess.
    pub fn refused(&mut self, address: IpAddr, token: Option<u64>, now: Instant) -> Option<NewAlert> {
        let host = host(address);
        let guesses = token.and_then(|token| self.counters.add_distinct(("tokens", host), token, now));
        let (kind, summary, next_step) = match guesses {
            Some(count) if count < self.thresholds.invalid_tokens => return None,
            Some(count) => (
                "token_guessing",
                format!("{count} different invalid tokens from {host}"),
                "Block the address unless it is a client of yours that is misconfigured.",
            ),
            None => {
                let count = reached(self.counters.add(("refusals", host), now), self.thresholds.denials)?;
                (
                    "denial_burst",
                    format!("{count} requests without valid credentials from {host}"),
                    "Look for a program at this address whose token expired or was revoked. If there is none, block the address.",
                )
            }
        };
        let (subject, next_step) = (host.to_string(), next_step.to_owned());
        Some(NewAlert { kind, subject, summary, next_step, address: Some(address), ..NewAlert::default() })
    }

    /// Counts a 403.
    pub fn denied(&mut self, caller: &Caller, address: IpAddr, route: &str, now: Instant) -> Option<NewAlert> {
        let count = reached(self.counters.add(("denials", caller.user()), now), self.thresholds.denials)?;
        let route = if route.is_empty() { "an unknown path" } else { route };
        let summary = format!("{count} requests of {} were denied, the latest to {route}", caller.user());
        Some(about(caller, address, "denial_burst", summary, "If the user needs this access, grant a role. Otherwise"))
    }

    /// Counts a 404 for a path that contains an id.
    pub fn missing(
        &mut self,
        caller: &Caller,
        address: IpAddr,
        route: &str,
        path: &str,
        now: Instant,
    ) -> Option<NewAlert> {
        let count = self.counters.add_distinct(("ids", caller.user()), path, now)?;
        let count = reached(count, self.thresholds.missing_ids)?;
        let summary = format!("{} requested {count} missing or hidden ids, the latest at {route}", caller.user());
        Some(about(caller, address, "id_enumeration", summary, "Unless a program is working from an outdated list,"))
    }
}

fn reached(count: u32, threshold: u32) -> Option<u32> {
    (count >= threshold).then_some(count)
}

/// The alert for credentials that were used from a new network.
pub(super) fn new_network(caller: &Caller, address: IpAddr) -> NewAlert {
    let token = caller.credential().map(|credential| format!("token {} of {}", credential.id, caller.user()));
    let token = token.unwrap_or_else(|| "the node's API key".to_owned());
    let summary = format!("{token} was used from the new network {}", network(address));
    let alert = about(caller, address, "new_network", summary.clone(), "If its holder does not use this network,");
    NewAlert { subject: summary, ..alert }
}

/// An alert about an authenticated caller. `condition` begins the sentence that advises to revoke its credentials.
fn about(caller: &Caller, address: IpAddr, kind: &'static str, summary: String, condition: &str) -> NewAlert {
    let token = caller.credential().map(|credential| credential.id.clone());
    let next_step = match &token {
        Some(id) => format!("{condition} revoke the token with `causeway token revoke {id}`."),
        None => format!("{condition} replace the API key: delete api.key in the data folder and restart the node."),
    };
    let user = caller.user().to_owned();
    NewAlert { kind, subject: user.clone(), summary, next_step, user: Some(user), token, address: Some(address) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    /// The number of the first of 100 events that raises an alert, and the alert's kind.
    fn first_alert(mut event: impl FnMut(&mut Probes, u64) -> Option<NewAlert>) -> Option<(u64, &'static str)> {
        let mut probes = Probes::new(&AlertsSection::default());
        (1..=100).find_map(|number| Some((number, event(&mut probes, number)?.kind)))
    }

    #[test]
    fn different_tokens_are_guesses_and_a_stale_one_is_a_burst_of_denials() {
        let now = Instant::now();
        assert_eq!(first_alert(|probes, n| probes.refused(HERE, Some(n), now)), Some((10, "token_guessing")));
        assert_eq!(first_alert(|probes, _| probes.refused(HERE, Some(7), now)), Some((31, "denial_burst")));
    }

    #[test]
    fn polling_one_missing_id_is_not_enumeration() {
        let (caller, now) = (Caller::operator(), Instant::now());
        let get = |probes: &mut Probes, id| probes.missing(&caller, HERE, "/{id}", &format!("/{id}"), now);
        assert_eq!(first_alert(get), Some((30, "id_enumeration")));
        assert_eq!(first_alert(|probes, _| get(probes, 7)), None);
    }

    #[test]
    fn occasional_denials_are_not_a_burst() {
        let (caller, now) = (Caller::operator(), Instant::now());
        let every = |s| first_alert(|probes, n| probes.denied(&caller, HERE, "/", now + Duration::from_secs(n * s)));
        assert_eq!((every(1), every(20)), (Some((30, "denial_burst")), None));
    }
}
