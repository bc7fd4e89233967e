//! The files of a repository at one commit, and an input's choice among them.

use adapter_files::folder::matches_path;
use cpi::ids::ContentDigest;
use cpi::task::is_run_path;
use cpi::task::job::{ModelInput, ModelSource};
use serde::{Deserialize, Serialize};

/// The most files in a listing.
pub(crate) const FILES_MAX: usize = 20_000;

/// A hub's hash of a file, in lower-case hexadecimal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Hash {
    Sha256(String),
    /// SHA-1 of a header and the content, as Git computes it.
    GitBlob(String),
    /// The hub states only the size.
    Unknown,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct File {
    pub path: String,
    pub size_bytes: u64,
    pub hash: Hash,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Snapshot {
    pub commit: String,
    pub files: Vec<File>,
}

/// Returns `text` in lower case, if it has this many hexadecimal digits.
pub(crate) fn hex(text: &str, digits: usize) -> Option<String> {
    (text.len() == digits && text.bytes().all(|byte| byte.is_ascii_hexdigit())).then(|| text.to_ascii_lowercase())
}

/// Whether `revision` is the full id of a commit.
pub(crate) fn is_commit(revision: &str) -> bool {
    hex(revision, 40).is_some()
}

/// As in the hubs' own clients, `*` also matches `/`, and `folder/` stands for everything in it.
fn matches(pattern: &str, path: &str) -> bool {
    if pattern.ends_with('/') { matches_path(&format!("{pattern}*"), path) } else { matches_path(pattern, path) }
}

/// The deepest folder of a dataset that holds everything that `input` includes. Large datasets cannot be listed whole.
pub(crate) fn listed_folder(source: &ModelSource, input: &ModelInput) -> String {
    let Some(first) = input.include.first().filter(|_| source.is_dataset) else { return String::new() };

    let literal = first.split(['*', '?', '[']).next().unwrap_or_default();
    let holds_all = |end: &usize| input.include.iter().all(|pattern| pattern.starts_with(&literal[..=*end]));
    let end = literal.rmatch_indices('/').map(|(end, _)| end).find(holds_all);
    end.map(|end| &literal[..end]).filter(|folder| is_run_path(folder)).unwrap_or_default().to_owned()
}

impl Snapshot {
    /// The files that `input` chooses, by path.
    pub fn select(mut self, input: &ModelInput) -> Result<Self, String> {
        if let Some(pattern) = input.include.iter().find(|it| !self.files.iter().any(|file| matches(it, &file.path))) {
            let some: Vec<_> = self.files.iter().take(8).map(|file| file.path.escape_debug().to_string()).collect();
            let more = if self.files.len() > some.len() { ", ..." } else { "" };
            return Err(format!("no file matches {pattern:?}; it has {}{more}", some.join(", ")));
        }
        let any = |patterns: &[String], path: &str| patterns.iter().any(|pattern| matches(pattern, path));
        self.files
            .retain(|it| (input.include.is_empty() || any(&input.include, &it.path)) && !any(&input.exclude, &it.path));
        self.files.sort_by(|a, b| a.path.cmp(&b.path));
        self.files.dedup_by(|a, b| a.path == b.path);
        match self.files.iter().find(|file| !is_run_path(&file.path)) {
            Some(file) => Err(format!("the path {:?} is not allowed; leave it out with `exclude`", file.path)),
            None if self.files.is_empty() => Err("it has no files besides the excluded ones".to_owned()),
            None => Ok(self),
        }
    }

    pub fn size_bytes(&self) -> u64 {
        self.files.iter().map(|file| file.size_bytes).fold(0, u64::saturating_add)
    }

    /// Identifies these files of `repository`. The name counts, so that a repository which only claims another's hashes
    /// does not get its files from the cache. The commit counts only if a file has no hash.
    pub fn digest(&self, repository: &str) -> ContentDigest {
        let commit = self.files.iter().any(|file| file.hash == Hash::Unknown).then_some(&self.commit);
        ContentDigest::of(&serde_json::to_vec(&("model", repository, commit, &self.files)).expect("plain data"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn chosen(paths: &[&str], include: Value, exclude: Value) -> Result<String, String> {
        let file = |path: &&str| File { path: (*path).to_owned(), size_bytes: 1, hash: Hash::Unknown };
        let snapshot = Snapshot { commit: String::new(), files: paths.iter().map(file).collect() };
        let input = json!({ "path": "m", "from": "hf://a/b", "include": include, "exclude": exclude });
        let files = snapshot.select(&serde_json::from_value(input).unwrap())?.files;
        Ok(files.into_iter().map(|file| file.path).collect::<Vec<_>>().join(" "))
    }

    /// Source: `filter_repo_objects` in huggingface_hub's `utils/_paths.py`.
    #[test]
    fn patterns_choose_files_as_the_hubs_clients_do() {
        let paths = ["onnx/config.json", "config.json", ".gitattributes", "model.bin", "onnx/model.onnx"];
        assert_eq!(chosen(&paths, json!(["*.json"]), json!([])).unwrap(), "config.json onnx/config.json");
        assert_eq!(chosen(&paths, json!([]), json!(["onnx/", "*.b?n"])).unwrap(), ".gitattributes config.json");
        assert!(chosen(&paths, json!(["*.json", "*.gguf"]), json!([])).unwrap_err().contains("\"*.gguf\""));
        assert!(chosen(&paths, json!([]), json!(["*"])).unwrap_err().contains("no files"));
    }

    #[test]
    fn only_the_included_folder_of_a_dataset_is_listed() {
        let folder = |from: &str, include: Value| {
            let input = json!({ "path": "m", "from": from, "include": include });
            listed_folder(&from.parse().unwrap(), &serde_json::from_value(input).unwrap())
        };

        assert_eq!(folder("hf://datasets/a/b", json!(["sample/10BT/"])), "sample/10BT");
        assert_eq!(folder("hf://datasets/a/b", json!(["data/en/*/x", "data/en2/y"])), "data");
        assert_eq!(folder("hf://datasets/a/b", json!(["data/", "*.md"])), "");
        assert_eq!(folder("hf://datasets/a/b", json!(["../x"])), "");
        assert_eq!(folder("hf://a/b", json!(["onnx/"])), "");
    }

    #[test]
    fn a_path_that_leaves_the_folder_is_refused() {
        for path in ["../a", "/a", "a/../../b"] {
            assert!(chosen(&["ok", path], json!([]), json!([])).unwrap_err().contains("not allowed"), "{path}");
            assert_eq!(chosen(&["ok", path], json!(["ok"]), json!([])).unwrap(), "ok");
        }
    }
}
