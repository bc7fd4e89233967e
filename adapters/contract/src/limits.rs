//! Limits of a platform that are known in advance, so that a region can decline a task instead of accepting one that
//! would never start.

use crate::chips::is_shareable;
use cpi::resource::{PoolSpec, ServerClass};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The most amounts that are listed for one size of device.
const MULTIPLES_MAX: u64 = 1024;

/// What one pool cannot run. Start from `default()`, which has no limits, because fields may be added.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PoolLimits {
    /// The longest `max_runtime`, in ms.
    pub runtime_ms_max: Option<u64>,
    /// The most servers for one run.
    pub ranks_max: Option<u32>,
    /// Whether a task must have a command, because the backend cannot start an image's entry point.
    pub needs_command: bool,
    /// By server class, the amounts of chips that a run can have on one server, in thousandths. A class that is not
    /// listed can allocate any amount.
    pub chip_amounts: BTreeMap<String, BTreeSet<u64>>,
    /// Why the pool's machines admit other tenants' machines, if they do. Only for backends that provision. The pool
    /// then rents no machine to another region, and runs only those guests that accept this.
    pub unisolated: Option<String>,
    /// The server classes whose chips are only declared: their runs get no device. Only built-in backends report them.
    #[serde(skip)]
    pub declared_chips: BTreeSet<String>,
}

impl PoolLimits {
    /// The limits of `pools` on a platform that cannot keep their machines apart.
    pub fn of_unisolated(pools: &[PoolSpec], why: &str) -> BTreeMap<String, Self> {
        let limits = Self { unisolated: Some(why.to_owned()), ..Self::default() };
        pools.iter().map(|pool| (pool.name.clone(), limits.clone())).collect()
    }

    /// Adds to the amounts of `class` those of 1 to `count` devices, each of `each_milli` thousandths of a chip.
    pub fn allow_chips(&mut self, class: &str, each_milli: u64, count: u64) {
        let amounts = (1..=count.min(MULTIPLES_MAX)).map(|count| count.saturating_mul(each_milli));
        self.chip_amounts.entry(class.to_owned()).or_default().extend(amounts);
    }

    /// Allows only whole chips of `class` if their driver does not let runs share one.
    pub fn refuse_unshareable(&mut self, class: &ServerClass) {
        if class.chip.as_ref().is_some_and(|chip| !is_shareable(&chip.model)) {
            self.allow_chips(&class.name, 1000, class.per_server.chip_milli / 1000);
        }
    }
}
