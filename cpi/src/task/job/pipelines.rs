//! Paths inside datasets: the inputs `from: data:NAME@VERSION/PATH`, and `each`, an array with one element for each file.
//!
//! Only the origin reads such a path. It copies the files out of the dataset, and gives them to the task as ordinary inputs.
//! The address then stays in [`JobOptions::taken_parts`], so that the dataset's restrictions still bind the task.

use super::{DATASET_SCHEME, DatasetInput, DatasetRef, JobOptions, PinnedDataset, TaskDocument};
use crate::ids::ContentDigest;
use crate::task::is_run_path;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// The placeholder and the variable with the path of an element's file.
pub const FILE_VARIABLE: &str = "file";
/// What an element's name always has room for.
const LABEL_BYTES_MAX: usize = 46;

/// A dataset and a path in it, written `NAME[@VERSION][/PATH]`, with or without `data:`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DatasetPath {
    /// The dataset.
    pub dataset: DatasetRef,
    /// A file, folder or pattern, without a slash at its end. Empty for the whole dataset.
    pub path: String,
}

impl DatasetPath {
    /// The form that a document has, with `data:`.
    pub fn address(&self) -> String {
        format!("{DATASET_SCHEME}{self}")
    }
}

impl FromStr for DatasetPath {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (dataset, path) = text.split_once('/').unwrap_or((text, ""));
        let dataset = dataset.parse()?;

        let path = path.trim_end_matches('/');
        if !path.is_empty() && !is_run_path(path) {
            return Err("a path in a dataset has at most 255 bytes, without `..`, `.`, `\\` or empty parts".to_owned());
        }
        Ok(Self { dataset, path: path.to_owned() })
    }
}

impl fmt::Display for DatasetPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.dataset)?;
        if self.path.is_empty() { Ok(()) } else { write!(f, "/{}", self.path) }
    }
}

/// What the origin has decided about `each`. The elements are the matching files that are not reused, ordered by path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EachPlan {
    /// The version that has the files.
    pub dataset: PinnedDataset,
    /// The digest of all that determines an element's outputs, apart from its file. `None` if some of that is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recipe: Option<ContentDigest>,
    /// The version of the output dataset that has the results of the reused files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base: Option<u32>,
    /// The number of files that run.
    pub run: u32,
    /// The number of files that are reused.
    pub reused: u32,
}

impl JobOptions {
    /// The versions whose restrictions bind the task, because it reads all or a part of them.
    pub fn restricting_datasets(&self) -> impl Iterator<Item = &PinnedDataset> {
        let parts = self.dataset_parts.iter().chain(&self.taken_parts).filter_map(|input| input.pinned.as_ref());
        self.pinned_datasets().chain(parts).chain(self.each_plan.iter().map(|plan| &plan.dataset))
    }

    /// The datasets from which the origin has yet to take files for the task.
    pub fn awaited_datasets(&self) -> Vec<DatasetRef> {
        let addresses = self.dataset_parts.iter().map(|input| &input.from).chain(&self.each);
        let paths = addresses.filter_map(|address| address.parse::<DatasetPath>().ok());
        paths.map(|path| path.dataset).chain(self.reused_version()).collect()
    }

    /// The version that has the results of the reused files.
    pub fn reused_version(&self) -> Option<DatasetRef> {
        let version = self.each_plan.as_ref()?.base?;
        let written: DatasetRef = self.dataset_outputs.first()?.to.parse().ok()?;
        Some(DatasetRef { version: Some(version), ..written })
    }

    /// The folder of the run's directory in which an element of `each` finds its file.
    pub fn each_folder(&self) -> Option<String> {
        Some(self.each.as_ref()?.parse::<DatasetPath>().ok()?.dataset.name)
    }
}

impl TaskDocument {
    /// Turns an array with `each` into the element for the file at `path` in the dataset, and returns that input.
    pub fn select_file_element(&mut self, path: &str) -> Option<DatasetInput> {
        let dataset = self.job.each.take()?.parse::<DatasetPath>().ok()?.dataset;
        let plan = self.job.each_plan.take()?;
        self.job.reuse = false;

        let place = format!("{}/{path}", dataset.name);
        self.apply_values(&[(FILE_VARIABLE, &place)]);

        // The end of a long path tells it from the others.
        let label = &path[path.ceil_char_boundary(path.len().saturating_sub(LABEL_BYTES_MAX))..];
        self.spec.name = super::sweep::labelled_name(&self.spec.name, label);

        let from = DatasetPath { dataset, path: path.to_owned() }.address();
        Some(DatasetInput { path: place, from, pinned: Some(plan.dataset) })
    }

    /// Undoes what the origin has made of paths in datasets, apart from their versions.
    pub fn restore_dataset_paths(&mut self) {
        let Self { spec, job } = self;
        if job.each_plan.take().is_some() {
            job.array = None;
        }

        // Each was added at the end of its list.
        let taken = std::mem::take(&mut job.taken_parts);
        for part in taken.iter().rev() {
            let file = spec.inputs.iter().rposition(|file| file.from.as_ref() == Some(&part.from));
            if let Some(at) = file {
                spec.inputs.remove(at);
            } else if let Some(at) = job.folders.iter().rposition(|folder| folder.path == part.path) {
                job.folders.remove(at);
            }
        }

        job.dataset_parts.splice(..0, taken);
        job.dataset_parts.iter_mut().for_each(|part| part.pinned = None);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dictionary::Dictionary;
    use crate::ids::MemberId;
    use crate::task::{Format, InputFile, parse_task, validate_task};

    fn task(fields: &str) -> TaskDocument {
        parse_task(format!("name: tok\ncommand: [tok, '{{file}}']\n{fields}").as_bytes(), Format::Yaml).unwrap()
    }

    #[test]
    fn a_path_follows_the_version() {
        for (text, shown) in [("data:raw@2/jan/a@b/", "raw@2/jan/a@b"), ("raw/*/*.txt", "raw/*/*.txt"), ("a/", "a")] {
            assert_eq!(text.parse::<DatasetPath>().unwrap().to_string(), shown);
        }
        for text in ["/a", "raw/../a", "raw//a", "raw@x/a"] {
            assert!(text.parse::<DatasetPath>().is_err(), "{text}");
        }

        let job = task("inputs: [data:raw@2/jan/, data:other]").job;
        assert_eq!((job.dataset_parts[0].path.as_str(), job.datasets.len()), ("raw/jan", 1));
    }

    #[test]
    fn an_element_has_its_file_and_the_restrictions_of_the_dataset() {
        let mut element = task("each: data:raw@2/*/*");
        let dataset = PinnedDataset { residency: vec!["CN".to_owned()], ..PinnedDataset::new(MemberId(1), None, 0) };
        element.job.each_plan = Some(Box::new(EachPlan { dataset, recipe: None, base: None, run: 1, reused: 0 }));

        let part = element.select_file_element("jan/a").unwrap();
        assert_eq!((element.name.as_str(), element.command[1].as_str()), ("tok[jan/a]", "raw/jan/a"));

        let path = part.path.clone();
        let from = Some(part.from.clone());
        let digest = Some(ContentDigest::of(b"a"));
        element.inputs.push(InputFile { path, from, digest, size_bytes: Some(1), executable: false });
        element.job.taken_parts.push(part);

        let json = serde_json::to_vec(&element).unwrap();
        assert!(parse_task(&json, Format::Json).is_err(), "only the origin takes a part");
        let mut read: TaskDocument = serde_json::from_slice(&json).unwrap();
        assert_eq!(read.job.restricting_datasets().next().unwrap().residency, ["CN"]);

        read.restore_dataset_paths();
        assert!(read.inputs.is_empty() && read.job.dataset_parts[0].from == "data:raw@2/jan/a");
    }

    #[test]
    fn reuse_is_refused_if_an_input_may_have_changed_unseen() {
        const REUSING: &str = "each: data:raw/*\nreuse: true\noutputs: [{ path: out/, to: 'data:tokens' }]\n";
        validate_task(&task(REUSING), &Dictionary::first()).unwrap();

        for (fields, message) in [
            (format!("{REUSING}volumes: ['cache:cache']"), "volume"),
            (format!("{REUSING}inputs: ['https://example.org/a']"), "digest"),
            (format!("{REUSING}env: {{ PART: $CAUSEWAY_ARRAY_INDEX }}"), "index"),
            (format!("{REUSING}after_any: [a]\ninputs: [task:a/out]"), "after_any"),
            (format!("{REUSING}array: 0-3"), "`array`"),
            (format!("{REUSING}inputs: [data:raw]"), "read-only"),
            ("each: data:raw/*\nreuse: true".to_owned(), "one output"),
            ("reuse: true".to_owned(), "`each`"),
            ("each: data:raw".to_owned(), "pattern"),
        ] {
            let errors = validate_task(&task(&fields), &Dictionary::first()).unwrap_err();
            assert!(errors.iter().any(|error| error.message.contains(message)), "{fields}: {errors:?}");
        }
    }
}
