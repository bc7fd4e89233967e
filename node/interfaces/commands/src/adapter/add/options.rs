//! The flags that all platforms share.

use super::access::absolute;
use crate::exit::CliError;
use adapter_contract::chips::{ALL_POOLS, model_code, suspect_model};
use adapter_contract::dictionary;
use clap::Args;
use node_api::additions::PriceChanges;
use node_import::Models;
use node_import::values::HourlyPrice;
use serde_json::{Map, Value, json};
use std::net::SocketAddr;
use std::path::PathBuf;

#[derive(Debug, Clone, Default, Args)]
pub struct Options {
    /// The adapter's name. Default: the platform's. An adapter of this name is updated.
    #[arg(long, value_name = "NAME", value_parser = name)]
    pub(super) name: Option<String>,
    /// Share only this pool, such as a Slurm partition; may be repeated. Default: all.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub(super) pool: Vec<String>,
    /// The model that the platform's name for an accelerator means, as in gpu="H100 SXM"; may be repeated.
    #[arg(long, value_name = "NAME=MODEL", value_parser = chip)]
    pub(super) chip: Vec<NamedChip>,
    /// Set a key of the plugin's configuration; may be repeated. VALUE is JSON, TOML or plain text. An empty one removes
    /// the key.
    #[arg(long, value_name = "KEY=VALUE", value_parser = setting)]
    pub(super) set: Vec<(String, Value)>,
    /// PEM file with the CA of the platform's certificate.
    #[arg(long, value_name = "FILE")]
    pub(super) cacert: Option<PathBuf>,
    /// Allow plain HTTP to a platform on another machine.
    #[arg(long)]
    pub(super) insecure: bool,
    /// The address at which jobs reach this node's runner gateway. Default: this machine's on the route to the platform.
    #[arg(long, value_name = "HOST[:PORT]")]
    pub(super) advertise: Option<String>,
    /// Where the runner gateway listens, if the node has none yet. Default: all interfaces, on port 7490 or that of
    /// --advertise.
    #[arg(long, value_name = "IP:PORT")]
    pub(super) listen: Option<SocketAddr>,
    /// The currency of the prices, such as CNY. Where members charge, a pool without prices takes no guests.
    #[arg(long, value_name = "CODE", value_parser = node_import::values::currency)]
    pub(super) currency: Option<String>,
    /// Price per core-hour.
    #[arg(long, value_name = "PRICE", value_parser = crate::prices::parse_flag)]
    pub(super) core_price: Option<HourlyPrice>,
    /// Price per GiB-hour of memory.
    #[arg(long, value_name = "PRICE", value_parser = crate::prices::parse_flag)]
    pub(super) memory_price: Option<HourlyPrice>,
    /// Price per chip-hour.
    #[arg(long, value_name = "PRICE", value_parser = crate::prices::parse_flag)]
    pub(super) chip_price: Option<HourlyPrice>,
    /// Show the pools and the registration, and change nothing.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Do not run the test job. Otherwise it may take 5 minutes, or as long as --timeout allows.
    #[arg(long)]
    pub(super) skip_job: bool,
}

fn name(text: &str) -> Result<String, String> {
    let name = adapter_contract::is_name(text).then(|| text.to_owned());
    name.ok_or_else(|| "expected 1 to 32 lower-case letters, digits and hyphens".to_owned())
}

/// A value of `--chip`.
#[derive(Debug, Clone)]
pub(super) struct NamedChip {
    /// The platform's name for it.
    name: String,
    /// As it was typed, and a code after [`Self::resolve`].
    pub(super) model: String,
}

pub(super) fn chip(text: &str) -> Result<NamedChip, String> {
    let (name, model) = text.rsplit_once('=').filter(|(name, _)| !name.is_empty()).ok_or("expected NAME=MODEL")?;
    Ok(NamedChip { name: name.to_owned(), model: model.to_owned() })
}

impl NamedChip {
    /// Replaces the model with its code in the active dictionary, and returns what was assumed to choose it. Takes the
    /// models that `chip_names` takes, and the looser names of `pool add`.
    pub(super) fn resolve(&mut self) -> Result<Option<String>, String> {
        let exact = suspect_model(&self.model).map_or_else(|| model_code(&self.model), Err);

        match exact {
            Ok(code) => {
                self.model = code;
                Ok(None)
            }
            Err(why) => {
                let found = Models::new(&dictionary::active()).chip(&self.model);
                let found = found.map_err(|_| format!("--chip {}: {why}", self.name))?;
                self.model = found.model.model;
                Ok(found.note)
            }
        }
    }
}

pub(super) fn setting(text: &str) -> Result<(String, Value), String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    if key.split('.').any(str::is_empty) {
        return Err("expected KEY=VALUE, with dots between the parts of a nested key".to_owned());
    }
    if key == "credential" {
        return Err("the credential is found and stored by this command".to_owned());
    }
    let is_nested = value.starts_with(['{', '[']);
    let toml = || is_nested.then_some(json!(value.parse::<toml::Value>().ok()?));
    let value = match serde_json::from_str(value).ok().or_else(toml) {
        Some(value) => value,
        None if value.is_empty() => Value::Null,
        None if value.starts_with('{') => return Err("the value is neither JSON nor a TOML inline table".to_owned()),
        None => json!(value),
    };
    Ok((key.to_owned(), value))
}

/// Sets a nested key, and creates the tables above it.
fn set_at(table: &mut Map<String, Value>, path: &[&str], value: Value) {
    match path {
        [] => {}
        [key] => drop(table.insert((*key).to_owned(), value)),
        [key, rest @ ..] => {
            let mut inner = table.get(*key).and_then(Value::as_object).cloned().unwrap_or_default();
            set_at(&mut inner, rest, value);
            inner.retain(|_, value| !value.is_null());
            table.insert((*key).to_owned(), inner.into());
        }
    }
}

impl Options {
    /// A price with a sign needs `--currency`, because the pools of an existing adapter may differ in theirs.
    pub(super) fn prices(&self) -> Result<PriceChanges, CliError> {
        let currency = self.currency.as_deref().unwrap_or_default();
        crate::prices::check_flags([self.core_price, self.memory_price, self.chip_price], currency)?;
        Ok(PriceChanges {
            currency: self.currency.clone(),
            cpu_core_hour_micro: self.core_price.map(HourlyPrice::micro),
            memory_gib_hour_micro: self.memory_price.map(HourlyPrice::micro),
            chip_hour_micro: self.chip_price.map(HourlyPrice::micro),
        })
    }

    /// Applies `--cacert`, `--chip` and `--set`.
    pub(super) fn apply(&self, config: &mut Map<String, Value>) -> Result<(), CliError> {
        if let Some(file) = &self.cacert {
            config.insert("ca_file".to_owned(), json!(absolute(file)?));
        }
        for NamedChip { name, model } in &self.chip {
            set_at(config, &["chip_names", ALL_POOLS, name], json!(model));
        }
        for (key, value) in &self.set {
            set_at(config, &key.split('.').collect::<Vec<_>>(), value.clone());
        }
        Ok(())
    }
}
