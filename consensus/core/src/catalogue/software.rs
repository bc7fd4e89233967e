//! What a pool's runs find on its servers, as far as environments depend on it.

use cpi::task::job::{Architecture, JobFeatures};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A pool's default image and architecture. Peers receive it by position.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolSoftware {
    /// The image of tasks that name none.
    pub default_image: Option<String>,
    /// Its server classes with Arm processors.
    pub arm_classes: BTreeSet<String>,
    /// Whether it builds no environments, because its runs reach no package index.
    pub declines_builds: bool,
    /// The major version of CUDA that the drivers of a class support, if it is known. It has an extension of its own.
    #[serde(skip)]
    pub cuda: BTreeMap<String, u8>,
}

impl PoolSoftware {
    /// The architecture of one of its server classes.
    pub fn architecture(&self, class: &str) -> Architecture {
        if self.arm_classes.contains(class) { Architecture::Aarch64 } else { Architecture::X86_64 }
    }

    /// The features that a class lacks, whatever the pool's backend supports.
    pub(crate) fn excluded_features(&self, class: &str) -> JobFeatures {
        let architectures = JobFeatures::X86_64.with(JobFeatures::AARCH64);
        let mut excluded = architectures.without(self.architecture(class).feature());

        if self.declines_builds {
            excluded = excluded.with(JobFeatures::BUILDS);
        }
        if self.cuda.get(class).is_some_and(|major| *major < 13) {
            excluded = excluded.with(JobFeatures::CUDA_13);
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
    fn only_a_driver_that_is_known_to_be_older_excludes_cuda_13() {
        let cuda = [("old".to_owned(), 12), ("new".to_owned(), 13)].into();
        let software = PoolSoftware { cuda, ..PoolSoftware::default() };

        let is_excluded = |class| software.excluded_features(class).contains(JobFeatures::CUDA_13);
        assert_eq!(["old", "new", "unknown"].map(is_excluded), [true, false, false]);
    }
}
