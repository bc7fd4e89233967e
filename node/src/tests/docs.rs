//! The documentation matches the code: generated reference pages are current, and every reason code has its page.
//!
//! Run with `CAUSEWAY_GOLDEN_WRITE=1` to regenerate the pages.

use crate::http::Code;
use clap::CommandFactory as _;
use cpi::reason::ReasonCode;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").canonicalize().expect("the workspace is there")
}

#[test]
fn every_reason_has_its_page_and_every_page_its_reason() {
    let folder = root().join("docs/reasons");
    // Only the API shows `stalled`, as a warning.
    let codes: BTreeSet<String> =
        ReasonCode::ALL.iter().map(|code| code.code()).chain(["stalled"]).map(str::to_owned).collect();
    let found: BTreeSet<String> = std::fs::read_dir(&folder)
        .expect("docs/reasons")
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.strip_suffix(".md").map(str::to_owned))
        .filter(|name| name != "README")
        .collect();
    assert_eq!(codes, found);
    let index = std::fs::read_to_string(folder.join("README.md")).expect("the index");
    for code in ReasonCode::ALL {
        let page = std::fs::read_to_string(folder.join(format!("{code}.md"))).expect("the page");
        assert!(page.starts_with(&format!("# {code}\n")), "{code}: heading");
        assert!(page.contains(code.sentence()), "{code}: the sentence is {:?}", code.sentence());
        assert!(page.contains(code.next_step()), "{code}: the next step is {:?}", code.next_step());
        assert!(index.contains(&format!("| {} | [{code}]({code}.md) |", code.precedence())), "{code}: index");
    }
}

/// `docs/reference/problems.md`, generated from the API's table of error codes.
fn problems() -> String {
    let mut page = "# API errors\n\n\
        Every error of the [HTTP API](api.md) is an RFC 9457 problem with one of these codes in `code` and at the end of `type`. The codes\n\
        are stable. If the problem also has a [`reason`](reasons/README.md), its `hint` is that reason's next step. This page is generated\n\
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
        These are the routes that each [permission](access.md#roles) allows. The page is generated from the OpenAPI document at\n\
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
    fn verbs(command: &clap::Command, prefix: &str) -> Vec<String> {
        let of = |verb: &clap::Command| {
            let name = format!("{prefix}{}", verb.get_name());
            if verb.has_subcommands() { verbs(verb, &format!("{name} ")) } else { vec![format!("`{name}`")] }
        };
        command.get_subcommands().flat_map(of).collect()
    }
    fn row(command: &clap::Command) -> String {
        let about = || table_cell(&command.get_about().expect("help").to_string());
        let what = if command.has_subcommands() { verbs(command, "").join(", ") } else { about() };
        format!("| `{}` | {what} |\n", command.get_name())
    }
    let root = crate::cli::Cli::command();
    format!(
        "# Command line\n\nGenerated from the code. `causeway COMMAND [VERB] --help` and the man pages give each one's purpose, \
         options and examples;\n`causeway --help` gives the exit codes and the options of every command.\n\n\
         | command | its purpose, or its verbs |\n|---|---|\n{}",
        root.get_subcommands().map(row).collect::<String>(),
    )
}

fn table_cell(text: &str) -> String {
    text.replace('\n', " ").replace('|', "\\|")
}

#[test]
fn generated_pages_are_current() {
    for (name, generated) in [("problems.md", problems()), ("routes.md", routes()), ("cli.md", commands())] {
        let path = root().join("docs").join(name);
        if std::env::var_os("CAUSEWAY_GOLDEN_WRITE").is_some() {
            std::fs::write(&path, &generated).expect("writes the page");
        }
        let page = std::fs::read_to_string(&path).expect("the page");
        assert_eq!(page, generated, "to regenerate docs/{name}, run the test with CAUSEWAY_GOLDEN_WRITE=1");
    }
}
