//! Estimates a task's carbon footprint from its run's resources, duration and site. The response states the method.

use super::TaskService;
use crate::negotiation::TaskEntry;
use consensus_core::negotiation::{Attempt, CARBON_G_PER_KWH, CHIP_W, CORE_W, Site};
use cpi::resource::Quantity;
use node_api::tasks::CarbonView;

impl TaskService {
    /// Returns the footprint of the run whose result counts. Returns `None` if the task has not ended or never ran, or
    /// if another region bound the run and therefore has the site's figures.
    pub(crate) fn carbon(&self, task: &TaskEntry) -> Option<CarbonView> {
        let end = task.custody.end.as_ref().filter(|_| task.summary.state.is_ended())?;
        let (fence, outcome) = (end.fence?, end.outcome.as_ref()?);
        let id = task.record.task;
        match self.read_model().records().stay(&Attempt { task: id, fence }) {
            Ok(stay) => {
                let site = stay?.run?;
                let power = (site.quantity.chip_milli > 0).then(|| self.chip_power(id)).flatten();
                let power = power.filter(|it| it.fence == fence && it.mean.measured_ms() >= outcome.wall_ms / 2);
                Some(match power.and_then(|power| power.mean.value()) {
                    Some(chips_mw) => measured_view(&site, outcome.wall_ms, chips_mw),
                    None => carbon_view(&site, outcome.wall_ms),
                })
            }
            Err(error) => {
                tracing::warn!(task_id = %id, %error, "failed to read the site record of a run");
                None
            }
        }
    }
}

fn carbon_view(site: &Site, wall_ms: u64) -> CarbonView {
    CarbonView {
        co2e_mg: site.co2e_mg(wall_ms),
        energy_mwh: site.energy_mwh(wall_ms),
        site_g_per_kwh: site.carbon_g_per_kwh.unwrap_or(CARBON_G_PER_KWH),
        site_states_it: site.carbon_g_per_kwh.is_some(),
        method: method(&format!("{CHIP_W} W for each accelerator")),
    }
}

/// The footprint with the chips' measured mean power instead of the assumed one.
fn measured_view(site: &Site, wall_ms: u64, chips_mw: u64) -> CarbonView {
    let cores = Site { quantity: Quantity { chip_milli: 0, ..site.quantity }, ..*site };
    let estimated = carbon_view(&cores, wall_ms);
    let chips_mwh = u64::try_from(u128::from(chips_mw) * u128::from(wall_ms) / 3_600_000).unwrap_or(u64::MAX);
    let energy_mwh = estimated.energy_mwh.saturating_add(chips_mwh);
    let measured = format!("the chips' measured mean of {} W", chips_mw / 1000);
    CarbonView {
        co2e_mg: energy_mwh.saturating_mul(estimated.site_g_per_kwh.into()) / 1000,
        energy_mwh,
        method: method(&measured),
        ..estimated
    }
}

fn method(chips: &str) -> String {
    format!(
        "measured time of the run x ({chips} and {CORE_W} W for each core that it held) x grams of CO2 per kWh at the site \
         when it was bound ({CARBON_G_PER_KWH} where the site states none); without earlier attempts, transfers and cooling"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::ids::{Epoch, Fence, MemberId};

    #[test]
    fn a_footprint_reports_whether_the_site_stated_its_carbon_intensity() {
        let fence = Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt: 1 };
        let quantity = Quantity { chip_milli: 1_000, ..Quantity::default() };
        let shown = |carbon_g_per_kwh| {
            let view = carbon_view(&Site { fence, quantity, carbon_g_per_kwh }, 3_600_000);
            (view.co2e_mg, view.energy_mwh, view.site_g_per_kwh, view.site_states_it)
        };
        assert_eq!(shown(Some(30)), (15_000, 500_000, 30, true));
        assert_eq!(shown(None), (250_000, 500_000, 500, false));
        let measured = measured_view(&Site { fence, quantity, carbon_g_per_kwh: Some(30) }, 7_200_000, 100_000);
        assert_eq!((measured.co2e_mg, measured.energy_mwh), (6_000, 200_000));
    }
}
