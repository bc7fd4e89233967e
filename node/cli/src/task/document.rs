//! Reads task documents from files and validates them against the newest available dictionary.

use crate::exit::CliError;
use crate::{Context, read_text};
use cpi::dictionary::Dictionary;
use cpi::task::job::TaskDocument;
use cpi::task::{DOCUMENT_BYTES_MAX, FieldError, Format, resolve_chips, validate_task};
use std::sync::Arc;

/// Reads a document.
pub(crate) fn parse_task(file: &str) -> Result<TaskDocument, CliError> {
    let text = read_text(file, DOCUMENT_BYTES_MAX as u64)?;
    cpi::task::parse_task(text.as_bytes(), Format::of_file(file))
        .map_err(|error| CliError::usage(format!("{file}: {error}")))
}

/// Reads and validates a document, and returns the dictionary release used. If the first release rejects the
/// document, retries with a newer one.
pub(crate) async fn read_task(file: &str, context: &Context) -> Result<(TaskDocument, u32), CliError> {
    let written = parse_task(file)?;
    let check = |dictionary: &Dictionary| {
        let mut spec = written.clone();
        resolve_chips(&mut spec, dictionary);
        validate_task(&spec, dictionary).map(|()| spec)
    };
    let mut dictionary = Dictionary::first();
    let mut checked = check(&dictionary);
    if checked.is_err()
        && let Some(newer) = newer_dictionary(context, dictionary.release()).await
    {
        checked = check(&newer);
        dictionary = newer;
    }
    let spec = checked.map_err(|errors| wrong_document(file, &errors))?;
    Ok((spec, dictionary.release()))
}

/// Builds a usage error that lists every field error, with a hint on where to find valid values.
pub(crate) fn wrong_document(file: &str, errors: &[FieldError]) -> CliError {
    let lines: Vec<String> = errors.iter().map(|error| format!("{file}: {error}")).collect();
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

/// Returns the node's active dictionary or, without a node, the newest built-in one, if it is later than `known`.
async fn newer_dictionary(context: &Context, known: u32) -> Option<Arc<Dictionary>> {
    let dictionary = match context.client() {
        Ok(client) => Arc::new(crate::dict::active(&client).await.ok()?),
        Err(_) => Dictionary::latest(),
    };
    (dictionary.release() > known).then_some(dictionary)
}
