//! Finds the local files that decide an environment's installation.
//!
//! The build gets the task's code and runs the real installer, so nothing here has to understand a format. It only has to
//! find what belongs in the build's key, and what the `workdir` lacks. So any word of a project's files counts that is
//! the path of a list of packages, of a package or of another project.

use super::commits::{GitReference, references_in};
use adapter_files::folder::{Content, Part, SourceFile};
use cpi::ids::ContentDigest;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};
use std::process::{Command, Stdio};

const METADATA: [&str; 3] = ["pyproject.toml", "setup.py", "setup.cfg"];
const SETTINGS: [&str; 5] = ["uv.toml", "poetry.toml", ".condarc", ".mambarc", ".python-version"];
const LOCKS: [&str; 2] = ["uv.lock", "poetry.lock"];
/// The starts of the keys of uv's and pip's settings that name local paths.
const PATH_SETTINGS: [&str; 4] = ["find-links", "constraint", "override", "requirement"];
const BUILD_FILES: [&str; 6] =
    ["hatch_build.py", "build.py", "CMakeLists.txt", "meson.build", "Cargo.toml", "Cargo.lock"];

const LISTS: [&str; 3] = [".txt", ".in", ".pip"];
const PACKAGES: [&str; 5] = [".whl", ".zip", ".tar.gz", ".tgz", ".tar.bz2"];
const COMPILED: [&str; 14] =
    [".c", ".cc", ".cpp", ".cxx", ".h", ".hpp", ".cu", ".cuh", ".hip", ".pyx", ".pxd", ".rs", ".f90", ".cmake"];
/// A build may need these, but an edit of them changes no package.
const PROSE: [&str; 4] = ["README", "LICENSE", "LICENCE", "COPYING"];

/// Words of a project's metadata which show that it compiles code, or takes its version from Git.
const COMPILERS: [&str; 7] = ["ext_modules", "ext-modules", "scikit_build", "mesonpy", "maturin", "_rust", "build.py"];
const VERSIONERS: [&str; 6] = ["_scm", "-scm", "hatch-vcs", "versioneer", "dynamic-versioning", "\"scm\""];

/// The result of the search. All paths are absolute.
#[derive(Default)]
pub(super) struct ProjectFiles {
    /// The files and folders that the build gets as inputs of their own.
    pub sent: BTreeSet<PathBuf>,
    /// The files of `code` that decide the installation too.
    deciding: BTreeSet<PathBuf>,
    projects: BTreeSet<PathBuf>,
    scanned: BTreeSet<PathBuf>,
    /// The Git dependencies that no lock fixes.
    pub references: BTreeSet<GitReference>,
    /// The latest tag of a project that takes its version from Git.
    tag: Option<String>,

    /// The environment's file, and the document's folder.
    file: PathBuf,
    current: PathBuf,
    workdir: Option<PathBuf>,
    /// The files that the `workdir` sends.
    code: BTreeSet<PathBuf>,
}

impl ProjectFiles {
    pub fn find(file: &Path, is_own: bool, current: &Path, workdir: Option<PathBuf>, code: BTreeSet<PathBuf>) -> Self {
        let mut found = Self { file: file.to_owned(), current: current.to_owned(), workdir, code, ..Self::default() };
        let folder = file.parent().unwrap_or(file);

        found.add_list(file);
        found.add_settings_from(folder);
        if !is_own {
            return found;
        }

        // A member of a uv workspace has its lock in the workspace's folder.
        let is_workspace = |above: &&Path| {
            let member = format!("\"{}\"", relative(above, folder));
            !folder.join(LOCKS[0]).exists() && text_of(&above.join(LOCKS[0])).contains(&member)
        };
        for project in folder.ancestors().skip(1).find(is_workspace).into_iter().chain([folder]) {
            found.add_project(project);
            found.sent.extend(existing(project, &SETTINGS));
            existing(project, &LOCKS).iter().for_each(|lock| found.add_list(lock));
        }

        // pip installs a setup.py, and reads no lock.
        let has_lock = found.sent.iter().any(|path| LOCKS.contains(&name_of(path).as_str()));
        if has_lock && !file.ends_with("setup.py") {
            found.references.clear();
        }
        found
    }

    /// Adds the installers' settings in `folder` and above it, up to the document's folder or the `workdir`.
    fn add_settings_from(&mut self, folder: &Path) {
        let tops = [Some(self.current.clone()), self.workdir.clone()];
        let is_inside = |above: &&Path| *above == folder || tops.iter().flatten().any(|top| above.starts_with(top));

        for above in folder.ancestors().take_while(is_inside) {
            existing(above, &SETTINGS).iter().for_each(|file| self.add_settings(file));

            let project = above.join(METADATA[0]);
            if text_of(&project).contains("[tool.uv") {
                self.add_settings(&project);
            }
        }
    }

    /// Adds a file of settings, with the lists and the folders of packages that it names.
    pub fn add_settings(&mut self, file: &Path) {
        self.sent.insert(file.to_owned());

        let text = text_of(file);
        let bases = [file.parent().unwrap_or(file).to_owned(), self.current.clone()];
        let mut key = "";
        for line in text.lines().map(|line| line.split('#').next().unwrap_or_default()) {
            // A value may continue on further lines.
            key = line.split_once('=').map_or(key, |(key, _)| key.trim());
            if !PATH_SETTINGS.iter().any(|setting| key.starts_with(setting)) {
                continue;
            }

            let words = words_of(line).into_iter().filter(|word| *word != key);
            for path in words.flat_map(|word| bases.iter().map(move |base| normalised(&base.join(word)))) {
                if path.is_file() {
                    self.add_named_file(&path, line);
                } else if path.is_dir() && key == PATH_SETTINGS[0] {
                    self.add_named_folder(&path, key, false);
                }
            }
        }
    }

    /// Adds a file or a folder of packages that an installer's variable names.
    pub fn add_variable_path(&mut self, path: &Path) {
        if path.is_dir() {
            self.add_named_folder(path, PATH_SETTINGS[0], false);
        } else if ends_with(&name_of(path), &LISTS) {
            self.add_list(path);
        } else {
            self.add_settings(path);
        }
    }

    /// The search for an environment without a file.
    pub fn without_file(current: &Path) -> Self {
        Self { file: current.to_owned(), current: current.to_owned(), ..Self::default() }
    }

    /// The folders that the build's folder must include, besides what is sent.
    pub fn folders(&self) -> Vec<PathBuf> {
        self.projects.iter().chain(self.related_workdir()).cloned().collect()
    }

    /// Describes the projects to a build whose folder stands for `root`. Null if there are none.
    pub fn layout(&self, root: &Path) -> Value {
        if self.projects.is_empty() {
            return Value::Null;
        }

        let lines: BTreeSet<String> =
            self.deciding.iter().map(|path| format!("{} {}\n", relative(root, path), digest_of(path))).collect();
        json!({
            "code": ContentDigest::of(String::from_iter(lines).as_bytes()),
            "current": relative(root, &self.current),
            "tag": self.tag,
            "workdir": self.related_workdir().map(|workdir| relative(root, workdir)),
        })
    }

    /// The `workdir`, if it holds a project or a part of one.
    fn related_workdir(&self) -> Option<&PathBuf> {
        self.workdir.as_ref().filter(|_| self.projects.iter().any(|project| self.has_code(project)))
    }

    fn has_code(&self, folder: &Path) -> bool {
        self.code.iter().any(|path| path.starts_with(folder))
    }

    /// Whether a folder holds the task itself, so that sending all of it would make each edit a new build.
    fn holds_task(&self, folder: &Path) -> bool {
        self.current.starts_with(folder) || self.file.starts_with(folder)
    }

    fn add_list(&mut self, file: &Path) {
        self.sent.insert(file.to_owned());
        self.scan(file);
    }

    fn add_project(&mut self, folder: &Path) {
        if !self.projects.insert(folder.to_owned()) {
            return;
        }

        let is_whole = !self.has_code(folder) && !self.holds_task(folder);
        if is_whole {
            self.sent.insert(folder.to_owned());
        }

        let mut metadata = String::new();
        for file in existing(folder, &METADATA).into_iter().chain(existing(folder, &[".python-version"])) {
            // A setup file that is sent with the code reaches the build from there.
            let is_code = self.code.contains(&file) && name_of(&file).starts_with("setup.");
            if !is_code && !is_whole {
                self.sent.insert(file.clone());
            }
            metadata += &text_of(&file);
            self.scan(&file);
        }

        let compiles = COMPILERS.iter().any(|word| metadata.contains(word));
        let decides = |path: &&PathBuf| {
            let name = name_of(path);
            let is_requirements = ends_with(&name, &LISTS) && relative(folder, path).contains("requirements");
            let is_build_file = BUILD_FILES.contains(&name.as_str()) || ends_with(&name, &COMPILED);
            let is_hook = name == BUILD_FILES[0] || name == "VERSION";
            METADATA.contains(&name.as_str()) || is_requirements || is_hook || (compiles && is_build_file)
        };
        self.deciding.extend(self.code.iter().filter(|path| path.starts_with(folder)).filter(decides).cloned());

        if self.tag.is_none() && VERSIONERS.iter().any(|word| metadata.contains(word)) {
            self.tag = latest_tag(folder);
        }
    }

    /// Adds what the words of a file name.
    fn scan(&mut self, file: &Path) {
        if !self.scanned.insert(file.to_owned()) {
            return;
        }

        // pip's paths are relative to the file, or to the folder in which it runs.
        let folder = file.parent().unwrap_or(file);
        let name = name_of(file);
        let is_list = !METADATA.contains(&name.as_str()) && !LOCKS.contains(&name.as_str());
        let mut bases = BTreeSet::from([folder.to_owned()]);
        if is_list {
            bases.insert(self.current.clone());
            bases.extend(self.file.ancestors().find(|above| is_project(above)).map(Path::to_owned));
        }

        let text = text_of(file);
        if !LOCKS.contains(&name.as_str()) {
            self.references.extend(references_in(&text));
        }

        let lines = text.lines().map(|line| line.split('#').next().unwrap_or_default().trim());
        let lines: BTreeSet<&str> = lines.filter(|line| !line.contains("sha256:")).collect();

        for line in lines.into_iter().map(|line| line.strip_prefix("- ").unwrap_or(line).trim_start()) {
            for word in words_of(line) {
                for path in bases.iter().map(|base| normalised(&base.join(word))) {
                    if path.is_file() {
                        self.add_named_file(&path, line);
                    } else if path.is_dir() && (is_list || path != folder) {
                        self.add_named_folder(&path, line, is_list);
                    }
                }
            }
        }
    }

    /// Other kinds of files are never sent: a project's settings may also name secrets and data.
    fn add_named_file(&mut self, file: &Path, line: &str) {
        let name = name_of(file);

        if PROSE.iter().any(|start| name.starts_with(start)) {
            if !self.code.contains(file) {
                self.sent.insert(file.to_owned());
            }
        } else if ends_with(&name, &PACKAGES) {
            self.sent.insert(file.to_owned());
        } else if ends_with(&name, &LISTS) || starts_with(line, &["-r", "-c", "--requirement", "--constraint"]) {
            self.add_list(file);
        }
    }

    fn add_named_folder(&mut self, folder: &Path, line: &str, is_list: bool) {
        let has_links = line.starts_with("-f") || line.contains("find-links") || line.contains("registry =");
        if has_links && self.holds_task(folder) {
            let files = folder.read_dir().into_iter().flatten().flatten().map(|entry| entry.path());
            self.sent.extend(files.filter(|file| ends_with(&name_of(file), &PACKAGES)));
        } else if has_links {
            self.sent.insert(folder.to_owned());
        } else if is_project(folder) {
            self.add_named_project(folder, line, is_list);
        }
    }

    fn add_named_project(&mut self, folder: &Path, line: &str, is_list: bool) {
        let mentions = |words: &[&str]| words.iter().any(|word| line.contains(word));
        let is_editable = line.starts_with("-e") || mentions(&["editable", "develop", "virtual"]);
        let is_path = mentions(&["path =", "path=", "directory =", "file:"]) || (is_list && mentions(&["/"]));
        let is_copied = !is_editable && (is_path || (is_list && line.starts_with('.')));

        // A bare word, such as a package's name, may be a folder's name by chance.
        if is_editable || is_copied || self.has_code(folder) {
            self.add_project(folder);
        }
        if is_copied {
            self.deciding.extend(self.code.iter().filter(|path| path.starts_with(folder)).cloned());
        }
    }
}

/// The parts of a line that may be relative paths, with and without spaces.
fn words_of(line: &str) -> BTreeSet<&str> {
    let line = ["-r", "-c", "-e", "-f"].iter().find_map(|option| line.strip_prefix(*option)).unwrap_or(line);
    let phrases = line.split(['"', '\'', '=', ',', ';', ':', '@', '[', ']', '(', ')', '{', '}']).map(str::trim);

    let words = phrases.flat_map(|phrase| phrase.split_whitespace().chain([phrase]));
    words.filter(|word| !word.is_empty() && !word.starts_with(['/', '\\'])).collect()
}

fn is_project(folder: &Path) -> bool {
    !existing(folder, &METADATA[..2]).is_empty()
}

fn existing(folder: &Path, names: &[&str]) -> Vec<PathBuf> {
    names.iter().map(|name| folder.join(name)).filter(|path| path.is_file()).collect()
}

fn name_of(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

fn starts_with(text: &str, starts: &[&str]) -> bool {
    starts.iter().any(|start| text.starts_with(start))
}

fn ends_with(text: &str, ends: &[&str]) -> bool {
    ends.iter().any(|end| text.ends_with(end))
}

/// With `/` between names. `.` for `root` itself, and for a path outside it.
pub(super) fn relative(root: &Path, path: &Path) -> String {
    let inner = path.strip_prefix(root).unwrap_or(Path::new(""));
    let names: Vec<_> = inner.iter().map(|name| name.to_string_lossy()).collect();
    if names.is_empty() { ".".to_owned() } else { names.join("/") }
}

/// Empty if the file cannot be read; sending it reports that.
fn digest_of(path: &Path) -> String {
    let file = path.metadata().ok().filter(std::fs::Metadata::is_file);
    let content = file.map(|meta| Content::File(SourceFile::new(path.to_owned(), &meta)));
    let part = content.and_then(|content| Part::of(content, &|_| ()).ok());

    part.map(|part| part.digest.hex()).unwrap_or_default()
}

fn latest_tag(folder: &Path) -> Option<String> {
    let mut git = Command::new("git");
    git.args(["describe", "--tags", "--abbrev=0", "--match", "*[0-9]*"]).current_dir(folder).stdin(Stdio::null());

    let output = git.output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Empty if the file cannot be read; sending it reports that.
pub(super) fn text_of(path: &Path) -> String {
    let bytes = std::fs::read(path).unwrap_or_default();
    cpi::text::decode(&bytes).unwrap_or_default()
}

/// Resolves `..` by the names alone, so that the files keep their relative paths.
pub(super) fn normalised(path: &Path) -> PathBuf {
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
