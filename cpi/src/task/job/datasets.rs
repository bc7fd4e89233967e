//! Datasets in a task document: inputs `from: data:NAME[@VERSION]`, and outputs `to: data:NAME`.

use super::JobOptions;
use crate::ids::{ContentDigest, MemberId};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// How a `from` or `to` that names a dataset begins.
pub const DATASET_SCHEME: &str = "data:";
const NAME_BYTES_MAX: usize = 64;

/// A dataset of a project, written `NAME` or `NAME@VERSION`, with or without `data:`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DatasetRef {
    /// The name.
    pub name: String,
    /// The version, from 1. `None` stands for the latest.
    pub version: Option<u32>,
}

impl FromStr for DatasetRef {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.strip_prefix(DATASET_SCHEME).unwrap_or(text);
        let (name, version) = text.split_once('@').unwrap_or((text, "latest"));
        let is_name = name.len() <= NAME_BYTES_MAX
            && name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.'));
        if !is_name {
            return Err(format!(
                "a dataset's name is 1 to {NAME_BYTES_MAX} of a-z, 0-9, -, _ and ., beginning with a letter or digit"
            ));
        }
        let version = match (version, version.parse::<u32>()) {
            ("latest", _) => None,
            (_, Ok(number)) if number > 0 => Some(number),
            _ => return Err(format!("a dataset's version is a number from 1, as in {name}@3, or `latest`")),
        };
        Ok(Self { name: name.to_owned(), version })
    }
}

impl fmt::Display for DatasetRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        self.version.map_or(Ok(()), |version| write!(f, "@{version}"))
    }
}

/// An input that is a dataset. The run gets it as a read-only folder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DatasetInput {
    /// Relative path in the run's directory.
    pub path: String,
    /// `data:NAME` or `data:NAME@VERSION`. The origin adds the version.
    pub from: String,
    /// What the origin knows of that version. Users cannot write it.
    #[serde(default, rename = "dataset", skip_serializing_if = "Option::is_none")]
    pub pinned: Option<PinnedDataset>,
}

/// The facts about a version of a dataset that placement and staging need.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinnedDataset {
    /// The region of its project.
    pub home: MemberId,
    /// Its manifest. `None` for a folder of the home's site, which can be read only there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<ContentDigest>,
    /// The size of the manifest and its parts.
    #[serde(default)]
    pub size_bytes: u64,
    /// The areas that it must stay in. Empty: anywhere.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub residency: Vec<String>,
    /// The classifications that a region must be cleared for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub classifications: Vec<String>,
    /// For a folder of the site: the pools that see it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pools: Vec<String>,
}

impl PinnedDataset {
    /// A dataset without restrictions.
    pub fn new(home: MemberId, digest: Option<ContentDigest>, size_bytes: u64) -> Self {
        Self { home, digest, size_bytes, residency: Vec::new(), classifications: Vec::new(), pools: Vec::new() }
    }
}

/// An output that becomes a new version of a dataset if the task succeeds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DatasetOutput {
    /// Its position in the task's `outputs`.
    pub index: usize,
    /// `data:NAME`.
    pub to: String,
}

impl JobOptions {
    /// The paths of the inputs that are read-only folders, in their canonical order.
    pub fn mounted_paths(&self) -> impl Iterator<Item = &String> {
        self.datasets.iter().map(|input| &input.path).chain(self.models.iter().map(|input| &input.path))
    }

    pub(in crate::task) fn mounted_paths_mut(&mut self) -> impl Iterator<Item = &mut String> {
        self.datasets.iter_mut().map(|input| &mut input.path).chain(self.models.iter_mut().map(|input| &mut input.path))
    }

    /// The datasets whose versions the origin has pinned.
    pub fn pinned_datasets(&self) -> impl Iterator<Item = &PinnedDataset> {
        self.datasets.iter().filter_map(|input| input.pinned.as_ref())
    }

    /// Whether the output at this position in `outputs` becomes a dataset.
    pub fn is_dataset_output(&self, index: usize) -> bool {
        self.dataset_outputs.iter().any(|output| output.index == index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dictionary::Dictionary;
    use crate::task::job::JobFeatures;
    use crate::task::{Format, TaskDocument, parse_task, validate_task};

    fn task(fields: &str) -> TaskDocument {
        parse_task(format!("name: t\nrun: x\n{fields}").as_bytes(), Format::Yaml).unwrap()
    }

    #[test]
    fn references_are_parsed_strictly() {
        for (text, shown) in [("a", "a"), ("data:c4.en_1@12", "c4.en_1@12"), ("a@latest", "a")] {
            assert_eq!(text.parse::<DatasetRef>().unwrap().to_string(), shown);
        }
        for text in ["", "data:", "@1", "A", "..", "a/b", "a@", "a@0", "a@v1", "a@1@2", &"a".repeat(65)] {
            assert!(text.parse::<DatasetRef>().is_err(), "{text}");
        }
    }

    #[test]
    fn datasets_survive_the_canonical_form() {
        let mut task =
            task("inputs: [data:corpus@2]\noutputs: [{ path: a, to: 's3://b/' }, log, { path: m/, to: 'data:model' }]");
        validate_task(&task, &Dictionary::first()).unwrap();
        assert_eq!((task.job.datasets[0].path.as_str(), task.outputs.len()), ("corpus", 2));
        assert!(task.job.is_dataset_output(1) && task.features().contains(JobFeatures::DATASETS));
        task.job.datasets[0].pinned = Some(PinnedDataset::new(MemberId(1), Some(ContentDigest::of(b"a")), 7));
        let json = serde_json::to_vec(&task).unwrap();
        let read = serde_json::from_slice::<TaskDocument>(&json).unwrap().job;
        assert_eq!((read.datasets, read.dataset_outputs), (task.job.datasets, task.job.dataset_outputs));
        assert!(parse_task(&json, Format::Json).is_err(), "users cannot pin a dataset");
    }

    #[test]
    fn nothing_else_may_be_in_a_dataset() {
        for (fields, message) in [
            ("inputs: [data:a]\noutputs: [a/out]", "read-only"),
            ("inputs: [data:a, { path: a/b, from: 'data:b' }]", "read-only"),
            ("inputs: [{ path: c/a, from: 'data:a' }]\ncheckpoint: c", "read-only"),
            ("inputs: [{ path: ., from: 'data:a' }]", "inside the run's directory"),
            ("inputs: [data:A]", "a dataset's name"),
            ("outputs: [{ path: a, to: 'data:a@2' }]", "next version"),
            ("inputs: [data:a, data:a/b]", "read-only"),
        ] {
            let errors = validate_task(&task(fields), &Dictionary::first()).unwrap_err();
            assert!(errors.iter().any(|error| error.message.contains(message)), "{fields}: {errors:?}");
        }
    }
}
