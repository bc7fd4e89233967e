//! `gpus`: the federation's price list of accelerators.

use crate::exit::{CliError, Exit};
use crate::output::{Column, Kind, age, column, wide};
use crate::task::spread::{Spread, has_requested_chips};
use crate::{Context, dict, pool};
use clap::Args;
use consensus_core::negotiation::default_size;
use cpi::dictionary::Dictionary;
use cpi::task::ChipRequest;
use node_api::pools::{ClassView, PoolView};
use node_api::prices::PricedPool;
use serde_json::{Value, json};
use std::sync::Arc;

const COLUMNS: &[Column] = &[
    column("MODEL", "model", Kind::Text),
    wide("CODE", "code", Kind::Text),
    column("MEMORY", "memory", Kind::Text),
    column("REGION", "region", Kind::Text),
    column("FREE", "free_milli", Kind::Milli),
    column("TOTAL", "total_milli", Kind::Milli),
    column("START", "start", Kind::Text),
    column("PRICE/H", "price", Kind::Text),
    column("PER SERVER", "per_server_milli", Kind::Milli),
    column("POOL", "pool", Kind::Text),
    wide("CHIP/H", "chip_price", Kind::Text),
];

/// Arguments of `gpus`.
#[derive(Debug, Args)]
#[command(
    after_help = "PRICE/H is the list price of the chips, one by default, with their share of a server's cores, \
    memory and storage.\n`task plan` gives a binding offer, with your discount and the highest rate until the time limit.\n\nExamples:\n  causeway gpus\n  causeway gpus H800:8"
)]
pub struct GpusArgs {
    /// Only servers that have these chips, written as for `run --gpus`: H800, A100:4, NPU:2 or 8.
    #[arg(value_name = "MODEL[:COUNT]")]
    chips: Option<String>,
}

/// Lists the server classes that have chips, by model and then by price.
pub async fn run(GpusArgs { chips }: GpusArgs, context: &Context) -> Result<Exit, CliError> {
    let mut request = chips.as_deref().map(ChipRequest::parse).transpose().map_err(CliError::usage)?;
    let (pools, dictionary) = catalogue(context).await?;

    let on_offer = pools.iter().filter(|it| it.is_on_offer()).map(|it| &it.pool);
    if let Some(spread) = request.as_ref().and_then(|request| Spread::of(request, on_offer, &dictionary)) {
        let Spread { servers, chips_each } = spread;
        context
            .output
            .say(format!("that is {servers} servers with {chips_each} chips each; PRICE/H and START are for one"));
        request = request.map(|request| spread.per_server(request));
    }

    let rows = rows(&pools, &dictionary, request.as_ref())?;
    context.output.list(&json!({ "items": rows }), COLUMNS, "code")?;
    if !rows.is_empty() {
        let chips = shlex::try_quote(chips.as_deref().unwrap_or("MODEL:1")).unwrap_or_default();
        context.output.next(format!("causeway run --gpus {chips} -- COMMAND"));
    } else if let Some(chips) = &chips {
        context.output.say(format!("no region has a server with {chips}; `causeway gpus` lists all chips on offer"));
    }
    Ok(Exit::Ok)
}

/// The pools of all regions, and the dictionary that names their chips.
pub(crate) async fn catalogue(context: &Context) -> Result<(Vec<PricedPool>, Arc<Dictionary>), CliError> {
    let client = context.client()?;
    let pools = client.list_as::<PricedPool>("/v1/pools", vec![("limit", Some("1000".to_owned()))], true);
    let (pools, dictionary) = tokio::try_join!(pools, dict::active(&client))?;

    let dictionary = Arc::new(dictionary);
    adapter_contract::dictionary::activate(Arc::clone(&dictionary));
    Ok((pools.items.clone(), dictionary))
}

fn rows(pools: &[PricedPool], dictionary: &Dictionary, request: Option<&ChipRequest>) -> Result<Vec<Value>, CliError> {
    let model = request.and_then(|request| request.model.as_deref());
    let models = request.map(|request| request.models(dictionary)).unwrap_or_default();
    if let Some(model) = model.filter(|_| models.is_empty()) {
        return Err(CliError::usage(format!(
            "the dictionary has no chip {model:?}; `causeway gpus` lists all on offer"
        )));
    }
    if request.is_some_and(|request| request.chip_milli() == 0) {
        return Err(CliError::usage("the number of chips must be more than 0"));
    }
    let priced = pools.iter().filter(|it| it.is_on_offer());
    let classes = priced.flat_map(|it| it.pool.classes.iter().map(move |class| (it, class)));
    let milli_of = |class: &ClassView| request.map_or(class.per_server.chip_milli.min(1000), ChipRequest::chip_milli);
    let suits = |class: &ClassView| {
        class.per_server.chip_milli >= milli_of(class).max(1)
            && request.is_none_or(|request| has_requested_chips(class, request, &models))
    };
    let classes: Vec<_> = classes.filter(|(_, class)| suits(class)).collect();
    let mut rows = Vec::new();
    for &(priced, class) in &classes {
        let (pool, milli) = (&priced.pool, milli_of(class));
        let (code, each) = (class.chip_model.as_deref().unwrap_or_default(), &class.per_server);
        let peers = classes.iter().filter(|(_, other)| request.is_some() || other.chip_model == class.chip_model);
        let size = default_size(peers.map(|(_, other)| other.per_server.into()), milli);
        let chip = dictionary.chips.get(code);
        let (name, memory) = chip.map_or((code, None), |chip| (chip.code.name.as_str(), chip.memory_bytes));
        let micro = priced.hour_micro(class, &size);
        let row = json!({
            "model": name, "code": code, "region": pool.region, "pool": pool.name, "class": class.name,
            "memory_bytes": memory, "memory": memory.map(gigabytes),
            "free_milli": class.free.chip_milli, "total_milli": class.total.chip_milli, "per_server_milli": each.chip_milli,
            "start": start(pool, class, milli), "hour_micro": micro, "currency": pool.currency,
            "price": format!("{} {}", pool::price(micro.div_ceil(10_000).saturating_mul(10_000)), pool.currency),
            "chip_price": pool::price(priced.unit_micro(class)),
        });
        rows.push(((name, &pool.currency, micro), row));
    }
    rows.sort_by_key(|(key, _)| *key);
    Ok(rows.into_iter().map(|(_, row)| row).collect())
}

/// Vendors write GB for both binary and decimal sizes.
fn gigabytes(bytes: u64) -> String {
    format!("{} GB", if bytes.is_multiple_of(1 << 30) { bytes >> 30 } else { bytes / 1_000_000_000 })
}

fn start(pool: &PoolView, class: &ClassView, milli: u64) -> String {
    match pool.ready_in_s {
        _ if pool.stale => "unknown".to_owned(),
        _ if pool.down || pool.draining || pool.cordoned => "closed".to_owned(),
        _ if class.largest_fit.chip_milli < milli => "queued".to_owned(),
        Some(seconds) => format!("in {}", age(seconds.try_into().unwrap_or(i64::MAX))),
        None => "now".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::text_at;

    #[test]
    fn the_price_includes_the_chips_share_of_the_server() {
        let pool = |region: &str, chip_price: u64, fit: u64| -> PoolView {
            crate::tests::complete(json!({
                "region": region, "currency": "CNY", "chip_hour_micro": chip_price * 1_000_000,
                "cpu_core_hour_micro": 100_000, "memory_gib_hour_micro": 10_000,
                "classes": [{ "name": "plain" }, {
                    "chip_model": "NVH800S80", "chip_kind": "GPU", "largest_fit": { "chip_milli": fit * 1000 },
                    "per_server": { "chip_milli": 8000, "cpu_milli": 128_000, "memory_bytes": 1u64 << 40 },
                }],
            }))
        };
        let pools = [pool("beijing", 30, 8), pool("dalian", 20, 2)].map(PricedPool::from);
        let list = |chips: &str| {
            let rows = rows(&pools, &Dictionary::latest(), Some(&ChipRequest::parse(chips).unwrap())).ok()?;
            let line = |row: &Value| ["region", "memory", "start", "price"].map(|path| text_at(row, path)).join(" ");
            Some(rows.iter().map(line).collect::<Vec<_>>().join(", "))
        };
        assert_eq!(list("1").unwrap(), "dalian 80 GB now 22.88 CNY, beijing 80 GB now 32.88 CNY");
        assert_eq!(list("h800:4").unwrap(), "dalian 80 GB queued 91.52 CNY, beijing 80 GB now 131.52 CNY");
        assert_eq!(["H800:9", "A100", "NPU:1"].map(|chips| list(chips).unwrap()), [""; 3]);
        assert_eq!(["Z9000", "H800:0"].map(list), [None, None]);
    }

    #[test]
    fn the_price_of_a_whole_server_is_divided_among_its_chips() {
        let mut priced = PricedPool::from(crate::tests::complete::<PoolView>(json!({
            "chip_hour_micro": 1, "classes": [{ "name": "whole", "per_server": { "chip_milli": 8000 } }],
        })));
        priced.class_prices.entry("whole".to_owned()).or_default().server_hour_micro = 616_000_000;

        assert_eq!(priced.unit_micro(&priced.pool.classes[0]), 77_000_000);
    }

    #[test]
    fn the_price_is_for_the_amounts_that_a_task_gets_by_default() {
        let pool = |cores: u64| -> PoolView {
            crate::tests::complete(json!({
                "currency": "CNY", "chip_hour_micro": 20_000_000, "cpu_core_hour_micro": 100_000,
                "classes": [{
                    "chip_model": "NVH800S80", "per_server": { "chip_milli": 8000, "cpu_milli": cores * 1000 },
                }],
            }))
        };
        // The smaller server has 12.5 cores for each chip, so a task gets 12 on either.
        let mut pools = [pool(100), pool(128)].map(PricedPool::from);
        let rows = rows(&pools, &Dictionary::latest(), None).unwrap();
        assert_eq!(rows.iter().map(|row| text_at(row, "price")).collect::<Vec<_>>(), ["21.20 CNY"; 2]);

        // The node lists the same figures.
        PricedPool::add_hourly_prices(&mut pools);
        for priced in pools {
            assert_eq!(Vec::from_iter(priced.default_hour_micro.into_values()), [21_200_000]);
            assert_eq!(Vec::from_iter(priced.unit_hour_micro.into_values()), [20_000_000]);
        }
    }
}
