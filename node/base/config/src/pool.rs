//! The `[[pools]]` entries.

use crate::Network;
use cpi::resource::{ComputeClass, Firmness, PoolSpec, ServerClass, StatedPrice};
use cpi::task::job::Architecture;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// One `[[pools]]` entry: the keys of [`PoolSpec`], which plugins and peers see, and those that only this node uses.
///
/// It repeats the former, because an error below `serde(flatten)` does not name its key.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Pool {
    /// Unique in the region.
    pub name: String,
    /// The adapter that drives it.
    pub backend: String,
    /// The compute class that the pool is sold as.
    pub class: ComputeClass,
    /// Filters and prefixes are matched against these.
    #[serde(default)]
    pub identifiers: Vec<String>,
    /// The pool's servers.
    pub classes: Vec<ServerClass>,
    /// How firmly the pool's offers are guaranteed.
    pub firmness: Firmness,
    /// Hourly prices. Where members charge, other regions can use only what has one, which may be 0.
    #[serde(default)]
    pub price: StatedPrice,
    /// Grams of CO2 per kWh at the site, if known.
    pub carbon_g_per_kwh: Option<u32>,
    /// If true, the pool accepts no new work.
    #[serde(default)]
    pub cordoned: bool,
    /// What runs can reach, if the operator chose it.
    #[schemars(with = "Option<String>")]
    pub network: Option<Network>,
    /// The model that each of the platform's accelerator names means.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub chip_names: BTreeMap<String, String>,
    /// Whether servers with chips take only tasks with chips.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub require_chips: bool,
    /// Whether a task with an image may have `user: root`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_root: bool,
    /// The image of tasks that name none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub default_image: String,
    /// `x86_64` or `aarch64`, if the processors' models do not show it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub architecture: Option<Architecture>,
    /// Whether its runs reach no package index, so that environments are built elsewhere.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub no_builds: bool,
}

/// What the operator has stated about the software of a pool's servers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SoftwareSettings {
    /// The image of tasks that name none.
    pub default_image: Option<String>,
    /// The architecture of all its servers.
    pub architecture: Option<Architecture>,
    /// Whether environments are built elsewhere.
    pub no_builds: bool,
}

impl SoftwareSettings {
    /// Whether the default image, if any, is written as a task's `image` must be.
    pub fn has_valid_image(&self) -> bool {
        let is_valid = |image: &str| image.len() <= 512 && image.bytes().all(|byte| byte.is_ascii_graphic());
        self.default_image.as_deref().is_none_or(is_valid)
    }
}

impl crate::Config {
    /// The settings of the pools that have any.
    pub fn pool_software(&self) -> BTreeMap<String, SoftwareSettings> {
        let all = self.pools.iter().map(|pool| (pool.name.clone(), pool.software()));
        all.filter(|(_, settings)| *settings != SoftwareSettings::default()).collect()
    }
}

impl Pool {
    /// A pool that has the defaults for all other keys.
    pub fn new(spec: PoolSpec) -> Self {
        let PoolSpec { name, backend, class, identifiers, classes, firmness, price, carbon_g_per_kwh, cordoned } = spec;
        Self {
            name,
            backend,
            class,
            identifiers,
            classes,
            firmness,
            price: price.into(),
            carbon_g_per_kwh,
            cordoned,
            network: None,
            chip_names: BTreeMap::new(),
            require_chips: false,
            allow_root: false,
            default_image: String::new(),
            architecture: None,
            no_builds: false,
        }
    }

    pub(crate) fn software(&self) -> SoftwareSettings {
        SoftwareSettings {
            default_image: Some(self.default_image.clone()).filter(|image| !image.is_empty()),
            architecture: self.architecture,
            no_builds: self.no_builds,
        }
    }

    /// The pool as plugins and peers see it.
    pub fn spec(&self) -> PoolSpec {
        let Self { name, backend, class, identifiers, classes, firmness, price, carbon_g_per_kwh, cordoned, .. } =
            self.clone();
        let price = price.list();
        PoolSpec { name, backend, class, identifiers, classes, firmness, price, carbon_g_per_kwh, cordoned }
    }
}

#[cfg(test)]
mod tests {
    use crate::Detail;
    use crate::tests::load_file as load;

    #[test]
    fn require_chips_is_checked_and_survives_printing_and_backups() {
        let pool = "[[pools]]\nrequire_chips = true\nname = 'a'\nbackend = 'local'\nclass = 'GC'\nfirmness = 'held'\n\
            [[pools.classes]]\nname = 'a'\ncpu_model = 'INX8480P'\nservers = 1\n\
            per_server = { cpu_milli = 1, memory_bytes = 1, storage_bytes = 1, chip_milli = 0 }\n";
        let loaded = load(pool).unwrap();
        for text in [crate::print(&loaded, Detail::Plain), loaded.config.to_toml()] {
            assert_eq!(load(&text).unwrap().config.pool_names(|pool| pool.require_chips), ["a".to_owned()].into());
        }
        assert!(load(&pool.replace("true", "false")).unwrap().config.pool_names(|pool| pool.require_chips).is_empty());
        assert!(load(&pool.replace("true", "'yes'")).unwrap_err().to_string().contains("expected a boolean"));
    }

    #[test]
    fn allow_root_is_checked_and_survives_printing_and_backups() {
        let pool = "[[pools]]\nallow_root = true\nname = 'a'\nbackend = 'local'\nclass = 'GC'\nfirmness = 'held'\n\
            [[pools.classes]]\nname = 'a'\ncpu_model = 'INX8480P'\nservers = 1\n\
            per_server = { cpu_milli = 1, memory_bytes = 1, storage_bytes = 1, chip_milli = 0 }\n";
        let loaded = load(pool).unwrap();
        for text in [crate::print(&loaded, Detail::Plain), loaded.config.to_toml()] {
            assert_eq!(load(&text).unwrap().config.pool_names(|pool| pool.allow_root), ["a".to_owned()].into());
        }
        assert!(load(&pool.replace("true", "false")).unwrap().config.pool_names(|pool| pool.allow_root).is_empty());
        assert!(load(&pool.replace("true", "'yes'")).unwrap_err().to_string().contains("expected a boolean"));
        assert!(load(&pool.replace("'local'", "'fake'")).unwrap_err().to_string().contains("only a `local` pool"));
    }
}
