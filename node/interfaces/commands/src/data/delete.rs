//! `data delete`. With `--dry-run` or `--cascade` it is a [`crate::removal`].

use super::{DeleteArgs, path};
use crate::client::{Extra, encode};
use crate::{CliError, Client, Context, confirm};
use cpi::task::job::DatasetRef;
use reqwest::Method;

impl DeleteArgs {
    /// Asks once for all datasets. As with `rm`, one that cannot be deleted does not keep the others.
    pub(super) async fn run(self, context: &Context, client: &Client) -> Result<(), CliError> {
        let described = self.dataset.iter().map(|dataset| self.describe(dataset)).collect::<Result<Vec<_>, _>>()?;
        confirm(&format!("delete {}", described.join(", ")), self.yes)?;

        let mut failures = Vec::new();
        for (dataset, what) in self.dataset.iter().zip(&described) {
            match self.delete(context, client, dataset, what).await {
                Err(error) if described.len() == 1 => return Err(error),
                Err(error) => failures.push((format!("{dataset}: {error}"), error.exit())),
                Ok(()) => {}
            }
        }

        let Some(&(_, exit)) = failures.first() else { return Ok(()) };
        let lines: Vec<String> = failures.into_iter().map(|(line, _)| line).collect();
        let message = format!("failed to delete {} of {}:\n  {}", lines.len(), described.len(), lines.join("\n  "));
        Err(CliError::Failed { message, exit })
    }

    fn describe(&self, dataset: &str) -> Result<String, CliError> {
        let version = dataset.parse::<DatasetRef>().map_err(CliError::usage)?.version;
        Ok(match (&self.from, version) {
            (Some(region), _) => format!("the copy of {dataset} in {region}"),
            (None, Some(_)) => dataset.to_owned(),
            (None, None) => format!("all versions of {dataset}"),
        })
    }

    async fn delete(&self, context: &Context, client: &Client, dataset: &str, what: &str) -> Result<(), CliError> {
        let output = &context.output;
        let copy = self.from.as_ref().map(|region| format!("/copies/{}", encode(region))).unwrap_or_default();
        let flags = [("force", self.force), ("purge", self.purge)];
        let query = flags.map(|(name, is_set)| (name, is_set.then(|| "true".to_owned()))).into();

        let extra = Extra { query, ..Extra::default() };
        let response = client.call(Method::DELETE, &format!("{}{copy}", path(&dataset)), extra).await?;
        output.say(format!("deleted {what}"));

        if self.purge {
            let view = serde_json::from_value(response).map_err(anyhow::Error::new)?;
            crate::results::report_purge(output, &view);
        }
        Ok(())
    }
}
