//! `adapter convert`: applies conversion rules to one request and shows each step, without a node.

use crate::Context;
use crate::exit::{CliError, Exit};
use crate::output::{Format, print};
use adapter_rules::{Direction, Explanation, RuleLibrary, Rules};
use clap::Args;
use serde_json::{Value, json};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

/// Size limit of the input.
const REQUEST_BYTES_MAX: u64 = 4 << 20;
/// Folders that are searched for rule files, in order.
const FOLDERS: [&str; 3] = ["/etc/causeway/rules", "/usr/share/causeway/rules", "configs/rules"];

/// Arguments of `adapter convert`.
#[derive(Debug, Clone, Args)]
pub struct ConvertArgs {
    /// The request as JSON, in the standard model or, with --north, in the platform's. `-` for standard input. Default:
    /// the example in the rules.
    file: Option<String>,
    /// The kind of backend.
    #[arg(long)]
    backend: String,
    /// The platform's version. The rules with the longest matching version prefix are used.
    #[arg(long, default_value = "")]
    platform: String,
    /// The pool, if the rules differ by pool.
    #[arg(long, default_value = "")]
    pool: String,
    /// The section of the rules, such as submit, state or server. Default: the section for submitting work or, with
    /// --north, for the platform's response.
    #[arg(long)]
    section: Option<String>,
    /// Convert from the platform's model to the standard model.
    #[arg(long)]
    north: bool,
    /// Show each step of converting the request and the response.
    #[arg(long)]
    explain: bool,
    /// The platform's response as JSON, to convert back. Default: an example.
    #[arg(long, value_name = "FILE", requires = "explain", conflicts_with = "north")]
    answer: Option<String>,
    /// The section of the rules for the response. Default: the section for the platform's response.
    #[arg(long, value_name = "SECTION")]
    answer_section: Option<String>,
    /// The folder of the rule files. Default: the first of /etc/causeway/rules, /usr/share/causeway/rules, configs/rules.
    #[arg(long, value_name = "DIR")]
    rules: Option<PathBuf>,
}

/// Converts and prints.
pub fn run(args: &ConvertArgs, context: &Context) -> Result<(), CliError> {
    let folder = match &args.rules {
        Some(folder) => folder.clone(),
        None => FOLDERS.iter().map(Path::new).find(|folder| folder.is_dir()).map(Path::to_owned).ok_or_else(|| {
            CliError::Usage {
                message: "no folder of rule files was found".to_owned(),
                hint: Some("pass one with --rules DIR; a clone of Causeway has them in configs/rules".to_owned()),
            }
        })?,
    };
    let (book, problems) = RuleLibrary::open(&folder);
    for problem in problems {
        context.output.say(format!("not used: {}: {}", problem.path.display(), problem.why));
    }
    let rules = book.choose(&args.backend, &args.platform, &args.pool).ok_or_else(|| {
        let known = book.names().join(", ");
        CliError::NotFound(format!(
            "no rules for backend {:?} in {}; there are {known}",
            args.backend,
            folder.display()
        ))
    })?;
    let direction = if args.north { Direction::North } else { Direction::South };
    let section = section_of(&rules, direction, args.section.as_deref());
    let there = explain(&rules, direction, section, args.file.as_deref())?;
    if !args.explain {
        return print(&context.output.document(&there.result)?);
    }
    let answers = section_of(&rules, Direction::North, args.answer_section.as_deref());
    let has_back = !args.north && (args.answer.is_some() || rules.has(Direction::North, answers));
    let back = if has_back { Some(explain(&rules, Direction::North, answers, args.answer.as_deref())?) } else { None };
    match context.output.format {
        Format::Json | Format::Yaml => {
            let mut shown = json!(there);
            shown["answer"] = json!(back);
            print(&context.output.document(&shown)?)
        }
        _ => {
            let back = back.map(|back| format!("\nand the platform's answer\n{}", in_words(&back)));
            print(&format!("{}{}", in_words(&there), back.unwrap_or_default()))
        }
    }
}

/// Returns the named section, or else the first usual section for this direction that the rules have.
fn section_of<'a>(rules: &Rules, direction: Direction, named: Option<&'a str>) -> &'a str {
    let usual: &'static [&'static str] = match direction {
        Direction::South => &["submit", "server", "size"],
        Direction::North => &["state", "run", "server", "fault"],
    };
    let there = || usual.iter().copied().find(|section| rules.has(direction, section));
    named.or_else(there).unwrap_or(usual[0])
}

/// Converts the content of `file`, or the section's example.
fn explain(rules: &Rules, direction: Direction, section: &str, file: Option<&str>) -> Result<Explanation, CliError> {
    let source: Value = match (file, rules.example(direction, section)) {
        (Some(file), _) => {
            let text = crate::read_text(file, REQUEST_BYTES_MAX)?;
            serde_json::from_str(&text).map_err(|error| CliError::usage(format!("{file}: not JSON: {error}")))?
        }
        (None, Some(example)) => example.clone(),
        // `Rules::explain` reports the missing section.
        (None, None) => Value::Null,
    };
    rules.explain(direction, section, &source).map_err(|error| CliError::failed(Exit::Failed, &error))
}

fn in_words(explained: &Explanation) -> String {
    let mut out = format!("rules {}\n", explained.rules);
    for step in &explained.steps {
        let from: Vec<String> = step.from.iter().map(|(name, value)| format!("{name} = {value}")).collect();
        let _ = writeln!(out, "{}", step.to);
        if !from.is_empty() {
            let _ = writeln!(out, "  from   {}", from.join(", "));
        }
        if let Some(expression) = &step.expression {
            let _ = writeln!(out, "  by     {}", expression.trim());
        }
        match &step.value {
            Some(value) => drop(writeln!(out, "  gives  {value}")),
            None => drop(writeln!(out, "  is left out")),
        }
    }
    for (path, why) in &explained.ignored {
        let _ = writeln!(out, "{path}\n  is not converted: {why}");
    }
    let _ = writeln!(out, "result\n{}", serde_json::to_string_pretty(&explained.result).expect("JSON is printable"));
    out
}
