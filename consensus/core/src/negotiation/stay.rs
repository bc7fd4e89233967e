//! Records of where a task ran or was stored, with the region's location and carbon intensity at the time. They stay
//! accurate after members move, leave or change their figures.

use super::message::Accepted;
use super::region::Region;
use consensus_base::time::Timestamp;
use cpi::ids::{Fence, MemberId, TaskId};
use cpi::resource::{Quantity, RegionPlace};
use serde::{Deserialize, Serialize};

/// Assumed power per allocated chip, in watts. No platform measures individual runs.
pub const CHIP_W: u32 = 500;
/// Assumed power per allocated core, in watts.
pub const CORE_W: u32 = 5;
/// Default grams of CO2 per kWh for a site that reports none.
pub const CARBON_G_PER_KWH: u32 = 500;

/// A region that ran or stored a task. The holder writes it together with the corresponding decision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stay {
    /// The task.
    pub task: TaskId,
    /// The region's member id.
    pub member: MemberId,
    /// Its location according to the registry; `None` if the member was unknown.
    pub place: Option<RegionPlace>,
    /// When it was written; for display only.
    pub at: Timestamp,
    /// The run, or `None` for a custodian that was replaced at that time. Current custodians are in the custody record.
    pub run: Option<Site>,
}

/// The capacity and carbon intensity of a run's placement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Site {
    /// The attempt.
    pub fence: Fence,
    /// The capacity leased.
    pub quantity: Quantity,
    /// Grams of CO2 per kWh from the region's signed digest, if reported.
    pub carbon_g_per_kwh: Option<u32>,
}

impl Stay {
    /// The stay of a run whose region accepted.
    pub(super) fn of_run(accepted: &Accepted, member: MemberId, region: Option<&Region>, at: Timestamp) -> Self {
        let digest = region.and_then(|region| region.digest.as_ref());
        let pools = digest.map_or(&[][..], |digest| &digest.pools[..]);
        let pool = pools.iter().find(|pool| pool.name == accepted.target.pool);
        let carbon_g_per_kwh = pool.and_then(|pool| pool.carbon_g_per_kwh);
        Self {
            task: accepted.task,
            member,
            place: region.map(|region| region.place.clone()),
            at,
            run: Some(Site { fence: accepted.fence, quantity: accepted.quantity, carbon_g_per_kwh }),
        }
    }

    /// The stay of a custodian that is being replaced.
    pub(super) fn of_custodian(task: TaskId, member: MemberId, region: Option<&Region>, at: Timestamp) -> Self {
        Self { task, member, place: region.map(|region| region.place.clone()), at, run: None }
    }
}

impl Site {
    /// Estimated energy used in `wall_ms`, in milliwatt-hours.
    pub fn energy_mwh(&self, wall_ms: u64) -> u64 {
        u64::try_from(self.milliwatt_ms(wall_ms) / 3_600_000).unwrap_or(u64::MAX)
    }

    /// Estimated emissions in `wall_ms`, in milligrams of CO2e.
    pub fn co2e_mg(&self, wall_ms: u64) -> u64 {
        let grams = u128::from(self.carbon_g_per_kwh.unwrap_or(CARBON_G_PER_KWH));
        u64::try_from(self.milliwatt_ms(wall_ms).saturating_mul(grams) / 3_600_000_000).unwrap_or(u64::MAX)
    }

    /// Saturates, because the duration is reported by the provider.
    fn milliwatt_ms(&self, wall_ms: u64) -> u128 {
        let milliwatts = u128::from(self.quantity.chip_milli) * u128::from(CHIP_W)
            + u128::from(self.quantity.cpu_milli) * u128::from(CORE_W);
        milliwatts.saturating_mul(u128::from(wall_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::ids::Epoch;

    #[test]
    fn emissions_depend_on_capacity_duration_and_site() {
        let hour = 3_600_000;
        let site = |chip_milli, cpu_milli, carbon_g_per_kwh| Site {
            fence: Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt: 1 },
            quantity: Quantity { chip_milli, cpu_milli, ..Quantity::default() },
            carbon_g_per_kwh,
        };
        // 2 chips and 100 cores for an hour are 1.5 kWh
        let large = site(2_000, 100_000, Some(30));
        assert_eq!((large.energy_mwh(hour), large.co2e_mg(hour)), (1_500_000, 45_000));
        assert_eq!(
            site(2_000, 100_000, None).co2e_mg(hour),
            750_000,
            "a site without a carbon figure does not count as clean"
        );
        assert_eq!(site(0, 1_000, Some(550)).co2e_mg(60_000), 45, "a minute of a core is not rounded away");
        assert_eq!(large.co2e_mg(0), 0);
        assert_eq!(site(u64::MAX, u64::MAX, Some(u32::MAX)).co2e_mg(u64::MAX), u64::MAX);
    }
}
