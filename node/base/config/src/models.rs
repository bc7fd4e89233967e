//! The `[models]` section, which is kept in [`crate::AddedKeys`].

use crate::ConfigProblem;
use cpi::task::job::Hub;
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

pub(crate) const KEY: &str = "models";
const OFF: &str = "off";

/// The part of the reference configuration.
pub(crate) const EXAMPLE: &str = r#"[models]                               # where this region gets hf:// and modelscope:// inputs; see docs/models.md
hf_endpoint = "https://huggingface.co"  # the hub or a mirror, which also gets projects' tokens; "off" declines such tasks
modelscope_endpoint = "https://modelscope.cn"
"#;

/// Where the region gets models.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ModelsSection {
    hf_endpoint: String,
    modelscope_endpoint: String,
}

impl Default for ModelsSection {
    fn default() -> Self {
        Self { hf_endpoint: "https://huggingface.co".into(), modelscope_endpoint: "https://modelscope.cn".into() }
    }
}

impl ModelsSection {
    /// The URL of a hub or of its mirror, unless it is turned off.
    pub fn endpoint(&self, hub: Hub) -> Option<&str> {
        let url = if hub == Hub::ModelScope { &self.modelscope_endpoint } else { &self.hf_endpoint };
        (url != OFF).then_some(url.as_str())
    }
}

/// Applies a variable or flag to `table`, and returns whether `key` belongs to this section.
pub(crate) fn set(table: &mut Option<Value>, key: &str, text: &str) -> bool {
    let Some(key) = key.strip_prefix("models.") else { return false };
    if let Value::Table(table) = table.get_or_insert_with(|| Value::Table(Table::new())) {
        table.insert(key.to_owned(), Value::String(text.to_owned()));
    }
    true
}

/// Stores the table in `section`, or returns its problem.
pub(crate) fn apply(table: Option<Value>, section: &mut ModelsSection) -> Option<ConfigProblem> {
    let problem = |key: String, message: String| ConfigProblem { place: String::new(), key, message, hint: None };
    *section = match table?.try_into::<ModelsSection>() {
        Ok(parsed) => parsed,
        Err(error) => return Some(problem(KEY.to_owned(), error.to_string().trim().replace('\n', " "))),
    };
    let is_plain = |url: reqwest::Url| {
        matches!(url.scheme(), "http" | "https")
            && url.username().is_empty()
            && url.password().or(url.query()).is_none()
    };
    let mut keys = [("hf_endpoint", Hub::HuggingFace), ("modelscope_endpoint", Hub::ModelScope)].into_iter();
    let (key, _) = keys.find(|(_, hub)| section.endpoint(*hub).is_some_and(|url| !url.parse().is_ok_and(is_plain)))?;
    let message = "expected an https:// or http:// URL without credentials or a query, or \"off\"";
    Some(problem(format!("{KEY}.{key}"), message.to_owned()))
}

/// The section as text to append to a configuration file. Empty if it has the defaults.
pub(crate) fn to_toml(section: &ModelsSection) -> String {
    if *section == ModelsSection::default() {
        return String::new();
    }
    format!("\n[{KEY}]\n{}", Table::try_from(section).expect("the section has only plain fields"))
}

#[cfg(test)]
mod tests {
    use super::Hub;
    use crate::Detail;
    use crate::tests::{load, load_file};

    #[test]
    fn endpoints_are_checked_and_survive_printing_and_backups() {
        let env = [("CAUSEWAY_MODELS__MODELSCOPE_ENDPOINT", "off")];
        let loaded = load("[models]\nhf_endpoint = 'https://mirror.example/hf'\n", &env, &[]).unwrap();
        let endpoints = [Hub::HuggingFace, Hub::ModelScope].map(|hub| loaded.added_keys().models.endpoint(hub));
        assert_eq!(endpoints, [Some("https://mirror.example/hf"), None]);
        for text in [crate::print(&loaded, Detail::Plain), loaded.config.to_toml_with(loaded.added_keys())] {
            assert_eq!(load_file(&text).unwrap().added_keys(), loaded.added_keys());
        }
        assert_eq!(load_file(super::EXAMPLE).unwrap().added_keys(), &crate::AddedKeys::default());
        for (line, cause) in
            [("mirror = 'a'", "unknown field `mirror`"), ("hf_endpoint = 'mirror.example'", "https://")]
        {
            let error = load_file(&format!("[models]\n{line}")).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}
