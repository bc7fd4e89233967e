//! The `environment` field of a task document: software that is built once, and that runs get as a read-only folder.

use super::JobFeatures;
use crate::ids::{RegionName, TaskId};
use crate::task::ChipRequest;
use crate::units::{ByteSize, CpuAmount, DurationText};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Python packages and other software, which a separate task installs once for all runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Environment {
    /// A `requirements.txt`, `pyproject.toml`, `uv.lock`, `poetry.lock`, `setup.py` or `environment.yml`. A client
    /// uploads it as an input, and replaces this with that input's path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// The project's optional dependencies to install.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub extras: Vec<String>,
    /// The project's dependency groups to install, besides its default ones.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// Further requirements, as pip takes them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub packages: Vec<String>,
    /// The version of Python, such as `3.12`. Default: the file's, or the image's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub python: Option<String>,
    /// A shell script that runs after the packages are installed. What it writes to `$CAUSEWAY_ENVIRONMENT` is kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub setup: Option<String>,
    /// Other files and folders that the build reads. They are uploaded like `file`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub inputs: Vec<String>,
    /// Variables of the build.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, String>,
    /// Secrets of the project that the build gets as variables.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<String>,
    /// Accelerators for the build. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gpus: Option<ChipRequest>,
    /// Cores for the build. Default 2, or less on small servers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cpu: Option<CpuAmount>,
    /// Memory for the build. Default 8 GiB, or less on small servers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<ByteSize>,
    /// Scratch storage for the build. Default 40 GiB, or less on small servers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub storage: Option<ByteSize>,
    /// Maximum duration of the build. Default 2h.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_runtime: Option<DurationText>,
    /// What the origin has decided. Users cannot write it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub resolved: Option<ResolvedEnvironment>,
}

impl Environment {
    /// The path of the built environment in the run's directory.
    pub const FOLDER: &str = ".causeway-environment";
    /// The folder of the run's directory to which clients upload the files of the build.
    pub const SOURCES: &str = ".causeway-requirements";
    /// The file in [`Self::SOURCES`] in which a client describes the project: where its code lies among those files,
    /// a digest of the parts of the code that decide the installation, and what its names of branches and files mean.
    pub const LAYOUT: &str = ".causeway-layout.json";

    /// The path that an input has in the build, if it lies in [`Self::SOURCES`].
    pub fn source_path(path: &str) -> Option<&str> {
        match path.strip_prefix(Self::SOURCES)? {
            "" => Some("."),
            rest => rest.strip_prefix('/'),
        }
    }

    /// Whether installers read this variable of a task. The task's other variables must not cause a new build.
    pub fn is_for_installers(name: &str) -> bool {
        let proxies = ["http_proxy", "https_proxy", "all_proxy", "no_proxy"];

        ["PIP_", "UV_", "POETRY_", "CONDA_", "MAMBA_"].iter().any(|prefix| name.starts_with(prefix))
            || ["CONDARC", "MAMBARC"].contains(&name)
            || proxies.iter().any(|proxy| name.eq_ignore_ascii_case(proxy))
    }

    /// The kind of `file`, if its name shows one.
    pub fn file_kind(&self) -> Option<EnvironmentFile> {
        let name = self.file.as_deref()?.rsplit(['/', '\\']).next()?;
        let extension = name.rsplit_once('.').map(|(_, extension)| extension);

        match (name, extension) {
            ("pyproject.toml" | "uv.lock" | "poetry.lock" | "setup.py", _) => Some(EnvironmentFile::Project),
            (_, Some("yml" | "yaml")) => Some(EnvironmentFile::Conda),
            (_, Some("txt" | "in" | "pip" | "lock")) if !matches!(name, "Pipfile.lock" | "pdm.lock" | "pixi.lock") => {
                Some(EnvironmentFile::Requirements)
            }
            _ => None,
        }
    }

    /// What a pool needs for a task with this environment.
    pub(super) fn features(&self, has_image: bool) -> JobFeatures {
        let Some(resolved) = &self.resolved else { return JobFeatures::ENVIRONMENTS };
        let is_build = resolved.stage == EnvironmentStage::Building;
        let needs_python = !has_image && (is_build || resolved.region.is_some());

        JobFeatures::ENVIRONMENTS
            .with(resolved.architecture.feature())
            .with(if is_build { JobFeatures::BUILDS } else { JobFeatures::NONE })
            .with(resolved.cuda.map_or(JobFeatures::NONE, JobFeatures::up_to_cuda))
            .with(if needs_python { JobFeatures::PYTHON } else { JobFeatures::NONE })
    }
}

/// The kinds of files that describe an environment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum EnvironmentFile {
    /// In pip's format.
    Requirements,
    /// `pyproject.toml`, with or without a lock, or `setup.py`.
    Project,
    /// In conda's format.
    Conda,
}

/// The instruction set of a server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Architecture {
    /// Intel, AMD and Hygon.
    #[default]
    X86_64,
    /// 64-bit Arm.
    Aarch64,
}

impl Architecture {
    /// What `uname -m` prints.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::X86_64 => "x86_64",
            Self::Aarch64 => "aarch64",
        }
    }

    /// The feature that keeps a task on such servers.
    pub fn feature(self) -> JobFeatures {
        match self {
            Self::X86_64 => JobFeatures::X86_64,
            Self::Aarch64 => JobFeatures::AARCH64,
        }
    }
}

/// How a task relates to the build of its environment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EnvironmentStage {
    /// The task is the build.
    Building,
    /// It waits for the build.
    #[default]
    Awaited,
    /// It has the result among its inputs.
    Ready,
}

/// The build that an origin has chosen for an environment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ResolvedEnvironment {
    /// How this task relates to the build.
    pub stage: EnvironmentStage,
    /// The dataset that holds the result.
    pub dataset: String,
    /// The task that builds it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub build: Option<TaskId>,
    /// The same for a project's builds that differ only in their packages. Caches store their common files once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lineage: Option<String>,
    /// The servers that it runs on.
    pub architecture: Architecture,
    /// The only region in which it works, because it uses the Python of that region's machines.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<RegionName>,
    /// The major version of CUDA that its packages need from the driver, if the task has chips.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cuda: Option<u8>,
    /// The maker of the only chips on which the task may run, as the two letters that begin the codes of its models.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vendor: Option<String>,
    /// The variables that activate it. Its `bin` is added to `PATH` in any case.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub variables: BTreeMap<String, String>,
    /// While the task waits for the build: the key that it was submitted with.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idempotency_key: Option<String>,
    /// The task's fields before the origin narrowed them.
    pub written: WrittenFields,
}

/// The fields of a task that an origin may narrow to fit its environment.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WrittenFields {
    /// `image`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// `resources.chips`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub chips: Option<ChipRequest>,
    /// `placement.regions`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub regions: Vec<RegionName>,
    /// `environment.file`, if release 0.4.0 does not know its kind. Like the next two fields, it moves here because
    /// only the build needs it, and that release would refuse the document.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// `environment.extras`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub extras: Vec<String>,
    /// `environment.groups`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dictionary::Dictionary;
    use crate::task::{Format, TaskDocument, parse_task, validate_task};

    fn parse(fields: &str) -> Result<TaskDocument, String> {
        let text = format!("name: t\nrun: x\n{fields}");
        let task = parse_task(text.as_bytes(), Format::Yaml).map_err(|error| error.to_string())?;
        validate_task(&task, &Dictionary::first()).map_err(|errors| errors[0].to_string())?;
        Ok(task)
    }

    #[test]
    fn both_forms_survive_the_canonical_form() {
        let short = parse("environment: envs/train.yml").unwrap();
        assert_eq!(short.job.environment.unwrap().file_kind(), Some(EnvironmentFile::Conda));

        let mut task = parse("environment: { python: 3.10, packages: numpy, gpus: 1, setup: make }").unwrap();
        assert_eq!(task.job.environment.as_ref().unwrap().python.as_deref(), Some("3.10"));
        let json = serde_json::to_vec(&task).unwrap();
        assert_eq!(parse_task(&json, Format::Json).unwrap(), task);

        task.job.environment.as_mut().unwrap().resolved = Some(ResolvedEnvironment::default());
        let json = serde_json::to_vec(&task).unwrap();
        assert_eq!(serde_json::from_slice::<TaskDocument>(&json).unwrap(), task);
        assert!(task.features().contains(JobFeatures::ENVIRONMENTS.with(JobFeatures::X86_64)));
        assert!(parse_task(&json, Format::Json).is_err(), "users cannot resolve an environment");
    }

    #[test]
    fn mistakes_are_named() {
        for (fields, message) in [
            ("environment: { SEED: 7 }", "variables go in `env`"),
            ("environment: [SEED=7]", "variables go in `env`"),
            ("environment: Dockerfile", "requirements.txt"),
            ("environment: Pipfile.lock", "requirements.txt"),
            ("environment: { file: a.txt, extras: train }", "pyproject.toml"),
            ("environment: { file: uv.lock, groups: ['a b'] }", "letters"),
            ("environment: { cpu: 2 }", "name a `file`"),
            ("environment: { python: latest }", "such as 3.12"),
            ("environment: { packages: ['--pre'] }", "options"),
            ("environment: a.txt\nvariants: [{ name: b, resources: { cpu: 2 }, image: c }]", "one image"),
        ] {
            let error = parse(fields).unwrap_err();
            assert!(error.contains(message), "{fields}: {error}");
        }
    }
}
