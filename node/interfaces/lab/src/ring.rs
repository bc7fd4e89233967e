//! The ring file (`configs/lab/ring.toml`): regions, the distances between them, and the demo job.

use anyhow::{Context as _, bail};
use cpi::ids::RegionName;
use node_config::Config;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// A demo federation on one machine.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RingSpec {
    /// Regions in join order. The first creates the federation.
    pub regions: Vec<RegionSpec>,
    /// Round-trip times. Pairs that are not listed have no added latency.
    #[serde(default)]
    pub links: Vec<LinkSpec>,
    /// The demo job.
    pub job: JobSpec,
    /// Directory of the ring file. `config` and `document` paths are relative to it.
    #[serde(skip)]
    pub folder: PathBuf,
}

/// A region of the ring.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RegionSpec {
    /// Must match the region name in the node's config.
    pub name: RegionName,
    /// Display name.
    pub title: String,
    /// Path of the node's config file.
    pub config: PathBuf,
    /// The enterprise code under which the region registers identifiers.
    pub enterprise: String,
    /// Degrees north.
    pub latitude: f64,
    /// Degrees east.
    pub longitude: f64,
}

/// How far apart two regions are.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LinkSpec {
    /// The two regions, in either order.
    pub between: (RegionName, RegionName),
    /// Great-circle distance.
    pub km: u32,
    /// Round-trip time that the relay simulates.
    pub rtt_ms: f64,
}

/// The demo job.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JobSpec {
    /// The region that the tasks are submitted to.
    pub origin: RegionName,
    /// The tasks, in the order in which they run.
    pub tasks: Vec<JobTask>,
}

/// One task of the job.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct JobTask {
    /// The task document.
    pub document: PathBuf,
    /// The region that is expected to run the task.
    pub runs_in: RegionName,
}

impl RingSpec {
    /// Reads and validates a ring file.
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        let text = std::fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))?;
        let mut ring: Self = toml::from_str(&text).with_context(|| format!("reading {}", path.display()))?;
        ring.folder = path.parent().unwrap_or(Path::new("")).to_owned();
        ring.check().with_context(|| format!("in {}", path.display()))?;
        Ok(ring)
    }

    fn check(&self) -> anyhow::Result<()> {
        let names: BTreeSet<&RegionName> = self.regions.iter().map(|region| &region.name).collect();
        if names.len() != self.regions.len() || names.is_empty() {
            bail!("`regions` is empty or lists a region twice");
        }
        let linked = self.links.iter().flat_map(|link| [&link.between.0, &link.between.1]);
        let placed = self.job.tasks.iter().map(|task| &task.runs_in);
        for name in linked.chain(placed).chain([&self.job.origin]) {
            if !names.contains(name) {
                bail!("unknown region {name}: it is not listed in `regions`");
            }
        }
        if let Some(link) = self.links.iter().find(|link| !(0.0..=2000.0).contains(&link.rtt_ms)) {
            bail!(
                "links: invalid round-trip time {} ms between {} and {}; expected 0 to 2000",
                link.rtt_ms,
                link.between.0,
                link.between.1
            );
        }
        Ok(())
    }

    /// Keeps only the first `count` regions, the links between them and the tasks that run in them.
    ///
    /// # Errors
    /// Fails if `count` is out of range or excludes the job's origin.
    pub fn first(mut self, count: usize) -> anyhow::Result<Self> {
        if !(1..=self.regions.len()).contains(&count) {
            bail!("invalid number of regions {count}: expected 1 to {}", self.regions.len());
        }
        self.regions.truncate(count);
        let names: BTreeSet<RegionName> = self.regions.iter().map(|region| region.name.clone()).collect();
        self.links.retain(|link| names.contains(&link.between.0) && names.contains(&link.between.1));
        self.job.tasks.retain(|task| names.contains(&task.runs_in));
        self.check()?;
        Ok(self)
    }

    /// The round trip between two regions in milliseconds.
    pub fn rtt_ms(&self, a: &RegionName, b: &RegionName) -> f64 {
        let same = |link: &&LinkSpec| [(a, b), (b, a)].contains(&(&link.between.0, &link.between.1));
        self.links.iter().find(same).map_or(0.0, |link| link.rtt_ms)
    }

    /// Loads and validates the config file of every region.
    pub fn configs(&self) -> anyhow::Result<BTreeMap<RegionName, Config>> {
        let mut out = BTreeMap::new();
        for region in &self.regions {
            let path = self.folder.join(&region.config);
            let loaded = node_config::load_from(&node_config::ConfigInput {
                file: Some(path.clone()),
                ..node_config::ConfigInput::default()
            })
            .with_context(|| format!("reading {}", path.display()))?;
            out.insert(region.name.clone(), loaded.config);
        }
        Ok(out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::task::Durability;

    fn shipped() -> RingSpec {
        RingSpec::read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../configs/lab/ring.toml"))
            .expect("it is right")
    }

    #[test]
    fn round_trips_follow_from_the_distances() {
        let ring = shipped();
        assert_eq!(ring.links.len(), 10);
        let place = |name: &RegionName| {
            let region = ring.regions.iter().find(|region| region.name == *name).expect("named");
            (region.latitude.to_radians(), region.longitude.to_radians())
        };
        for link in &ring.links {
            let ((lat_a, lon_a), (lat_b, lon_b)) = (place(&link.between.0), place(&link.between.1));
            let h = ((lat_b - lat_a) / 2.0).sin().powi(2)
                + lat_a.cos() * lat_b.cos() * ((lon_b - lon_a) / 2.0).sin().powi(2);
            let km = 2.0 * 6371.0088 * h.sqrt().asin();
            assert!((km - f64::from(link.km)).abs() < 1.0, "{:?}: {km} km", link.between);
            assert!((link.rtt_ms - km * 0.015).abs() < 0.1, "{:?}: {} ms", link.between, link.rtt_ms);
        }
    }

    #[test]
    fn every_region_has_identifiers_and_its_own_ports() {
        let ring = shipped();
        let configs = ring.configs().expect("the node takes them");
        let mut addresses = BTreeSet::new();
        for region in &ring.regions {
            let config = &configs[&region.name];
            assert_eq!(config.region.name, region.name);
            assert_eq!(config.negotiation.durability, Durability::Quorum, "any region of the lab may be killed");
            assert!(addresses.insert(config.http.listen.clone()));
            assert!(config.mesh.listen.iter().all(|address| addresses.insert(address.clone())));
            let identifiers = config.pools.iter().flat_map(|pool| &pool.identifiers);
            assert!(identifiers.clone().count() > 0);
            assert!(identifiers.clone().all(|text| text.starts_with(&format!("cpi:1:{}-", region.enterprise))));
        }
    }

    #[test]
    fn a_ring_can_be_cut_to_its_first_regions() {
        let three = shipped().first(3).expect("there are five");
        assert_eq!((three.regions.len(), three.links.len(), three.job.tasks.len()), (3, 3, 2));
        assert_eq!(shipped().first(5).expect("all").job.tasks.len(), 3);
        assert!(shipped().first(0).is_err() && shipped().first(6).is_err());
    }

    #[test]
    fn the_built_in_ring_matches_the_repository() {
        let folder = tempfile::tempdir().expect("a folder");
        let laid_out = RingSpec::read(&crate::shipped::lay_out(folder.path()).expect("written")).expect("reads");
        laid_out.configs().expect("the node takes them");
        let here = shipped();
        let files = |ring: &RingSpec| -> Vec<Vec<u8>> {
            let configs = ring.regions.iter().map(|region| &region.config);
            let all = configs.chain(ring.job.tasks.iter().map(|task| &task.document));
            all.map(|file| std::fs::read(ring.folder.join(file)).expect("a file")).collect()
        };
        assert_eq!(files(&laid_out), files(&here));
    }

    #[test]
    fn an_unknown_region_is_named_in_the_error() {
        let text = r#"
            links = [{ between = ["a", "c"], km = 1, rtt_ms = 1.0 }]
            job = { origin = "a", tasks = [] }
            [[regions]]
            name = "a"
            title = "A"
            config = "a.toml"
            enterprise = "X"
            latitude = 0.0
            longitude = 0.0
        "#;
        let ring: RingSpec = toml::from_str(text).expect("reads");
        assert!(ring.check().expect_err("c is not there").to_string().contains('c'));
    }
}
