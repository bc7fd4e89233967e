//! Times searches through the API and checks every row against the generator's model.
//!
//! A page counts as complete when it has 100 rows or the results end, however many requests that takes.

use super::model::{Item, enterprise};
use crate::bench::tails;
use crate::ring::items;
use anyhow::ensure;
use cpi::identifier::Cpi;
use node_cli::Client;
use serde_json::{Map, Value, json};
use std::time::Instant;

const PAGE: usize = 100;
/// Rows that are read without timing between two timed pages, so that the timed pages reach deep into the results.
const SKIPPED: usize = 1000;
/// Timed pages per search.
const SAMPLES: usize = 25;

/// A query parameter, its value, and the texts that it must return in order.
struct Case<'a> {
    parameter: &'static str,
    value: String,
    expected: Vec<&'a str>,
}

fn case<'a>(sorted: &'a [Item<'_>], filter: impl Into<String>, matches: impl Fn(&Item<'_>) -> bool) -> Case<'a> {
    let expected = sorted.iter().filter(|item| matches(item)).map(|item| item.text.as_str()).collect();
    Case { parameter: "filter", value: filter.into(), expected }
}

/// Searches that an index serves: common, rare and impossible values of each kind of field.
fn indexed<'a>(all: &'a [Item<'_>]) -> anyhow::Result<Vec<Case<'a>>> {
    let (middle, last) = (&all[all.len() / 2], &all[all.len() - 1]);
    let (city, chip, site) = (&middle.city.code.code, &middle.chip.code.code, &middle.text[..30]);
    let (host, uid) = all.iter().rev().find_map(|item| item.path.clone()).unwrap_or_default();
    let (key, partition) = (Cpi::parse(&last.text)?.stable_key(), all.iter().find(|item| item.path.is_none()));
    let partition = partition.map_or(u64::MAX, |item| item.number);
    let is_here = |item: &Item<'_>| item.city.code.code == *city;
    let has_chip = |item: &Item<'_>| item.chip.code.code == *chip;
    Ok(vec![
        Case { parameter: "prefix", ..case(all, enterprise(7), |item| item.enterprise == 7) },
        Case { parameter: "prefix", ..case(all, "PNOTHING", |_| false) },
        case(all, format!("cpi ^= \"{site}\" and class = IC"), |item| {
            item.text.starts_with(site) && item.class == "IC"
        }),
        case(all, format!("cpi >= \"{site}\" and servers > 500"), |item| *item.text >= *site && item.servers > 500),
        case(all, "class = IC", |item| item.class == "IC"),
        case(all, format!("chip = {chip}"), has_chip),
        case(all, format!("city = {city}"), is_here),
        case(all, "country = DE", |item| item.city.country == "DE"),
        case(all, format!("city = {city} and chip = {chip}"), |item| is_here(item) && has_chip(item)),
        case(all, "fp16_pflops >= 100 and fp16_pflops < 101", |item| {
            (100_000_000..101_000_000).contains(&item.fp16_gflops())
        }),
        case(all, "vendor = NVIDIA and memory >= 2048 GiB and chip_count > 4000", |item| {
            item.chip.vendor == "NVIDIA" && item.memory_gib >= 2048 && item.chips > 4000
        }),
        case(all, "not (class = IC or servers < 512) and country != CN", |item| {
            item.class != "IC" && item.servers >= 512 && item.city.country != "CN"
        }),
        case(all, "fp16_pflops >= 1000000", |_| false),
        case(all, "class = GC and chip_kind = GPU", |_| false),
        case(all, "servers > 512 or memory > 4096 GiB or chip = NOSUCH", |_| false),
        case(all, "chip_hour_price <= 2", |item| item.has_status),
        case(all, "chip_hour_price > 2 and class = IC", |_| false),
        case(all, format!("chip_uid = {uid}"), |item| item.path.as_ref().is_some_and(|path| path.1 == uid)),
        case(all, format!("address = N{host}"), |item| {
            !item.has_status && item.path.as_ref().is_some_and(|path| path.0 == host)
        }),
        case(all, format!("ext.PN = P{partition}"), |item| item.number == partition),
        case(all, format!("key = \"{key}\""), |item| item.number == last.number),
    ])
}

/// Reads up to `limit` rows after `token`, checks that they are the next of `expected`, and advances both. Returns the
/// time in microseconds.
async fn read(
    client: &Client,
    (parameter, value): (&str, &str),
    limit: usize,
    token: &mut Option<String>,
    expected: &mut &[&str],
) -> anyhow::Result<u32> {
    let query =
        vec![(parameter, Some(value.to_owned())), ("limit", Some(limit.to_string())), ("page_token", token.take())];
    let begun = Instant::now();
    let page = client.list("/v1/identifiers", query, false).await?;
    let us = u32::try_from(begun.elapsed().as_micros()).unwrap_or(u32::MAX);
    let (next, rest) = expected.split_at(limit.min(expected.len()));
    let rows = items(&page);
    let texts: Vec<&str> = rows.iter().filter_map(|row| row["cpi"].as_str()).collect();
    ensure!(texts == next, "{value}: {} rows differ from the {} expected", texts.len(), next.len());
    *token = page["next_page_token"].as_str().map(str::to_owned);
    ensure!(token.is_some() || rest.is_empty(), "{value}: the results end {} rows early", rest.len());
    *expected = rest;
    Ok(us)
}

/// The time of one search that needs the catalog, in milliseconds.
pub async fn first_page_ms(client: &Client, sorted: &[Item<'_>]) -> anyhow::Result<f64> {
    let Case { parameter, value, expected } = case(sorted, "class = SC", |item| item.class == "SC");
    Ok(f64::from(read(client, (parameter, &value), PAGE, &mut None, &mut &expected[..]).await?) / 1000.0)
}

/// Times the indexed searches, those that scan, and statistics. `sorted` is ordered by text.
pub async fn measure(client: &Client, sorted: &[Item<'_>]) -> anyhow::Result<Value> {
    let (mut each, mut all_us) = (Map::new(), Vec::new());
    for Case { parameter, value, expected } in indexed(sorted)? {
        let (mut us, mut token, mut left) = (Vec::new(), None, &expected[..]);
        for _ in 0..SAMPLES {
            us.push(read(client, (parameter, &value), PAGE, &mut token, &mut left).await?);
            if left.len() > SKIPPED {
                read(client, (parameter, &value), SKIPPED, &mut token, &mut left).await?;
            }
            if token.is_none() {
                left = &expected;
            }
        }
        all_us.extend_from_slice(&us);
        let times = tails(us);
        let row = json!({ "matches": expected.len(), "p50_ms": times["p50_ms"], "max_ms": times["max_ms"] });
        each.insert(format!("{parameter}: {value}"), row);
    }
    let mut scans_ms = Map::new();
    for query in [("filter", "chip_uid ^= UX"), ("state", "retired")] {
        let us = read(client, query, PAGE, &mut None, &mut &[][..]).await?;
        scans_ms.insert(format!("{}: {}", query.0, query.1), json!(us / 1000));
    }
    let mut statistics_ms = Map::new();
    for Case { value, expected, .. } in
        [case(sorted, "country = DE", |item| item.city.country == "DE"), case(sorted, "servers > 0", |_| true)]
    {
        let query = vec![("group_by", Some("class,chip".to_owned())), ("filter", Some(value.clone()))];
        let begun = Instant::now();
        let groups = client.get("/v1/identifiers:statistics", query).await?;
        statistics_ms.insert(value.clone(), json!(begun.elapsed().as_millis() as u64));
        let counted: u64 = items(&groups).iter().filter_map(|group| group["identifiers"].as_u64()).sum();
        ensure!(counted == expected.len() as u64, "{value}: {counted} are counted instead of {}", expected.len());
    }
    Ok(json!({ "page": tails(all_us), "each": each, "whole_scans_ms": scans_ms, "statistics_ms": statistics_ms }))
}
