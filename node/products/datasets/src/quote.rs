//! The quote for the automatic copies of a version, and its confirmation.
//!
//! It names the highest price among the destinations, so that another can stand in for one that is full or lost. The
//! accepted costs are stored with the version, and the repair loop orders no copy that exceeds them.

use crate::Datasets;
use crate::catalogue::{Entry, reference};
use crate::destinations::{is_within, one_copy, unpriced};
use crate::rows::{DEFAULT_COPIES, Version, version_key};
use crate::spending::spend_of;
use adapter_contract::sync::lock;
use cpi::ids::MemberId;
use cpi::reason::Reason;
use cpi::task::job::DatasetRef;
use node_api::access::Owner;
use node_api::datasets::{CopyQuote, OneCopyCause, OneCopyView};
use node_api::problem::{ApiError, Code};
use node_api::spending::{Commitment, CostEstimate, costs_in_words};
use node_api::time::now;
use node_tasks::spending::Spend;
use std::collections::BTreeMap;

/// The highest of the costs in each currency.
fn highest(offers: &[(MemberId, Vec<CostEstimate>)]) -> Vec<CostEstimate> {
    let mut highest = BTreeMap::<&str, CostEstimate>::new();
    for cost in offers.iter().flat_map(|(_, costs)| costs) {
        let most = highest.entry(&cost.currency).or_insert_with(|| cost.clone());
        most.total_micro = most.total_micro.max(cost.total_micro);
        most.day_micro = most.day_micro.max(cost.day_micro);
    }
    highest.into_values().collect()
}

/// The part of `costs` that a user who was shown `up_to` has accepted.
fn capped(costs: &[CostEstimate], up_to: &[CostEstimate]) -> Vec<CostEstimate> {
    let cap = |cost: &CostEstimate| {
        let most = up_to.iter().find(|most| most.currency == cost.currency)?;
        Some(CostEstimate {
            currency: cost.currency.clone(),
            total_micro: cost.total_micro.min(most.total_micro),
            day_micro: cost.day_micro.min(most.day_micro),
        })
    };
    costs.iter().filter_map(cap).collect()
}

/// The limit for the copies of a new version. `up_to` is what its uploader was shown, if the request states that.
pub(crate) fn accepted(quote: &CopyQuote, up_to: Option<Vec<CostEstimate>>) -> Option<Vec<CostEstimate>> {
    if quote.one_copy.as_ref().is_some_and(|it| it.cause == OneCopyCause::Unconfirmed) {
        return Some(Vec::new());
    }

    // A region that is away during the upload must not leave the version with one copy for good.
    if !quote.priced {
        return up_to;
    }
    Some(up_to.map_or_else(|| quote.costs.clone(), |up_to| capped(&quote.costs, &up_to)))
}

/// What `user` commits the project to with the copies of `quote`.
fn spend_for((key, _): &Entry, quote: &CopyQuote, user: &str) -> Spend {
    let mut spend = spend_of(&key.0, &format!("copies of {}", reference(key)));
    spend.user = Some(user.to_owned());
    spend.is_priced = quote.priced;

    let further = u64::from(quote.copies.saturating_sub(1));
    for cost in &quote.costs {
        spend.rent(&cost.currency, (cost.day_micro / 24).saturating_mul(further));
        spend.commit(Commitment::once(&cost.currency, cost.total_micro, now()));
    }
    spend
}

impl Datasets {
    /// What it costs `user` to have a version stored in `copies` regions. The version need not be in the catalogue.
    async fn quote(&self, entry: &Entry, copies: u8, user: &str) -> CopyQuote {
        let (key, version) = entry;
        let mut quote = CopyQuote { copies, priced: true, ..CopyQuote::default() };
        if copies < 2 || version.content.is_none() {
            return quote;
        }

        let destinations = self.destinations(key, version);
        if destinations.is_empty() {
            quote.one_copy = (version.stored_in.len() < 2).then(|| self.no_destination(version));
            return quote;
        }

        let offers = self.offers(entry, &destinations).await;
        let offers: Vec<_> = offers.into_iter().filter_map(|offer| Some((offer.member, offer.costs?))).collect();
        quote.priced = !offers.is_empty();
        quote.expected = offers.first().map(|(_, costs)| costs.clone()).unwrap_or_default();

        // One expensive region must not prevent a copy in a cheap one.
        for count in [offers.len(), offers.len().min(usize::from(copies - 1))] {
            quote.regions = offers[..count].iter().map(|(member, _)| self.region(*member)).collect();
            quote.costs = highest(&offers[..count]);
            quote.one_copy = self.obstacle_to(entry, &quote, user).await;
            if quote.one_copy.is_none() {
                break;
            }
        }
        quote
    }

    async fn obstacle_to(&self, entry: &Entry, quote: &CopyQuote, user: &str) -> Option<OneCopyView> {
        let estimate = self.parts.negotiation.estimate(&spend_for(entry, quote, user)).await;
        if estimate.needs_approval {
            let detail = "its price needs a second person's approval, which `causeway data protect` asks for";
            return Some(one_copy(OneCopyCause::Unconfirmed, detail));
        }
        if !quote.priced {
            return Some(unpriced());
        }
        estimate.refusal.map(|refusal| one_copy(OneCopyCause::Budget, refusal))
    }

    /// The quote for a version that is about to be added in this region.
    pub(crate) async fn quote_next(&self, owner: &Owner<'_>, dataset: &DatasetRef, mut version: Version) -> CopyQuote {
        version.note_stored(self.me);
        let copies = version.wanted_copies(self.me);
        self.quote(&(version_key(owner.project, &dataset.name, 0), version), copies, owner.user).await
    }

    /// The quote for a version of the catalogue, with at least the default number of copies.
    pub(crate) async fn quote_stored(&self, entry: &Entry, user: &str) -> CopyQuote {
        self.quote(entry, entry.1.wanted_copies(self.me).max(DEFAULT_COPIES), user).await
    }

    /// Lets the repair loop make the copies of a version at today's prices, if those are within `up_to`.
    pub(crate) async fn confirm_copies(
        &self,
        entry: &Entry,
        up_to: &[CostEstimate],
        user: &str,
    ) -> Result<(), ApiError> {
        let (key, version) = entry;
        let conflict = |why: &str| ApiError::new(Code::Conflict, format!("{} gets no copy: {why}", reference(key)));
        if version.content.is_none() {
            return Err(conflict("it is a folder of the site, and never leaves it"));
        }

        let mut quote = self.quote_stored(entry, user).await;
        if quote.regions.is_empty() {
            return match quote.one_copy {
                Some(obstacle) if quote.priced => Err(conflict(&obstacle.detail)),
                Some(_) => Err(conflict(&unpriced().detail)),
                None => Ok(()),
            };
        }

        quote.costs = capped(&quote.costs, up_to);
        if !is_within(&quote.expected, &quote.costs) {
            return Err(conflict(&format!(
                "it costs {}, which `up_to` does not cover",
                costs_in_words(&quote.expected)
            )));
        }

        // This checks the hard limits and the approval. The order makes its own reservation.
        drop(self.parts.negotiation.reserve(&spend_for(entry, &quote, user)).await?);
        Ok(self.set_copies(entry, quote.copies, Some(quote.costs)).await?)
    }

    /// Replaces the number of copies of a version, and the limit on their costs.
    pub(crate) async fn set_copies(
        &self,
        (key, version): &Entry,
        copies: u8,
        up_to: Option<Vec<CostEstimate>>,
    ) -> Result<(), Reason> {
        let updated = self.update(key, |version, _| {
            version.copies = copies;
            version.next_copies = None;
            version.up_to = up_to;
        });
        updated.await?;

        lock(&self.obstacles).remove(&version.id);
        self.check_copies_of(version);
        Ok(())
    }
}
