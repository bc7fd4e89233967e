//! Prices by server class, a pool's other terms of sale, and warnings about them.

use crate::pools::{ClassView, PoolView};
use crate::spot::SpotView;
use consensus_core::negotiation::{ClassPrice, default_size};
use cpi::resource::{PriceList, Quantity};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// The hourly prices of a server class, in millionths of the currency.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ClassPriceView {
    /// Per core.
    pub cpu_core_hour_micro: u64,
    /// Per GiB of memory.
    pub memory_gib_hour_micro: u64,
    /// Per chip.
    pub chip_hour_micro: u64,
    /// Per whole server. A run pays for the largest share that it takes of the server's chips, cores or memory.
    pub server_hour_micro: u64,
    /// Per TiB of storage.
    pub storage_tib_hour_micro: u64,
}

impl From<ClassPrice> for ClassPriceView {
    fn from(price: ClassPrice) -> Self {
        let ClassPrice {
            cpu_core_hour_micro,
            memory_gib_hour_micro,
            chip_hour_micro,
            server_hour_micro,
            storage_tib_hour_micro,
            ..
        } = price;
        Self { cpu_core_hour_micro, memory_gib_hour_micro, chip_hour_micro, server_hour_micro, storage_tib_hour_micro }
    }
}

impl From<ClassPriceView> for ClassPrice {
    fn from(view: ClassPriceView) -> Self {
        let ClassPriceView { cpu_core_hour_micro, memory_gib_hour_micro, chip_hour_micro, .. } = view;
        let units = PriceList { currency: String::new(), cpu_core_hour_micro, memory_gib_hour_micro, chip_hour_micro };

        let mut price = Self::from(&units);
        price.server_hour_micro = view.server_hour_micro;
        price.storage_tib_hour_micro = view.storage_tib_hour_micro;
        price
    }
}

/// A pool with its terms of sale. If its classes' prices differ, the pool's own are the highest of each unit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PricedPool {
    /// The pool.
    #[serde(flatten)]
    pub pool: PoolView,
    /// The prices of the server classes for which they differ from the pool's.
    #[serde(default)]
    pub class_prices: BTreeMap<String, ClassPriceView>,
    /// For each server class: an hour of one chip, or of one core if it has no chips. A server's price is divided among them.
    #[serde(default)]
    pub unit_hour_micro: BTreeMap<String, u64>,
    /// For each server class with chips: an hour of one chip with the cores, memory and storage that a task gets by default.
    /// Those are the smallest share of any listed server with that model.
    #[serde(default)]
    pub default_hour_micro: BTreeMap<String, u64>,
    /// The price of one GiB of results that leave its region, in millionths of the currency.
    #[serde(default)]
    pub egress_gib_micro: u64,
    /// Whether it declines guests, because it has neither a valid tariff nor a price of its own. `cordoned` is then true.
    #[serde(default)]
    pub unpriced: bool,
    /// Whether its servers with chips take only tasks with chips.
    #[serde(default)]
    pub require_chips: bool,
    /// The image of tasks that name none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_image: Option<String>,
    /// The terms on which it sells spot capacity, if it does.
    #[serde(default)]
    pub spot: Option<SpotView>,
    /// If it is elastic and can start more machines now, how long they usually take to accept work, in seconds.
    #[serde(default)]
    pub lead_time_s: Option<u64>,
    /// Whether a tariff overrides its defined prices now. Known only for this region's pools.
    #[serde(default)]
    pub has_tariff: bool,
    /// What its operator should know about its prices. Known only for this region's pools.
    #[serde(default)]
    pub price_warnings: Vec<PriceWarning>,
}

impl From<PoolView> for PricedPool {
    fn from(pool: PoolView) -> Self {
        let (class_prices, price_warnings) = Default::default();
        Self {
            pool,
            class_prices,
            unit_hour_micro: BTreeMap::new(),
            default_hour_micro: BTreeMap::new(),
            egress_gib_micro: 0,
            unpriced: false,
            require_chips: false,
            default_image: None,
            spot: None,
            lead_time_s: None,
            has_tariff: false,
            price_warnings,
        }
    }
}

impl PricedPool {
    /// Whether the reader's region is offered it. A pool without a price is open only to its own region.
    pub fn is_on_offer(&self) -> bool {
        !(self.unpriced && self.pool.cordoned)
    }

    /// The prices of one of its server classes.
    pub fn price_of(&self, class: &str) -> ClassPriceView {
        let PoolView { cpu_core_hour_micro, memory_gib_hour_micro, chip_hour_micro, .. } = self.pool;
        let of_pool =
            ClassPriceView { cpu_core_hour_micro, memory_gib_hour_micro, chip_hour_micro, ..Default::default() };
        self.class_prices.get(class).copied().unwrap_or(of_pool)
    }

    /// An hour of `size` on a server of one of its classes.
    pub fn hour_micro(&self, class: &ClassView, size: &Quantity) -> u64 {
        ClassPrice::from(self.price_of(&class.name)).hour_micro(&class.per_server.into(), size)
    }

    /// An hour of one chip of a class, or of one core if it has no chips.
    pub fn unit_micro(&self, class: &ClassView) -> u64 {
        let price = self.price_of(&class.name);
        let (own_micro, milli) = match class.per_server.chip_milli {
            0 => (price.cpu_core_hour_micro, class.per_server.cpu_milli),
            milli => (price.chip_hour_micro, milli),
        };
        own_micro.saturating_add(price.server_hour_micro.saturating_mul(1000).div_ceil(milli.max(1)))
    }

    /// Sets `unit_hour_micro` and `default_hour_micro` of all pools of a list.
    pub fn add_hourly_prices(pools: &mut [Self]) {
        let has_chips = |class: &&ClassView| class.per_server.chip_milli > 0;
        let mut servers = BTreeMap::<Option<String>, Vec<Quantity>>::new();
        for class in pools.iter().filter(|it| it.is_on_offer()).flat_map(|it| &it.pool.classes).filter(has_chips) {
            servers.entry(class.chip_model.clone()).or_default().push(class.per_server.into());
        }

        for priced in pools {
            let with_defaults = |class: &ClassView| {
                let others = servers.get(&class.chip_model).into_iter().flatten().copied();
                let size = default_size(others.chain([class.per_server.into()]), class.per_server.chip_milli.min(1000));
                (class.name.clone(), priced.hour_micro(class, &size))
            };
            let classes = &priced.pool.classes;
            let defaults = classes.iter().filter(has_chips).map(with_defaults).collect();
            let units = classes.iter().map(|class| (class.name.clone(), priced.unit_micro(class))).collect();

            priced.default_hour_micro = defaults;
            priced.unit_hour_micro = units;
        }
    }
}

/// What a warning is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PriceProblem {
    /// The pool has no price now, or none for some of its servers, and declines guests there.
    Unpriced,
    /// It will have none within 14 days.
    TariffEndsSoon,
    /// It will have none later.
    TariffEnds,
    /// Some of its chips cost nothing.
    FreeChips,
    /// A problem that a later release has added.
    #[serde(other)]
    Other,
}

/// A pool gives something away, or is about to lose its price.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PriceWarning {
    /// Its kind.
    pub problem: PriceProblem,
    /// What is wrong.
    pub summary: String,
    /// What to do about it.
    pub next_step: String,
}

impl PriceWarning {
    /// Describes a problem.
    pub fn new(problem: PriceProblem, summary: String, next_step: &str) -> Self {
        Self { problem, summary, next_step: next_step.to_owned() }
    }
}

/// A change to the software of a pool. A field that is absent keeps its value.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PoolSoftwareChange {
    /// The image of tasks that name none. Empty text removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_image: Option<String>,
    /// `x86_64` or `aarch64`; or `auto`, to derive it from the servers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub architecture: Option<String>,
    /// Whether its runs reach no package index, so that environments are built in other pools.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub no_builds: Option<bool>,
}

/// The settings of a pool that apply apart from its definition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PoolSettings {
    /// Whether its servers with chips take only tasks with chips.
    pub require_chips: bool,
}
