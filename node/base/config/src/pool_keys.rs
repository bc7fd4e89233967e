//! The keys of `[[pools]]` that `PoolSpec` lacks.
//!
//! `PoolSpec` is shared with plugins and peers and cannot gain fields, so the loader moves these keys to fields of
//! [`NodeConfig`].

use crate::{AddedKeys, NodeConfig, chip_names, pool_network};
use toml::{Table, Value};

/// One pool's key as the file has it.
pub(crate) struct Setting {
    pub index: usize,
    pub pool: String,
    pub value: Value,
}

/// Removes `key` from a configuration file's pools.
pub(crate) fn take(file: &mut Table, key: &str) -> Vec<Setting> {
    let pools = file.get_mut("pools").and_then(Value::as_array_mut).into_iter().flatten();
    let settings = pools.enumerate().filter_map(|(index, pool)| {
        let value = pool.as_table_mut()?.remove(key)?;
        Some(Setting { index, pool: pool.get("name")?.as_str()?.to_owned(), value })
    });
    settings.collect()
}

impl NodeConfig {
    /// The keys that `pool` sets.
    pub(crate) fn pool_keys(&self, pool: &str) -> Vec<(String, Value)> {
        let network = self.pool_networks.get(pool).map(|network| (pool_network::KEY, Value::from(network.as_str())));
        let names = self.pool_chip_names.get(pool).map(|names| (chip_names::KEY, Value::from(names.clone())));
        network.into_iter().chain(names).map(|(key, value)| (key.to_owned(), value)).collect()
    }

    /// A configuration file with all values, including the pools' keys that `Serialize` leaves out.
    pub fn to_toml(&self) -> String {
        self.to_toml_with(&AddedKeys::default())
    }

    /// Like [`Self::to_toml`], with the keys that have no field here.
    pub fn to_toml_with(&self, added: &AddedKeys) -> String {
        let mut file = Table::try_from(self).expect("a configuration has only plain fields");
        let tables = file.get_mut("pools").and_then(Value::as_array_mut).into_iter().flatten();
        for (table, pool) in tables.filter_map(Value::as_table_mut).zip(&self.pools) {
            table.extend(added.pool_keys(self, &pool.name));
        }
        file.to_string()
            + &crate::transfers::to_toml(&added.transfers)
            + &crate::models::to_toml(&added.models)
            + &crate::gateway::to_toml(&added.gateway)
            + &crate::standby::to_toml(&added.standby)
            + &crate::local_devices::to_toml(&added.local_devices)
    }
}
