//! The `[models]` section.

use crate::section::section;
use crate::validate::Check;
use cpi::task::job::Hub;

const OFF: &str = "off";

section! {
    /// Where this region gets `hf://` and `modelscope://` inputs. See docs/data/datasets.md.
    #[derive(Eq)]
    pub struct ModelsSection {
        /// The URL of Hugging Face or of a mirror, which also gets projects' tokens. "off" declines such tasks.
        pub(crate) hf_endpoint: String = "https://huggingface.co".to_owned(),
        /// The same for ModelScope.
        pub(crate) modelscope_endpoint: String = "https://modelscope.cn".to_owned(),
    }
}

impl ModelsSection {
    /// The URL of a hub or of its mirror, unless it is turned off.
    pub fn endpoint(&self, hub: Hub) -> Option<&str> {
        let url = if hub == Hub::ModelScope { &self.modelscope_endpoint } else { &self.hf_endpoint };
        (url != OFF).then_some(url.as_str())
    }

    /// The endpoints that the operator has put in place of the public hubs.
    pub(crate) fn mirrors(&self) -> impl Iterator<Item = &str> {
        let public = Self::default();
        let replaced = move |hub: &Hub| self.endpoint(*hub) != public.endpoint(*hub);
        [Hub::HuggingFace, Hub::ModelScope].into_iter().filter(replaced).filter_map(|hub| self.endpoint(hub))
    }
}

impl Check {
    pub(super) fn model_hubs(&mut self, section: &ModelsSection) {
        for (key, hub) in [("models.hf_endpoint", Hub::HuggingFace), ("models.modelscope_endpoint", Hub::ModelScope)] {
            let expected = "an https:// or http:// URL without credentials or a query, or \"off\"";
            self.require(key, section.endpoint(hub).is_none_or(is_plain_url), expected);
        }
    }
}

pub(crate) fn is_plain_url(text: &str) -> bool {
    let Ok(url) = reqwest::Url::parse(text) else { return false };
    matches!(url.scheme(), "http" | "https") && url.username().is_empty() && url.password().or(url.query()).is_none()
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
        let endpoints = [Hub::HuggingFace, Hub::ModelScope].map(|hub| loaded.config.models.endpoint(hub));
        assert_eq!(endpoints, [Some("https://mirror.example/hf"), None]);
        for text in [crate::print(&loaded, Detail::Plain), loaded.config.to_toml()] {
            assert_eq!(load_file(&text).unwrap().config, loaded.config);
        }
        for (line, cause) in
            [("mirror = 'a'", "`models.mirror`: there is no such key"), ("hf_endpoint = 'mirror.example'", "https://")]
        {
            let error = load_file(&format!("[models]\n{line}")).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}
