//! What a volume commits its project to.

use crate::Volumes;
use crate::protocol::Status;
use cpi::reason::{Reason, ReasonCode};
use node_api::access::Owner;
use node_api::spending::{CostEstimate, SpendKind};
use node_api::volumes::VolumeView;
use node_tasks::spending::{Payer, Spend};

/// A new volume at the price that its region has named.
pub(crate) fn of_new(owner: &Owner<'_>, name: &str, quoted: &Status) -> Spend {
    let mut spend = Spend::of(owner, SpendKind::Volume, name);
    spend.rent(&quoted.currency, quoted.price_hour_micro);
    spend
}

/// A growth by `more_bytes`. Only that is not committed yet, but the whole volume is approved.
pub(crate) fn of_growth(volume: &VolumeView, user: Option<&str>, more_bytes: u64) -> Spend {
    let added = u128::from(volume.price_hour_micro) * u128::from(more_bytes) / u128::from(volume.size_bytes.max(1));

    let mut spend = Spend::new(Payer::Project(volume.project.clone()), SpendKind::Volume, &volume.name);
    spend.user = user.map(str::to_owned);
    spend.rent(&volume.currency, u64::try_from(added).unwrap_or(u64::MAX));
    spend.add_cost(CostEstimate::hourly(&volume.currency, volume.price_hour_micro));
    spend
}

impl Volumes {
    /// Fails if the project's hard limits do not cover `spend`. Nothing is reserved.
    pub(crate) async fn check_funds(&self, spend: &Spend) -> Result<(), Reason> {
        let refusal = self.parts.negotiation.estimate(spend).await.refusal;
        refusal.map_or(Ok(()), |detail| Err(Reason::new(ReasonCode::BudgetExceeded, detail)))
    }
}
