//! What a task costs at the list prices of the server classes that suit it, whether or not they have room now.

use crate::negotiation::Negotiator;
use crate::negotiation::charging::ChargingTerms;
use crate::negotiation::cost::declared_result_bytes;
use crate::negotiation::need::{Need, Preferences};
use crate::negotiation::ranking::request::RankingRequest;
use cpi::task::TaskDocument;

/// The price of one run in one server class, in millionths.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListPrice {
    /// Empty if the pool has no price.
    pub currency: String,
    /// For all ranks.
    pub hour_micro: u64,
    /// For the declared outputs, at the price in the pool's latest offer.
    pub egress_micro: u64,
}

impl Negotiator {
    /// The price of `task` in each class where `project` could run it. `need` is a result of [`Self::with_shares`].
    #[doc(hidden)]
    pub fn list_prices(
        &self,
        project: &str,
        task: &TaskDocument,
        (need, wishes): (&Need, &Preferences),
    ) -> Vec<ListPrice> {
        let origin = &self.origin;
        let pin = crate::negotiation::volumes::pin_of(task).unwrap_or_default();
        let request = RankingRequest { scores: &pin, ..origin.sizing_request(need, wishes) };
        let project = origin.project_named(project);
        let features = task.features();

        let mut prices = Vec::new();
        for way in &need.variants {
            for (member, wanted) in
                origin.suitable_at(&request, (way, features), project, |(_, why)| why.code.is_retryable())
            {
                let Some(region) = origin.directory.get(member) else { continue };
                let guaranteed_micro = wanted.hour_micro(&way.in_all(&wanted.floor()));
                let egress =
                    ChargingTerms::default().with_egress(origin.egress_gib_micro(member, &wanted.pool.name), 0);

                prices.push(ListPrice {
                    currency: wanted.pool.price.currency.to_string(),
                    hour_micro: region.price_for(&wanted.pool.name, features, guaranteed_micro),
                    egress_micro: egress.egress_micro(declared_result_bytes(task)),
                });
            }
        }
        prices
    }
}
