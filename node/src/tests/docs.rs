//! The documentation matches the code: generated reference pages are current, and every reason code has its section.
//!
//! Run with `CAUSEWAY_GOLDEN_WRITE=1` to regenerate the pages.

use clap::builder::PossibleValue;
use clap::{ArgAction, CommandFactory as _};
use cpi::reason::ReasonCode;
use node_api::problem::Code;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").canonicalize().expect("the workspace is there")
}

#[test]
fn every_reason_has_its_section_and_every_section_its_reason() {
    let page = std::fs::read_to_string(root().join("docs/reference/reasons.md")).expect("the page");
    let sections: BTreeMap<&str, &str> =
        page.split("\n### ").skip(1).filter_map(|section| section.split_once('\n')).collect();

    // Only the API shows `stalled`, as a warning.
    let codes: BTreeSet<&str> = ReasonCode::ALL.iter().map(|code| code.code()).chain(["stalled"]).collect();
    assert_eq!(codes, sections.keys().copied().collect::<BTreeSet<&str>>());

    for code in ReasonCode::ALL {
        let section = sections[code.code()].replace('\n', " ");
        assert!(section.contains(code.sentence()), "{code}: the sentence is {:?}", code.sentence());
        assert!(section.contains(code.next_step()), "{code}: the next step is {:?}", code.next_step());
        assert!(page.contains(&format!("| {} | [{code}](#{code}) |", code.precedence())), "{code}: index");
    }
}

/// `docs/reference/problems.md`, generated from the API's table of error codes.
fn problems() -> String {
    let mut page = "# API errors\n\n\
        Every error of the [HTTP API](api.md) is an RFC 9457 problem with one of these codes in `code` and at the end of `type`. The codes\n\
        are stable. If the problem also has a [`reason`](reasons.md), its `hint` is that reason's next step. This page is generated\n\
        from the code.\n\n\
        | code | status | meaning | what to do | retryable |\n|---|---|---|---|---|\n"
        .to_owned();
    for code in Code::ALL {
        let again = if code.is_retryable() { "yes" } else { "no" };
        page += &format!("| `{}` | {} | {} | {} | {again} |\n", code.text(), code.status(), code.title(), code.hint());
    }
    page
}

/// `docs/reference/routes.md`, generated from the OpenAPI document.
fn routes() -> String {
    let mut by_need: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (path, methods) in crate::http::document()["paths"].as_object().expect("paths") {
        for (method, operation) in methods.as_object().expect("methods") {
            let need = match (operation["x-permission"].as_str(), operation["x-permission-scope"].as_str()) {
                (Some(permission), _) => format!("`{permission}`"),
                (None, scope) => scope.expect("a declared permission").replace('_', " "),
            };
            by_need.entry(need).or_default().push(format!("`{} {path}`", method.to_uppercase()));
        }
    }
    let mut page = "# API routes\n\n\
        These are the routes that each [permission](../operate/users.md#roles) allows. The page is generated from the OpenAPI document at\n\
        `/v1/openapi.json`, which has each route's purpose, parameters and schemas. [HTTP API](api.md) has the conventions.\n\n\
        | permission | routes |\n|---|---|\n"
        .to_owned();
    for (need, routes) in by_need {
        page += &format!("| {need} | {} |\n", routes.join(", "));
    }
    page
}

/// `docs/reference/cli.md`, generated from the definitions that parse the command line.
fn commands() -> String {
    let mut root = crate::cli::Cli::command();
    root.build();

    let mut page = "# Command line\n\n\
        This page lists every `causeway` command with its options. It is generated from the code, as are `causeway COMMAND --help`\n\
        and the man pages.\n\n\
        | command | purpose |\n|---|---|\n"
        .to_owned();
    for command in listed_commands(&root) {
        let name = command.get_name();
        page += &format!("| [`{name}`](#causeway-{name}) | {} |\n", table_cell(&purpose(command)));
    }

    page += "\n## Options of every command\n";
    page += &options_table(root.get_arguments().filter(|option| option.is_global_set()));
    if let Some(notes) = root.get_after_long_help().or(root.get_after_help()) {
        page += &format!("\n```text\n{}\n```\n", notes.to_string().trim_end());
    }

    for command in listed_commands(&root) {
        page += &command_section(command, "causeway", &root);
    }
    page
}

fn listed_commands(parent: &clap::Command) -> impl Iterator<Item = &clap::Command> {
    parent.get_subcommands().filter(|command| !command.is_hide_set() && command.get_name() != "help")
}

fn purpose(command: &clap::Command) -> String {
    command.get_about().expect("help").to_string()
}

/// The section of a command, followed by those of its verbs. `parent` is the words before its name.
fn command_section(command: &clap::Command, parent: &str, root: &clap::Command) -> String {
    let name = format!("{parent} {}", command.get_name());
    let level = if parent == "causeway" { "##" } else { "###" };
    let description = command.get_long_about().map_or_else(|| purpose(command), ToString::to_string);
    let mut section = format!("\n{level} {name}\n\n{}.\n", description.trim_end().trim_end_matches('.'));

    let aliases: Vec<String> = command.get_visible_aliases().map(|alias| format!("`{parent} {alias}`")).collect();
    if !aliases.is_empty() {
        section += &format!("\nAlso: {}.\n", aliases.join(", "));
    }

    let mut usage = command.clone().render_usage().to_string();
    if let Some(examples) = command.get_after_long_help().or(command.get_after_help()) {
        usage += &format!("\n\n{examples}");
    }
    section += &format!("\n```text\n{}\n```\n", usage.trim_end());

    let is_inherited = |option: &clap::Arg| {
        option.is_global_set() && root.get_arguments().any(|global| global.get_id() == option.get_id())
    };
    section += &options_table(command.get_arguments().filter(|option| !is_inherited(option)));

    for verb in listed_commands(command) {
        section += &command_section(verb, &name, root);
    }
    section
}

/// Empty if there is no option to list.
fn options_table<'a>(options: impl Iterator<Item = &'a clap::Arg>) -> String {
    let is_built_in = |option: &clap::Arg| matches!(option.get_action(), ArgAction::Help | ArgAction::Version);
    let rows: String = options.filter(|option| !option.is_hide_set() && !is_built_in(option)).map(option_row).collect();
    if rows.is_empty() { rows } else { format!("\n| option | meaning |\n|---|---|\n{rows}") }
}

fn option_row(option: &clap::Arg) -> String {
    let name = match (option.get_short(), option.get_long()) {
        (Some(short), Some(_)) => format!("-{short}, {option}"),
        _ => option.to_string(),
    };

    let help = option.get_long_help().or(option.get_help()).map(ToString::to_string);
    let mut sentences: Vec<String> = help.iter().map(|help| format!("{}.", help.trim_end_matches('.'))).collect();
    if option.get_action().takes_values() {
        let values = option.get_possible_values();
        let values: Vec<&str> =
            values.iter().filter(|value| !value.is_hide_set()).map(PossibleValue::get_name).collect();
        if !values.is_empty() {
            sentences.push(format!("One of `{}`.", values.join("`, `")));
        }

        let defaults: Vec<_> = option.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
        let default = defaults.join(",");
        if !default.is_empty() && !option.is_hide_default_value_set() {
            sentences.push(format!("Default: `{default}`."));
        }
    }
    if let Some(variable) = option.get_env() {
        sentences.push(format!("Environment: `{}`.", variable.to_string_lossy()));
    }

    format!("| `{}` | {} |\n", table_cell(&name), table_cell(&sentences.join(" ")))
}

fn table_cell(text: &str) -> String {
    text.replace('\n', " ").replace('|', "\\|")
}

#[test]
fn generated_pages_are_current() {
    for (name, generated) in [("problems.md", problems()), ("routes.md", routes()), ("cli.md", commands())] {
        let path = root().join("docs/reference").join(name);
        if std::env::var_os("CAUSEWAY_GOLDEN_WRITE").is_some() {
            std::fs::write(&path, &generated).expect("writes the page");
        }
        let page = std::fs::read_to_string(&path).expect("the page");
        assert!(page == generated, "to regenerate docs/reference/{name}, run the test with CAUSEWAY_GOLDEN_WRITE=1");
    }
}
