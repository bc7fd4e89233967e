//! `project policy`.

use super::name;
use crate::client::{Extra, encode};
use crate::exit::CliError;
use crate::output::{Column, Format, Kind, Output, column};
use crate::{Context, Reply};
use clap::Args;
use node_api::places::{ProjectPolicy, ProjectPolicyView};
use reqwest::Method;
use serde_json::json;

const DETAILS: &[Column] = &[
    column("PROJECT", "project", Kind::Text),
    column("PROVIDERS", "providers", Kind::Text),
    column("CUSTODIANS", "custodians", Kind::Text),
    column("AREAS", "areas", Kind::Text),
    column("ESCROW AT", "escrow", Kind::Text),
];

/// Arguments of `project policy`. What they leave out stays as it is.
#[derive(Debug, Args)]
pub struct PolicyArgs {
    /// The project.
    #[arg(value_parser = name)]
    name: String,
    /// The regions that may run its tasks, keep its volumes and sell it bookings, or `all`. In a new policy: all.
    #[arg(long, value_name = "REGIONS", value_delimiter = ',')]
    providers: Vec<String>,
    /// The other regions that may store its tasks and get automatic copies, or `all` or `none`. In a new policy: none.
    #[arg(long, value_name = "REGIONS", value_delimiter = ',')]
    custodians: Vec<String>,
    /// The countries or provinces in which both must lie, such as CN or CN-LN, or `all`. In a new policy: all.
    #[arg(long, value_name = "AREAS", value_delimiter = ',')]
    areas: Vec<String>,
    /// Cancel the open tasks that could reach an excluded region, and purge the project's stored data there.
    #[arg(long, conflicts_with = "remove")]
    cascade: bool,
    /// Remove the policy.
    #[arg(long, conflicts_with_all = ["providers", "custodians", "areas"])]
    remove: bool,
}

/// `None` stands for all.
fn listed(names: &[String]) -> Option<Vec<String>> {
    match names {
        [only] if only == "all" => None,
        [only] if only == "none" => Some(Vec::new()),
        _ => Some(names.to_vec()),
    }
}

impl PolicyArgs {
    fn is_change(&self) -> bool {
        !self.providers.is_empty() || !self.custodians.is_empty() || !self.areas.is_empty()
    }

    fn applied_to(&self, mut policy: ProjectPolicy) -> ProjectPolicy {
        if !self.providers.is_empty() {
            policy.providers = listed(&self.providers);
        }
        if !self.custodians.is_empty() {
            policy.custodians = listed(&self.custodians);
        }
        if !self.areas.is_empty() {
            let areas = if self.areas == ["all"] { &[][..] } else { &self.areas[..] };
            policy.areas = areas.iter().map(|area| area.to_uppercase()).collect();
        }
        policy
    }
}

pub(super) async fn run(args: PolicyArgs, context: &Context) -> Result<(), CliError> {
    let client = context.client()?;
    let path = format!("/v1/projects/{}/policy", encode(&args.name));
    if args.remove {
        client.call(Method::DELETE, &path, Extra::default()).await?;
    }

    let mut view: Reply<ProjectPolicyView> = client.get_as(&path, Vec::new()).await?;
    if args.is_change() || (args.cascade && view.policy.is_some()) {
        let policy = args.applied_to(view.policy.clone().unwrap_or_default());
        let query = vec![("cascade", args.cascade.then(|| "true".to_owned()))];
        view = client.call_as(Method::PUT, &path, Extra { query, ..Extra::json(&policy) }).await?;
    }
    show(&context.output, &view)
}

fn show(output: &Output, view: &Reply<ProjectPolicyView>) -> Result<(), CliError> {
    if !matches!(output.format, Format::Table | Format::Wide) {
        return output.one(&view.json, DETAILS, "project");
    }
    let Some(policy) = &view.policy else {
        output.say(format!("project {} has no policy: any region may run and store its tasks", view.project));
        return Ok(());
    };

    let text = |names: Option<&[String]>| match names {
        None => "all".to_owned(),
        Some([]) => "none".to_owned(),
        Some(names) => names.join(","),
    };
    let shown = json!({
        "project": view.project,
        "providers": text(policy.providers.as_deref()),
        "custodians": text(policy.custodians.as_deref()),
        "areas": text(Some(&policy.areas[..]).filter(|areas| !areas.is_empty())),
        "escrow": text(Some(&view.escrow[..])),
    });
    output.one(&shown, DETAILS, "project")?;

    if view.providers.is_empty() {
        output.warn_always("no active region may run the project's tasks");
    }
    if view.custodians.len() < 2 {
        output.say("without two other custodians, only this region stores the project's tasks: give it a standby");
    }
    if view.escrow.is_empty() {
        output.warn_always(
            "no other region may keep this region's escrow, so a restore undoes the changes of every project since the \
             backup, and holds their work. The escrow is encrypted: allow a region of this country as a custodian",
        );
    }
    if !view.outside.is_empty() {
        output
            .warn_always(&format!("these are older than the policy, and do not meet it: {}", view.outside.join(", ")));
        output.say("after --cascade, open tasks are cancelled and stored data is removed in the background");
        output.say("`causeway task retry` continues such a task; move volumes and cancel bookings yourself");
    }
    Ok(())
}
