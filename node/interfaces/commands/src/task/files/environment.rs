//! Turns the local files of a document's `environment` into inputs, with the files that they refer to.

use super::commits;
use super::project::{ProjectFiles, normalised, relative, text_of};
use crate::exit::CliError;
use adapter_files::credentials::is_credential;
use adapter_files::folder::{EntryKind, Selection, list};
use cpi::task::InputFile;
use cpi::task::job::{Environment, EnvironmentFile, TaskDocument};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The files that `run` points out, the most specific first.
const USUAL_FILES: [&str; 6] =
    ["uv.lock", "poetry.lock", "environment.yml", "environment.yaml", "requirements.txt", "pyproject.toml"];

/// The files of tools that builds do not run: the tool, and its command that exports the locked versions.
const OTHER_TOOLS: [(&[&str], &str, &str); 3] = [
    (&["pixi.toml", "pixi.lock"], "pixi", "pixi workspace export conda-environment --from-lockfile environment.yml"),
    (&["pdm.lock"], "PDM", "pdm export -o requirements.txt"),
    (&["Pipfile", "Pipfile.lock"], "Pipenv", "pipenv requirements > requirements.txt"),
];

/// The cause and the remedy, if only such a tool reads the environment's file.
pub(crate) fn export_advice(environment: &Environment) -> Option<String> {
    let name = Path::new(environment.file.as_deref()?).file_name()?.to_str()?;
    let (_, tool, command) = OTHER_TOOLS.into_iter().find(|(names, ..)| names.contains(&name))?;

    Some(format!("only {tool} reads {name}, and builds do not run it; run `{command}`, and name that file"))
}

/// The file in `folder` that describes an environment, if there is one.
pub(crate) fn usual_file(folder: &Path) -> Option<&'static str> {
    let lists_packages = |name: &str| name != "pyproject.toml" || text_of(&folder.join(name)).contains("dependencies");
    USUAL_FILES.into_iter().find(|name| folder.join(name).is_file() && lists_packages(name))
}

/// Adds an input below [`Environment::SOURCES`] for each local file, and makes the environment name those inputs.
/// `locate` finds a path of the document on this machine. Returns the contents of [`Environment::LAYOUT`], if the
/// build needs one.
pub(super) fn add_inputs(
    spec: &mut TaskDocument,
    follows_links: bool,
    locate: impl Fn(&str) -> PathBuf,
) -> Result<Option<Vec<u8>>, CliError> {
    let TaskDocument { spec, job } = spec;
    let others = spec.inputs.iter().map(|input| &input.path).chain(job.mounted_paths());
    let replaced: Vec<PathBuf> = others.filter(|path| *path != ".").map(PathBuf::from).collect();
    let Some(environment) = job.environment.as_deref_mut() else { return Ok(None) };
    if let Some(advice) = export_advice(environment) {
        return Err(CliError::usage(format!("environment: {advice}")));
    }

    let is_uploaded = |name: &str| {
        spec.inputs.iter().any(|input| input.path == name && input.from.is_none())
            || job.folders.iter().any(|folder| folder.path == name)
    };
    let absolute = |name: &str| std::path::absolute(locate(name)).map(|path| normalised(&path));

    // The paths to send, and the names in the document that stand for some of them.
    let mut paths = BTreeSet::new();
    let mut names: Vec<(&mut String, PathBuf)> = Vec::new();
    let mut found = None;
    let current = absolute("")?;

    let kind = environment.file_kind();
    if let Some(name) = environment.file.as_mut().filter(|name| !is_uploaded(name)) {
        let path = absolute(name)?;
        if !path.is_file() {
            return Err(CliError::usage(format!("environment: there is no file {}", path.display())));
        }

        let workdir = job.workdir.as_deref().map(absolute).transpose()?;
        let code = workdir.as_ref().map(|it| code_in(it, &current, &replaced, follows_links)).unwrap_or_default();
        found = Some(ProjectFiles::find(&path, kind == Some(EnvironmentFile::Project), &current, workdir, code));
        names.push((name, path));
    }

    let mut kept = Vec::new();
    for name in &mut environment.inputs {
        if is_uploaded(name) {
            kept.push(name.clone());
            continue;
        }
        let path = absolute(name)?;
        if !path.exists() {
            return Err(CliError::usage(format!("environment.inputs: there is no file or folder {}", path.display())));
        }
        paths.insert(path.clone());
        names.push((name, path));
    }

    // A workspace's stored document may have the files of an earlier environment.
    if found.is_some() {
        let is_stale = |path: &String| Environment::source_path(path).is_some() && !kept.contains(path);
        spec.inputs.retain(|input| !is_stale(&input.path));
        job.folders.retain(|folder| !is_stale(&folder.path));
    }

    // The files of an uploaded environment were found when it was sent.
    let is_new = found.is_some() || (kind.is_none() && kept.is_empty());
    let mut found = found.unwrap_or_else(|| ProjectFiles::without_file(&current));
    let mut named = BTreeMap::new();
    if is_new {
        let of_task = spec.env.iter().filter(|(name, _)| Environment::is_for_installers(name));
        named = paths_in_variables(of_task.chain(&environment.env), &current);
        named.values().for_each(|path| found.add_variable_path(path));
        found.references.extend(commits::references_in(&environment.packages.join("\n")));
    }

    let is_named = |path: &PathBuf| paths.iter().any(|named| path.starts_with(named));
    if let Some(path) = found.sent.iter().find(|path| !is_named(path) && path.is_file() && is_withheld(path, &current))
    {
        return Err(CliError::Usage {
            message: format!("environment: the installer reads {}, but credentials are not sent", path.display()),
            hint: Some("pass the login as a secret, or name the file in `environment.inputs`".to_owned()),
        });
    }
    paths.extend(found.sent.iter().cloned());

    let mut spanned = paths.clone();
    spanned.extend(found.folders());
    let root = common_folder(&current, &spanned);

    let mut layout = found.layout(&root);
    if is_new && root != current && current.starts_with(&root) {
        layout["current"] = json!(relative(&root, &current));
    }
    if !named.is_empty() {
        let places: BTreeMap<_, _> = named.iter().map(|(word, path)| (word, relative(&root, path))).collect();
        layout["paths"] = json!(places);
    }
    if !found.references.is_empty() {
        layout["commits"] = json!(commits::resolve(found.references));
    }

    for (name, path) in names {
        *name = run_path(&root, &path);
    }
    for path in paths {
        let from = Some(path.to_string_lossy().into_owned());
        let path = run_path(&root, &path);
        spec.inputs.retain(|input| input.path != path);
        spec.inputs.push(InputFile { path, from, digest: None, size_bytes: None, executable: false });
    }

    if layout.is_null() {
        return Ok(None);
    }
    spec.inputs.retain(|input| Environment::source_path(&input.path) != Some(Environment::LAYOUT));
    Ok(Some(layout.to_string().into_bytes()))
}

/// The local files, and the folders of packages, that words of the build's variables name. An absolute path is the
/// server's.
fn paths_in_variables<'a>(
    variables: impl Iterator<Item = (&'a String, &'a String)>,
    current: &Path,
) -> BTreeMap<String, PathBuf> {
    let mut found = BTreeMap::new();

    for (name, value) in variables.filter(|(name, _)| Environment::is_for_installers(name) || *name == "NETRC") {
        for word in value.split([' ', ',']).map(|word| word.strip_prefix("$PWD/").unwrap_or(word)) {
            let path = normalised(&current.join(word));
            let is_present = path.is_file() || (path.is_dir() && name.ends_with("FIND_LINKS"));

            if is_present && !word.is_empty() && !Path::new(word).has_root() {
                found.insert(word.to_owned(), path);
            }
        }
    }
    found
}

/// The folders above the document's do not make a file a credential.
fn is_withheld(path: &Path, current: &Path) -> bool {
    is_credential(path, path.strip_prefix(current).unwrap_or(path))
}

/// The files that the `workdir` sends. If it cannot be listed, reading it reports that.
fn code_in(workdir: &Path, current: &Path, replaced: &[PathBuf], follows_links: bool) -> BTreeSet<PathBuf> {
    let selection = Selection { base: current, replaced, is_named: false, ..Selection::named(workdir) };
    let entries = list(&selection, follows_links).map(|listing| listing.scan.entries).unwrap_or_default();

    let files = entries.into_iter().filter(|entry| !matches!(entry.kind, EntryKind::Folder));
    files.map(|entry| workdir.join(entry.path)).collect()
}

/// `preferred` if it holds all `paths`, or else the deepest folder that does.
fn common_folder(preferred: &Path, paths: &BTreeSet<PathBuf>) -> PathBuf {
    let holds_all = |folder: &&Path| folder.is_dir() && paths.iter().all(|path| path.starts_with(folder));
    let ancestors = paths.first().into_iter().flat_map(|path| path.ancestors());
    std::iter::once(preferred).chain(ancestors).find(holds_all).unwrap_or(preferred).to_owned()
}

fn run_path(root: &Path, path: &Path) -> String {
    let names = path.strip_prefix(root).unwrap_or(path).iter();
    names.fold(Environment::SOURCES.to_owned(), |above, name| format!("{above}/{}", name.to_string_lossy()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::task::{Format, parse_task};
    use serde_json::Value;

    /// The paths in the build, and the layout, for a document in the folder `job`.
    fn sent(files: &[(&str, &str)], fields: &str) -> (Vec<String>, Value) {
        try_to_send(files, fields).unwrap()
    }

    fn try_to_send(files: &[(&str, &str)], fields: &str) -> Result<(Vec<String>, Value), CliError> {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in files {
            std::fs::create_dir_all(dir.path().join(name).parent().unwrap()).unwrap();
            std::fs::write(dir.path().join(name), text).unwrap();
        }

        let mut task = parse_task(format!("name: t\nrun: x\n{fields}").as_bytes(), Format::Yaml).unwrap();
        let layout = add_inputs(&mut task, false, |name| dir.path().join("job").join(name))?;

        let paths = task.inputs.iter().map(|input| Environment::source_path(&input.path).unwrap().to_owned());
        Ok((paths.collect(), layout.map_or(Value::Null, |bytes| serde_json::from_slice(&bytes).unwrap())))
    }

    #[test]
    fn the_installer_gets_the_settings_above_its_file_and_those_that_variables_name() {
        let files = [
            ("job/envs/gpu/a.txt", "six"),
            ("job/envs/pyproject.toml", "[tool.uv.pip]\nfind-links = [\n'wheels',\n]"),
            ("job/envs/wheels/a.whl", ""),
            ("job/pyproject.toml", "[tool.ruff]"),
            ("job/uv.toml", ""),
            ("job/pip.conf", "[install]\nconstraint = pins.txt"),
            ("job/pins.txt", ""),
            ("job/.netrc", ""),
            ("uv.toml", ""),
        ];

        let (paths, layout) = sent(&files, "environment: envs/gpu/a.txt\nenv: { PIP_CONFIG_FILE: ./pip.conf }");
        assert_eq!(paths, ["envs/gpu/a.txt", "envs/pyproject.toml", "envs/wheels", "pins.txt", "pip.conf", "uv.toml"]);
        assert_eq!(layout, json!({ "paths": { "./pip.conf": "pip.conf" } }));

        let with_login = "environment: { file: envs/gpu/a.txt, env: { NETRC: .netrc }";
        let error = try_to_send(&files, &format!("{with_login} }}")).unwrap_err();
        assert!(error.to_string().contains(".netrc, but credentials are not sent"), "{error}");
        assert!(sent(&files, &format!("{with_login}, inputs: [.netrc] }}")).0.contains(&".netrc".to_owned()));
    }

    #[test]
    fn a_list_brings_the_version_of_python_above_it() {
        let files = [("job/envs/a.txt", "six"), ("job/.python-version", "3.13"), (".python-version", "3.9")];

        assert_eq!(sent(&files, "environment: envs/a.txt").0, [".python-version", "envs/a.txt"]);
    }

    #[test]
    fn another_tools_file_is_refused_with_the_command_that_exports_it() {
        let error = try_to_send(&[("job/lab/pixi.toml", "")], "environment: lab/pixi.toml").unwrap_err().to_string();

        assert!(error.contains("only pixi reads pixi.toml") && error.contains("--from-lockfile"), "{error}");
    }

    #[test]
    fn a_lock_fixes_no_branch_of_a_setup_file() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("setup.py"), "install_requires=['a @ git+https://h/a@dev']").unwrap();
        std::fs::write(dir.path().join("uv.lock"), "").unwrap();
        let branches = |name: &str| {
            ProjectFiles::find(&dir.path().join(name), true, dir.path(), None, BTreeSet::new()).references.len()
        };

        assert_eq!((branches("setup.py"), branches("uv.lock")), (1, 0));
    }

    #[test]
    fn requirements_bring_what_they_name_but_not_the_projects_code() {
        let files = [
            ("job/envs/dev.txt", "-r base.txt # all\n-e .[test]\nwheels/a.whl\n-f https://example.org\nsix\n"),
            ("job/envs/base.txt", "--constraint=../pins.txt\n-r dev.txt\n"),
            ("job/pins.txt", ""),
            ("job/wheels/a.whl", ""),
            ("job/pyproject.toml", "env_file = '.env'\nreadme = 'README.md'"),
            ("job/.env", ""),
            ("job/README.md", ""),
            ("job/train.py", ""),
        ];
        let (paths, layout) = sent(&files, "environment: envs/dev.txt\nworkdir: .");
        assert_eq!(paths, ["envs/base.txt", "envs/dev.txt", "pins.txt", "pyproject.toml", "wheels/a.whl"]);
        assert_eq!(layout["workdir"], ".");

        assert!(sent(&[("job/a.txt", "six")], "environment: a.txt\nworkdir: .").1.is_null());
    }

    #[test]
    fn only_code_that_decides_the_installation_changes_the_layout() {
        let layout = |requirement: &str, edited: &str| {
            let mut files = vec![("job/a.txt", requirement), ("job/setup.py", "ext_modules")];
            files.extend([("job/lab.py", ""), ("job/fast.c", ""), (edited, "ext_modules edited")]);
            sent(&files, "environment: a.txt\nworkdir: .").1
        };

        let first = layout("-e .", "job/other.py");
        assert_eq!(layout("-e .", "job/lab.py"), first);
        assert_ne!(layout("-e .", "job/setup.py"), first);
        assert_ne!(layout("-e .", "job/fast.c"), first);

        // Without -e, the installation copies the code.
        assert_ne!(layout(".", "job/lab.py"), layout(".", "job/fast.c"));
    }

    #[test]
    fn a_project_outside_the_documents_folder_brings_its_lock_and_local_packages() {
        let lock = "source = { editable = \".\" }\nsource = { editable = \"libs/a\" }\n";
        let files = [("job/x", ""), ("app/pyproject.toml", ""), ("app/uv.lock", lock), ("app/libs/a/setup.py", "")];

        let (paths, layout) = sent(&files, "environment: ../app/pyproject.toml\nworkdir: .");
        assert_eq!(paths, ["libs/a", "pyproject.toml", "uv.lock"]);
        assert!(layout["workdir"].is_null());
    }
}
