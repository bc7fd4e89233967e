//! Inputs that are hubs' repositories: `hf://[datasets/]OWNER/NAME[@REVISION]` and `modelscope://OWNER/NAME[@REVISION]`.

use super::JobFeatures;
use crate::ids::ContentDigest;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// A service that hosts models.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hub {
    /// Hugging Face.
    HuggingFace,
    /// ModelScope.
    ModelScope,
}

impl Hub {
    /// The hub whose scheme `from` begins with, and the rest.
    pub fn of(from: &str) -> Option<(Self, &str)> {
        let (scheme, rest) = from.split_once("://")?;
        let hub =
            [Self::HuggingFace, Self::ModelScope].into_iter().find(|hub| hub.scheme().eq_ignore_ascii_case(scheme));
        Some((hub?, rest))
    }

    /// The scheme of its URLs.
    pub fn scheme(self) -> &'static str {
        match self {
            Self::HuggingFace => "hf",
            Self::ModelScope => "modelscope",
        }
    }

    /// The job feature of its inputs.
    pub fn feature(self) -> JobFeatures {
        match self {
            Self::HuggingFace => JobFeatures::HUGGING_FACE,
            Self::ModelScope => JobFeatures::MODELSCOPE,
        }
    }

    /// The secret that holds a project's token, unless an input names another.
    pub fn token_secret(self) -> &'static str {
        match self {
            Self::HuggingFace => "HF_TOKEN",
            Self::ModelScope => "MODELSCOPE_API_TOKEN",
        }
    }
}

/// A repository and, optionally, one of its branches, tags or commits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ModelSource {
    /// Its hub.
    pub hub: Hub,
    /// `OWNER/NAME`, which needs no escaping in a URL.
    pub repository: String,
    /// `None` for the default branch.
    pub revision: Option<String>,
    /// Whether it is one of the hub's datasets.
    pub is_dataset: bool,
}

impl ModelSource {
    /// Its URL without the revision.
    pub fn name(&self) -> String {
        let kind = if self.is_dataset { "datasets/" } else { "" };
        format!("{}://{kind}{}", self.hub.scheme(), self.repository)
    }
}

impl FromStr for ModelSource {
    type Err = String;

    fn from_str(from: &str) -> Result<Self, String> {
        let (hub, rest) = Hub::of(from).ok_or("expected hf:// or modelscope://")?;
        let (repository, revision) = rest.split_once('@').map_or((rest, None), |(name, at)| (name, Some(at)));
        let is_name = |name: &str| {
            (1..=96).contains(&name.len())
                && !name.starts_with('.')
                && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
        };

        let repository = repository.trim_end_matches('/');
        let dataset = repository.strip_prefix("datasets/").filter(|name| hub == Hub::HuggingFace && name.contains('/'));
        let is_dataset = dataset.is_some();
        let repository = dataset.unwrap_or(repository);

        let kind = if is_dataset { "datasets/" } else { "" };
        let form = format!("{}://{kind}OWNER/NAME[@REVISION]", hub.scheme());
        match repository.split('/').collect::<Vec<_>>()[..] {
            [owner, name] if is_name(owner) && is_name(name) => {}
            ["datasets" | "spaces", _, _, ..] => {
                return Err(format!("only models and hf://datasets/ are supported: write {form}"));
            }
            [_, _, _, ..] => return Err(format!("write {form}, and choose files with `include`")),
            _ => return Err(format!("write {form}; the names have letters, digits, `-`, `_` and `.`")),
        }
        let is_revision = |text: &str| {
            (1..=255).contains(&text.len())
                && text.split('/').all(|part| !part.is_empty() && !part.starts_with('.'))
                && !text.contains(|c: char| c.is_control() || c.is_whitespace())
        };
        if !revision.is_none_or(is_revision) {
            return Err("after `@`, write a branch, a tag or a commit".to_owned());
        }
        Ok(Self { hub, repository: repository.to_owned(), revision: revision.map(str::to_owned), is_dataset })
    }
}

impl fmt::Display for ModelSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name())?;
        self.revision.iter().try_for_each(|revision| write!(f, "@{revision}"))
    }
}

/// An input that is a model. The run gets it as a read-only folder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModelInput {
    /// Relative path in the run's directory.
    pub path: String,
    /// A [`ModelSource`]. The origin replaces its revision with the commit.
    pub from: String,
    /// Patterns of the files to take; empty for all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub include: Vec<String>,
    /// Patterns of the files to leave out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exclude: Vec<String>,
    /// The secret with the token. After submission, it is set exactly if the model needs a token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_secret: Option<String>,
    /// Covers the names, sizes and hashes of the chosen files. The origin sets it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<ContentDigest>,
    /// The total size of those files. The origin sets it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<u64>,
}

impl super::JobOptions {
    /// The digest and the size of each model that the origin has pinned.
    pub fn pinned_models(&self) -> impl Iterator<Item = (ContentDigest, u64)> {
        self.models.iter().filter_map(|model| model.digest.zip(model.size_bytes))
    }

    /// Removes what the origin added to models and volumes, so that a repeated submission can be recognised.
    pub fn unpin_models_and_volumes(&mut self) {
        self.lasting_volumes.iter_mut().for_each(|volume| volume.site = None);
        for model in &mut self.models {
            if let Ok(source) = model.from.parse::<ModelSource>() {
                model.from = source.name();
            }
            (model.token_secret, model.digest, model.size_bytes) = (None, None, None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sources_are_parsed_and_printed() {
        for text in ["hf://Qwen/Qwen3-8B", "hf://datasets/a/b@v1", "hf://a/b.c@refs/pr/1", "modelscope://iic/m_1@v1.0"]
        {
            assert_eq!(text.parse::<ModelSource>().unwrap().to_string(), text);
        }
        assert_eq!("HF://a/b/".parse::<ModelSource>().unwrap().to_string(), "hf://a/b");
        for (text, cause) in [
            ("hf://gpt2", "OWNER/NAME"),
            ("hf://../b", "OWNER/NAME"),
            ("hf://a/b?x", "OWNER/NAME"),
            ("hf://a/b/model.gguf", "`include`"),
            ("hf://datasets/a/b/train.csv", "`include`"),
            ("hf://spaces/a/b", "only models"),
            ("modelscope://datasets/a/b", "only models"),
            ("hf://a/b@", "a branch"),
            ("hf://a/b@..", "a branch"),
        ] {
            assert!(text.parse::<ModelSource>().unwrap_err().contains(cause), "{text}");
        }
    }
}
