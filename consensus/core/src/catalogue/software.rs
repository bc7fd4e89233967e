//! What a pool's runs find on its servers, as far as environments depend on it.

use crate::json::is_default;
use cpi::task::job::{Architecture, JobFeatures};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A pool's default image and architecture.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PoolSoftware {
    /// The image of tasks that name none.
    #[serde(skip_serializing_if = "is_default")]
    pub default_image: Option<String>,
    /// Its server classes with Arm processors.
    #[serde(skip_serializing_if = "is_default")]
    pub arm_classes: BTreeSet<String>,
    /// Whether it builds no environments, because its runs reach no package index.
    #[serde(skip_serializing_if = "is_default")]
    pub declines_builds: bool,
    /// The major version of CUDA that the drivers of a class support, if it is known.
    #[serde(skip_serializing_if = "is_default")]
    pub cuda: BTreeMap<String, u8>,
}

impl PoolSoftware {
    /// The architecture of one of its server classes.
    pub fn architecture(&self, class: &str) -> Architecture {
        if self.arm_classes.contains(class) { Architecture::Aarch64 } else { Architecture::X86_64 }
    }

    /// The versions of CUDA for which the driver of a class is known to be too old.
    pub(crate) fn excluded_cuda(&self, class: &str) -> JobFeatures {
        let supported =
            self.cuda.get(class).map_or(JobFeatures::CUDA_VERSIONS, |major| JobFeatures::up_to_cuda(*major));
        JobFeatures::CUDA_VERSIONS.without(supported)
    }

    /// The features that a class lacks, whatever the pool's backend supports.
    pub(crate) fn excluded_features(&self, class: &str) -> JobFeatures {
        let architectures = JobFeatures::X86_64.with(JobFeatures::AARCH64);
        let mut excluded = architectures.without(self.architecture(class).feature()).with(self.excluded_cuda(class));

        if self.declines_builds {
            excluded = excluded.with(JobFeatures::BUILDS);
        }
        // No run of the pool sees its machines' own programs.
        if self.default_image.is_some() {
            excluded = excluded.with(JobFeatures::PYTHON);
        }
        excluded
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_class_excludes_the_other_architecture() {
        let software = PoolSoftware { arm_classes: ["arm".to_owned()].into(), ..PoolSoftware::default() };
        assert_eq!(software.excluded_features("arm"), JobFeatures::X86_64);
        assert_eq!(software.excluded_features("other"), JobFeatures::AARCH64);

        let closed = PoolSoftware { declines_builds: true, ..software };
        assert!(closed.excluded_features("arm").contains(JobFeatures::BUILDS));
    }

    #[test]
    fn only_a_driver_that_is_known_to_be_older_excludes_a_version_of_cuda() {
        let cuda = [("oldest".to_owned(), 11), ("old".to_owned(), 12), ("new".to_owned(), 13)].into();
        let software = PoolSoftware { cuda, ..PoolSoftware::default() };

        let excluded = |class| software.excluded_features(class).without(JobFeatures::AARCH64);
        assert_eq!(excluded("oldest"), JobFeatures::CUDA_VERSIONS);
        assert_eq!(excluded("old"), JobFeatures::CUDA_13);
        assert_eq!(["new", "unknown"].map(excluded), [JobFeatures::NONE; 2]);
    }
}
