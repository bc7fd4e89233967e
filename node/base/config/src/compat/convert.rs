//! Conversions between the released types and their successors.

use super::{AdaptersConfig, AddedKeys, LocalConfig, NodeConfig};
use crate::adapters::{AdaptersSection, LocalSection};
use crate::config::Config;
use crate::pool::Pool;
use crate::validate::validate;
use crate::{ConfigError, ConfigInput};

/// Declares the copying, in both directions, of the fields that a successor shares with its released type.
macro_rules! shared_fields {
    ($successor:ident => $released:ident: $($field:ident),* $(; section $section:ident)? $(, ..$rest:expr)?) => {
        impl $successor {
            pub(super) fn released_fields(&self) -> $released {
                $released {
                    $( $field: Clone::clone(&self.$field), )*
                    $( $section: self.$section.released_fields(), )?
                    $( ..$rest )?
                }
            }

            fn set_released_fields(&mut self, released: &$released) {
                $( self.$field.clone_from(&released.$field); )*
                $( self.$section.set_released_fields(&released.$section); )?
            }
        }
    };
}

shared_fields! {
    LocalSection => LocalConfig:
    enabled, isolation, require_isolation, uid_base, uid_count, cgroup, cancel_grace_ms, log_bytes_max,
    processes_max, readable, detect_chips, chip_models, chip_tools_dir, chip_devices_dir, image_engine,
    image_auth_file, image_registries, image_cache_bytes
}

shared_fields! {
    AdaptersSection => AdaptersConfig:
    fake, host, desk, remote, containers, plugin;
    section local
}

shared_fields! {
    Config => NodeConfig:
    region, node, data, http, portal, oidc, proxy, rate_limits, alerts, mail, orders, tickets, probes, mesh,
    registry, negotiation, artifacts, billing, log, traces, audit, identifiers, source_file;
    section adapters, ..NodeConfig::default()
}

impl Config {
    /// The argument for a function that was released with [`NodeConfig`] in its signature.
    pub fn released(&self) -> NodeConfig {
        let named = self.pools.iter().filter(|pool| !pool.chip_names.is_empty());
        NodeConfig {
            pools: self.pools.iter().map(Pool::spec).collect(),
            pool_networks: self.pool_networks(),
            pool_chip_names: named.map(|pool| (pool.name.clone(), pool.chip_names.clone())).collect(),
            ..self.released_fields()
        }
    }

    /// `released`, with the defaults of the keys that it has no field for.
    pub fn from_released(released: &NodeConfig) -> Self {
        Self::default().with_released(released)
    }

    /// `released`, with the keys that it has no field for read from its `source_file` and the process's environment.
    pub fn complete(released: &NodeConfig) -> Result<Self, ConfigError> {
        let mut loaded = crate::load::read(&ConfigInput::of_process(released.source_file.as_deref(), &[]))?;
        loaded.config = loaded.config.with_released(released);

        // The caller may run with values of its own that the loader would refuse.
        let accepted = super::validate(released);
        let mut problems = validate(&loaded.config);
        problems.retain(|problem| !accepted.contains(problem));
        loaded.refuse(problems)?;

        Ok(loaded.config)
    }

    /// Replaces every value that `released` has a field for. Pools keep their other keys by name.
    pub(super) fn with_released(mut self, released: &NodeConfig) -> Self {
        self.set_released_fields(released);

        let before = std::mem::take(&mut self.pools);
        for spec in &released.pools {
            let mut pool = Pool::new(spec.clone());
            pool.network = released.pool_networks.get(&spec.name).copied();
            pool.chip_names = released.pool_chip_names.get(&spec.name).cloned().unwrap_or_default();
            if let Some(before) = before.iter().find(|before| before.name == spec.name) {
                pool.require_chips = before.require_chips;
                pool.allow_root = before.allow_root;
                pool.set_software(before.software());
            }
            self.pools.push(pool);
        }
        self
    }

    pub(super) fn added_keys(&self) -> AddedKeys {
        AddedKeys {
            allow_root: self.pool_names(|pool| pool.allow_root),
            transfers: self.transfers.clone(),
            storage: self.storage.clone(),
            models: self.models.clone(),
            environments: self.environments.clone(),
            pool_software: self.pool_software(),
            gateway: self.gateway.clone(),
            standby: self.standby.clone(),
            require_chips: self.pool_names(|pool| pool.require_chips),
            local_devices: self.adapters.local.devices.clone(),
        }
    }

    /// Replaces every value that `added` has a field for.
    #[must_use]
    pub fn with_added_keys(mut self, added: &AddedKeys) -> Self {
        let AddedKeys {
            allow_root,
            transfers,
            storage,
            models,
            environments,
            pool_software,
            gateway,
            standby,
            require_chips,
            local_devices,
        } = added.clone();

        self.adapters.local.devices = local_devices;
        for pool in &mut self.pools {
            pool.allow_root = allow_root.contains(&pool.name);
            pool.require_chips = require_chips.contains(&pool.name);
            pool.set_software(pool_software.get(&pool.name).cloned().unwrap_or_default());
        }
        Self { transfers, storage, models, environments, gateway, standby, ..self }
    }
}
