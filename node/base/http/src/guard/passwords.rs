//! Throttles and detects password guessing. Names of users who do not exist are counted like all others.
//!
//! No limit applies to a user as a whole, because an attacker could use it to lock the user out. Instead, while a user
//! is under attack, each unfamiliar address gets one attempt.

use super::counters::Counters;
use crate::address::{host, site};
use ipnet::IpNet;
use node_api::alerts::NewAlert;
use node_config::{AlertsSection, RateLimitsSection};
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// How many times more names raise an alert if they come from all addresses together.
const DISTRIBUTED_FACTOR: u32 = 10;

/// One check of a password.
#[derive(Clone, Copy)]
pub(super) struct Attempt<'a> {
    pub name: &'a str,
    pub exists: bool,
    pub address: IpAddr,
    /// Whether the user has given the right password from this address before.
    pub is_familiar: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Check,
    /// Check the password, but respond to a wrong one as to `Refuse`, which hides that the address is familiar.
    CheckSilently(Duration),
    Refuse(Duration),
}

#[derive(Clone, Copy, Hash)]
enum Key<'a> {
    Pair(&'a str, IpNet),
    Site(&'a str, IpNet),
    Address(IpNet),
    User(&'a str),
    Everyone,
}

impl Attempt<'_> {
    fn keys(&self) -> [Key<'_>; 4] {
        let Self { name, address, .. } = *self;
        [Key::Pair(name, host(address)), Key::Site(name, site(address)), Key::Address(host(address)), Key::User(name)]
    }
}

pub(super) struct Passwords {
    limits: RateLimitsSection,
    sprayed_users: u32,
    failures: Counters,
    /// Kept apart, so that refused attempts cannot evict failures.
    names: Counters,
}

impl Passwords {
    pub fn new(limits: &RateLimitsSection, alerts: &AlertsSection) -> Self {
        let (failures, names) = (Counters::new(limits.password_window_s), Counters::new(alerts.window_s));
        Self { limits: limits.clone(), sprayed_users: alerts.sprayed_users, failures, names }
    }

    /// Unless it is refused, the attempt counts as a failure until it is refunded. Thus concurrent and abandoned
    /// requests gain nothing.
    pub fn begin(&mut self, attempt: Attempt<'_>, now: Instant) -> Verdict {
        let [pair, site, address, user] = attempt.keys();
        let mut wait = |key, limit| self.failures.wait(key, limit, now);
        let under_attack =
            wait(user, self.limits.password_failures_per_user).and_then(|all| Some(all.min(wait(site, 1)?)));
        let unfamiliar = wait(address, self.limits.password_failures_per_address).or(under_attack);
        let verdict = match (unfamiliar, wait(pair, self.limits.password_failures)) {
            (None, None) => Verdict::Check,
            (Some(wait), None) if attempt.is_familiar => Verdict::CheckSilently(wait),
            (Some(wait), _) | (None, Some(wait)) => return Verdict::Refuse(wait),
        };
        for key in attempt.keys() {
            self.failures.add(key, now);
        }
        verdict
    }

    /// Takes back an attempt whose password was right or could not be checked.
    pub fn refund(&mut self, attempt: Attempt<'_>) {
        attempt.keys().into_iter().for_each(|key| self.failures.subtract(key));
    }

    /// Returns the alerts for an attempt that was refused or had a wrong password.
    pub fn failed(&mut self, attempt: Attempt<'_>, verdict: Verdict, now: Instant) -> Vec<NewAlert> {
        let ([pair, _, address, user], host) = (attempt.keys(), host(attempt.address));
        let base = || NewAlert { address: Some(attempt.address), ..NewAlert::default() };
        let mut alerts = Vec::new();
        let mut reached = |key, limit| self.failures.wait(key, limit, now).is_some();
        if reached(pair, self.limits.password_failures) || reached(user, self.limits.password_failures_per_user) {
            // A name that does not exist may be a password in the wrong field.
            let user = attempt.exists.then(|| attempt.name.to_owned());
            let (subject, target, next_step) = match &user {
                Some(name) => (
                    name.clone(),
                    format!("user {name}"),
                    format!(
                        "Attempts are throttled. If they are not {name}'s own, block the address, and check the user's sessions with `causeway token list --user {name}`."
                    ),
                ),
                None => (
                    host.to_string(),
                    "a user who does not exist".to_owned(),
                    "Attempts are throttled. Block the address if they continue.".to_owned(),
                ),
            };
            let summary = format!("repeated wrong passwords for {target}");
            alerts.push(NewAlert { kind: "password_guessing", subject, summary, next_step, user, ..base() });
        }
        let mut sprayed = |key, limit| self.names.add_distinct(key, attempt.name, now).filter(|names| *names >= limit);
        let from_here = sprayed(address, self.sprayed_users).map(|names| (names, host.to_string()));
        let from_all = match verdict {
            Verdict::Refuse(_) => None,
            _ => sprayed(Key::Everyone, self.sprayed_users * DISTRIBUTED_FACTOR),
        };
        if let Some((names, subject)) = from_here.or(from_all.map(|names| (names, "many addresses".to_owned()))) {
            let summary = format!("failed logins for {names} user names from {subject}");
            let next_step = "Block the source, and look for unexpected sessions with `causeway token list`.".to_owned();
            alerts.push(NewAlert { kind: "password_spraying", subject, summary, next_step, ..base() });
        }
        alerts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: Duration = Duration::from_secs(300);

    fn passwords() -> (Passwords, Instant) {
        (Passwords::new(&RateLimitsSection::default(), &AlertsSection::default()), Instant::now())
    }

    fn attempt<'a>(name: &'a str, address: &str) -> Attempt<'a> {
        Attempt { name, exists: name == "ann", address: address.parse().unwrap(), is_familiar: false }
    }

    fn guess(passwords: &mut Passwords, attempt: Attempt<'_>, now: Instant) -> (Verdict, Vec<NewAlert>) {
        let verdict = passwords.begin(attempt, now);
        (verdict, passwords.failed(attempt, verdict, now))
    }

    #[test]
    fn guessing_is_throttled_alike_whether_or_not_the_user_exists() {
        for name in ["ann", "hunter2"] {
            let (mut passwords, now) = passwords();
            let attacker = attempt(name, "192.0.2.1");
            for number in 1..=100 {
                let (verdict, alerts) = guess(&mut passwords, attacker, now);
                assert_eq!(verdict, if number <= 5 { Verdict::Check } else { Verdict::Refuse(WINDOW) });
                assert_eq!(alerts.len(), usize::from(number >= 5));
                assert_eq!(format!("{alerts:?}").contains(name), number >= 5 && attacker.exists);
            }
            assert_eq!(passwords.begin(attempt(name, "192.0.2.2"), now), Verdict::Check);
            assert_eq!(passwords.begin(attacker, now + WINDOW), Verdict::Check);
        }
    }

    #[test]
    fn right_passwords_are_free_and_unfinished_attempts_are_not() {
        let ((mut passwords, now), ann) = (passwords(), attempt("ann", "192.0.2.1"));
        for _ in 0..100 {
            assert_eq!(passwords.begin(ann, now), Verdict::Check);
            passwords.refund(ann);
        }
        assert_eq!((0..100).filter(|_| passwords.begin(ann, now) == Verdict::Check).count(), 5);
    }

    #[test]
    fn a_distributed_attack_gets_one_guess_an_address_and_does_not_lock_the_user_out() {
        let (mut passwords, now) = passwords();
        let from_one_site = (0..1_000).map(|subnet| attempt("ann", &format!("2001:db8:0:{subnet:x}::1")));
        let results: Vec<_> = from_one_site.map(|attempt| guess(&mut passwords, attempt, now)).collect();
        assert_eq!(results.iter().filter(|(verdict, _)| *verdict == Verdict::Check).count(), 20);
        assert_eq!(results[19].1[0].kind, "password_guessing");

        let elsewhere = attempt("ann", "192.0.2.1");
        assert_eq!([(); 2].map(|()| passwords.begin(elsewhere, now)), [Verdict::Check, Verdict::Refuse(WINDOW)]);
        let at_home = Attempt { is_familiar: true, ..elsewhere };
        assert_eq!(passwords.begin(at_home, now), Verdict::CheckSilently(WINDOW));
    }

    #[test]
    fn spraying_is_detected_and_throttled_except_for_the_addresses_own_users() {
        let (mut passwords, now) = passwords();
        for number in 1..=200 {
            let (verdict, alerts) = guess(&mut passwords, attempt(&format!("u{number}"), "192.0.2.1"), now);
            assert_eq!(verdict == Verdict::Check, number <= 30);
            assert_eq!(alerts.first().map(|alert| alert.kind), (number >= 10).then_some("password_spraying"));
        }
        let colleague = Attempt { is_familiar: true, ..attempt("ann", "192.0.2.1") };
        assert_eq!(passwords.begin(colleague, now), Verdict::CheckSilently(WINDOW));

        for number in 1..=100 {
            let (name, address) = (format!("u{number}"), format!("198.51.100.{number}"));
            let (_, alerts) = guess(&mut passwords, attempt(&name, &address), now + WINDOW);
            assert_eq!(alerts.first().map(|alert| &*alert.subject), (number == 100).then_some("many addresses"));
        }
    }
}
