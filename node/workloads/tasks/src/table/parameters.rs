//! Finds the parameters of a task in its command and its variables.

use crate::checkpoints::ResumeSource;
use consensus_core::admission::TaskKind;
use cpi::task::job::{JobFeatures, PathVariables};
use cpi::task::{TaskDocument, script_of};
use std::collections::BTreeMap;

const PARAMETERS_MAX: usize = 100;
const TEXT_CHARS_MAX: usize = 200;
/// A table is shown to colleagues and in screenshots, so a name with one of these words is left out.
const CREDENTIALS: [&str; 6] = ["token", "secret", "password", "passwd", "key", "apikey"];
/// In a script that `task import` wrote, this comment follows the job's own commands.
const IMPORT_WRAPPER: &str = "# The rest stands in for ";

type Parameters = BTreeMap<String, String>;

pub(super) fn of_document(document: &TaskDocument, kind: Option<&TaskKind>) -> Parameters {
    // The command of a build or a workspace is Causeway's own script.
    if document.features().contains(JobFeatures::BUILDS) || matches!(kind, Some(TaskKind::Workspace { .. })) {
        return Parameters::new();
    }

    let document = ResumeSource::removed_from(document);
    let words = expanded_words(&document);
    let mut words: Vec<&str> = words.iter().map(String::as_str).collect();
    words.extend(document.job.args.iter().flatten().map(String::as_str));

    let variables = document.env.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let variables = variables.filter(|(name, _)| !is_set_by_causeway(name, kind));

    // A sweep itself has all values of a parameter, and placeholders for them in its command.
    let swept: Vec<(&str, &str)> = document.job.sweep.iter().filter_map(|entry| entry.split_once('=')).collect();
    let is_placeholder = |value: &str| swept.iter().any(|(name, _)| value.contains(&format!("{{{}}}", name.trim())));
    let is_script = script_in(&document.command).is_some();
    let is_known = |value: &str| !(is_placeholder(value) || (is_script && is_computed(value)));

    let mut options = options(&words);
    options.retain(|(_, value)| is_known(value));

    // The command wins over a variable, which a resumed element has inherited from its sweep.
    let is_option = |name: &str| options.iter().any(|(option, _)| *option == name);
    let is_respelled = |name: &str, value: &str| {
        options.iter().any(|(option, other)| option.replace('-', "_") == name && *other != value)
    };
    let is_shown =
        |(name, value): &(&str, &str)| !is_placeholder(value) && !is_option(name) && !is_respelled(name, value);
    collect(options.iter().copied().chain(variables.filter(is_shown)).chain(swept.iter().copied()))
}

/// The words of the command. In a script, the task's own variables have their values.
fn expanded_words(document: &TaskDocument) -> Vec<String> {
    let variables = PathVariables::of(document);
    let is_script = script_in(&document.command).is_some();

    // A value that is left out under its own name must not appear under an option's.
    let is_private = |word: &str| document.env.keys().any(|name| is_credential(name) && word.contains(name.as_str()));
    let expand = |word: &str| if is_script && !is_private(word) { variables.expand(word) } else { word.to_owned() };
    words_of(&document.command).into_iter().map(expand).collect()
}

/// Whether only the shell knows the value of a word of a script.
fn is_computed(value: &str) -> bool {
    value.contains(['$', '`', '(', ')'])
}

fn is_credential(name: &str) -> bool {
    name.to_lowercase().split(['-', '_', '.', '/']).any(|word| CREDENTIALS.contains(&word))
}

fn is_set_by_causeway(variable: &str, kind: Option<&TaskKind>) -> bool {
    let is_replica = matches!(kind, Some(TaskKind::Replica { .. }));
    variable.starts_with("CAUSEWAY_") || (is_replica && (variable == "PORT" || variable.starts_with("SERVICE_")))
}

/// The script that a command passes to a shell.
pub(crate) fn script_in(command: &[String]) -> Option<&str> {
    script_of(command).or(match command {
        [shell, option, script, ..] if shell.ends_with("sh") && option.ends_with('c') => Some(script.as_str()),
        _ => None,
    })
}

/// The words of a command, or those of its script.
fn words_of(command: &[String]) -> Vec<&str> {
    match script_in(command) {
        Some(script) => {
            let own = script.lines().take_while(|line| !line.starts_with(IMPORT_WRAPPER));
            let lines = own.filter(|line| !line.trim_start().starts_with('#'));
            lines.flat_map(str::split_whitespace).map(|word| word.trim_matches(['"', '\'', ';'])).collect()
        }
        None => command.iter().map(String::as_str).collect(),
    }
}

/// `--name value`, `--name=value`, `name=value`, and `--name` alone, whose value is `true`.
fn options<'a>(words: &[&'a str]) -> Vec<(&'a str, &'a str)> {
    let is_value = |word: &&str| {
        let is_operator = matches!(*word, "&&" | "||" | "|" | ">" | "\\");
        !is_operator && (!word.starts_with('-') || word.parse::<f64>().is_ok())
    };

    let mut found = Vec::new();
    let mut words = words.iter().copied().peekable();
    while let Some(word) = words.next() {
        let name = word.trim_start_matches(['-', '+']);
        if let Some(pair) = name.split_once('=') {
            found.push(pair);
        } else if word.starts_with("--") && !name.is_empty() {
            found.push((name, words.next_if(is_value).unwrap_or("true")));
        }
    }
    found
}

fn collect<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> Parameters {
    let is_shown = |name: &str| {
        let is_name = name.starts_with(char::is_alphabetic)
            && name.len() <= TEXT_CHARS_MAX
            && name.chars().all(|letter| letter.is_alphanumeric() || "-_./".contains(letter));
        is_name && !is_credential(name)
    };

    let shown = pairs.filter(|(name, _)| is_shown(name)).take(PARAMETERS_MAX);
    shown.map(|(name, value)| (name.to_owned(), value.chars().take(TEXT_CHARS_MAX).collect())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_command(command: &[&str]) -> String {
        let command: Vec<String> = command.iter().map(|word| (*word).to_owned()).collect();
        let found = collect(options(&words_of(&command)).into_iter());
        found.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_table_has_real_values_and_no_unexpanded_text() {
        let script = "lrs=(0.1 0.01); train --seed $CAUSEWAY_ARRAY_INDEX --lr ${lrs[0]} --auth $HF_TOKEN --n {n}";
        let env = serde_json::json!({ "CAUSEWAY_ARRAY_INDEX": "7", "HF_TOKEN": "private" });
        let task = serde_json::json!({ "name": "t", "command": ["sh", "-c", script], "env": env, "sweep": ["n=1,2"] });

        let found = of_document(&serde_json::from_value(task).unwrap(), None);
        let found: Vec<String> = found.iter().map(|(name, value)| format!("{name}={value}")).collect();
        assert_eq!(found, ["n=1,2", "seed=7"]);
    }

    #[test]
    fn the_command_wins_over_a_variable() {
        let command = ["train", "--lr", "0.001", "--batch-size", "8"];
        let env = serde_json::json!({ "lr": "0.01", "batch_size": "64", "seed": "1" });
        let task = serde_json::json!({ "name": "t", "command": command, "env": env });

        let found = of_document(&serde_json::from_value(task).unwrap(), None);
        let found: Vec<String> = found.iter().map(|(name, value)| format!("{name}={value}")).collect();
        assert_eq!(found, ["batch-size=8", "lr=0.001", "seed=1"]);
    }

    #[test]
    fn the_wrapper_of_an_imported_job_has_no_parameters() {
        let script = "_slurm=$(mktemp -d)\ntrain --lr 1\n\n# The rest stands in for Slurm.\nexport SLURM_NNODES=1";
        assert_eq!(of_command(&["sh", "-c", script]), "lr=1");
    }

    #[test]
    fn options_are_found_in_commands_and_scripts_without_credentials() {
        let direct =
            ["python", "-u", "t.py", "--lr", "-1e-3", "--bf16", "--max_tokens=9", "+opt.name=adam", "--hf-token", "x"];
        assert_eq!(of_command(&direct), "bf16=true lr=-1e-3 max_tokens=9 opt.name=adam");
        assert_eq!(
            of_command(&["sh", "-c", "SEED=7 python t.py --lr '0.1' --fast && [ 1 = 1 ]"]),
            "SEED=7 fast=true lr=0.1"
        );
    }
}
