//! `charges_follow_rule` holds when a provider gives runs up, and fails on each planted error.

use consensus_core::negotiation::NegotiationConfig;
use netsim::catalogue;
use netsim::charges::BillingBug;
use netsim::story::{live_under, live_with_billing_bug};

#[test]
fn each_planted_error_is_detected() {
    for (bug, name) in [
        (BillingBug::ForgetCheckpoints, "providers_cut_off_then_lose_power"),
        (BillingBug::CountUndelivered, "providers_cut_off_then_lose_power"),
        (BillingBug::HideFreezes, "frozen_runs_resume"),
        (BillingBug::NoNightRate, "calm"),
    ] {
        let scenario = catalogue::find(name).unwrap();
        let is_detected = |seed| {
            let violations = live_with_billing_bug(&NegotiationConfig::default(), &scenario, seed, bug).violations;
            violations.iter().any(|violation| violation.starts_with("charges_follow_rule"))
        };
        // Most seeds must show it, or a short sweep could miss a real error of this kind.
        let detected = (1..=6).filter(|seed| is_detected(*seed)).take(4).count();
        assert_eq!(detected, 4, "{bug:?}");
    }
}

#[test]
fn runs_that_are_given_up_during_an_outage_of_either_side_are_charged_by_the_rule() {
    let mut config = NegotiationConfig::default();
    config.provider.frozen_ms_max = 10_000;
    for name in ["node_dies_for_longer_than_leases", "origin_cut_off_longer_than_leases"] {
        for seed in 1..=3 {
            let violations = live_under(&config, &catalogue::find(name).unwrap(), seed, None, false).violations;
            assert_eq!(violations, Vec::<String>::new(), "{name}, seed {seed}");
        }
    }
}
