//! Opens the work orders, which the manual backend needs before placement starts.

use consensus_store::Records;
use node_config::Config;
use node_orders::{OpenError, Orders, OrdersParts};
use node_supply::plugins::Plugins;
use std::sync::Arc;

pub(super) fn open(config: &Config, records: &Records, plugins: &Arc<Plugins>) -> Result<Orders, OpenError> {
    // A backend holds the orders, so a strong reference would keep the records open after the node has stopped.
    let pools = Arc::downgrade(plugins);
    Orders::open(OrdersParts {
        region: config.region.name.to_string(),
        time_zone: config.time_zone().iana_name().unwrap_or("UTC").to_owned(),
        records: records.clone(),
        vault: Arc::clone(plugins.vault()),
        stored_pools: Arc::new(move || pools.upgrade().map(|plugins| plugins.stored()).unwrap_or_default()),
    })
}
