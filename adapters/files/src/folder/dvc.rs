//! The files and folders that DVC manages. DVC lists them in `.gitignore`, although they are the data.

use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::ops::Bound;
use std::path::{Component, Path, PathBuf};

/// A `.dvc` file, or a stage of `dvc.lock`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Stage {
    wdir: PathBuf,
    outs: Vec<Output>,
}

#[derive(Deserialize)]
struct Output {
    path: PathBuf,
}

/// A stage of `dvc.yaml`. The paths in `dvc.lock` are relative to its `wdir`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Definition {
    wdir: PathBuf,
    /// The body of a `foreach`.
    #[serde(rename = "do")]
    body: Option<Box<Definition>>,
}

#[derive(Default, Deserialize)]
struct Pipeline<T> {
    stages: BTreeMap<String, T>,
}

/// Absolute paths.
#[derive(Default)]
pub(super) struct DvcOutputs(BTreeSet<PathBuf>);

impl DvcOutputs {
    /// The outputs that the folders above `root` declare, up to the top of its DVC project.
    pub fn above(root: &Path) -> Self {
        let mut outputs = Self::default();
        let Some(top) = root.ancestors().find(|folder| folder.join(".dvc").is_dir()) else { return outputs };

        for folder in root.ancestors().skip(1).take_while(|folder| folder.starts_with(top)) {
            let entries = folder.read_dir().into_iter().flatten().flatten();
            outputs.read(folder, &entries.map(|entry| entry.file_name()).collect::<Vec<_>>());
        }
        outputs
    }

    /// Adds the outputs that the files `names` of `folder` declare.
    pub fn read(&mut self, folder: &Path, names: &[OsString]) {
        for name in names.iter().map(Path::new) {
            if name.extension().is_some_and(|extension| extension == "dvc") {
                let stage: Stage = parse(&folder.join(name));
                if stage.outs.is_empty() {
                    // The pointer of a large folder may list more files than the parser accepts.
                    self.0.insert(folder.join(name.with_extension("")));
                }
                self.add(&folder.join(&stage.wdir), &stage);
            } else if name == Path::new("dvc.lock") {
                self.read_pipeline(folder);
            }
        }
    }

    fn read_pipeline(&mut self, folder: &Path) {
        let definitions: Pipeline<Definition> = parse(&folder.join("dvc.yaml"));
        let locked: Pipeline<Stage> = parse(&folder.join("dvc.lock"));

        for (name, stage) in &locked.stages {
            // The stages of a `foreach` or a `matrix` are named `NAME@ITEM`.
            let definition = definitions.stages.get(name.split('@').next().unwrap_or_default());
            let wdir = definition.map_or(Path::new(""), |it| it.body.as_deref().unwrap_or(it).wdir.as_path());
            self.add(&folder.join(wdir), stage);
        }
    }

    fn add(&mut self, folder: &Path, stage: &Stage) {
        for output in &stage.outs {
            let mut path = PathBuf::new();
            for part in folder.join(&output.path).components() {
                if part == Component::ParentDir {
                    path.pop();
                } else {
                    path.push(part);
                }
            }
            self.0.insert(path);
        }
    }

    /// Whether `path` is an output, lies in one, or contains one.
    pub fn covers(&self, path: &Path) -> bool {
        let mut following = self.0.range::<Path, _>((Bound::Included(path), Bound::Unbounded));
        following.next().is_some_and(|output| output.starts_with(path))
            || path.ancestors().any(|above| self.0.contains(above))
    }

    /// The outputs below `root` that are not checked out, relative to it.
    pub fn missing(&self, root: &Path) -> Vec<PathBuf> {
        let missing = self.0.iter().filter(|output| !output.exists());
        missing.filter_map(|output| output.strip_prefix(root).ok()).map(Path::to_owned).collect()
    }
}

/// A file that DVC could not read either declares nothing.
fn parse<T: Default + serde::de::DeserializeOwned>(file: &Path) -> T {
    let text = if file.is_file() { std::fs::read_to_string(file).unwrap_or_default() } else { String::new() };
    serde_saphyr::from_str(&text).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use crate::folder::{Selection, list_dataset};
    use std::path::Path;

    #[test]
    fn a_dataset_has_what_dvc_manages_and_nothing_else_that_git_ignores() {
        let project = tempfile::tempdir().unwrap();
        for (path, text) in [
            (".dvc/config", ""),
            ("dvc.yaml", "stages: { split: { foreach: [a], do: { wdir: src, outs: [x] } } }"),
            ("dvc.lock", "stages: { split@a: { outs: [{ path: ../data/made/rows }] } }"),
            ("data/.gitignore", "/images\n/made\n*.jpg\n.env\n"),
            ("data/.causewayignore", "private.jpg\n"),
            ("data/.env", ""),
            ("data/absent.dvc", "outs:\n- path: absent\n"),
            ("data/pointer.dvc", "outs:\n- md5: a.dir\n  path: images\n"),
            ("data/images/a.jpg", ""),
            ("data/images/private.jpg", ""),
            ("data/made/rows", ""),
            ("data/made/scratch", ""),
        ] {
            let path = project.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }

        let folder = &project.path().join("data");
        let selection = Selection::named(folder);
        let listing = list_dataset(&selection, false, 100).unwrap();

        for data in ["images/a.jpg", "made/rows"].map(Path::new) {
            assert!(listing.scan.entries.iter().any(|entry| entry.path == data), "{data:?}");
        }
        assert_eq!(listing.scan.ignored, [".env", "images/private.jpg", "made/scratch"].map(Path::new));
        assert_eq!(listing.missing_from_dvc, [Path::new("absent")]);
    }
}
