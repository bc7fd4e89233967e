//! The default image and the architecture of each pool, and whether it builds environments.

use super::manager::{Plugins, lock};
use consensus_core::catalogue::PoolSoftware;
use cpi::resource::{PoolSpec, ServerClass};
use cpi::task::job::{Architecture, JobFeatures};
use node_config::{Network, SoftwareSettings};
use std::collections::BTreeMap;

/// The makers of the dictionary's Arm processors.
const ARM_VENDORS: [&str; 5] = ["Huawei", "Phytium", "AWS", "NVIDIA", "Ampere"];
/// How the Kubernetes plugin names the classes of Arm nodes.
const ARM_CLASS_SUFFIX: &str = "-arm64";
/// Every driver before CUDA 12 counts as this version.
const OLDEST_CUDA: u8 = 11;

/// The operator's settings, by pool.
#[derive(Default)]
pub(super) struct Settings {
    configured: BTreeMap<String, SoftwareSettings>,
    changed: BTreeMap<String, SoftwareSettings>,
}

impl Settings {
    fn all(&self) -> BTreeMap<String, SoftwareSettings> {
        self.changed.clone().into_iter().chain(self.configured.clone()).collect()
    }
}

impl Plugins {
    /// Sets the software of the configured pools.
    pub(super) fn set_software_by_config(&self, pools: BTreeMap<String, SoftwareSettings>) {
        lock(&self.software).configured = pools;
        self.share_default_images();
    }

    /// Replaces that of the other pools. Follow it with [`Self::announce_stored`] once the negotiator runs.
    pub fn set_software_by_setting(&self, pools: BTreeMap<String, SoftwareSettings>) {
        lock(&self.software).changed = pools;
        self.share_default_images();
    }

    /// What the operator has stated about a pool.
    pub fn software_settings(&self, pool: &str) -> SoftwareSettings {
        lock(&self.software).all().remove(pool).unwrap_or_default()
    }

    fn share_default_images(&self) {
        let settings = lock(&self.software).all();
        let images = settings.into_iter().filter_map(|(pool, settings)| Some((pool, settings.default_image?)));
        self.backends.set_default_images(images.collect());
    }

    /// What the catalogue states about each pool's software.
    pub(super) fn pool_software(&self) -> BTreeMap<String, PoolSoftware> {
        let mut all_settings = lock(&self.software).all();
        let networks = lock(&self.config).pool_networks();
        let mut all = BTreeMap::new();

        for pool in self.backends.pools() {
            let settings = all_settings.remove(&pool.name).unwrap_or_default();
            let classes = self.current_classes(&pool);
            let cuda = self.cuda_by_class(&pool, &classes);
            let arm_classes = match settings.architecture {
                Some(Architecture::X86_64) => Vec::new(),
                Some(Architecture::Aarch64) => classes.into_iter().map(|class| class.name).collect(),
                None => self.arm_classes(&pool, classes),
            };

            let is_offline = networks.get(&pool.name) == Some(&Network::None);
            // People start the runs of a manual pool.
            let is_manual = pool.backend == super::MANUAL;

            let software = PoolSoftware {
                default_image: settings.default_image,
                arm_classes: arm_classes.into_iter().collect(),
                declines_builds: settings.no_builds || is_offline || is_manual,
                cuda,
            };
            all.insert(pool.name, software);
        }
        all
    }

    fn current_classes(&self, pool: &PoolSpec) -> Vec<ServerClass> {
        let seen = lock(&self.seen);
        let reported = seen.worker_slots.get(&pool.name).cloned().or_else(|| seen.reported_classes(pool));
        reported.unwrap_or_else(|| pool.classes.clone())
    }

    /// Only workers and the node's own machine report their drivers. A class counts with its oldest.
    fn cuda_by_class(&self, pool: &PoolSpec, classes: &[ServerClass]) -> BTreeMap<String, u8> {
        let servers_with = |feature: JobFeatures, class: &str| {
            if pool.backend == node_api::workers::WORKERS_BACKEND {
                return self.workers.classes_with(&pool.name, feature).iter().filter(|name| *name == class).count();
            }
            let local = self.backends.get(&pool.backend).filter(|_| pool.backend == "local");
            usize::from(local.is_some_and(|adapter| adapter.job_features().contains(feature)))
        };

        let mut majors = BTreeMap::new();
        for class in classes.iter().filter(|class| class.chip.is_some()) {
            let known = servers_with(JobFeatures::CUDA, &class.name);
            if known > 0 {
                let all_have = |major: &u8| servers_with(JobFeatures::up_to_cuda(*major), &class.name) == known;
                majors.insert(class.name.clone(), [13, 12].into_iter().find(all_have).unwrap_or(OLDEST_CUDA));
            }
        }
        majors
    }

    /// Workers and the node's own machine know their architecture. Of other servers, only the processor's model is known.
    fn arm_classes(&self, pool: &PoolSpec, mut classes: Vec<ServerClass>) -> Vec<String> {
        if pool.backend == node_api::workers::WORKERS_BACKEND {
            return self.workers.classes_with(&pool.name, JobFeatures::AARCH64);
        }

        if pool.backend == "local" {
            classes.retain(|_| cfg!(target_arch = "aarch64"));
        } else {
            let dictionary = (self.dictionary)();
            classes.retain(|class| {
                let vendor = dictionary.chips.get(&class.cpu_model).map(|cpu| cpu.vendor.as_str());
                class.name.contains(ARM_CLASS_SUFFIX) || vendor.is_some_and(|vendor| ARM_VENDORS.contains(&vendor))
            });
        }
        classes.into_iter().map(|class| class.name).collect()
    }
}
