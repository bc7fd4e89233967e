//! The verbs, flags, routes, schema fields and configuration keys of each release still exist.

use super::{RELEASES, Release, missing};
use clap::CommandFactory as _;
use e2e::ring::binary;
use std::collections::BTreeSet;
use std::process::Command;

#[test]
fn every_released_verb_and_flag_exists() {
    let mut root = node::cli::Cli::command();
    root.build();
    for (path, flags) in
        RELEASES.map(Release::expected).iter().flat_map(|one| one["names"]["verbs"].as_object().unwrap())
    {
        let verb = path.split_whitespace().try_fold(&root, |command, name| command.find_subcommand(name));
        let verb = verb.unwrap_or_else(|| panic!("`causeway {path}` is gone"));
        let gone = missing(flags, |flag| verb.get_arguments().any(|known| known.get_long() == flag.strip_prefix("--")));
        assert!(gone.is_empty(), "`causeway {path}` lost {gone:?}");
    }
}

#[test]
fn every_released_route_parameter_and_field_exists() {
    let document = node::http::document();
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
    for release in RELEASES {
        assert_eq!(missing(&release.expected()["names"]["api"], |name| names.contains(name)), [""; 0]);
    }
}

#[test]
fn the_released_configuration_with_every_key_is_accepted() {
    for release in RELEASES {
        let mut check = Command::new(binary("causeway").unwrap());
        check.env("XDG_CONFIG_HOME", "/nonexistent");
        let output = check.args(["config", "check"]).arg(release.file("node.toml")).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
}
