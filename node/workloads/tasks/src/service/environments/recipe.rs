//! Everything that decides the contents of an environment: the key that follows from it, and the task that builds it.

use super::bases::Base;
use super::invalid;
use crate::service::TaskError;
use crate::service::datasets::restrictions_of;
use consensus_core::negotiation::SuitableClass;
use cpi::ids::ContentDigest;
use cpi::resource::GIB;
use cpi::task::job::{
    DATASET_SCHEME, Environment, EnvironmentFile, EnvironmentStage, FolderInput, ResolvedEnvironment,
};
use cpi::task::{InputFile, TaskDocument};
use cpi::units::{ByteSize, CpuAmount, DurationText};
use serde_json::json;
use std::collections::BTreeMap;

/// The output in which the build reports how its result is used.
pub(super) const FACTS_FILE: &str = ".causeway-environment.json";
/// The environment is moved here once it is complete. A run that fails or is stopped would return a half-made output.
const RESULT_FOLDER: &str = ".causeway-built";
/// Where the build gets the task's code, and the environment that holds its installer's cache.
const CODE_FOLDER: &str = ".causeway-code";
pub(super) const PREVIOUS_FOLDER: &str = ".causeway-previous";
/// A larger input of a task without a `workdir` is taken for data.
const CODE_BYTES_MAX: u64 = 16 << 20;

const BOOTSTRAP: &str = include_str!("build.sh");
const MODULES: [(&str, &str); 12] = [
    ("__main__.py", include_str!("build/__main__.py")),
    ("activation.py", include_str!("build/activation.py")),
    ("cache.py", include_str!("build/cache.py")),
    ("commits.py", include_str!("build/commits.py")),
    ("common.py", include_str!("build/common.py")),
    ("finish.py", include_str!("build/finish.py")),
    ("indexes.py", include_str!("build/indexes.py")),
    ("install.py", include_str!("build/install.py")),
    ("interpreter.py", include_str!("build/interpreter.py")),
    ("project.py", include_str!("build/project.py")),
    ("pyproject.py", include_str!("build/pyproject.py")),
    ("scripts.py", include_str!("build/scripts.py")),
];
/// The program fills most of the command's size limit, so a variable has its settings, and the files that it
/// adds to the environment.
pub(super) const SETTINGS_VARIABLE: &str = "ENVIRONMENT_BUILD_SETTINGS";
/// Raise it if environments that earlier scripts have built must not be used any more.
const FORMAT: u32 = 2;
const NAME_PREFIX: &str = "env-";
const KEY_DIGITS: usize = 20;

/// The size of a build that states none. PyTorch with CUDA takes 7 GiB, and as much again in uv's cache.
const CPU_MILLI: u64 = 2000;
const MEMORY_BYTES: u64 = 8 * GIB;
const STORAGE_BYTES: u64 = 40 * GIB;
const MAX_RUNTIME_S: u64 = 2 * 3600;

/// The key in the name of a build's dataset.
pub(super) fn key_in(dataset: &str) -> Option<&str> {
    dataset.strip_prefix(NAME_PREFIX)?.get(..KEY_DIGITS)
}

/// Whether `dataset` has the name that a build gives to its result.
pub fn is_built_dataset(dataset: &str) -> bool {
    key_in(dataset).is_some_and(|key| key.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

fn short_digest(parts: &serde_json::Value) -> String {
    ContentDigest::of(parts.to_string().as_bytes()).hex()[..KEY_DIGITS].to_owned()
}

/// The folders that hold the task's code, at their places in the build. The file index also has the path `.`, but
/// it is the last of several folders.
fn code_of(task: &TaskDocument) -> Vec<FolderInput> {
    let folders = &task.job.folders;
    let without_index = folders.len().saturating_sub(1).max(1);
    if let Some(workdir) = folders.iter().take(without_index).find(|folder| folder.path == ".") {
        return vec![FolderInput { path: CODE_FOLDER.to_owned(), ..workdir.clone() }];
    }

    let mut code = folders.clone();
    code.retain(|folder| !folder.path.starts_with('.') && folder.size_bytes <= CODE_BYTES_MAX);
    for folder in &mut code {
        folder.path = format!("{CODE_FOLDER}/{}", folder.path);
    }
    code.retain(|folder| cpi::task::is_run_path(&folder.path));
    code
}

pub(super) struct Recipe {
    /// The task that needs the environment.
    task: TaskDocument,
    /// With the path that `file` has in the build, and with the variables and secrets of the build.
    environment: Environment,
    files: Vec<InputFile>,
    folders: Vec<FolderInput>,
}

impl Recipe {
    /// Fails if a file that the environment names is not among the task's uploaded inputs.
    pub fn of(task: &TaskDocument) -> Result<Self, TaskError> {
        let mut environment = task.job.environment.as_deref().cloned().unwrap_or_default();
        let named: Vec<String> = environment.file.iter().chain(&environment.inputs).cloned().collect();

        let is_file = |path: &String| task.inputs.iter().any(|input| input.path == *path && input.digest.is_some());
        let is_folder = |path: &String| task.job.folders.iter().any(|folder| folder.path == *path);
        if let Some(path) = named.iter().find(|path| !is_file(path) && !is_folder(path)) {
            let why = format!("no uploaded input of the task has the path {path:?}; the CLI and the SDK add one");
            return Err(invalid("environment", why));
        }

        let path_in_build = |path: &String| match Environment::source_path(path) {
            Some(inner) => Some(inner.to_owned()),
            None => named.contains(path).then(|| path.clone()),
        };
        let files = task
            .inputs
            .iter()
            .filter_map(|input| Some(InputFile { path: path_in_build(&input.path)?, from: None, ..input.clone() }));
        let mut files: Vec<InputFile> = files.collect();
        files.sort_by(|a, b| a.path.cmp(&b.path));

        let folders = task.job.folders.iter();
        let folders = folders.filter_map(|it| Some(FolderInput { path: path_in_build(&it.path)?, ..it.clone() }));
        let folders = folders.collect();

        environment.file = environment.file.as_ref().and_then(path_in_build);
        environment.inputs.clear();
        for (name, value) in task.env.iter().filter(|(name, _)| Environment::is_for_installers(name)) {
            environment.env.entry(name.clone()).or_insert_with(|| value.clone());
        }
        environment
            .secrets
            .extend(task.job.secrets.iter().filter(|name| Environment::is_for_installers(name)).cloned());
        environment.secrets.sort();
        environment.secrets.dedup();
        environment.env.retain(|name, _| !environment.secrets.contains(name));

        Ok(Self { task: task.clone(), environment, files, folders })
    }

    /// The task that needs the environment.
    pub fn task(&self) -> &TaskDocument {
        &self.task
    }

    /// Builds with the same key have the same result, apart from versions that nothing fixes. The task's code is not
    /// part of it: the client's layout file stands for the parts that decide the installation.
    pub fn key(&self, base: &Base) -> String {
        let Environment { file, extras, groups, packages, python, setup, env, secrets, gpus, .. } = &self.environment;
        let files: BTreeMap<_, _> = self.files.iter().map(|it| (&it.path, (it.digest, it.executable))).collect();

        short_digest(&json!([
            FORMAT,
            [json!(base.image), json!(base.architecture), json!(self.task.job.user)],
            [json!(base.vendor), json!(base.cuda), json!(base.amd_architecture)],
            [json!(file), json!(extras), json!(groups), json!(packages), json!(python), json!(setup)],
            [json!(env), json!(secrets), json!(gpus), json!(files), json!(self.folders)],
            // The result has the restrictions of its build, and passes them on to its readers.
            restrictions_of(&self.task),
        ]))
    }

    /// The key without the lists of packages. Builds with the same one share their installer's cache.
    pub fn lineage(&self, project: &str, base: &Base) -> String {
        let Environment { python, env, secrets, .. } = &self.environment;
        let is_conda = self.environment.file_kind() == Some(EnvironmentFile::Conda);
        let place = json!([base.image, base.architecture, self.task.job.user, is_conda]);

        short_digest(&json!([FORMAT, project, place, python, env, secrets, restrictions_of(&self.task)]))
    }

    /// The task of a new build, with the least amounts. Each build writes a dataset of its own.
    pub fn smallest_task(&self, base: &Base) -> Result<TaskDocument, TaskError> {
        let (environment, placement) = (&self.environment, &self.task.placement);
        let name = format!("{NAME_PREFIX}{}", self.key(base));
        let dataset = format!("{name}-{:04x}", rand::random::<u16>());
        let (residency, classifications) = restrictions_of(&self.task).unwrap_or_default();

        let own_variables: Vec<&String> = environment.env.keys().chain(&environment.secrets).collect();
        let settings = json!({
            "file": environment.file,
            "kind": environment.file_kind(),
            "extras": environment.extras,
            "groups": environment.groups,
            "packages": environment.packages,
            "python": environment.python,
            "setup": environment.setup,
            "has_image": base.image.is_some(),
            "architecture": base.architecture,
            "cuda": base.cuda,
            "vendor": base.vendor,
            "amd_architecture": base.amd_architecture,
            "own_variables": own_variables,
            "layout": Environment::LAYOUT,
            "code": CODE_FOLDER,
            "previous": PREVIOUS_FOLDER,
            "folder": Environment::FOLDER,
            "result": RESULT_FOLDER,
            "facts": FACTS_FILE,
            "activation_script": include_str!("build/activate.sh"),
            "project_hook": include_str!("build/hook.py"),
        });

        let mut env = environment.env.clone();
        env.insert(SETTINGS_VARIABLE.to_owned(), settings.to_string());
        let mut command = ["/bin/sh", "-c", BOOTSTRAP, "build"].map(str::to_owned).to_vec();
        // With tabs, the program is a tenth smaller.
        command.extend(MODULES.into_iter().flat_map(|(name, text)| [name.to_owned(), text.replace("    ", "\t")]));

        let mut resources =
            json!({ "cpu": environment.cpu, "memory": environment.memory, "storage": environment.storage });
        resources["chips"] = json!(environment.gpus);
        if let Some(fields) = resources.as_object_mut() {
            fields.retain(|_, value| !value.is_null());
        }

        let document = json!({
            "name": name,
            "command": command,
            "image": base.image,
            "env": env,
            "secrets": environment.secrets,
            "resources": resources,
            "max_runtime": environment.max_runtime.unwrap_or(DurationText::from_secs(MAX_RUNTIME_S)),
            "priority": self.task.priority,
            "inputs": self.files,
            "outputs": [
                { "path": format!("{RESULT_FOLDER}/"), "to": format!("{DATASET_SCHEME}{dataset}") },
                { "path": FACTS_FILE },
            ],
            "placement": {
                "regions": placement.regions,
                "exclude_regions": placement.exclude_regions,
                "accept_unisolated": placement.accept_unisolated,
                "cities": placement.cities,
                "residency": residency,
                "classification": placement.classification.as_ref().or(classifications.first()),
            },
        });
        let mut task: TaskDocument = serde_json::from_value(document).map_err(std::io::Error::other)?;

        task.job.folders.clone_from(&self.folders);
        if environment.file.is_some() {
            task.job.folders.extend(code_of(&self.task));
        }
        if base.image.is_some() {
            task.job.image_pull_secret.clone_from(&self.task.job.image_pull_secret);
            task.job.user = self.task.job.user;
        }

        let resolved = ResolvedEnvironment {
            stage: EnvironmentStage::Building,
            dataset,
            architecture: base.architecture,
            ..ResolvedEnvironment::default()
        };
        let marker = Environment { resolved: Some(resolved), ..Default::default() };
        task.job.environment = Some(Box::new(marker));
        Ok(task)
    }

    /// Gives the build the amounts that the environment leaves out, as far as one of `builders` has them.
    pub fn fit_to(&self, task: &mut TaskDocument, base: &Base, mut builders: Vec<SuitableClass>) {
        // Without an image, the result may depend on the machines of the region that builds it.
        if base.image.is_none() && builders.iter().any(|class| base.regions.contains(&class.region)) {
            builders.retain(|class| base.regions.contains(&class.region));
            task.placement.regions = builders.iter().map(|class| class.region.clone()).collect();
            task.placement.regions.sort();
            task.placement.regions.dedup();
        }

        // A build with chips gets their share of the server.
        if self.environment.gpus.is_some() {
            return;
        }

        // Half of a server, so that the build need not wait for an empty one.
        let amounts = |class: &SuitableClass| {
            let server = class.per_server;
            let storage = STORAGE_BYTES.min(server.storage_bytes / 2);
            (
                class.rank.is_some(),
                storage,
                MEMORY_BYTES.min(server.memory_bytes / 2),
                CPU_MILLI.min(server.cpu_milli / 2),
            )
        };
        let Some((_, storage, memory, cpu)) = builders.iter().map(amounts).max() else { return };

        let resources = &mut task.resources;
        resources.cpu = self.environment.cpu.unwrap_or(CpuAmount { milli: cpu.max(resources.cpu.milli) });
        resources.memory = self.environment.memory.unwrap_or(ByteSize(memory.max(resources.memory.0)));
        resources.storage = self.environment.storage.unwrap_or(ByteSize(storage.max(resources.storage.0)));
    }
}
