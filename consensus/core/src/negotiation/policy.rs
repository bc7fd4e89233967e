//! The settings that an operator can change while the negotiator runs.

use super::config::{NegotiationConfig, Weights};
use super::credit::{CreditPolicy, CreditTerm};
use super::decision::Terms;
use super::ranking::score::{weighted, weights_for};
use cpi::ids::RegionName;
use cpi::task::Objective;

/// How a region ranks providers, and whom it serves within which limits. The fields replace those of the same name in
/// [`NegotiationConfig`] and its `provider`. Existing offers and leases are not affected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Policy {
    pub weights: Weights,
    pub credit: CreditPolicy,
    pub tie_permille: u32,
    pub own_permille: u32,
    pub serve_regions: Vec<RegionName>,
    pub refuse_regions: Vec<RegionName>,
    pub accept_countries: Vec<String>,
    pub runtime_ms_max: u64,
    pub input_bytes_max: u64,
    pub leases_max: usize,
    pub leases_per_origin_max: u32,
    pub holds_per_origin_max: u32,
}

impl Policy {
    pub(super) fn apply_to(&self, config: &mut NegotiationConfig) {
        (config.weights, config.tie_permille, config.own_permille) =
            (self.weights, self.tie_permille, self.own_permille);
        let provider = &mut config.provider;
        provider.serve_regions.clone_from(&self.serve_regions);
        provider.refuse_regions.clone_from(&self.refuse_regions);
        provider.accept_countries.clone_from(&self.accept_countries);
        provider.runtime_ms_max = self.runtime_ms_max;
        provider.input_bytes_max = self.input_bytes_max;
        provider.leases_max = self.leases_max;
        provider.leases_per_origin_max = self.leases_per_origin_max;
        provider.holds_per_origin_max = self.holds_per_origin_max;
    }

    /// The score that a candidate with these stored terms gets. `None` if its credit score is below the minimum.
    pub fn score(&self, objective: Objective, terms: &Terms) -> Option<u32> {
        if terms.credit.is_some_and(|credit| u32::from(credit.score) < self.credit.min) {
            return None;
        }
        let credit = terms.credit.map(|credit| CreditTerm { weight: self.credit.weight.min(1000) as u16, ..credit });
        Some(weighted(&weights_for(&self.weights, objective), &Terms { credit, ..*terms }))
    }
}
