//! `pool machines`: shows and changes how a pool rents machines.

use crate::Context;
use crate::client::{Extra, encode};
use crate::exit::{CliError, Exit};
use crate::output::{Column, Kind, column};
use clap::Args;
use clap::builder::BoolishValueParser;
use node_api::machines::{MachineTerms, MachineTermsChange};
use reqwest::Method;
use serde_json::json;
use std::collections::BTreeMap;

pub(crate) const COLUMNS: &[Column] = &[
    column("GUESTS", "guests", Kind::Text),
    column("IMAGES", "images", Kind::Text),
    column("DEFAULT IMAGE", "default_image", Kind::Text),
    column("LOGIN", "login", Kind::Text),
    column("NETWORKS", "networks", Kind::Text),
    column("CHARGE STOPPED", "charge_stopped", Kind::Text),
];

/// Arguments of `pool machines`.
#[derive(Debug, Args)]
pub struct TermsArgs {
    /// The pool.
    pool: String,
    /// Whether other regions may rent further machines. At first yes, but no in pools from before release 0.5.0.
    #[arg(long, value_name = "yes|no", value_parser = BoolishValueParser::new(), hide_possible_values = true)]
    guests: Option<bool>,
    /// List an image that guests may boot: the name that users type, and the platform's name or id if that differs.
    #[arg(long, value_name = "NAME[=PLATFORM_IMAGE]", value_parser = image)]
    image: Vec<(String, String)>,
    /// Take an image off the list. Machines that have booted it keep it.
    #[arg(long, value_name = "NAME")]
    remove_image: Vec<String>,
    /// The listed image for machines that name none, or an empty name for the adapter's default.
    #[arg(long, value_name = "NAME")]
    default_image: Option<String>,
    /// The user who gets the SSH keys of new machines. At first causeway.
    #[arg(long, value_name = "USER")]
    login: Option<String>,
    /// A network of the machines, into which ssh and port-forward may connect. Those given replace the earlier ones.
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    network: Vec<String>,
    /// List no networks: ssh and port-forward connect only to the addresses that a machine had at first.
    #[arg(long, conflicts_with = "network")]
    no_networks: bool,
    /// Whether a stopped machine costs as much as a running one, instead of only its storage. At first no.
    #[arg(long, value_name = "yes|no", value_parser = BoolishValueParser::new(), hide_possible_values = true)]
    charge_stopped: Option<bool>,
}

fn image(text: &str) -> Result<(String, String), String> {
    let (name, platform) = text.split_once('=').unwrap_or((text, text));
    if name.trim().is_empty() || platform.trim().is_empty() {
        return Err("expected NAME or NAME=PLATFORM_IMAGE, as in ubuntu=ubuntu-24.04-cuda".to_owned());
    }
    Ok((name.trim().to_owned(), platform.trim().to_owned()))
}

impl TermsArgs {
    pub(super) fn change(&self) -> Result<MachineTermsChange, CliError> {
        let listed = self.image.iter().map(|(name, platform)| (name, Some(platform.clone())));
        let removed = self.remove_image.iter().map(|name| (name, None));

        let mut images = BTreeMap::new();
        for (name, platform) in listed.chain(removed) {
            if images.insert(name.clone(), platform.clone()).is_some_and(|earlier| earlier != platform) {
                return Err(CliError::usage(format!("the image {name} is given twice, with different meanings")));
            }
        }

        Ok(MachineTermsChange {
            guests: self.guests,
            images,
            default_image: self.default_image.clone(),
            login: self.login.clone(),
            networks: (self.no_networks || !self.network.is_empty()).then(|| self.network.clone()),
            charge_stopped: self.charge_stopped,
        })
    }
}

pub(crate) async fn run(arguments: &TermsArgs, context: &Context) -> Result<Exit, CliError> {
    let change = arguments.change()?;
    let client = context.client()?;
    let path = format!("/v1/pools/{}/machines", encode(&arguments.pool));

    let terms = match change == MachineTermsChange::default() {
        true => client.get_as::<MachineTerms>(&path, Vec::new()).await?,
        false => client.call_as::<MachineTerms>(Method::PATCH, &path, Extra::json(&change)).await?,
    };

    let mut shown = terms.json.clone();
    if context.output.is_table() {
        let images = terms.images.iter().map(|(name, platform)| match name == platform {
            true => name.clone(),
            false => format!("{name}={platform}"),
        });
        shown["images"] = images.collect();
        shown["default_image"] = json!(terms.default_image.as_deref().unwrap_or("the adapter's"));
    }
    context.output.one(&shown, COLUMNS, "guests")?;

    if !terms.guests && change.guests.is_none() {
        let pool = &arguments.pool;
        context.output.say(format!("other regions can rent here after `causeway pool machines {pool} --guests yes`"));
    }
    Ok(Exit::Ok)
}
