//! Tests of the router, and its replay of a trace.

use super::*;
use serde::Deserialize;

fn replicas(round_trips_ms: &[u64]) -> Vec<Estimate> {
    round_trips_ms.iter().map(|ms| Estimate::new(Duration::from_millis(*ms))).collect()
}

fn cheapest(replicas: &[Estimate], prompt: &Prompt) -> usize {
    (0..replicas.len()).min_by_key(|index| replicas[*index].cost(prompt)).unwrap()
}

/// Routes a request, which gets its first token at once and stays open.
fn route(replicas: &mut [Estimate], text: &str, turn: u64) -> usize {
    let prompt = Prompt::of(text.as_bytes());
    let chosen = cheapest(replicas, &prompt);
    let bytes = replicas[chosen].assign(&prompt, turn);
    replicas[chosen].has_read(bytes);
    chosen
}

#[test]
fn a_conversation_returns_to_its_replica() {
    let mut all = replicas(&[0; 4]);
    let texts = ["a", "b", "c", "d"].map(|letter| letter.repeat(20_000));
    let homes: Vec<usize> = texts.iter().zip(1..).map(|(text, turn)| route(&mut all, text, turn)).collect();
    assert_eq!(homes, [0, 1, 2, 3]);
    for (turn, home) in (5..).zip([2, 2, 0, 3, 1]) {
        assert_eq!(route(&mut all, &format!("{} and then?", texts[home]), turn), home);
    }
}

#[test]
fn no_kind_of_request_sends_everything_to_one_replica() {
    for text in [String::new(), "hello".to_owned(), "a shared system prompt ".repeat(200)] {
        let mut all = replicas(&[0; 8]);
        for turn in 1..=160 {
            route(&mut all, &text, turn);
        }
        assert!(all.iter().all(|replica| replica.active() == 20), "{} bytes", text.len());
    }
}

#[test]
fn a_distant_replica_gets_requests_once_the_near_one_is_busy() {
    let mut all = replicas(&[50, 0]);
    let chosen: Vec<usize> = (1..=4).map(|turn| route(&mut all, "hello", turn)).collect();
    assert_eq!(chosen, [1, 1, 0, 1]);
}

/// A request of Mooncake's trace. Each id stands for 512 tokens.
#[derive(Deserialize)]
struct Traced {
    timestamp: f64,
    input_length: usize,
    output_length: f64,
    hash_ids: Vec<u64>,
}

/// An engine that caches 2,000 blocks, reads 8,000 tokens a second in one queue, and writes a token in 30 ms.
struct Engine {
    cache: LruCache<u64, ()>,
    busy_until: f64,
    /// For each open request: the times of its first and last token, and what the router counts as unread.
    open: Vec<(f64, f64, u64)>,
    requests: usize,
}

/// Returns the mean seconds to the first token, the share of cached tokens, and the busiest replica's share of the mean.
fn replay(trace: &[Traced], choose: impl Fn(&[Estimate], &Prompt) -> usize) -> (f64, f64, f64) {
    let mut all = replicas(&[0; 8]);
    let engine = |_| Engine { cache: LruCache::new(2000), busy_until: 0.0, open: Vec::new(), requests: 0 };
    let mut engines: Vec<Engine> = (0..all.len()).map(engine).collect();
    let (mut waited, mut hits) = (0.0, 0);
    for (request, turn) in trace.iter().zip(1..) {
        let now = request.timestamp / 1e3;
        for (engine, replica) in engines.iter_mut().zip(&mut all) {
            for (_, _, unread) in engine.open.iter_mut().filter(|open| open.0 <= now) {
                replica.has_read(std::mem::take(unread));
            }
            engine.open.extract_if(.., |open| open.1 <= now).for_each(|_| replica.release());
        }
        let text: Vec<u8> = request.hash_ids.iter().flat_map(|id| id.to_le_bytes().repeat(256)).collect();
        let prompt = Prompt::of(&text[..text.len().min(4 * request.input_length)]);
        let chosen = choose(&all, &prompt);
        let (engine, unread) = (&mut engines[chosen], all[chosen].assign(&prompt, turn));
        let blocks = request.hash_ids.iter().take_while(|id| engine.cache.contains_key(*id)).count();
        let cached = request.input_length.min(512 * blocks);
        engine.busy_until = engine.busy_until.max(now) + (request.input_length - cached) as f64 / 8000.0;
        engine.open.push((engine.busy_until, engine.busy_until + 0.03 * request.output_length, unread));
        for id in request.hash_ids.iter().rev() {
            engine.cache.insert(*id, ());
        }
        engine.requests += 1;
        (waited, hits) = (waited + engine.busy_until - now, hits + cached);
    }
    let (count, tokens) = (trace.len() as f64, trace.iter().map(|request| request.input_length).sum::<usize>());
    let busiest = engines.iter().map(|engine| engine.requests).max().unwrap();
    (waited / count, hits as f64 / tokens as f64, (busiest * engines.len()) as f64 / count)
}

#[test]
#[ignore = "needs Mooncake's trace; see `make bench-gateway`"]
fn mooncake() {
    let text = std::fs::read_to_string(std::env::var("MOONCAKE").expect("MOONCAKE names the trace")).unwrap();
    let trace: Vec<Traced> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let least = replay(&trace, |all, _| (0..all.len()).min_by_key(|at| (all[*at].active, all[*at].last_turn)).unwrap());
    let ours = replay(&trace, cheapest);
    for (name, (wait, hits, busiest)) in [("least requests", least), ("the router", ours)] {
        println!("{name}: first token {wait:.2} s, {:.1} % cached, busiest {busiest:.2} x the mean", hits * 100.0);
    }
    assert!(ours.0 <= 0.55 * least.0 && ours.2 <= 1.2, "{ours:?} against {least:?}");
}
