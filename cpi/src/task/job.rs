//! The whole task document: a [`TaskSpec`] and the job options, which regions of release 0.1.0 do not support.
//!
//! In JSON both are one flat object. A document without options or omitted amounts serialises exactly as its `TaskSpec` does.

mod datasets;
mod environment;
mod features;
mod flexibility;
mod identity;
mod json;
mod models;
mod notify;
mod omitted;
mod pipelines;
mod sweep;
mod variables;
mod volumes;

pub use datasets::{DATASET_SCHEME, DatasetInput, DatasetOutput, DatasetRef, PinnedDataset};
pub use environment::{
    Architecture, Environment, EnvironmentFile, EnvironmentStage, ResolvedEnvironment, WrittenFields,
};
pub use features::JobFeatures;
pub use flexibility::{CapacityKind, ParseStartError, StartTime};
pub use identity::{CURRENT_TASK_VARIABLE, JobId, TASK_VARIABLE};
pub(super) use json::{InputKind, is_upload};
pub use models::{Hub, ModelInput, ModelSource};
pub use notify::{Notification, NotifyEvent};
pub use omitted::Amount;
pub use pipelines::{DatasetPath, EachPlan, FILE_VARIABLE};
pub use sweep::{Sweep, SweepError};
pub use variables::{ARRAY_ID_VARIABLE, ARRAY_INDEX_VARIABLE, PathVariables};
pub use volumes::{LastingVolume, VolumeSite};

use super::TaskSpec;
use crate::ids::ContentDigest;
use crate::units::DurationText;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A task document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskDocument {
    /// The fields that every region supports. Its `outputs` may also name folders (`checkpoints/`) and patterns.
    pub spec: TaskSpec,
    /// The other fields.
    pub job: JobOptions,
}

impl From<TaskSpec> for TaskDocument {
    fn from(spec: TaskSpec) -> Self {
        Self { spec, job: JobOptions::default() }
    }
}

impl std::ops::Deref for TaskDocument {
    type Target = TaskSpec;

    fn deref(&self) -> &TaskSpec {
        &self.spec
    }
}

impl std::ops::DerefMut for TaskDocument {
    fn deref_mut(&mut self) -> &mut TaskSpec {
        &mut self.spec
    }
}

/// The fields of a task document beyond [`TaskSpec`]. Start from `default()`, because fields may be added.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct JobOptions {
    /// A folder on the submitter's machine whose contents fill the run's directory. The client uploads it and replaces
    /// this field with a folder input at `.`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workdir: Option<String>,
    /// Python packages and other software, which are installed once for all runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub environment: Option<Box<Environment>>,
    /// Time between SIGTERM and SIGKILL, at a cancellation and at `max_runtime`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grace_period: Option<DurationText>,
    /// A run in which no rank logs or saves a checkpoint for this long is stopped, and started again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stall_timeout: Option<DurationText>,
    /// Secrets of the project, passed as environment variables of the same names.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<String>,
    /// A secret of the project that holds `USER:PASSWORD` for the image's registry.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image_pull_secret: Option<String>,
    /// Arguments for the image's `ENTRYPOINT`, in place of its `CMD`. An empty list keeps the `CMD`. With this field,
    /// the run starts in the image's `WORKDIR`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub args: Option<Vec<String>>,
    /// The user in the image, in place of `causeway`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<ImageUser>,
    /// A folder that is saved while the task runs and restored when it runs again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<Checkpoint>,
    /// A folder in the run's directory that all ranks see, on the site's shared file system. It is deleted after the run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shared_folder: Option<String>,
    /// The number of regions that store its checkpoints, large results and output datasets: 2 by default, or 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copies: Option<u8>,
    /// A booking of the project. The task runs only on its servers, and at no charge.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub booking: Option<String>,
    /// Whether the provider may take the capacity back, in return for a discount. Default `guaranteed`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub capacity: Option<CapacityKind>,
    /// When the first run may be placed. Default `now`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<StartTime>,
    /// What a tonne of CO2 adds to a run's price when places and times are compared, in whole units of the pool's
    /// currency. It is not charged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub price_per_tonne: Option<u32>,
    /// Runs the task once for each index.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub array: Option<TaskArray>,
    /// Runs the task once for each combination of values, as in `lr=0.1,0.01` and `seed=1..5`. An element has its value
    /// in place of `{lr}`, and as a variable.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sweep: Vec<String>,
    /// Runs the task once for each file of a dataset that matches a pattern, as in `data:raw/*/*.jsonl`. An element gets
    /// only its file, whose path is in place of `{file}`, and in the variable `file`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub each: Option<String>,
    /// With `each`, skips the files for which the latest version of the output dataset has the results of the same recipe.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub reuse: bool,
    /// What the origin has decided about `each`. Users cannot write it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub each_plan: Option<Box<EachPlan>>,
    /// The paths in datasets that have become ordinary inputs. Users cannot write it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(skip)]
    pub taken_parts: Vec<DatasetInput>,
    /// Tasks that must succeed first, by id, short id or name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<String>,
    /// Tasks that must end first, in any way. Inputs from them have the outputs that exist.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub after_any: Vec<String>,
    /// Once this many elements of the array have failed, no more are started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_failures: Option<u32>,
    /// A folder with a subfolder for each index. An uploaded input at `FOLDER/INDEX/PATH` goes only to that element, at
    /// `PATH`. The client sets this if a local `from` contains the index.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub element_inputs: Option<String>,
    /// Who gets a message when the task ends or is interrupted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub notify: Option<Notification>,
    /// `checkpoint.own_shards`: each rank gets back only its own shards, and the files that are no shards.
    #[serde(skip)]
    pub own_shards: bool,
    /// `checkpoint.paths`: the files and folders that are saved. The checkpoint's `path` is then `.`.
    #[serde(skip)]
    pub checkpoint_paths: Vec<String>,
    /// Uploaded folders. In a document, these are the `inputs` with `folder: true`.
    #[serde(skip)]
    pub folders: Vec<FolderInput>,
    /// The `inputs` whose `from` is an `s3://`, `https://` or `http://` URL.
    #[serde(skip)]
    pub downloads: Vec<Download>,
    /// The `inputs` whose `from` is `task:TASK/OUTPUT`. The origin replaces them with files and folders.
    #[serde(skip)]
    pub task_inputs: Vec<TaskInput>,
    /// The `inputs` whose `from` is `data:NAME/PATH`. The origin replaces them with files and folders.
    #[serde(skip)]
    pub dataset_parts: Vec<DatasetInput>,
    /// The `inputs` whose `from` is `data:NAME`.
    #[serde(skip)]
    pub datasets: Vec<DatasetInput>,
    /// The `inputs` whose `from` is an `hf://` or `modelscope://` URL.
    #[serde(skip)]
    pub models: Vec<ModelInput>,
    /// The `volumes` that have no `size`.
    #[serde(skip)]
    pub lasting_volumes: Vec<LastingVolume>,
    /// The `outputs` whose `to` is `data:NAME`. They are also in [`TaskSpec::outputs`].
    #[serde(skip)]
    pub dataset_outputs: Vec<DatasetOutput>,
    /// The `outputs` whose `to` is a URL.
    #[serde(skip)]
    pub uploads: Vec<Upload>,
    #[serde(skip)]
    omitted: omitted::Omitted,
}

/// The user that a run is in its image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ImageUser {
    /// Root of a user namespace, without rights on the machine. The pool's operator must allow it.
    Root,
}

/// A folder that is saved while the task runs and restored when it runs again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Checkpoint {
    /// Relative path in the run's directory. `.` is that whole directory, without its inputs.
    pub path: String,
    /// How often it is saved. Default 30 minutes. It is also saved when the run is terminated.
    #[serde(default = "default_every")]
    pub every: DurationText,
}

impl JobOptions {
    /// The paths that `checkpoint` names. None if it is the whole directory.
    pub(crate) fn named_checkpoint_paths(&self) -> impl Iterator<Item = &str> {
        let folder = self.checkpoint.iter().map(|checkpoint| &checkpoint.path).filter(|path| *path != ".");
        folder.chain(&self.checkpoint_paths).map(String::as_str)
    }
}

fn default_every() -> DurationText {
    DurationText::from_secs(1800)
}

/// The elements of an array. Each gets its index in `CAUSEWAY_ARRAY_INDEX`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TaskArray {
    /// Indices as Slurm writes them: `0-999`, `1,3,5` or `0-100:10`.
    pub indices: String,
    /// Maximum number of elements that are in progress at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<u32>,
}

/// An uploaded folder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FolderInput {
    /// Relative path in the run's directory, or `.` for the directory itself.
    pub path: String,
    /// Content digest of the folder's manifest.
    pub digest: ContentDigest,
    /// Total size of the manifest and of everything that it lists, in bytes.
    pub size_bytes: u64,
}

/// An input that the run fetches from a URL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Download {
    /// Relative path in the run's directory.
    pub path: String,
    /// The URL. An S3 URL that ends with `/` is a prefix, and becomes a folder.
    pub from: String,
    /// The expected content digest of a single file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<ContentDigest>,
    /// Whether to mark the file as executable.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub executable: bool,
}

/// An input that is an output of an earlier task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskInput {
    /// Relative path in the run's directory.
    pub path: String,
    /// The earlier task, by id, short id or name.
    pub task: String,
    /// Its output, as declared there; empty for all of its outputs.
    pub output: String,
}

/// An output that the run sends to an object store instead of the origin.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upload {
    /// A file, folder or pattern in the run's directory.
    pub path: String,
    /// An `s3://` URL.
    pub to: String,
    /// If true, the task does not fail when nothing matches.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub optional: bool,
}

/// Whether a text can name a booking: 1 to 63 lower-case letters, digits and hyphens.
pub fn is_booking_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (1..=63).contains(&name.len()) && name.bytes().all(is_allowed)
}

/// Whether the `from` of an input is a URL.
pub fn is_url(from: &str) -> bool {
    ["s3://", "https://", "http://"].iter().any(|scheme| from.starts_with(scheme))
}
