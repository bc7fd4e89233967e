//! The verbs, flags, routes and schema fields of each release still exist.

use clap::CommandFactory as _;
use serde_json::Value;
use std::collections::BTreeSet;

/// The `expected.json` of each release in `tests/released`.
fn releases() -> Vec<Value> {
    let folders = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/released")).unwrap();
    let files = folders.map(|folder| folder.unwrap().path().join("expected.json")).filter(|file| file.exists());
    let releases: Vec<Value> =
        files.map(|file| serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap()).collect();

    assert!(releases.len() >= 3, "the releases were not found");
    releases
}

/// The names in the JSON array `released` for which `exists` is false.
fn missing(released: &Value, exists: impl Fn(&str) -> bool) -> Vec<&str> {
    released.as_array().unwrap().iter().map(|name| name.as_str().unwrap()).filter(|name| !exists(name)).collect()
}

#[test]
fn every_released_verb_and_flag_exists() {
    let mut root = crate::cli::Cli::command();
    root.build();
    for (path, flags) in releases().iter().flat_map(|one| one["names"]["verbs"].as_object().unwrap()) {
        let verb = path.split_whitespace().try_fold(&root, |command, name| command.find_subcommand(name));
        let verb = verb.unwrap_or_else(|| panic!("`causeway {path}` is gone"));
        let gone = missing(flags, |flag| verb.get_arguments().any(|known| known.get_long() == flag.strip_prefix("--")));
        assert!(gone.is_empty(), "`causeway {path}` lost {gone:?}");
    }
}

#[test]
fn every_released_route_parameter_and_field_exists() {
    let document = crate::http::document();
    let mut names = BTreeSet::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            names.insert(format!("{method} {path}"));
            let parameters = operation["parameters"].as_array().into_iter().flatten();
            names.extend(parameters.map(|one| format!("{method} {path} ?{}", one["name"].as_str().unwrap())));
        }
    }
    for (name, schema) in document["components"]["schemas"].as_object().unwrap() {
        names
            .extend(schema["properties"].as_object().into_iter().flatten().map(|(field, _)| format!("{name}.{field}")));
    }
    for release in releases() {
        assert_eq!(missing(&release["names"]["api"], |name| names.contains(name)), [""; 0]);
    }
}
