//! Validates a region's policy: the regions it serves, its limits and its ranking weights.

use crate::config::Config;
use crate::validate::{Check, is_country};
use cpi::residency::{CLASSIFICATION_SHAPE, is_classification};

/// Whether traffic to `url` is safe from eavesdropping: `https`, or `http` to loopback.
pub fn is_guarded(url: &str) -> bool {
    reqwest::Url::parse(url).is_ok_and(|url| {
        let here = url.host_str().is_some_and(|host| matches!(host, "127.0.0.1" | "[::1]" | "localhost"));
        url.scheme() == "https" || (url.scheme() == "http" && here)
    })
}

impl Check {
    pub(super) fn policy(&mut self, config: &Config) {
        let negotiation = &config.negotiation;
        self.range("negotiation.runtime_ms_max", negotiation.runtime_ms_max, 1_000..=31_536_000_000);
        self.range("negotiation.input_bytes_max", negotiation.input_bytes_max, 0..=1 << 50);
        self.range("negotiation.leases_max", negotiation.leases_max, 1..=10_000_000);
        self.range("negotiation.frozen_ms_max", negotiation.frozen_ms_max, 0..=86_400_000);
        self.range("negotiation.roster_age_ms_max", negotiation.roster_age_ms_max, 60_000..=31_536_000_000);
        self.range("negotiation.tie_permille", negotiation.tie_permille, 0..=1_000);
        self.range("negotiation.credit_min", negotiation.credit_min, 0..=1_000);
        for country in negotiation.accept_countries.iter().filter(|country| !is_country(country)) {
            let message = format!("{country:?} is not a country code: expected two capital letters");
            self.refuse("negotiation.accept_countries", message, None);
        }
        for (name, regions) in &negotiation.classifications {
            if !is_classification(name) || !(1..=256).contains(&regions.len()) {
                let message = format!("{name:?}: expected a name of {CLASSIFICATION_SHAPE}, with 1 to 256 regions");
                self.refuse("negotiation.classifications", message, None);
            }
        }
        if negotiation.custodian_regions.len() > 256 {
            self.refuse("negotiation.custodian_regions", "expected at most 256 regions".to_owned(), None);
        }
        for region in &negotiation.refuse_regions {
            if *region == config.region.name {
                let message = format!("{region} is this region itself, whose tasks are always served");
                self.refuse("negotiation.refuse_regions", message, None);
            }
            if negotiation.serve_regions.contains(region) {
                let message = format!("{region} is also in `negotiation.serve_regions`: list it in only one of them");
                self.refuse("negotiation.refuse_regions", message, None);
            }
        }
        self.weights(config);
        let scorer = &negotiation.scorer;
        self.range("negotiation.scorer.budget_ms", scorer.budget_ms, 1..=1_000);
        if !scorer.url.is_empty() && !is_guarded(&scorer.url) {
            let message = format!("{:?}: expected https, or http to 127.0.0.1, [::1] or localhost", scorer.url);
            self.refuse("negotiation.scorer.url", message, None);
        }
    }

    fn weights(&mut self, config: &Config) {
        let weights = &config.negotiation.weights;
        let all = [
            ("price", weights.price),
            ("start", weights.start),
            ("data", weights.data),
            ("latency", weights.latency),
            ("carbon", weights.carbon),
            ("keep", weights.keep),
            ("fragmentation", weights.fragmentation),
            ("affinity", weights.affinity),
            ("waiting", weights.waiting),
            ("running", weights.running),
            ("failure", weights.failure),
        ];
        for (key, weight) in all {
            self.range(&format!("negotiation.weights.{key}"), weight, 0..=1_000);
        }
        self.range("negotiation.weights.external", weights.external, 0..=1_000);
        self.range("negotiation.weights.credit", weights.credit, 0..=1_000);
        // The external weight does not count, because the scorer may be unreachable.
        if all.iter().all(|(_, weight)| *weight == 0) {
            self.refuse("negotiation.weights", "are all 0: expected at least one above 0 to rank regions", None);
        }
    }
}
