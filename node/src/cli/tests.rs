//! Tests of the whole command line: its definition, help and examples.

use super::*;
use clap::CommandFactory as _;
use node_cli::help;

#[test]
fn the_help_begins_with_run_and_names_exactly_the_commands() {
    let root = Cli::command();
    let help = help::grouped(root.clone()).render_long_help().to_string();
    assert!(help.contains("\n\nRun jobs:\n  run ") && help.contains("--api-key-file"), "{help}");
    for name in root.get_subcommands().map(clap::Command::get_name) {
        assert!(help.split([' ', ',', '\n']).any(|word| word == name), "{name}");
    }
    for name in help::names() {
        assert!(root.find_subcommand(name).is_some(), "{name}");
    }
}

/// The client's help is that of this program, with fewer groups.
#[test]
fn the_help_fits_60_lines_of_80_columns_and_has_one_line_for_each_global_option() {
    let root = Cli::command();
    let help = help::grouped(root.clone()).term_width(80).render_long_help().to_string();
    assert!(help.lines().count() <= 60 && help.lines().all(|line| line.len() <= 80), "{help}");

    let section = help.lines().skip_while(|line| *line != "Global options:").skip(1);
    let options = section.take_while(|line| !line.is_empty());
    let listed: Vec<&str> = options.filter_map(|line| line.split("--").nth(1)?.split(' ').next()).collect();

    let defined = root.get_arguments().filter_map(clap::Arg::get_long).chain(["help", "version"]);
    assert_eq!(listed, defined.collect::<Vec<_>>(), "{help}");
}

#[test]
fn the_command_line_is_well_formed_and_completes_in_every_shell() {
    Cli::command().debug_assert();
    for shell in [
        clap_complete::Shell::Bash,
        clap_complete::Shell::Zsh,
        clap_complete::Shell::Fish,
        clap_complete::Shell::PowerShell,
    ] {
        let mut text = Vec::new();
        clap_complete::generate(shell, &mut Cli::command(), "causeway", &mut text);
        let text = String::from_utf8(text).expect("text");
        assert!(text.contains("explain") && text.contains("causeway"), "{shell}");
    }
}

#[test]
fn every_verb_has_help() {
    fn walk(command: &clap::Command, path: &str) {
        let here = format!("{path} {}", command.get_name());
        assert!(command.get_about().is_some(), "{here} has no help");
        for argument in command.get_arguments() {
            assert!(argument.get_help().is_some(), "{here}: {} has no help", argument.get_id());
        }
        command.get_subcommands().filter(|below| below.get_name() != "help").for_each(|below| walk(below, &here));
    }
    walk(&Cli::command(), "");
}

/// An argument with a global option's id would also set that option: `member invite --for dalian` would select dalian's
/// node.
#[test]
fn no_verb_has_an_argument_with_the_id_of_a_global_option() {
    fn walk(command: &clap::Command, global: &[clap::Id]) {
        for below in command.get_subcommands() {
            for argument in below.get_arguments() {
                assert!(!global.contains(argument.get_id()), "{}: {}", below.get_name(), argument.get_id());
            }
            walk(below, global);
        }
    }
    let root = Cli::command();
    let global: Vec<_> =
        root.get_arguments().filter(|one| one.is_global_set()).map(|one| one.get_id().clone()).collect();
    assert!(global.iter().any(|id| id.as_str() == "region"));
    walk(&root, &global);
}

/// Extracts the `causeway` commands from an example line, including those in pipelines, and splits them into words.
fn commands_of(line: &str) -> Vec<Vec<String>> {
    // Strip the description that may follow the command.
    let line = line.trim().split("   ").next().unwrap_or_default();
    let parts = line.split(" | ").flat_map(|part| part.split(" && ")).flat_map(|part| part.split("<("));
    let commands = parts.map(|part| {
        part.split(" > ").flat_map(|part| part.split(" < ")).next().unwrap_or_default().trim_end_matches(')').trim()
    });
    let words = |command: &str| {
        let quoted = command.split('\'').enumerate();
        quoted
            .flat_map(|(at, piece)| match at % 2 {
                0 => piece.split_whitespace().map(str::to_owned).collect(),
                _ => vec![piece.to_owned()],
            })
            .collect()
    };
    commands.filter(|command| command.starts_with("causeway ")).map(words).collect()
}

#[test]
fn every_example_in_the_help_parses() {
    fn walk(command: &clap::Command, seen: &mut usize) {
        let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        for words in help.lines().flat_map(commands_of) {
            Cli::try_parse_from(&words).unwrap_or_else(|error| panic!("{words:?}: {error}"));
            if let Some(at) = words.iter().position(|word| word == "--filter") {
                cpi::filter::Filter::parse(&words[at + 1]).unwrap_or_else(|error| panic!("{words:?}: {error}"));
            }
            *seen += 1;
        }
        command.get_subcommands().for_each(|below| walk(below, seen));
    }
    let mut seen = 0;
    walk(&Cli::command(), &mut seen);
    assert!(seen > 30, "{seen} examples were found");
}
