//! Reads the `#SBATCH` lines of a script, and the values in them, by the rules of sbatch(1).

use super::draft::Draft;
use cpi::units::{ByteSize, DurationText};

#[rustfmt::skip]
const LONG_NAMES: &[(&str, &str)] = &[
    ("A", "account"), ("a", "array"), ("b", "begin"), ("C", "constraint"), ("c", "cpus-per-task"), ("D", "chdir"),
    ("d", "dependency"), ("e", "error"), ("G", "gpus"), ("i", "input"), ("J", "job-name"), ("M", "clusters"), ("N", "nodes"),
    ("n", "ntasks"), ("o", "output"), ("p", "partition"), ("q", "qos"), ("t", "time"), ("w", "nodelist"), ("x", "exclude"),
    ("job", "job-name"), ("tasks", "ntasks"), ("tasks-per-node", "ntasks-per-node"), ("workdir", "chdir"), ("out", "output"),
];

/// One option.
#[derive(Debug)]
pub(super) struct Directive {
    pub line: u64,
    /// Its long name.
    pub name: String,
    pub value: String,
    /// The option as written.
    pub text: String,
}

/// A script without its `#SBATCH` lines.
pub(super) struct Parts<'a> {
    pub directives: Vec<Directive>,
    /// The `#!` line, without those two characters.
    pub interpreter: Option<&'a str>,
    /// The other lines, with their numbers.
    pub body: Vec<(u64, &'a str)>,
}

pub(super) fn split<'a>(text: &'a str, draft: &mut Draft) -> Result<Parts<'a>, String> {
    let mut parts = Parts { directives: Vec::new(), interpreter: None, body: Vec::new() };
    let (mut is_header, mut is_first_component) = (true, true);
    for (number, line) in (1..).zip(text.lines()) {
        let trimmed = line.trim();
        let is_first = parts.interpreter.is_none() && parts.directives.is_empty() && parts.body.is_empty();
        match (trimmed.strip_prefix("#!"), line.strip_prefix("#SBATCH")) {
            (Some(interpreter), _) if is_first => parts.interpreter = Some(interpreter.trim()),
            (_, Some(options)) if is_header => {
                is_first_component &= !matches!(options.trim(), "hetjob" | "packjob");
                if is_first_component {
                    parts.directives.extend(parse(options, number).map_err(|why| format!("line {number}: {why}"))?);
                } else {
                    draft.note(
                        number,
                        trimmed,
                        "dropped: only the first component of a heterogeneous job is converted",
                    );
                }
            }
            _ if trimmed.is_empty() && parts.body.is_empty() => {}
            _ => {
                if trimmed.starts_with("#SBATCH") {
                    draft.note(number, trimmed, "ignored, as by Slurm, because it is indented or follows a command");
                } else if trimmed.get(..3).is_some_and(|start| start.eq_ignore_ascii_case("#SB")) {
                    draft.note(number, trimmed, "ignored, as by Slurm, because #SBATCH is misspelt");
                } else if ["#PBS ", "#BSUB ", "#$ -"].iter().any(|other| trimmed.starts_with(other)) {
                    draft.note(number, trimmed, "dropped: only #SBATCH directives are converted");
                }
                is_header &= trimmed.is_empty() || trimmed.starts_with('#');
                parts.body.push((number, line));
            }
        }
    }
    Ok(parts)
}

fn parse(options: &str, line: u64) -> Result<Vec<Directive>, String> {
    let options = options.replace(char::is_whitespace, " ");
    let mut words = shlex::split(&options).ok_or("a quote is not closed")?.into_iter().peekable();
    let mut directives = Vec::new();
    while let Some(mut text) = words.next() {
        let (name, value) = match (text.strip_prefix("--"), text.strip_prefix('-').and_then(|s| s.split_at_checked(1)))
        {
            (Some(long), _) => long.split_once('=').map_or((long, None), |(name, value)| (name, Some(value))),
            (None, Some((short, value))) => (short, Some(value).filter(|value| !value.is_empty())),
            (None, None) => return Err(format!("{text:?} is not an option: options begin with - or --")),
        };
        let name = LONG_NAMES.iter().find(|(other, _)| *other == name).map_or(name, |(_, long)| *long).to_owned();
        let value = match value.map(str::to_owned) {
            Some(value) => value,
            None => {
                let value = words.next_if(|word| !word.starts_with('-')).unwrap_or_default();
                text = format!("{text} {value}").trim_end().to_owned();
                value
            }
        };
        directives.push(Directive { line, name, value, text });
    }
    Ok(directives)
}

impl Directive {
    pub fn invalid(&self, why: &str) -> String {
        format!("line {}: {}: {why}", self.line, self.text)
    }

    pub fn count(&self) -> Result<u64, String> {
        self.count_in(&self.value)
    }

    pub fn count_in(&self, text: &str) -> Result<u64, String> {
        let count = text.parse::<u64>().ok().filter(|count| (1..=1_000_000).contains(count));
        count.ok_or_else(|| self.invalid("expected a whole number from 1 to 1000000"))
    }

    /// Slurm's units are binary, also with a `B`, and the default one is `M`.
    pub fn size(&self) -> Result<ByteSize, String> {
        let text = self.value.to_uppercase();
        let text = text.trim_end_matches(['B', 'I']);
        let unit = if text.ends_with(|c: char| c.is_ascii_digit()) { "M" } else { "" };
        format!("{text}{unit}").parse().map_err(|_| self.invalid("expected megabytes, or a number with K, M, G or T"))
    }

    /// Without days, the first of one or two numbers is minutes. Zero means no limit.
    pub fn time(&self) -> Result<DurationText, String> {
        let text = match (self.value.to_lowercase().as_str(), self.value.matches(':').count()) {
            ("infinite" | "unlimited" | "-1", _) => "0".to_owned(),
            (text, 0) if !text.contains('-') => format!("0:{text}:0"),
            (text, 1) if !text.contains('-') => format!("0:{text}"),
            (text, _) => text.to_owned(),
        };
        text.parse().map_err(|_| self.invalid("expected minutes, MM:SS, HH:MM:SS or DAYS-HH[:MM[:SS]]"))
    }
}
