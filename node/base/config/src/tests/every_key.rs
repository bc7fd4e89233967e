//! Every key works alike from the file, a variable and a flag, and survives printing and backups.

use super::file;
use crate::load::read;
use crate::{Config, ConfigInput, Detail, Loaded, load_from, print};
use std::collections::BTreeMap;
use toml::{Table, Value};

const POOLS: &str = r#"[{ name = "a", backend = "local", class = "GC", firmness = "held", cordoned = true,
    network = "none", chip_names = { gpu = "NVH800S80" }, require_chips = true, allow_root = true, carbon_g_per_kwh = 1,
    default_image = "base:1", architecture = "aarch64", no_builds = true,
    classes = [{ name = "a", cpu_model = "GENCPU", servers = 1,
        per_server = { cpu_milli = 1, memory_bytes = 1, storage_bytes = 1, chip_milli = 0 } }] }]"#;

/// The values of `table` by dotted key. An empty table is a value.
fn flatten(table: &Table) -> BTreeMap<String, Value> {
    let mut values = BTreeMap::new();
    for (name, value) in table {
        match value {
            Value::Table(below) if !below.is_empty() => {
                values.extend(flatten(below).into_iter().map(|(key, value)| (format!("{name}.{key}"), value)));
            }
            _ => drop(values.insert(name.clone(), value.clone())),
        }
    }
    values
}

/// The keys of the reference with their defaults. It shows the two lists of tables only as comments.
fn reference() -> BTreeMap<String, Value> {
    let defaults = load_from(&ConfigInput::default()).unwrap();
    let mut keys = flatten(&print(&defaults, Detail::Documented).parse().unwrap());
    keys.extend(["pools", "adapters.plugin"].map(|key| (key.to_owned(), Value::Array(Vec::new()))));
    keys
}

/// A value of the key's type that is not its default.
fn other_value(key: &str, default: &Value) -> Value {
    let text = match (key, default) {
        ("pools", _) => POOLS,
        ("adapters.plugin", _) => "[{ name = 'a', remote = true }]",
        ("adapters.local.devices.chips", _) => "[{ model = 'MLU370', cdi = ['cambricon.com/mlu'] }]",
        ("adapters.local.devices.fabric", _) => "{ interfaces = ['ib0'], env = { NCCL_IB_TC = 106 } }",
        ("adapters.local.isolation", _) => "'required'",
        ("adapters.host.pending_ms_by_plugin", _) => "{ a = 1000 }",
        ("negotiation.classifications", _) => "{ a = ['b'] }",
        ("backup.artifacts", _) => "false",
        ("log.format", _) => "'json'",
        ("region.name", _) => "'other'",
        ("mail.security", _) => "'tls'",
        ("negotiation.mode", _) => "'hold'",
        ("negotiation.durability", _) => "'local'",
        (_, Value::Boolean(default)) => return Value::Boolean(!default),
        (_, Value::Integer(default)) => return Value::Integer(default + 1),
        (_, Value::Float(default)) => return Value::Float(default + 0.5),
        // Text that looks like a number is the hard case for variables and flags.
        (_, Value::String(_)) => "'007'",
        (_, Value::Array(_)) => "['a', 'b']",
        _ => "{ a = 'b' }",
    };
    text.parse().unwrap()
}

/// Skips validation, because many values are valid only together with others.
fn read_text(text: &str) -> Loaded {
    let file = file(text);
    read(&ConfigInput { file: Some(file.path().to_owned()), ..ConfigInput::default() }).unwrap()
}

#[test]
fn the_reference_has_every_field() {
    let reference = reference();
    for (key, default) in flatten(&Config::default().to_table()) {
        assert_eq!(reference.get(&key), Some(&default), "{key}");
    }
}

#[test]
fn every_key_works_from_the_file_a_variable_and_a_flag() {
    for (key, default) in reference() {
        let value = other_value(&key, &default);
        let from_file = read_text(&format!("{key} = {value}"));
        assert_ne!(from_file.config, Config::default(), "{key}");
        assert!(from_file.source_of(&key).ends_with(".toml:1"), "{key}");

        let typed = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let from_flag = read(&ConfigInput { flags: vec![format!("{key}={typed}")], ..ConfigInput::default() }).unwrap();
        assert_eq!(from_flag.config, from_file.config, "{key}");
        assert_eq!(from_flag.source_of(&key), format!("--set {key}"));

        // A variable names a section and a key, and the pools are in no section.
        if key != "pools" {
            let name = format!("CAUSEWAY_{}", key.replace('.', "__").to_uppercase());
            let from_variable =
                read(&ConfigInput { env: vec![(name.clone(), typed)], ..ConfigInput::default() }).unwrap();
            assert_eq!(from_variable.config, from_file.config, "{key}");
            assert_eq!(from_variable.source_of(&key), name);
        }
    }
}

#[test]
fn every_key_survives_printing_and_backups() {
    let lines: Vec<_> =
        reference().iter().map(|(key, default)| format!("{key} = {}", other_value(key, default))).collect();
    let loaded = read_text(&lines.join("\n"));

    for detail in [Detail::Documented, Detail::Sources, Detail::Plain] {
        assert_eq!(read_text(&print(&loaded, detail)).config, loaded.config);
    }
    assert_eq!(read_text(&loaded.config.to_toml()).config, loaded.config);
}

#[test]
fn the_reference_of_every_release_loads() {
    let releases = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/released")).unwrap();
    let files = releases.map(|release| release.unwrap().path().join("node.toml"));
    let files: Vec<_> = files.filter(|file| file.exists()).collect();
    assert!(files.len() >= 2, "{files:?}");

    for file in files {
        load_from(&ConfigInput { file: Some(file), ..ConfigInput::default() }).unwrap();
    }
}
