//! Addresses, which name files or the task that made them: `task:NAME/PATH`, `data:NAME@VERSION/PATH` and `service:NAME`.

use super::arrays::id_of;
use crate::Context;
use crate::client::encode;
use crate::exit::CliError;
use cpi::task::job::{DATASET_SCHEME, DatasetPath};
use node_api::services::ServiceView;
use std::str::FromStr;

/// What `show`, `get` and `run --from` take.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Address {
    /// A task by its id, short id or name, and a path in its outputs.
    Task {
        name: String,
        path: Option<String>,
    },
    Dataset(DatasetPath),
    Service(String),
}

impl FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Some(dataset) = text.strip_prefix(DATASET_SCHEME) {
            return dataset.parse().map(Self::Dataset);
        }
        if let Some(service) = text.strip_prefix("service:") {
            return Ok(Self::Service(service.to_owned()));
        }

        // A name without the scheme has no path, because that of an element may contain a slash.
        let (name, path) =
            text.strip_prefix("task:").map_or((text, ""), |rest| rest.split_once('/').unwrap_or((rest, "")));
        if name.is_empty() {
            return Err("expected a task's name, task:NAME/PATH, data:NAME@VERSION or service:NAME".to_owned());
        }
        Ok(Self::Task { name: name.to_owned(), path: (!path.is_empty()).then(|| path.to_owned()) })
    }
}

impl Address {
    /// The id of the task, of the one that wrote the dataset's version, or of a replica of the service's current version.
    pub async fn task_id(&self, context: &Context) -> Result<String, CliError> {
        match self {
            Self::Task { name, .. } => id_of(name, context).await,
            Self::Dataset(DatasetPath { dataset, .. }) => id_of(&format!("{DATASET_SCHEME}{dataset}"), context).await,
            Self::Service(name) => {
                let path = format!("/v1/services/{}", encode(name));
                let service = context.client()?.get_as::<ServiceView>(&path, Vec::new()).await?;

                let mut current = service.replicas.iter().filter(|replica| replica.version == service.version);
                let absent = || CliError::NotFound(format!("service {name} has no replica of its current version now"));
                current.find_map(|replica| replica.task.clone()).ok_or_else(absent)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_address_with_a_scheme_has_a_path() {
        let task =
            |name: &str, path: Option<&str>| Ok(Address::Task { name: name.to_owned(), path: path.map(str::to_owned) });

        assert_eq!("task:train/out/a".parse::<Address>(), task("train", Some("out/a")));
        assert_eq!("task:train/".parse::<Address>(), task("train", None));
        assert_eq!("fit[model=org/name]".parse::<Address>(), task("fit[model=org/name]", None));
        assert!("task:/out".parse::<Address>().is_err() && "data:rows@x".parse::<Address>().is_err());
    }
}
