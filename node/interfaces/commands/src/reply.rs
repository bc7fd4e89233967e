//! A typed response together with the JSON that it was parsed from.

use crate::exit::CliError;
use crate::output::items;
use node_api::page::Page;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// A response of the node. Dereferences to the typed value, which the CLI's logic reads.
#[derive(Debug, Clone)]
pub struct Reply<T> {
    typed: T,
    /// The response as received, including fields that this build does not know. `-o json` and `-o yaml` print this.
    pub json: Value,
}

impl<T: DeserializeOwned> Reply<T> {
    /// Parses `json` as a `T` and keeps both. Control characters in the `T` are escaped, so its strings can be printed.
    pub fn parse(json: Value) -> Result<Self, CliError> {
        let mut escaped = json.clone();
        crate::terminal::escape_strings(&mut escaped);
        let typed = T::deserialize(escaped).map_err(|error| {
            anyhow::anyhow!("unexpected response from the node: {error}; compare releases with `causeway version`")
        })?;
        Ok(Self { typed, json })
    }
}

impl<T> Reply<Page<T>> {
    /// Iterates over the items of the page, each with its JSON.
    pub fn rows(&self) -> impl Iterator<Item = (&T, &Value)> {
        self.typed.items.iter().zip(items(&self.json))
    }
}

impl<T> std::ops::Deref for Reply<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.typed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use node_api::tasks::ArtifactView;
    use serde_json::json;

    #[test]
    fn unknown_fields_are_kept_and_omitted_fields_are_not_added() {
        let item = json!({ "path": "out", "digest": "sha256:00", "size_bytes": 3, "future": [1] });
        let sent = json!({ "items": [item], "future": true });
        let page = Reply::<Page<ArtifactView>>::parse(sent.clone()).expect("a page");
        assert_eq!((&page.json, page.total), (&sent, None));
        assert_eq!(page.rows().map(|(typed, json)| (typed.size_bytes, json)).collect::<Vec<_>>(), [(3, &item)]);
    }

    #[test]
    fn a_missing_required_field_is_named_in_the_error() {
        let error = Reply::<ArtifactView>::parse(json!({ "path": "out", "size_bytes": 3 })).expect_err("incomplete");
        assert!(error.to_string().contains("`digest`"), "{error}");
    }
}
