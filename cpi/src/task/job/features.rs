//! The job features that a task needs and that a backend supports.

use super::{Hub, ModelInput, ModelSource, TaskDocument};
use serde::{Deserialize, Serialize};

/// A set of job features.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct JobFeatures(pub u32);

impl JobFeatures {
    /// The empty set.
    pub const NONE: Self = Self(0);
    /// Folders as inputs; folders and patterns as outputs.
    pub const FOLDERS: Self = Self(1);
    /// Inputs from URLs and outputs to S3.
    pub const URLS: Self = Self(1 << 1);
    /// Secrets.
    pub const SECRETS: Self = Self(1 << 2);
    /// Checkpoints.
    pub const CHECKPOINTS: Self = Self(1 << 3);
    /// Capacity that can be taken back. It depends on the pool's terms of sale, not on its backend.
    pub const SPOT: Self = Self(1 << 20);
    /// The backend runs one rank of a gang, in its machine's network, and holds it at a barrier.
    pub const RANKS: Self = Self(1 << 21);
    /// A grace period of the task's choice.
    pub const GRACE_PERIOD: Self = Self(1 << 4);
    /// Credentials for the image's registry.
    pub const IMAGE_PULL_SECRET: Self = Self(1 << 5);
    /// Arguments for an image's entry point.
    pub const ARGS: Self = Self(1 << 6);
    /// Root inside an image.
    pub const ROOT: Self = Self(1 << 7);
    /// The backend gives a run folders of its machine without copying them.
    pub const MOUNTS: Self = Self(1 << 8);
    /// The backend keeps folders in a cache of its own.
    pub const CACHE: Self = Self(1 << 9);
    /// Datasets as inputs and outputs. The node provides this on every backend that has [`Self::FOLDERS`].
    pub const DATASETS: Self = Self(1 << 10);
    /// The backend keeps lasting volumes.
    pub const LASTING_VOLUMES: Self = Self(1 << 11);
    /// Inputs from Hugging Face. The node provides this like [`Self::DATASETS`], unless its operator has turned it off.
    pub const HUGGING_FACE: Self = Self(1 << 12);
    /// The same for ModelScope.
    pub const MODELSCOPE: Self = Self(1 << 13);
    /// The restart of a stalled run. The node provides this on every backend.
    pub const STALL_TIMEOUT: Self = Self(1 << 14);
    /// `checkpoint.own_shards`. The node accepts it on every backend.
    pub const OWN_SHARDS: Self = Self(1 << 23);
    /// A checkpoint of several paths, or of the run's whole folder.
    pub const CHECKPOINT_PATHS: Self = Self(1 << 15);
    /// A number of copies of the task's choice. The node provides this on every backend.
    pub const COPIES: Self = Self(1 << 16);
    /// The field `shared_folder`: the backend's servers have a file system in common.
    pub const SHARED_FOLDER: Self = Self(1 << 18);
    /// Datasets from Hugging Face. The node provides this with [`Self::HUGGING_FACE`].
    pub const HUB_DATASETS: Self = Self(1 << 19);
    /// The field `environment`. The node provides this like [`Self::DATASETS`].
    pub const ENVIRONMENTS: Self = Self(1 << 24);
    /// Runs can reach a package index, and so build an environment.
    pub const BUILDS: Self = Self(1 << 25);
    /// A run without an image finds Python, or a program that installs it.
    pub const PYTHON: Self = Self(1 << 26);
    /// Servers for an environment that was built on x86-64.
    pub const X86_64: Self = Self(1 << 27);
    /// The same for 64-bit Arm.
    pub const AARCH64: Self = Self(1 << 28);
    /// A machine has NVIDIA's driver, of a known version. No task asks for it.
    pub const CUDA: Self = Self(1 << 17);
    /// The driver supports CUDA 12. Servers whose driver is unknown are assumed to have it.
    pub const CUDA_12: Self = Self(1 << 30);
    /// The same for CUDA 13.
    pub const CUDA_13: Self = Self(1 << 31);
    /// The features that depend on the driver. They differ by server class, and not by pool.
    pub const CUDA_VERSIONS: Self = Self::CUDA_12.with(Self::CUDA_13);

    const NAMES: &[(Self, &str)] = &[
        (Self::FOLDERS, "folders"),
        (Self::URLS, "URLs"),
        (Self::SECRETS, "secrets"),
        (Self::CHECKPOINTS, "checkpoints"),
        (Self::SPOT, "capacity: spot"),
        (Self::GRACE_PERIOD, "grace_period"),
        (Self::IMAGE_PULL_SECRET, "image_pull_secret"),
        (Self::ARGS, "args"),
        (Self::ROOT, "user: root"),
        (Self::MOUNTS, "mounted folders"),
        (Self::CACHE, "cached folders"),
        (Self::DATASETS, "datasets"),
        (Self::LASTING_VOLUMES, "lasting volumes"),
        (Self::HUGGING_FACE, "hf:// inputs"),
        (Self::HUB_DATASETS, "hf://datasets/ inputs"),
        (Self::MODELSCOPE, "modelscope:// inputs"),
        (Self::STALL_TIMEOUT, "stall_timeout"),
        (Self::OWN_SHARDS, "checkpoint.own_shards"),
        (Self::CHECKPOINT_PATHS, "a checkpoint of several paths or of `.`"),
        (Self::COPIES, "copies"),
        (Self::SHARED_FOLDER, "shared_folder"),
        (Self::ENVIRONMENTS, "environment"),
        (Self::BUILDS, "building environments"),
        (Self::PYTHON, "Python without an image"),
        (Self::X86_64, "environments for x86_64"),
        (Self::AARCH64, "environments for aarch64"),
        (Self::CUDA_12, "environments for CUDA 12"),
        (Self::CUDA_13, "environments for CUDA 13"),
    ];

    /// Those of [`Self::CUDA_VERSIONS`] that a driver for this major version of CUDA has.
    pub const fn up_to_cuda(major: u8) -> Self {
        match major {
            13.. => Self::CUDA_VERSIONS,
            12 => Self::CUDA_12,
            _ => Self::NONE,
        }
    }

    /// The union.
    #[must_use]
    pub const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// The features that are not in `other`.
    #[must_use]
    pub const fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    /// Whether every feature of `other` is in this set.
    pub const fn contains(self, other: Self) -> bool {
        other.without(self).0 == 0
    }

    /// The features' names, for messages.
    pub fn names(self) -> Vec<&'static str> {
        Self::NAMES.iter().filter(|(feature, _)| self.contains(*feature)).map(|(_, name)| *name).collect()
    }
}

impl TaskDocument {
    /// The features that a backend needs to run this task.
    pub fn features(&self) -> JobFeatures {
        let job = &self.job;
        let of_environment = job.environment.as_ref().map_or(JobFeatures::NONE, |it| it.features(self.image.is_some()));
        let is_many = |path: &str| path.ends_with('/') || path.contains(['*', '?']);
        let has_folders = !job.folders.is_empty() || self.outputs.iter().any(|output| is_many(&output.path));
        let uses = |hub: Hub| job.models.iter().any(|model| Hub::of(&model.from).is_some_and(|(of, _)| of == hub));
        let is_dataset = |input: &ModelInput| input.from.parse::<ModelSource>().is_ok_and(|source| source.is_dataset);
        [
            (has_folders, JobFeatures::FOLDERS),
            (!job.datasets.is_empty() || !job.dataset_outputs.is_empty(), JobFeatures::DATASETS),
            (!job.downloads.is_empty() || !job.uploads.is_empty(), JobFeatures::URLS),
            (uses(Hub::HuggingFace), JobFeatures::HUGGING_FACE),
            (job.models.iter().any(is_dataset), JobFeatures::HUB_DATASETS),
            (uses(Hub::ModelScope), JobFeatures::MODELSCOPE),
            (!job.lasting_volumes.is_empty(), JobFeatures::LASTING_VOLUMES),
            (!job.secrets.is_empty(), JobFeatures::SECRETS),
            (job.checkpoint.is_some(), JobFeatures::CHECKPOINTS),
            (job.capacity == Some(super::CapacityKind::Spot), JobFeatures::SPOT),
            (job.grace_period.is_some(), JobFeatures::GRACE_PERIOD),
            (job.own_shards, JobFeatures::OWN_SHARDS),
            (job.checkpoint.as_ref().is_some_and(|checkpoint| checkpoint.path == "."), JobFeatures::CHECKPOINT_PATHS),
            (job.stall_timeout.is_some(), JobFeatures::STALL_TIMEOUT),
            (job.copies.is_some(), JobFeatures::COPIES),
            (job.shared_folder.is_some(), JobFeatures::SHARED_FOLDER),
            (job.image_pull_secret.is_some(), JobFeatures::IMAGE_PULL_SECRET),
            (job.args.is_some(), JobFeatures::ARGS),
            (job.user.is_some(), JobFeatures::ROOT),
        ]
        .into_iter()
        .filter(|(is_used, _)| *is_used)
        .fold(of_environment, |all, (_, feature)| all.with(feature))
    }
}
