//! `data restrictions` and `data declassify`.

use crate::client::encode;
use crate::exit::CliError;
use crate::output::{Format, print};
use crate::{Context, Reply, terminal};
use clap::Args;
use node_api::places::{Declassification, Restrictions};

/// Arguments of `data restrictions`.
#[derive(Debug, Args)]
pub struct ObjectArgs {
    /// A dataset as NAME or NAME@VERSION, a volume as volume:NAME, or a task's results as task:TASK.
    object: String,
}

/// Arguments of `data declassify`.
#[derive(Debug, Args)]
pub struct DeclassifyArgs {
    #[command(flatten)]
    object: ObjectArgs,
    /// Why, for the audit log.
    #[arg(long, value_name = "TEXT")]
    reason: String,
    /// The countries or provinces that it must still stay in. Default: anywhere.
    #[arg(long, value_name = "AREAS", value_delimiter = ',')]
    residency: Vec<String>,
    /// The classifications that it keeps. Default: none.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    classification: Vec<String>,
}

impl ObjectArgs {
    fn path(&self, action: &str) -> Result<String, CliError> {
        let (collection, name) = match self.object.split_once(':') {
            None => ("datasets", self.object.as_str()),
            Some(("data", name)) => ("datasets", name),
            Some(("volume", name)) => ("volumes", name),
            Some(("task", name)) => ("tasks", name),
            Some(_) => ("", ""),
        };
        if matches!(name, "" | "." | "..") {
            return Err(CliError::usage("expected a dataset's name, volume:NAME or task:TASK"));
        }
        Ok(format!("/v1/{collection}/{}/{action}", encode(name)))
    }

    fn print(&self, context: &Context, restrictions: &Reply<Restrictions>) -> Result<(), CliError> {
        if matches!(context.output.format, Format::Json | Format::Yaml) {
            return print(&context.output.document(&restrictions.json)?);
        }
        let sentence = format!("{} {}", self.object, **restrictions);
        print(&format!("{}\n", terminal::line(&sentence)))
    }

    pub(super) async fn show(&self, context: &Context) -> Result<(), CliError> {
        let restrictions = context.client()?.get_as(&self.path("restrictions")?, Vec::new()).await?;
        self.print(context, &restrictions)
    }
}

impl DeclassifyArgs {
    pub(super) async fn run(self, context: &Context) -> Result<(), CliError> {
        let residency = self.residency.iter().map(|area| area.to_uppercase()).collect();
        let request = Declassification { reason: self.reason, residency, classifications: self.classification };

        let remaining = context.client()?.post_as(&self.object.path("declassify")?, &request).await?;
        self.object.print(context, &remaining)
    }
}
