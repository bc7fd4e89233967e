//! The `pool` verbs that define pools at run time: add, change, submit, deactivate, retire and import.

use crate::client::encode;
use crate::exit::{CliError, Exit};
use crate::output::{Column, Format, Kind, Output, column, print, wide};
use crate::pool_collection::{VALUES, show_submission, value_rows};
use crate::{Client, Context, Extra, ListArgs, Reply, confirm, read_bytes};
use clap::{Args, Subcommand};
use cpi::resource::{ComputeClass, Firmness, Quantity, ServerClass};
use node_api::additions::PriceChanges;
use node_api::collection::NewSubmission;
use node_api::pool_definitions::{
    DefinePool, DefinePoolWithAttributes, ImportResult, ImportedPool, PoolAttributesChange, PoolDefinition,
    PoolDefinitionView, PoolTransition,
};
use node_api::prices::PoolSoftwareChange;
use node_import::values::HourlyPrice;
use node_import::{ImportTotals, Match, Models, values};
use reqwest::Method;
use serde_json::{Value, json};

pub(crate) const COLUMNS: &[Column] = &[
    column("POOL", "name", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("BACKEND", "definition.backend", Kind::Text),
    column("PARTNER", "definition.partner", Kind::Text),
    column("SOURCE", "source", Kind::Text),
    wide("FILE", "file", Kind::Text),
    wide("DEFINED BY", "defined_by", Kind::Text),
    column("DEFINED", "defined_at", Kind::Age),
    column("REVISION", "revision", Kind::Text),
    wide("INACTIVE CLASSES", "inactive_classes", Kind::Text),
    column("BLOCKED", "blocked", Kind::Text),
];

/// A tariff overrides these.
const PRICES: &[Column] = &[
    column("PRICE/CORE/H", "definition.price.cpu_core_hour", Kind::Text),
    column("PRICE/GIB/H", "definition.price.memory_gib_hour", Kind::Text),
    column("PRICE/CHIP/H", "definition.price.chip_hour", Kind::Text),
    column("CURRENCY", "definition.price.currency", Kind::Text),
];

const CLASSES: &[Column] = &[
    column("SERVER CLASS", "name", Kind::Text),
    column("SERVERS", "servers", Kind::Text),
    column("CPU", "cpu_model", Kind::Text),
    column("CORES", "per_server.cpu_milli", Kind::Milli),
    column("MEMORY", "per_server.memory_bytes", Kind::Bytes),
    column("STORAGE", "per_server.storage_bytes", Kind::Bytes),
    column("CHIP", "chip.model", Kind::Text),
    column("CHIPS", "per_server.chip_milli", Kind::Milli),
];

/// The subcommands.
#[derive(Debug, Subcommand)]
pub enum DefinitionCommand {
    /// Lists this region's pools as they are defined, each with its source.
    Definitions {
        /// Only the pools of this partner.
        #[arg(long, value_name = "NAME")]
        partner: Option<String>,
        /// Include retired pools.
        #[arg(long)]
        retired: bool,
        #[command(flatten)]
        list: ListArgs,
    },
    /// Shows the definition of one of this region's pools, and the source of each value.
    #[command(alias = "show")]
    Describe {
        /// The pool.
        pool: String,
    },
    /// Adds a pool, without a restart.
    #[command(after_help = "Example:\n  \
        causeway pool add a100 --backend local --servers 4 --cores 64 --memory 512G --chip A100-80G --chips 8")]
    Add {
        /// The pool's name.
        pool: String,
        #[command(flatten)]
        fields: Box<Fields>,
    },
    /// Changes a pool that was added or imported, or adds a server class to it.
    #[command(after_help = "Example:\n  causeway pool change a100 --servers 6 --chip-price 12.5 --currency CNY")]
    Change {
        /// The pool.
        pool: String,
        #[command(flatten)]
        fields: Box<Fields>,
        /// Fail unless the pool is at this revision.
        #[arg(long, value_name = "N")]
        revision: Option<u64>,
    },
    /// Submits a new pool or a change for review.
    #[command(after_help = "Example:\n  causeway pool submit a100 --servers 6 --note 'a second rack'")]
    Submit {
        /// The pool.
        pool: String,
        #[command(flatten)]
        fields: Box<Fields>,
        /// Fail unless the pool is at this revision.
        #[arg(long, value_name = "N")]
        revision: Option<u64>,
        /// A remark for the reviewer.
        #[arg(long, value_name = "TEXT")]
        note: Option<String>,
    },
    /// Stops new work in a pool or server class. Runs continue, and identifiers stay registered.
    Deactivate(Selection),
    /// Lets a deactivated pool or server class accept new work again.
    Activate(Selection),
    /// Removes a pool or server class that nothing needs, and retires its identifiers.
    Retire {
        #[command(flatten)]
        selection: Selection,
        /// Do not ask for confirmation.
        #[arg(short, long)]
        yes: bool,
    },
    /// Adds and changes pools from a CSV or xlsx file: all rows or none.
    #[command(
        after_help = "Examples:\n  causeway pool import --template\n  causeway pool import servers.xlsx --dry-run\n  \
        causeway pool import vms.csv --set pool=cloud --set servers=1 --map 'Price=price(USD per server per hour)'"
    )]
    Import(ImportArgs),
}

/// A pool or one of its server classes.
#[derive(Debug, Args)]
pub struct Selection {
    /// The pool.
    pool: String,
    /// Only this server class.
    #[arg(long, value_name = "NAME")]
    server_class: Option<String>,
    /// Fail unless the pool is at this revision.
    #[arg(long, value_name = "N")]
    revision: Option<u64>,
}

/// The options of `pool import`.
#[derive(Debug, Args)]
pub struct ImportArgs {
    /// The file, or - for standard input.
    #[arg(required_unless_present = "template")]
    file: Option<String>,
    /// Print an example as CSV.
    #[arg(long, conflicts_with = "file")]
    template: bool,
    /// Check the file and show the changes, but make none.
    #[arg(long)]
    dry_run: bool,
    /// Hold the changes for a review.
    #[arg(long)]
    review: bool,
    /// The backend of pools for which the file names none.
    #[arg(long, value_name = "NAME")]
    backend: Option<String>,
    /// The partner of pools for which the file names none.
    #[arg(long, value_name = "NAME")]
    partner: Option<String>,
    /// The currency of pools for which the file names none.
    #[arg(long, value_name = "CODE", value_parser = values::currency)]
    currency: Option<String>,
    /// The sheet of a workbook.
    #[arg(long, value_name = "NAME")]
    sheet: Option<String>,
    /// What a header means: HEADER=COLUMN, HEADER=COLUMN(UNIT) or HEADER=ignore. OLD=NEW replaces a model or pool name.
    #[arg(long, value_name = "HEADER=COLUMN")]
    map: Vec<String>,
    /// A value for rows that lack it. TEXT:COLUMN=VALUE applies only to rows with a cell TEXT.
    #[arg(long, value_name = "COLUMN=VALUE")]
    set: Vec<String>,
    /// Take only the rows with this value.
    #[arg(long, value_name = "HEADER=VALUE")]
    only: Vec<String>,
    /// Accept what the import would question, such as implausible servers.
    #[arg(long)]
    confirm: bool,
}

/// The settings of a pool and of one server class.
#[derive(Debug, Args)]
pub struct Fields {
    /// A built-in backend or a plugin. `local` runs tasks on the node's machine.
    #[arg(long, value_name = "NAME")]
    backend: Option<String>,
    /// The partner that owns the pool; empty for the region itself.
    #[arg(long, value_name = "NAME")]
    partner: Option<String>,
    /// GC, IC, SC, EC or HC. Default: IC with chips, else GC.
    #[arg(long, value_name = "CLASS", value_parser = values::compute_class)]
    compute_class: Option<ComputeClass>,
    /// held, reserved or estimate. Default: estimate for a plugin, else held.
    #[arg(long, value_parser = values::firmness)]
    firmness: Option<Firmness>,
    /// The currency of the prices, such as CNY.
    #[arg(long, value_name = "CODE", value_parser = values::currency)]
    currency: Option<String>,
    /// Price per core-hour. 0 gives the cores away.
    #[arg(long, value_name = "PRICE", value_parser = crate::prices::parse_flag)]
    core_price: Option<HourlyPrice>,
    /// Price per GiB-hour of memory.
    #[arg(long, value_name = "PRICE", value_parser = crate::prices::parse_flag)]
    memory_price: Option<HourlyPrice>,
    /// Price per chip-hour. 0 gives the chips away.
    #[arg(long, value_name = "PRICE", value_parser = crate::prices::parse_flag)]
    chip_price: Option<HourlyPrice>,
    /// Keep tasks without chips off the pool's servers with chips. --require-chips=false allows them again.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    require_chips: Option<bool>,
    /// The image of tasks that name none. An empty name removes it.
    #[arg(long, value_name = "IMAGE")]
    default_image: Option<String>,
    /// The servers' architecture, if the model of their processors does not show it.
    #[arg(long, value_name = "NAME", value_parser = ["x86_64", "aarch64", "auto"])]
    architecture: Option<String>,
    /// Build no environments here, because runs reach no package index. --no-builds=false allows them again.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    no_builds: Option<bool>,
    /// Service types besides JB, such as VM,BM, each with its own identifier. Default, and `auto`: as the backend shows.
    #[arg(long, value_name = "TYPES", value_delimiter = ',', alias = "services", alias = "service-type")]
    service: Vec<String>,
    /// The pool's external bandwidth, such as 400G. An empty value removes it.
    #[arg(long, value_name = "RATE")]
    bandwidth: Option<String>,
    /// The address in its identifiers' path: an IP address, or N and a node id. An empty value removes it.
    #[arg(long, value_name = "ADDRESS")]
    address: Option<String>,
    /// What the runs of a `local` pool can reach. Default: outbound, if the machine can provide that.
    #[arg(long, value_name = "NETWORK", value_parser = ["host", "outbound", "none"])]
    network: Option<String>,
    #[command(flatten)]
    spot: crate::spot::SpotArgs,
    /// Grams of CO2 per kWh.
    #[arg(long, value_name = "GRAMS")]
    carbon: Option<u32>,
    /// The server class that the options below describe. Default: the pool's only one, or `default`.
    #[arg(long, value_name = "NAME")]
    server_class: Option<String>,
    /// The number of servers. Default: 1.
    #[arg(long, value_name = "N")]
    servers: Option<u32>,
    /// The CPU model, by name or dictionary code.
    #[arg(long, value_name = "MODEL")]
    cpu_model: Option<String>,
    /// Cores of each server.
    #[arg(long, value_name = "N", value_parser = values::milli)]
    cores: Option<u64>,
    /// Memory of each server, such as 512G.
    #[arg(long, value_name = "SIZE", value_parser = |text: &str| values::memory(text, ""))]
    memory: Option<u64>,
    /// Scratch storage of each server, such as 3.84T. Default: as much as its memory.
    #[arg(long, value_name = "SIZE", value_parser = |text: &str| values::storage(text, ""))]
    storage: Option<u64>,
    /// The accelerator model, by name or dictionary code.
    #[arg(long, value_name = "MODEL")]
    chip: Option<String>,
    /// Accelerators in each server; 0 removes them.
    #[arg(long, value_name = "N", value_parser = values::milli)]
    chips: Option<u64>,
}

impl Fields {
    fn apply(&self, pool: &mut PoolDefinition) {
        if let Some(backend) = &self.backend {
            pool.backend.clone_from(backend);
        }
        if let Some(partner) = &self.partner {
            pool.partner = (!partner.is_empty()).then(|| partner.clone());
        }
        pool.class = self.compute_class.unwrap_or(pool.class);
        pool.firmness = self.firmness.unwrap_or(pool.firmness);
        pool.carbon_g_per_kwh = self.carbon.or(pool.carbon_g_per_kwh);
        let price = &mut pool.price;
        price.currency = self.currency.as_ref().unwrap_or(&price.currency).clone();
        price.cpu_core_hour_micro = self.core_price.map(HourlyPrice::micro).or(price.cpu_core_hour_micro);
        price.memory_gib_hour_micro = self.memory_price.map(HourlyPrice::micro).or(price.memory_gib_hour_micro);
        price.chip_hour_micro = self.chip_price.map(HourlyPrice::micro).or(price.chip_hour_micro);
    }

    /// `None` if no option concerns the pool's software.
    fn software(&self) -> Option<PoolSoftwareChange> {
        let change = PoolSoftwareChange {
            default_image: self.default_image.clone(),
            architecture: self.architecture.clone(),
            no_builds: self.no_builds,
        };
        (change != PoolSoftwareChange::default()).then_some(change)
    }

    /// `None` if no option concerns the pool's attributes.
    fn attributes(&self) -> Option<PoolAttributesChange> {
        let services = match &self.service[..] {
            [] => None,
            [only] if only.is_empty() || only.eq_ignore_ascii_case("auto") => Some(Vec::new()),
            stated => Some(stated.to_vec()),
        };
        let change = PoolAttributesChange {
            services,
            bandwidth: self.bandwidth.clone(),
            address: self.address.clone(),
            network: self.network.clone(),
        };
        (change != PoolAttributesChange::default()).then_some(change)
    }

    /// Adds the pool or changes `old`, applies its settings, and prints it with the warnings about its prices.
    async fn define(
        &self,
        pool: &str,
        old: Option<Value>,
        revision: Option<u64>,
        context: &Context,
        client: &Client,
    ) -> Result<Exit, CliError> {
        let (before, output) = (old.as_ref().map(|old| old["definition"].clone()), &context.output);
        let unchanged = old.clone();
        let request = self.request(old, revision, context, client).await?;
        // The pool of a plugin has settings, but no definition that could be replaced.
        let has_settings = self.require_chips.is_some() || self.software().is_some() || self.spot.is_given();
        let attributes = self.attributes();
        let only_settings = (has_settings || attributes.is_some()) && before == Some(json!(request.definition));
        let mut defined = None;
        if !only_settings {
            let DefinePool { definition, revision } = request;
            let request = DefinePoolWithAttributes { definition, revision, attributes };
            defined = Some(client.call(Method::PUT, &path(pool), Extra::json(&request)).await?);
        } else if let Some(change) = attributes {
            defined = Some(client.post(&format!("{}/attributes", path(pool)), json!(change)).await?);
        }
        if let Some(submission) = defined.take_if(|reply| !reply["submitted_by"].is_null()) {
            if has_settings {
                output.say(
                    "note: --require-chips, software and spot terms are not part of the submission; ask the sponsor to set them",
                );
            }
            return show_submission(output, submission).map(|()| Exit::Ok);
        }
        if let Some(require_chips) = self.require_chips {
            let settings = Extra::json(&json!({ "require_chips": require_chips }));
            let reply = client.call(Method::PUT, &format!("{}/settings", path(pool)), settings).await?;
            defined.get_or_insert(reply);
        }
        if let Some(change) = self.software() {
            defined = Some(client.call(Method::POST, &format!("{}/software", path(pool)), Extra::json(&change)).await?);
        }
        self.spot.apply(pool, context, client).await?;
        show(context, defined.or(unchanged).unwrap_or_default(), false)?;
        let has_tariff = crate::prices::warn_of_pool(client, output, pool).await.is_some_and(|pool| pool.has_tariff);
        let has_prices = self.core_price.or(self.memory_price).or(self.chip_price).is_some();
        if has_prices && crate::spot::has_price_series(pool, client).await {
            output.say(format!("note: a series overrides the prices that it has. See `causeway pool series {pool}`"));
        }
        if has_tariff && has_prices {
            output.say("note: a tariff overrides these prices; they apply only on days without one. See `causeway tariff list`");
        }
        Ok(Exit::Ok)
    }

    /// Refuses another currency for `pool` unless each of its prices is stated again.
    fn check_currency(&self, pool: &PoolDefinition) -> Result<(), CliError> {
        let changes = PriceChanges {
            currency: self.currency.clone(),
            cpu_core_hour_micro: self.core_price.map(HourlyPrice::micro),
            memory_gib_hour_micro: self.memory_price.map(HourlyPrice::micro),
            chip_hour_micro: self.chip_price.map(HourlyPrice::micro),
        };
        changes.check_currency(&pool.price.list()).map_err(CliError::usage)
    }

    /// The request that changes the pool `old`, or adds one.
    async fn request(
        &self,
        old: Option<Value>,
        revision: Option<u64>,
        context: &Context,
        client: &Client,
    ) -> Result<DefinePool, CliError> {
        let old: Option<PoolDefinitionView> =
            old.map(serde_json::from_value).transpose().map_err(anyhow::Error::new)?;
        let revision = revision.or(old.as_ref().map(|old| old.revision));
        let mut definition = if let Some(PoolDefinitionView { mut definition, .. }) = old {
            self.apply_class(&mut definition.classes, context, client).await?;
            definition
        } else {
            let backend = self.backend.clone().ok_or_else(|| CliError::usage("a new pool needs --backend"))?;
            let mut classes = Vec::new();
            self.apply_class(&mut classes, context, client).await?;
            PoolDefinition::new(backend, classes)
        };
        self.check_currency(&definition)?;
        self.apply(&mut definition);
        crate::prices::check_flags([self.core_price, self.memory_price, self.chip_price], &definition.price.currency)?;
        Ok(DefinePool { definition, revision })
    }

    /// Changes or adds the server class that the options describe, if they describe one.
    async fn apply_class(
        &self,
        classes: &mut Vec<ServerClass>,
        context: &Context,
        client: &Client,
    ) -> Result<(), CliError> {
        let amounts = self.cores.or(self.memory).or(self.storage).or(self.chips);
        if amounts.is_none() && self.servers.is_none() && self.chip.is_none() && self.cpu_model.is_none() {
            return Ok(());
        }
        let name = match (&self.server_class, &classes[..]) {
            (Some(name), _) | (None, [ServerClass { name, .. }]) => name.clone(),
            (None, []) => "default".to_owned(),
            (None, _) => {
                return Err(CliError::usage("the pool has several server classes: choose one with --server-class"));
            }
        };
        let mut class = match classes.iter().position(|class| class.name == name) {
            Some(index) => classes.remove(index),
            None if self.cores.is_none() || self.memory.is_none() => {
                return Err(CliError::usage(format!("the new server class {name:?} needs --cores and --memory")));
            }
            None => {
                ServerClass { name, cpu_model: String::new(), chip: None, per_server: Quantity::default(), servers: 1 }
            }
        };
        let models = Models::new(&crate::dict::active(client).await?);
        let model = |found: Result<Match, String>| {
            let Match { model, note } = found.map_err(CliError::usage)?;
            note.into_iter().for_each(|note| context.output.say(format!("note: {note}")));
            Ok::<_, CliError>(model)
        };
        if let Some(text) = &self.cpu_model {
            class.cpu_model = model(models.cpu(text))?.model;
        }
        let chip = self.chip.as_ref().map(|text| model(models.chip(text))).transpose()?;
        class.chip = chip.or(class.chip.filter(|_| self.chips != Some(0)));
        class.servers = self.servers.unwrap_or(class.servers);
        let each = &mut class.per_server;
        each.cpu_milli = self.cores.unwrap_or(each.cpu_milli);
        each.memory_bytes = self.memory.unwrap_or(each.memory_bytes);
        each.storage_bytes = self.storage.unwrap_or(each.storage_bytes);
        each.chip_milli = self.chips.unwrap_or(each.chip_milli);
        if class.chip.is_some() != (each.chip_milli > 0) {
            return Err(CliError::usage("give --chip and --chips together"));
        }
        classes.push(class);
        Ok(())
    }
}

fn path(pool: &str) -> String {
    format!("/v1/pool-definitions/{}", encode(pool))
}

/// Runs a subcommand.
pub async fn run(command: DefinitionCommand, context: &Context) -> Result<Exit, CliError> {
    if let DefinitionCommand::Import(ImportArgs { template: true, .. }) = command {
        return print(node_import::TEMPLATE).map(|()| Exit::Ok);
    }
    let (client, output) = (&context.client()?, &context.output);
    let transition = async |verb: &str, Selection { pool, server_class, revision }: Selection| {
        client.post(&format!("{}/{verb}", path(&pool)), json!(PoolTransition { server_class, revision })).await
    };
    let pool = match command {
        DefinitionCommand::Definitions { partner, retired, list } => {
            let query = [vec![("partner", partner), ("retired", Some(retired.to_string()))], list.query()].concat();
            output.list(&client.list("/v1/pool-definitions", query, list.all).await?, COLUMNS, "name")?;
            return Ok(Exit::Ok);
        }
        DefinitionCommand::Import(arguments) => return import(arguments, context, client).await,
        DefinitionCommand::Describe { pool } => {
            return show(context, client.get(&path(&pool), Vec::new()).await?, true).map(|()| Exit::Ok);
        }
        DefinitionCommand::Add { pool, fields } => return fields.define(&pool, None, None, context, client).await,
        DefinitionCommand::Change { pool, fields, revision } => {
            let old = client.get(&path(&pool), Vec::new()).await?;
            return fields.define(&pool, Some(old), revision, context, client).await;
        }
        DefinitionCommand::Submit { pool, fields, revision, note } => {
            if fields.require_chips.is_some() {
                return Err(CliError::usage("--require-chips cannot be reviewed; set it with `causeway pool change`"));
            }
            if fields.software().is_some() {
                return Err(CliError::usage(
                    "a pool's software cannot be reviewed; set it with `causeway pool change`",
                ));
            }
            if fields.attributes().is_some() {
                return Err(CliError::usage(
                    "--service, --bandwidth, --address and --network cannot be reviewed; set them with `causeway pool change`",
                ));
            }
            if fields.spot.is_given() {
                return Err(CliError::usage("spot terms cannot be reviewed; set them with `causeway pool change`"));
            }
            let old = match client.get(&path(&pool), Vec::new()).await {
                Err(error) if error.exit() == Exit::NotFound => None,
                old => Some(old?).filter(|old| old["state"] != "retired"),
            };
            let DefinePool { definition, revision } = fields.request(old, revision, context, client).await?;
            client.post("/v1/pool-submissions", json!(NewSubmission { pool, definition, revision, note })).await?
        }
        DefinitionCommand::Deactivate(selection) => transition("deactivate", selection).await?,
        DefinitionCommand::Activate(selection) => transition("activate", selection).await?,
        DefinitionCommand::Retire { selection, yes } => {
            let class = selection.server_class.as_ref().map(|class| format!("class {class} of ")).unwrap_or_default();
            confirm(&format!("retire {class}pool {}", selection.pool), yes)?;
            transition("retire", selection).await?
        }
    };
    let shown = if pool["submitted_by"].is_null() { show(context, pool, false) } else { show_submission(output, pool) };
    shown.map(|()| Exit::Ok)
}

pub(crate) fn show(context: &Context, pool: Value, with_sources: bool) -> Result<(), CliError> {
    let (pool, output) = (Reply::<PoolDefinitionView>::parse(pool)?, &context.output);
    let every: Vec<Column> = COLUMNS.iter().chain(PRICES).map(|column| Column { wide: false, ..*column }).collect();
    let mut shown = pool.json.clone();
    shown["definition"]["price"] = crate::billing::with_decimals(output, shown["definition"]["price"].take());
    output.one(&shown, &every, "name")?;
    if matches!(output.format, Format::Table | Format::Wide) && output.columns.is_empty() {
        print(&format!("\n{}", output.list_text(&pool.json["definition"]["classes"], CLASSES, "name")?))?;
        if with_sources && !pool.values.is_empty() {
            print(&format!("\n{}", output.list_text(&value_rows(&pool.json["values"]), &VALUES[1..], "field")?))?;
        }
    }
    pool.notes.iter().for_each(|note| output.say(format!("note: {note}")));
    Ok(())
}

async fn import(arguments: ImportArgs, context: &Context, client: &Client) -> Result<Exit, CliError> {
    let ImportArgs { file, dry_run, review, backend, partner, currency, sheet, map, set, only, confirm, .. } =
        arguments;
    let lines = |all: Vec<String>| all.iter().map(|one| one.replace(['\r', '\n'], " ")).reduce(|a, b| a + "\n" + &b);
    let (file, output) = (file.unwrap_or_default(), &context.output);
    let content = read_bytes(&file, node_import::FILE_BYTES_MAX as u64)?;
    let query = vec![
        ("dry_run", Some(dry_run.to_string())),
        ("review", Some(review.to_string())),
        ("backend", backend),
        ("partner", partner),
        ("currency", currency),
        ("sheet", sheet),
        ("map", lines(map)),
        ("set", lines(set)),
        ("only", lines(only)),
        ("confirm", confirm.then(|| true.to_string())),
        ("file_name", crate::file_name(&file)),
    ];
    show_result(output, client.post_bytes("/v1/pool-definitions:import", query, content).await?).map(|()| Exit::Ok)
}

/// Prints the differences of the pools that change.
pub(crate) fn show_changes(pools: &[ImportedPool]) -> Result<(), CliError> {
    let changed = pools.iter().filter(|pool| pool.action != "none");
    let lines = changed.map(|pool| format!("{} {}\n  {}\n", pool.action, pool.pool, pool.changes.join("\n  ")));
    print(&lines.collect::<String>())
}

/// Prints the result of an import or a form.
pub(crate) fn show_result(output: &Output, result: Value) -> Result<(), CliError> {
    let result = Reply::<ImportResult>::parse(result)?;
    let changed = result.pools.iter().filter(|pool| pool.action != "none");
    match output.format {
        Format::Table | Format::Wide => {
            show_changes(&result.pools)?;
            let totals = serde_json::from_value::<ImportTotals>(result.json["totals"].clone());
            print(&totals.map(|totals| totals.to_string()).unwrap_or_default())?;
        }
        Format::Name => print(&changed.map(|pool| format!("{}\n", pool.pool)).collect::<String>())?,
        _ => print(&output.document(&result.json)?)?,
    }
    result.notes.iter().for_each(|note| output.say(format!("note: {note}")));
    let [added, changed, same] =
        ["add", "change", "none"].map(|action| result.pools.iter().filter(|pool| pool.action == action).count());
    let ending = match result.submission {
        Some(id) => format!(" (submission {id} waits for a review: nothing has changed yet)"),
        None if result.dry_run => " (dry run: nothing was stored)".to_owned(),
        None => String::new(),
    };
    output.say(format!("rows: {}; pools: {added} added, {changed} changed, {same} unchanged{ending}", result.rows));
    Ok(())
}
