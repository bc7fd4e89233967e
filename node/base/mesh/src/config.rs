//! The mesh's startup settings, and their conversion from the node's configuration.

use crate::StartMeshError;
use consensus_base::envelope::Federation;
use cpi::ids::{MemberId, RegionName};
use std::collections::BTreeMap;
use std::time::Duration;

/// The parsed `[mesh]` section.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MeshSettings {
    /// Addresses to listen on, as multiaddrs.
    pub listen: Vec<String>,
    /// Addresses to dial, by region, instead of those in the registry.
    pub dial_map: BTreeMap<RegionName, String>,
    /// Whether this node forwards connections between other members.
    pub relay: bool,
    /// Whether this node dials and accepts connections through other members.
    pub use_relays: bool,
    /// The interval between pings to each peer.
    pub ping_interval: Duration,
    /// A connection that is silent for this long counts as broken.
    pub idle_timeout: Duration,
    /// The minimum and maximum delay between dials to a peer.
    pub redial: (Duration, Duration),
    /// Maximum frames queued per peer and class. A class may have a lower limit.
    pub queue_frames_max: usize,
    /// The version that this node reports to its peers.
    pub version: String,
}

impl Default for MeshSettings {
    fn default() -> Self {
        Self::try_from(&node_config::MeshConfig::default()).expect("the defaults are valid")
    }
}

impl TryFrom<&node_config::MeshConfig> for MeshSettings {
    type Error = StartMeshError;

    fn try_from(section: &node_config::MeshConfig) -> Result<Self, StartMeshError> {
        let mut dial_map = BTreeMap::new();
        for (region, address) in &section.dial_map {
            let named = region.parse::<RegionName>();
            let region = named.map_err(|_| StartMeshError::Address { key: "mesh.dial_map", text: region.clone() })?;
            dial_map.insert(region, address.clone());
        }
        Ok(Self {
            listen: section.listen.clone(),
            dial_map,
            relay: section.relay,
            use_relays: section.use_relays,
            ping_interval: Duration::from_millis(section.ping_interval_ms),
            idle_timeout: Duration::from_millis(section.idle_timeout_ms),
            redial: (Duration::from_millis(section.redial_ms_min), Duration::from_millis(section.redial_ms_max)),
            queue_frames_max: section.queue_frames_max,
            version: env!("CARGO_PKG_VERSION").to_owned(),
        })
    }
}

/// The identity and settings that a mesh starts with.
#[derive(Clone, Debug)]
pub struct MeshConfig {
    /// This node's member id.
    pub me: MemberId,
    /// The federation and its epoch: streams of another federation, or of an older epoch, are refused.
    pub federation: Federation,
    /// The node's settings.
    pub settings: MeshSettings,
}
