//! Turns the local files of a document's `environment` into inputs, with the files that they refer to.

use crate::exit::CliError;
use cpi::task::InputFile;
use cpi::task::job::{Environment, EnvironmentFile, TaskDocument};
use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

/// The files that `run` points out, the most specific first.
const USUAL_FILES: [&str; 5] = ["uv.lock", "environment.yml", "environment.yaml", "requirements.txt", "pyproject.toml"];
const PROJECT_FILES: [&str; 3] = ["pyproject.toml", "uv.lock", ".python-version"];
const INCLUDING_OPTIONS: [&str; 4] = ["--requirement", "--constraint", "-r", "-c"];
const PATH_OPTIONS: [&str; 4] = ["--editable", "--find-links", "-e", "-f"];

/// The file in `folder` that describes an environment, if there is one.
pub(crate) fn usual_file(folder: &Path) -> Option<&'static str> {
    let lists_packages = |name: &str| name != "pyproject.toml" || text_of(&folder.join(name)).contains("dependencies");
    USUAL_FILES.into_iter().find(|name| folder.join(name).is_file() && lists_packages(name))
}

/// Adds an input below [`Environment::SOURCES`] for each local file, and makes the environment name those inputs.
/// `locate` finds a path of the document on this machine.
pub(super) fn add_inputs(spec: &mut TaskDocument, locate: impl Fn(&str) -> PathBuf) -> Result<(), CliError> {
    let TaskDocument { spec, job } = spec;
    let Some(environment) = job.environment.as_deref_mut() else { return Ok(()) };

    let is_uploaded = |name: &str| {
        spec.inputs.iter().any(|input| input.path == name && input.from.is_none())
            || job.folders.iter().any(|folder| folder.path == name)
    };
    let absolute = |name: &str| std::path::absolute(locate(name)).map(|path| normalised(&path));

    // The paths to send, and the names in the document that stand for some of them.
    let mut paths = BTreeSet::new();
    let mut names: Vec<(&mut String, PathBuf)> = Vec::new();
    let mut is_new_file = false;

    let kind = environment.file_kind();
    if let Some(name) = environment.file.as_mut().filter(|name| !is_uploaded(name)) {
        let path = absolute(name)?;
        if !path.is_file() {
            return Err(CliError::usage(format!("environment: there is no file {}", path.display())));
        }
        match kind {
            Some(EnvironmentFile::Project) => add_project(&path, &mut paths),
            _ => add_requirements(&path, &absolute("")?, &mut paths),
        }
        is_new_file = true;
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
    if is_new_file {
        let is_stale = |path: &String| Environment::source_path(path).is_some() && !kept.contains(path);
        spec.inputs.retain(|input| !is_stale(&input.path));
        job.folders.retain(|folder| !is_stale(&folder.path));
    }

    let root = common_folder(&absolute("")?, &paths);
    for (name, path) in names {
        *name = run_path(&root, &path);
    }
    for path in paths {
        let from = Some(path.to_string_lossy().into_owned());
        let path = run_path(&root, &path);
        spec.inputs.retain(|input| input.path != path);
        spec.inputs.push(InputFile { path, from, digest: None, size_bytes: None, executable: false });
    }
    Ok(())
}

/// Adds a file in pip's or conda's format, and what it refers to. pip's paths are relative to `current`, or to the file.
fn add_requirements(file: &Path, current: &Path, paths: &mut BTreeSet<PathBuf>) {
    if !file.is_file() || !paths.insert(file.to_owned()) {
        return;
    }
    let folder = file.parent().unwrap_or(file);

    for line in text_of(file).lines() {
        let line = line.split(" #").next().unwrap_or_default().trim();
        let line = line.strip_prefix("- ").unwrap_or(line).trim_start();

        if let Some(included) = value_of(line, &INCLUDING_OPTIONS) {
            add_requirements(&normalised(&folder.join(included)), current, paths);
            continue;
        }

        let named = value_of(line, &PATH_OPTIONS).or(line.starts_with('.').then_some(line));
        let Some(named) = named.and_then(|named| named.split(['[', ';']).next()).map(str::trim) else { continue };
        let mut found = [current, folder].into_iter().map(|folder| normalised(&folder.join(named)));
        match found.find(|path| path.exists()) {
            // The project's code comes with each task, so the build needs only its dependencies.
            Some(project) if project == current || matches!(named, "." | "./") => {
                paths.extend(Some(project.join(PROJECT_FILES[0])).filter(|path| path.is_file()));
            }
            other => paths.extend(other),
        }
    }
}

/// Adds the files of a project, and the local packages in its lock.
fn add_project(file: &Path, paths: &mut BTreeSet<PathBuf>) {
    let folder = file.parent().unwrap_or(file);
    paths.extend(PROJECT_FILES.into_iter().map(|name| folder.join(name)).filter(|path| path.is_file()));

    for line in text_of(&folder.join("uv.lock")).lines() {
        let Some((kind, rest)) = line.strip_prefix("source = { ").and_then(|source| source.split_once(" = \"")) else {
            continue;
        };
        let path = normalised(&folder.join(rest.split('"').next().unwrap_or_default()));
        if matches!(kind, "editable" | "directory" | "path") && path != folder && path.exists() {
            paths.insert(path);
        }
    }
}

/// The value of a line that is one of `options`.
fn value_of<'a>(line: &'a str, options: &[&str]) -> Option<&'a str> {
    let value = options.iter().find_map(|option| line.strip_prefix(*option))?.trim_start_matches([' ', '=']);
    Some(value.strip_prefix("file:").unwrap_or(value)).filter(|value| !value.is_empty())
}

/// Empty if the file cannot be read; sending it reports that.
fn text_of(path: &Path) -> String {
    let bytes = std::fs::read(path).unwrap_or_default();
    cpi::text::decode(&bytes).unwrap_or_default()
}

/// Resolves `..` by the names alone, so that the files keep their relative paths.
fn normalised(path: &Path) -> PathBuf {
    let mut result = PathBuf::new();
    for part in path.components() {
        match part {
            Component::ParentDir => drop(result.pop()),
            Component::CurDir => {}
            other => result.push(other),
        }
    }
    result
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

    /// The paths in the build, and the environment's `file`.
    fn sent(files: &[(&str, &str)], environment: &str) -> (Vec<String>, String) {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in files {
            std::fs::create_dir_all(dir.path().join(name).parent().unwrap()).unwrap();
            std::fs::write(dir.path().join(name), text).unwrap();
        }

        let text = format!("name: t\nrun: x\nenvironment: {environment}");
        let mut task = parse_task(text.as_bytes(), Format::Yaml).unwrap();
        add_inputs(&mut task, |name| dir.path().join("job").join(name)).unwrap();

        let in_build = |path: &str| Environment::source_path(path).unwrap().to_owned();
        let file = task.job.environment.as_ref().unwrap().file.as_deref().unwrap();
        (task.inputs.iter().map(|input| in_build(&input.path)).collect(), in_build(file))
    }

    #[test]
    fn requirements_bring_what_they_refer_to_but_not_the_projects_code() {
        let files = [
            ("job/envs/dev.txt", "-r base.txt # all\n-e .[test]\n./wheels/a.whl\n-f https://example.org\nsix\n"),
            ("job/envs/base.txt", "--constraint=../pins.txt\n-r dev.txt\n"),
            ("job/pins.txt", ""),
            ("job/wheels/a.whl", ""),
            ("job/pyproject.toml", ""),
            ("job/train.py", ""),
        ];
        let (paths, file) = sent(&files, "envs/dev.txt");
        assert_eq!(paths, ["envs/base.txt", "envs/dev.txt", "pins.txt", "pyproject.toml", "wheels/a.whl"]);
        assert_eq!(file, "envs/dev.txt");
    }

    #[test]
    fn a_project_outside_the_documents_folder_brings_its_lock_and_local_packages() {
        let lock = "source = { editable = \".\" }\nsource = { editable = \"libs/a\" }\n";
        let files = [("job/x", ""), ("app/pyproject.toml", ""), ("app/uv.lock", lock), ("app/libs/a/setup.py", "")];
        let (paths, file) = sent(&files, "../app/pyproject.toml");
        assert_eq!(paths, ["libs/a", "pyproject.toml", "uv.lock"]);
        assert_eq!(file, "pyproject.toml");
    }
}
