//! Validates the simulator's gossip and latency model against a real federation with inter-city latencies.
//!
//! One node cordons or uncordons its pool, and every other node reports the age of the capacity digest that shows the
//! change. The publication time is not reported, so it is estimated as the minimum of arrival time minus one-way
//! latency, for both the real nodes and the model. The remaining receivers show the delay beyond their one-way latency.
//! Round-trip times are the ones that the nodes measure.

use super::cities;
use crate::ring::{Ring, RingOptions, WAIT_TIMEOUT, items};
use anyhow::{Context as _, anyhow, bail};
use netsim::wan::Wan;
use node_cli::Client;
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// Latency multiplier that keeps one-way times well above the millisecond resolution of digest ages.
const FACTOR: f64 = 4.0;
/// Polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Publish digests only on change, with no periodic refresh or pull. A duplicate would hide the first one's arrival
/// time.
const QUIET: &str = "[negotiation]\ndigest_ttl_ms = 3600000\n";

/// A digest's arrival time at a node and the one-way latency to that node, in ms.
#[derive(Debug, Clone, Copy)]
struct Arrival {
    at_ms: f64,
    one_way_ms: f64,
}

/// Estimates the publication time from the arrival with the least excess delay. Also returns (one-way latency, actual
/// delay) in ms for each other arrival.
fn estimate_publication(arrivals: &[Arrival]) -> Option<(f64, Vec<(f64, f64)>)> {
    let left = |arrival: &Arrival| arrival.at_ms - arrival.one_way_ms;
    let soonest = (0..arrivals.len()).min_by(|a, b| left(&arrivals[*a]).total_cmp(&left(&arrivals[*b])))?;
    let published = left(&arrivals[soonest]);
    let others = arrivals.iter().enumerate().filter(|(index, _)| *index != soonest);
    Some((published, others.map(|(_, arrival)| (arrival.one_way_ms, arrival.at_ms - published)).collect()))
}

fn ms(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1000.0
}

/// When each node but `author` got the digest that shows the author's pool as `cordoned`, in ms since `begin`.
async fn arrivals(
    clients: &[Client],
    (author, region): (usize, &str),
    cordoned: bool,
    begin: Instant,
) -> anyhow::Result<Vec<(usize, f64)>> {
    let mut arrived: Vec<(usize, f64)> = Vec::new();
    while arrived.len() + 1 < clients.len() {
        for (at, client) in clients.iter().enumerate().filter(|(at, _)| *at != author) {
            if arrived.iter().any(|(known, _)| *known == at) {
                continue;
            }
            let asked = begin.elapsed();
            let page = client.get("/v1/pools", vec![("limit", Some("1000".to_owned()))]).await.unwrap_or_default();
            // The node computed the age between request and response; assume the midpoint.
            let midpoint = (asked + begin.elapsed()) / 2;
            let pool = items(&page).into_iter().find(|pool| pool["region"] == region);
            let Some(pool) = pool.filter(|pool| pool["cordoned"] == cordoned) else { continue };
            let age_ms = pool["age_ms"].as_f64().context("a pool has an age")?;
            arrived.push((at, ms(midpoint) - age_ms));
        }
        if begin.elapsed() > WAIT_TIMEOUT {
            bail!("only {} nodes received the digest of {region}", arrived.len());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(arrived)
}

/// Measured minus configured round-trip time for each pair of nodes, in ms.
async fn beyond_lines(ring: &Ring, clients: &[Client], distances: &[Vec<Duration>]) -> anyhow::Result<Vec<f64>> {
    let mut beyond = Vec::new();
    for (at, client) in clients.iter().enumerate() {
        let page = client.get("/v1/members", vec![("limit", Some("1000".to_owned()))]).await;
        for member in items(&page.map_err(|error| anyhow!("{error}"))?) {
            let other = ring.nodes.iter().position(|node| member["region"] == node.region.as_str());
            if let (Some(other), Some(measured)) = (other.filter(|other| *other != at), member["rtt_ms"].as_f64()) {
                beyond.push(measured - ms(distances[at][other]));
            }
        }
    }
    Ok(beyond)
}

fn quantiles(mut values: Vec<f64>) -> Value {
    values.sort_by(f64::total_cmp);
    let at = |share: f64| values.get(((values.len().max(1) - 1) as f64 * share).round() as usize).copied();
    let mean = values.iter().sum::<f64>() / values.len().max(1) as f64;
    json!({"count": values.len(), "mean": mean, "p10": at(0.1), "p50": at(0.5), "p90": at(0.9), "max": at(1.0)})
}

/// Toggles the cordon on each node's pool in turn, `flips` times in total.
pub async fn run(nodes: usize, flips: usize) -> anyhow::Result<Value> {
    let distances = cities::distances(&cities::sites(nodes), FACTOR);
    let one_way_ms = |from: usize, to: usize| ms(distances[from][to]) / 2.0;
    let (backend, extra) = ("fake", QUIET.to_owned());
    let ring =
        Ring::start(RingOptions { nodes, backend, extra, distances: distances.clone(), ..RingOptions::production() });
    let ring = ring.await?;
    let clients = (0..nodes).map(|at| ring.client(at)).collect::<anyhow::Result<Vec<_>>>()?;
    let (mut ratios, mut extra_ms, mut waits_ms) = (Vec::new(), Vec::new(), Vec::new());
    for flip in 0..flips {
        let author = flip % nodes;
        let cordoned = (flip / nodes).is_multiple_of(2);
        let verb = if cordoned { "cordon" } else { "uncordon" };
        let begin = Instant::now();
        let done = clients[author].post(&format!("/v1/pools/main/{verb}"), json!({})).await;
        done.map_err(|error| anyhow!("{error}"))?;
        let arrived = arrivals(&clients, (author, ring.nodes[author].region.as_str()), cordoned, begin).await?;
        let arrived: Vec<Arrival> =
            arrived.into_iter().map(|(at, at_ms)| Arrival { at_ms, one_way_ms: one_way_ms(author, at) }).collect();
        let (published, others) = estimate_publication(&arrived).context("no node received the digest")?;
        waits_ms.push(published);
        ratios.extend(others.iter().map(|(one_way, took)| took / one_way));
        extra_ms.extend(others.iter().map(|(one_way, took)| took - one_way));
    }
    let beyond_ms = beyond_lines(&ring, &clients, &distances).await?;
    // Apply the same estimate to the model.
    let matrix: Vec<Vec<f64>> = distances.iter().map(|row| row.iter().copied().map(ms).collect()).collect();
    let wan = Wan::measured(&matrix);
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let (mut modelled, mut modelled_ms) = (Vec::new(), Vec::new());
    for flip in 0..flips.max(1_000) {
        let author = flip % nodes;
        let arrived: Vec<Arrival> = (0..nodes)
            .filter(|at| *at != author)
            .filter_map(|at| {
                let at_ms = wan.gossip_arrivals(author, at, 0, &mut rng)[0]? as f64 / 1000.0;
                Some(Arrival { at_ms, one_way_ms: one_way_ms(author, at) })
            })
            .collect();
        let (_, others) = estimate_publication(&arrived).context("the model loses nothing")?;
        modelled.extend(others.iter().map(|(one_way, took)| took / one_way));
        modelled_ms.extend(others.iter().map(|(one_way, took)| took - one_way));
    }
    Ok(json!({
        "nodes": nodes,
        "flips": flips,
        "from_change_to_publication_ms": quantiles(waits_ms),
        "arrival_by_one_way_time": quantiles(ratios),
        "the_models_arrival_by_one_way_time": quantiles(modelled),
        "beyond_one_way_time_ms": quantiles(extra_ms),
        "the_models_beyond_one_way_time_ms": quantiles(modelled_ms),
        "measured_round_trips_beyond_their_lines_ms": quantiles(beyond_ms),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_publication_time_is_estimated_from_the_fastest_arrival() {
        let arrival = |at_ms, one_way_ms| Arrival { at_ms, one_way_ms };
        let (published, others) =
            estimate_publication(&[arrival(130.0, 20.0), arrival(110.0, 10.0), arrival(160.0, 40.0)]).unwrap();
        assert_eq!(published, 100.0);
        assert_eq!(others, [(20.0, 30.0), (40.0, 60.0)]);
        assert_eq!(estimate_publication(&[]), None);
    }
}
