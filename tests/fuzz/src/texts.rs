//! Documents and references that users write.
//!
//! | letter | the rest of the input |
//! |---|---|
//! | `s` | a service document |
//! | `m`, `d` | a reference to a model or a dataset |
//! | `t` | a start time |
//! | `p` | a pattern, a newline and a path |

use crate::{Target, tagged};
use adapter_files::folder::{Pattern, is_pattern, matches_path, split_pattern};
use cpi::dictionary::Dictionary;
use cpi::task::job::{DatasetRef, ModelSource, StartTime};
use cpi::task::{Format, validate_task};
use node_api::services::{REPLICAS_MAX, parse_service};
use std::ffi::OsStr;
use std::fmt::{Debug, Display};
use std::str::FromStr;

pub(crate) const TARGET: Target = Target {
    name: "texts",
    seeds: || SEEDS.map(|(letter, text)| tagged(letter, text)).into(),
    words: "concurrency: |guaranteed: |start_timeout: |scale_down_after: |capacity: spot|max_runtime: |env: |PORT|\
            exclude: |token_secret: |volumes: |data:|@latest|datasets/|..|/.|%2e|null|\n  |now|[UTC]|**/|[!|[^|a-z]|é",
    check: |input| match input {
        [b's', bytes @ ..] => [Format::Yaml, Format::Json].map(|format| service(bytes, format)).contains(&true),
        [b'm', text @ ..] => model(text),
        [b'd', text @ ..] => dataset(text),
        [b't', text @ ..] => round_trip::<StartTime>(text).is_some(),
        [b'p', text @ ..] => str::from_utf8(text).is_ok_and(pattern),
        _ => false,
    },
};

const SERVICE: &str = r#"name: smol
inputs:
  - path: model
    from: hf://owner/model
    include: [config.json, "tokenizer*.json"]
run: serve --port $PORT
service: { model: smol, ready: /health, port: 8000, replicas: 0..8, surge: 0, drain_timeout: 2m }
"#;

const SEEDS: [(u8, &str); 9] = [
    (b's', SERVICE),
    (b's', r#"{"name": "web", "run": "serve", "service": {"replicas": 2}}"#),
    (b'm', "hf://Qwen/Qwen3-8B@refs/pr/1"),
    (b'm', "ModelScope://Qwen/Qwen2.5-7B/"),
    (b'd', "data:corpus-2026@3"),
    (b't', "2027-01-31T22:00+08:00"),
    (b't', "best"),
    (b'p', "model-[0-9]?*.bin\nmodel-01.bin"),
    (b'p', "results/**/[!a]*.csv\nresults/1/b.csv"),
];

/// The settings are within their limits, and a valid service round-trips through the JSON that a client sends.
pub(crate) fn service(bytes: &[u8], format: Format) -> bool {
    let Ok((task, spec)) = parse_service(bytes, format) else { return false };
    assert!((spec.min_replicas..=REPLICAS_MAX).contains(&spec.max_replicas), "{spec:?}");
    assert!(spec.concurrency > 0 && spec.port != Some(0), "{spec:?}");
    assert!(spec.ready.starts_with('/') && spec.ready.bytes().all(|byte| byte.is_ascii_graphic()), "{spec:?}");
    if validate_task(&task.document, &Dictionary::latest()).is_ok() {
        let mut sent = serde_json::to_value(&task.document).expect("plain data");
        sent["service"] = spec.block();
        let (read, read_spec) = parse_service(sent.to_string().as_bytes(), Format::Json).expect("its own JSON");
        assert_eq!((read.document, read_spec), (task.document, spec));
    }
    true
}

/// Parses a value, and checks that its printed form parses to the same.
fn round_trip<T: FromStr + Display + Debug + PartialEq>(text: &[u8]) -> Option<T> {
    let value = str::from_utf8(text).ok()?.parse::<T>().ok()?;
    assert_eq!(value.to_string().parse::<T>().ok().as_ref(), Some(&value));
    Some(value)
}

/// Whether `name` is one segment of a path or URL without escaping.
fn is_segment(name: &str) -> bool {
    !matches!(name, "" | "." | "..") && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

/// A repository is two plain segments, and a revision has no dot segment.
fn model(text: &[u8]) -> bool {
    let Some(source) = round_trip::<ModelSource>(text) else { return false };
    let (owner, name) = source.repository.split_once('/').expect("an owner");
    assert!(is_segment(owner) && is_segment(name), "{source:?}");
    let mut segments = source.revision.iter().flat_map(|revision| revision.split('/'));
    assert!(!segments.any(|segment| matches!(segment, "" | "." | "..")), "{source:?}");
    true
}

fn dataset(text: &[u8]) -> bool {
    let Some(dataset) = round_trip::<DatasetRef>(text) else { return false };
    assert!(is_segment(&dataset.name) && dataset.version != Some(0), "{dataset:?}");
    true
}

/// Text without wildcards matches only itself. For one name, both matchers agree unless the name is hidden.
fn pattern(input: &str) -> bool {
    // Matching takes cubic time at worst.
    let Some((text, path)) = input.split_once('\n').filter(|_| input.len() <= 1024) else { return false };
    let (pattern, is_match) = (Pattern::new(text), matches_path(text, path));
    assert!(is_pattern(text) || is_match == (text == path));
    assert!(!is_pattern(split_pattern(text).0));
    let end = path.split('/').fold(pattern.start(), |position, name| pattern.step(&position, OsStr::new(name)));
    if !input.contains('/') && !matches!(text, "" | ".") {
        let is_visible = text.starts_with('.') || !path.starts_with('.');
        assert_eq!(pattern.is_match(&end, false), is_match && is_visible);
    }
    true
}
