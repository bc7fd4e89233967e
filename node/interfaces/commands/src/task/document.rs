//! Reads task documents from files and validates them against the federation's dictionary.

use super::files::export_advice;
use super::work::WorkArgs;
use crate::exit::CliError;
use crate::output::{self, print};
use crate::{Context, read_text};
use adapter_contract::chips::model_code;
use adapter_contract::dictionary;
use cpi::dictionary::Dictionary;
use cpi::task::{
    DOCUMENT_BYTES_MAX, FieldError, Format, ParsedTask, Places, TaskDocument, TaskDocumentError, resolve_chips,
    script_of, validate_task,
};
use node_api::members::MemberView;
use node_api::services::parse_service;
use node_api::tasks::DocumentError;
use node_api::tasks::regions::{check_regions, known_regions, named_regions};
use node_api::tasks::sweep::check_sweep;
use serde_json::json;

/// Reads a document.
pub(crate) fn parse_task(file: &str) -> Result<TaskDocument, CliError> {
    parse(file).map(|parsed| parsed.document)
}

pub(crate) fn parse(file: &str) -> Result<ParsedTask, CliError> {
    let text = read_text(file, DOCUMENT_BYTES_MAX as u64)?;
    parse_text(&text, file).map_err(|error| CliError::usage(format!("{file}: {error}")))
}

fn parse_text(text: &str, file: &str) -> Result<ParsedTask, TaskDocumentError> {
    let mut parsed = ParsedTask::parse(text.as_bytes(), Format::of_file(file))?;
    if let Some(line) = script_of(&parsed.document.command).and_then(|script| joined_script_line(text, script)) {
        let advice = "YAML joins these lines into one command; write `run: |` to keep them apart";
        parsed.warnings.push(format!("line {line}: `run`: {advice}"));
    }
    Ok(parsed)
}

/// The line of `run:`, if the script continues on the next lines without `|`, `>` or quotes.
fn joined_script_line(text: &str, script: &str) -> Option<usize> {
    let (index, rest) = text.lines().enumerate().find_map(|(index, line)| Some((index, line.strip_prefix("run:")?)))?;
    let mut lines = std::iter::once(rest).chain(text.lines().skip(index + 1)).map(str::trim);
    let first = lines.find(|line| !line.is_empty() && !line.starts_with('#'))?;
    script.strip_prefix(first)?.starts_with(' ').then_some(index + 1)
}

/// Reads a document, applies the flags of the command line and validates it.
pub(super) async fn read_task(file: &str, work: &WorkArgs, context: &Context) -> Result<TaskDocument, CliError> {
    let mut parsed = parse(file)?;
    work.amend(&mut parsed, file)?;
    check_task(file, parsed, context).await
}

/// Validates a parsed document. `source` names the document in messages.
pub(crate) async fn check_task(
    source: &str,
    mut parsed: ParsedTask,
    context: &Context,
) -> Result<TaskDocument, CliError> {
    let (errors, _) = field_errors(source, &mut parsed, context).await;
    if errors.is_empty() { Ok(parsed.document) } else { Err(wrong_document(source, &errors, &parsed.places)) }
}

/// `task validate`. With `-o json` or `-o yaml` it prints the result, also for an invalid document.
pub(super) async fn validate(file: &str, context: &Context) -> Result<(), CliError> {
    let output = &context.output;
    let is_data = matches!(output.format, output::Format::Json | output::Format::Yaml);
    let report = |errors: Vec<DocumentError>, parsed: Option<&ParsedTask>| {
        let result = json!({
            "valid": errors.is_empty(),
            "errors": errors,
            "warnings": parsed.map_or(&[][..], |parsed| &parsed.warnings[..]),
            "document": parsed.map(|parsed| &parsed.document),
        });
        if is_data { print(&output.document(&result)?) } else { Ok(()) }
    };
    let text = read_text(file, DOCUMENT_BYTES_MAX as u64)?;
    let roots = cpi::text::parse_yaml(&text).map(|documents| documents.roots).unwrap_or_default();
    let is_service = roots.first().is_some_and(|root| root.get("service").is_some());
    let parsed = if is_service {
        parse_service(text.as_bytes(), Format::of_file(file)).map(|(task, _)| task)
    } else {
        parse_text(&text, file)
    };
    let mut parsed = match parsed {
        Ok(parsed) => parsed,
        Err(error) => {
            report(vec![error.clone().into()], None)?;
            return Err(CliError::usage(format!("{file}: {error}")));
        }
    };
    let (mut errors, release) = field_errors(file, &mut parsed, context).await;
    errors.extend(region_errors(&parsed.document, context).await);
    report(errors.iter().map(|error| DocumentError::located(error.clone(), &parsed.places)).collect(), Some(&parsed))?;
    if !errors.is_empty() {
        return Err(wrong_document(file, &errors, &parsed.places));
    }
    let kind = if is_service { "service" } else { "task" };
    output.say(format!("ok: {kind} {:?} (dictionary release {release})", parsed.document.name));
    Ok(())
}

/// Fails if the document names a region that the node does not know.
pub(crate) async fn check_task_regions(source: &str, parsed: &ParsedTask, context: &Context) -> Result<(), CliError> {
    let errors = region_errors(&parsed.document, context).await;
    if errors.is_empty() { Ok(()) } else { Err(wrong_document(source, &errors, &parsed.places)) }
}

async fn region_errors(task: &TaskDocument, context: &Context) -> Vec<FieldError> {
    if named_regions(task).next().is_none() {
        return Vec::new();
    }
    let known = regions_of_members(context).await;
    check_regions(task, &known).err().unwrap_or_default()
}

/// Prints the document's warnings, validates it and resolves its chips. Returns the errors and the dictionary release
/// used. Without a node, a chip code that the built-in dictionary lacks is only a warning.
async fn field_errors(source: &str, parsed: &mut ParsedTask, context: &Context) -> (Vec<FieldError>, u32) {
    let warnings = cpi::task::path_warnings(&parsed.document);
    parsed.warnings.extend(warnings.iter().map(|warning| located(warning, &parsed.places)));
    for warning in &parsed.warnings {
        context.output.say(format!("warning: {source}: {warning}"));
    }

    // Most documents need no more than the first release, which saves fetching the federation's.
    let mut release = Dictionary::first();
    let mut checked = validate_task(&parsed.document, &release);
    if checked.is_err() || depends_on_chip_names(&parsed.document) {
        match crate::active_dictionary::load(context).await {
            Some(published) => release = published,
            None if checked.is_err() => release = Dictionary::latest(),
            None => {}
        }
        checked = validate_task(&parsed.document, &release);
    }

    let mut errors = checked.err().unwrap_or_default();
    errors.extend(check_sweep(&parsed.document).err());
    if let Some(advice) = parsed.document.job.environment.as_deref().and_then(export_advice)
        && let Some(error) = errors.iter_mut().find(|error| error.field == "environment.file")
    {
        error.message = advice;
    }

    if dictionary::published().is_none() {
        let own_codes = unknown_chip_codes(&parsed.document);
        let may_be_published = |error: &FieldError| {
            error.field.ends_with(".model") && own_codes.iter().any(|code| error.message.contains(&format!("{code:?}")))
        };

        for error in errors.iter().filter(|error| may_be_published(error)) {
            let warning = format!("{} (no node was asked for its dictionary)", located(error, &parsed.places));
            context.output.say(format!("warning: {source}: {warning}"));
            parsed.warnings.push(warning);
        }
        errors.retain(|error| !may_be_published(error));
    }

    parsed.document.omit_defaults();
    resolve_chips(&mut parsed.document, &dictionary::active());
    (errors, release.release())
}

/// The chip models that the task and its variants ask for.
fn chip_models(task: &TaskDocument) -> impl Iterator<Item = &str> {
    let variants = task.spec.variants.iter().map(|variant| &variant.resources);
    let all = std::iter::once(&task.spec.resources).chain(variants);
    all.filter_map(|resources| resources.chips.as_ref()?.model.as_deref())
}

/// Whether the task asks for a chip by a name, which may mean more models in the federation's dictionary.
fn depends_on_chip_names(task: &TaskDocument) -> bool {
    chip_models(task).any(|model| Dictionary::first().chips.get(model).is_none())
}

/// The task's models that have the form of a code, and that the active dictionary lacks.
fn unknown_chip_codes(task: &TaskDocument) -> Vec<String> {
    let active = dictionary::active();
    let unknown = chip_models(task).filter(|model| active.recognise_chip(model).is_empty());
    unknown.filter_map(|model| model_code(model).ok()).collect()
}

/// An error with its line, and with its field as it was written.
fn located(error: &FieldError, places: &Places) -> String {
    let (field, at) = places.locate(&error.field);
    let line = at.map(|at| format!("line {}: ", at.line)).unwrap_or_default();
    format!("{line}{}", FieldError { field, ..error.clone() })
}

/// Builds a usage error that lists every field error with its line, and a hint on where to find valid values.
fn wrong_document(source: &str, errors: &[FieldError], places: &Places) -> CliError {
    let lines: Vec<String> = errors.iter().map(|error| format!("{source}: {}", located(error, places))).collect();
    let all = |part: &str| errors.iter().all(|error| error.field.contains(part));
    let hint = if all("chips.model") {
        "`causeway dict get chips` lists the chips"
    } else if all("placement.cities[") {
        "`causeway dict get cities` lists the cities"
    } else if all("regions[") {
        "`causeway member list` shows the regions"
    } else {
        "`causeway task schema` prints the schema of task documents"
    };
    CliError::Usage { message: lines.join("\n"), hint: Some(hint.to_owned()) }
}

/// The members' region names. Empty if no node can be reached.
async fn regions_of_members(context: &Context) -> Vec<String> {
    let Ok(client) = context.client() else { return Vec::new() };
    let Ok(page) = client.list_as::<MemberView>("/v1/members", Vec::new(), true).await else { return Vec::new() };
    known_regions(page.items.clone())
}
