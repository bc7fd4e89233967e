//! Refuses a new sweep whose elements would not get the values that its user meant.
//!
//! These checks are not part of the sweep's syntax, because a stored array must keep the meaning that it was accepted with.

use cpi::task::job::Sweep;
use cpi::task::{FieldError, TaskDocument};

/// The first value of the document's sweep that would be misread, or else the first parameter that would have no effect.
pub fn check_sweep(task: &TaskDocument) -> Result<(), FieldError> {
    let Some(sweep) = Sweep::of(&task.job.sweep) else { return Ok(()) };
    let names: Vec<&str> = sweep.names().collect();

    let mut entries = task.job.sweep.iter().filter_map(|entry| entry.split_once('='));
    let problem = entries.find_map(|(name, values)| misread_value(name.trim(), values));
    let problem = problem.or_else(|| names.iter().find_map(|name| unused_parameter(task, name, &names)));

    problem.map_or(Ok(()), |message| Err(FieldError { field: "sweep".to_owned(), message, nearest: None }))
}

fn misread_value(name: &str, list: &str) -> Option<String> {
    let values: Vec<&str> = list.split([',', '，']).map(str::trim).collect();

    if let Some(value) = values[..values.len() - 1].iter().find(|value| is_cut_short(value)) {
        return Some(format!(
            "{name} would get the value {value:?}, because every comma ends a value, also in brackets or quotes: write \
             the values without commas, as in 64x64,128x32"
        ));
    }

    let range = values.iter().find(|value| is_misread_range(value))?;
    Some(format!(
        "{name} would not get the values of {range:?}: a range is two whole numbers without leading zeros, as in 8..11; \
         list other values with commas, as in 008,009"
    ))
}

/// Whether the comma after `value` is inside brackets or quotes, or is escaped.
fn is_cut_short(value: &str) -> bool {
    let count = |letters: &[char]| value.matches(letters).count();

    // An apostrophe within a word opens no quotation.
    let opens_quotation = value.split([' ', '=', ':']).any(|word| word.starts_with('\''));
    let is_quoted = count(&['"']) % 2 == 1 || (opens_quotation && count(&['\'']) % 2 == 1);

    is_quoted || count(&['(', '[', '{']) > count(&[')', ']', '}']) || value.ends_with('\\')
}

/// Whether `value` looks like a range, but would be taken literally or lose its leading zeros.
fn is_misread_range(value: &str) -> bool {
    let Some((first, last)) = value.split_once("..") else { return false };
    let is_digit = |letter: char| letter.is_ascii_digit();
    let is_plain = |end: &str| end.trim().parse::<i64>().is_ok_and(|number| number.to_string() == end.trim());

    let looks_like_range = first.trim().ends_with(is_digit) && last.contains(is_digit) && !last.starts_with('/');
    looks_like_range && !(is_plain(first) && is_plain(last))
}

/// Why the parameter `name` would not reach the program. A command that does not name it may read it as a variable.
fn unused_parameter(task: &TaskDocument, name: &str, swept: &[&str]) -> Option<String> {
    if task.env.values().any(|value| value.contains(&format!("{{{name}}}"))) {
        return None;
    }

    let arguments: Vec<&str> = task.command.iter().chain(task.job.args.iter().flatten()).map(String::as_str).collect();
    let text = arguments.join(" ").replace("\\\n", " ");

    // A script may pass a fixed value to one program, and the swept one to another.
    let mut fixed = None;
    for command in text.split(['\n', ';', '|', '&']).filter(|line| !line.trim_start().starts_with('#')) {
        match last_value_of(command, name).filter(|value| !varies(value, swept)) {
            Some(value) => fixed = Some(value),
            None if command.split(|letter| !is_in_name(letter)).any(|word| word == name) => return None,
            None => {}
        }
    }

    if let Some(value) = fixed {
        return Some(format!(
            "the command sets {name} to {value:?} in every element: write {{{name}}} there, or give the swept parameter \
             another name"
        ));
    }

    let unknown = text.split_whitespace().flat_map(placeholders).find(|placeholder| !swept.contains(placeholder))?;
    Some(format!("the command has {{{unknown}}}, which is not swept, and never uses {name}: write {{{name}}} there"))
}

fn is_in_name(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_'
}

/// The value of the last `--name value`, `--name=value` or `name=value` in one command.
fn last_value_of<'a>(command: &'a str, name: &str) -> Option<&'a str> {
    let is_name = |option: &str| option.trim_start_matches(['-', '+']).replace('-', "_").eq_ignore_ascii_case(name);
    let is_value = |word: &&str| !word.starts_with('-') || word.parse::<f64>().is_ok();
    let words: Vec<&str> = command.split_whitespace().collect();

    words.iter().enumerate().rev().find_map(|(at, word)| match word.split_once('=') {
        Some((option, value)) => is_name(option).then_some(value),
        None => words.get(at + 1).copied().filter(is_value).filter(|_| word.starts_with("--") && is_name(word)),
    })
}

/// Whether a value may differ between elements: it has a swept parameter, or a program computes it.
fn varies(value: &str, swept: &[&str]) -> bool {
    value.is_empty()
        || value.contains(['$', '`', '(', '['])
        || swept.iter().any(|name| value.contains(&format!("{{{name}}}")))
}

/// The names in the `{name}` of a word. A word with other punctuation is probably code, such as `'{print}'`.
fn placeholders(word: &str) -> Vec<&str> {
    let word = word.trim_matches('"');
    if !word.chars().all(|letter| letter.is_alphanumeric() || "_-+=./:{}".contains(letter)) {
        return Vec::new();
    }

    let names = word.split('{').skip(1).filter_map(|rest| Some(rest.split_once('}')?.0));
    names.filter(|name| name.starts_with(char::is_alphabetic)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(sweep: &str, script: &str) -> Option<String> {
        let task = serde_json::json!({ "name": "fit", "command": ["sh", "-c", script], "sweep": [sweep] });
        check_sweep(&serde_json::from_value(task).unwrap()).err().map(|error| error.message)
    }

    #[test]
    fn values_that_would_be_cut_or_changed_are_refused() {
        let cut = ["[64,64],[128,32]", "'a,b','c'", r#""a,b""#, "range(1,4)", "{a:1,b:2}", r"a\,b"];
        let ranges = ["008..011", "1..9..2", "{1..5}", "1..=5", "shard8..shard11"];
        for values in cut.into_iter().chain(ranges) {
            assert!(refusal(&format!("x={values}"), "train {x}").is_some(), "{values}");
        }

        for values in ["1e-3,007,yes", "-2..2,9", "0..10", "[64],[128]", "'a','b'", "it's,ok", "../v1,v1/../v2"] {
            assert_eq!(refusal(&format!("x={values}"), "train {x}"), None, "{values}");
        }
    }

    #[test]
    fn a_parameter_that_the_command_misspells_or_overrides_is_refused() {
        for script in [
            "train --lr {learning_rate}",
            "train --rate={LR}",
            "train --lr 0.5",
            "train +lr=0.5",
            "train --lr {lr} \\\n --lr=0.5",
            "train --lr 0.5 --out run-{lr}",
        ] {
            assert!(refusal("lr=0.1,0.01", script).is_some_and(|why| why.contains("{lr}")), "{script}");
        }

        for script in [
            "train --lr {lr} --name {other}",
            "train --lr \"$lr\"",
            "sh reads-the-variable.sh ${HOME}",
            "train | awk '{print}'",
            "warm-up --lr 0.5 && train --rate {lr}",
            "train --lr 0.5 --lr {lr}",
            "python -c 'import os; lr=float(os.environ[\"lr\"])'",
        ] {
            assert_eq!(refusal("lr=0.1,0.01", script), None, "{script}");
        }
    }
}
