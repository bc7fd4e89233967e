//! The options of a run beyond its [`RunRequest`](crate::contract::RunRequest), for backends with job features.

use crate::contract::RunInput;
use crate::isolation::GuestIsolation;
use crate::vault::Secret;
use cpi::ids::ContentDigest;
use cpi::task::job::{Download, JobFeatures, Upload};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// The variable of a run's `env` that names the region in which the task was submitted.
pub const ORIGIN_VARIABLE: &str = "CAUSEWAY_ORIGIN";

/// The variable of a run's `env` that holds the task's grace period in ms, if it has one. A backend that starts the
/// runner uses it for the platform's own kill delay.
pub const GRACE_VARIABLE: &str = "CAUSEWAY_GRACE_MS";

/// The variable of a run's `env` in which a backend that starts the runner gets the size of the run's inputs, in whole
/// GiB, unless that is 0. They come on top of the run's storage, and the time to receive them is part of its limit.
pub const INPUT_GIB_VARIABLE: &str = "CAUSEWAY_INPUT_GIB";

/// The variable of a run's `env` whose presence shows a backend that starts the runner that the run saves checkpoints.
pub const SAVES_CHECKPOINTS_VARIABLE: &str = "CAUSEWAY_SAVES_CHECKPOINTS";

/// The variable of a run's `env` that selects, as JSON, what is saved of a checkpoint whose path is `.`. Only a backend with
/// the job feature `CHECKPOINT_PATHS` gets it.
pub const CHECKPOINT_PATHS_VARIABLE: &str = "CAUSEWAY_CHECKPOINT_PATHS";

/// The variable of a run's `env` that names the machines which ended the task's earlier runs, separated by commas.
pub const AVOID_HOSTS_VARIABLE: &str = "CAUSEWAY_AVOID_HOSTS";

/// The bytes that [`INPUT_GIB_VARIABLE`] stands for.
pub fn runner_input_bytes(request: &crate::contract::RunRequest) -> u64 {
    request.env.get(INPUT_GIB_VARIABLE).and_then(|text| text.parse::<u64>().ok()).unwrap_or(0).saturating_mul(1 << 30)
}

/// The variable of a run's `env` that holds the task's `args` as a JSON list, if it has that field. Only a backend with
/// the job feature `ARGS` gets it.
pub const ARGS_VARIABLE: &str = "CAUSEWAY_ARGS";

/// The variable with the digest of an earlier run's downloads. A run that fetches other content fails.
pub const DOWNLOADS_DIGEST_VARIABLE: &str = "CAUSEWAY_DOWNLOADS_DIGEST";

/// The variable of a run's `env` that is `root` if the task has `user: root`. Only a backend with the job feature
/// `ROOT` gets it.
pub const USER_VARIABLE: &str = "CAUSEWAY_USER";

/// The job features that a run's `env` asks for.
pub fn image_features(env: &BTreeMap<String, String>) -> JobFeatures {
    let if_set = |name: &str, feature| if env.contains_key(name) { feature } else { JobFeatures::NONE };
    if_set(ARGS_VARIABLE, JobFeatures::ARGS).with(if_set(USER_VARIABLE, JobFeatures::ROOT))
}

/// The options of a run. Start from `default()`, because fields may be added.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RunOptions {
    /// Time between SIGTERM and SIGKILL at the time limit, in ms.
    pub grace_ms: Option<u64>,
    /// Inputs that are archives, in the order in which they are unpacked. Plain inputs are placed first.
    pub archives: Vec<RunArchive>,
    /// Inputs that the run fetches itself, after the archives are unpacked.
    pub downloads: Vec<Download>,
    /// Outputs that the run sends to an object store.
    pub uploads: Vec<Upload>,
    /// The folder to save periodically and at termination.
    pub checkpoint: Option<RunCheckpoint>,
    /// Folders that the run gets without a copy. Only for a backend with the job feature `MOUNTS`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub mounts: Vec<RunMount>,
    /// Set if the task is another region's. It needs no job feature.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub guest: Option<GuestIsolation>,
    /// For a guest's rank: every address of its gang's machines, which alone may connect to it. Empty if some are not known.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub rank_hosts: BTreeSet<std::net::IpAddr>,
    /// Whether the inputs' `source` files were verified, exist for this run alone, and are deleted once it has started.
    /// A backend in the node's process may then give the files themselves to the run, instead of copies.
    #[serde(skip)]
    pub inputs_are_disposable: bool,
    /// Whether disposable inputs must be verified all the same, because they have crossed a network since.
    #[serde(skip)]
    pub inputs_need_verifying: bool,
    /// Never serialised with the rest, so that storing the options stores no secret.
    #[serde(skip)]
    pub secrets: RunSecrets,
}

impl RunOptions {
    /// Whether a backend without job features can run the task.
    pub fn is_empty(&self) -> bool {
        self.grace_ms.is_none()
            && self.archives.is_empty()
            && self.downloads.is_empty()
            && self.uploads.is_empty()
            && self.checkpoint.is_none()
            && self.mounts.is_empty()
            && self.secrets.values().next().is_none()
    }
}

/// A tar archive among the run's inputs. The backend unpacks it and deletes it before the command starts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunArchive {
    /// The `path` of the input.
    pub input: String,
    /// The folder to unpack it in, relative to the run's folder; `.` for that folder itself.
    pub into: String,
}

/// A folder of the backend's machine that appears in the run's folder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunMount {
    /// Relative path in the run's folder.
    pub path: String,
    /// The folder's absolute path, unless it is `cached`.
    #[serde(default)]
    pub source: PathBuf,
    /// Whether the run may change it.
    #[serde(default)]
    pub writable: bool,
    /// The key of a folder that the backend holds for the run; see [`crate::contract::Adapter::hold_folder`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cached: Option<ContentDigest>,
    /// The size of a lasting volume when the run was staged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<u64>,
}

impl RunMount {
    /// A folder that the run can only read.
    pub fn read_only(path: impl Into<String>, source: impl Into<PathBuf>) -> Self {
        Self { path: path.into(), source: source.into(), writable: false, cached: None, size_bytes: None }
    }

    /// A folder that the run can change.
    pub fn writable(path: impl Into<String>, source: impl Into<PathBuf>) -> Self {
        Self { writable: true, ..Self::read_only(path, source) }
    }

    /// A read-only folder of the backend's own cache.
    pub fn cached(path: impl Into<String>, key: ContentDigest) -> Self {
        Self { cached: Some(key), ..Self::read_only(path, PathBuf::new()) }
    }
}

/// The contents of a folder, as files that can be sent to a backend.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FolderParts {
    /// Large files, with their paths in the folder.
    pub files: Vec<RunInput>,
    /// Tar archives of everything else, unpacked in this order after the files are placed. Their paths are only labels.
    pub archives: Vec<RunInput>,
}

/// A request to keep a folder in a backend's own cache.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FolderHold {
    /// Identifies the contents, which never change.
    pub key: ContentDigest,
    /// The disk space that it takes.
    pub size_bytes: u64,
    /// The contents. `None` only asks whether the backend has them, and lets it make room if not.
    pub parts: Option<FolderParts>,
}

impl FolderHold {
    /// A request with these fields.
    pub fn new(key: ContentDigest, size_bytes: u64, parts: Option<FolderParts>) -> Self {
        Self { key, size_bytes, parts }
    }
}

/// One call of a transfer that fills a backend's cache from a stream. `fills.proto` describes it.
#[derive(Debug)]
pub enum FolderFill {
    Begin { key: ContentDigest, size_bytes: u64, parts: FolderParts, part_bytes: Vec<u64> },
    Write { key: ContentDigest, offset: u64, bytes: Vec<u8> },
}

/// The response to a [`FolderFill`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FillState {
    /// The stream continues at this offset.
    At(u64),
    /// The transfer must begin again, as after a restart of the backend.
    Unknown,
    Complete,
}

/// The folder that holds a run's checkpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunCheckpoint {
    /// Relative path in the run's folder.
    pub path: String,
    /// The interval between saves, in ms.
    pub every_ms: u64,
}

/// A saved checkpoint: a tar archive of the checkpoint folder's contents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckpointFound {
    /// Counts the run's checkpoints from 1.
    pub sequence: u64,
    /// Path of the archive on the node's disk.
    pub source: PathBuf,
    /// SHA-256 of the archive.
    pub digest: ContentDigest,
    /// Size of the archive, in bytes.
    pub size_bytes: u64,
}

/// The secrets of a run. A backend keeps them off its disk and masks their values in the logs.
#[derive(Debug, Clone, Default)]
pub struct RunSecrets {
    /// Environment variables of the command.
    pub env: BTreeMap<String, Secret>,
    /// `AWS_ACCESS_KEY_ID` and related variables, for downloads and uploads only.
    pub storage: BTreeMap<String, Secret>,
    /// `USER:PASSWORD` for the image's registry.
    pub registry: Option<Secret>,
}

impl RunSecrets {
    /// All values.
    pub fn values(&self) -> impl Iterator<Item = &Secret> {
        self.env.values().chain(self.storage.values()).chain(&self.registry)
    }
}
