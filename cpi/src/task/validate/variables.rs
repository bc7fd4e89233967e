//! Checks the variables in paths and URLs, and that the elements of an array write different objects.

use super::FieldError;
use crate::ids::TaskId;
use crate::task::TaskDocument;
use crate::task::job::{PathVariables, Upload};

/// Maximum number of warnings about one document.
const WARNINGS_MAX: usize = 20;
const OWN_PREFIX: &str = "give each its own place, as in s3://BUCKET/PREFIX/${CAUSEWAY_ARRAY_INDEX}/";

fn indices(task: &TaskDocument) -> Vec<u32> {
    task.job.array.as_ref().and_then(|array| array.indices().ok()).unwrap_or_default()
}

/// The variables of one element, or of a single task, with made-up ids.
fn variables(task: &TaskDocument, index: Option<u32>) -> PathVariables {
    let id = TaskId(u128::from(index.unwrap_or(0)).to_be_bytes());
    let own = PathVariables::of(task).with_task(id);
    index.into_iter().fold(own, |own, index| own.with_array(TaskId([1; 16])).with_index(index))
}

/// The document with the paths that its last element would have.
pub(super) fn sample(task: &TaskDocument) -> TaskDocument {
    let (variables, mut sample) = (variables(task, indices(task).pop()), task.clone());
    sample.expand_paths(&variables);
    sample.job.task_inputs.iter_mut().for_each(|input| input.task = variables.expand(&input.task));
    sample
}

/// Whether the elements of an array write the same objects.
#[derive(PartialEq, Eq)]
enum Collision {
    Certain,
    /// It depends on the names of the files that they create.
    Possible,
}

fn collision(upload: &Upload, [one, other]: &[PathVariables; 2]) -> Option<Collision> {
    let (to, path) = (one.expand(&upload.to), one.expand(&upload.path));
    if to != other.expand(&upload.to) {
        return None;
    }
    let name = upload.path.rsplit('/').next().unwrap_or_default();
    let is_many = path.ends_with('/') || path.contains(['*', '?', '[']);
    let is_prefix = is_many || to.ends_with('/') || !to.trim_start_matches("s3://").contains('/');
    if is_prefix && one.expand(name) != other.expand(name) {
        // A file's name becomes part of the key, but a folder's does not.
        return (!name.contains('.')).then_some(Collision::Possible);
    }
    Some(if is_many || upload.optional { Collision::Possible } else { Collision::Certain })
}

fn collisions(task: &TaskDocument, kind: &Collision, message: &str) -> Vec<FieldError> {
    let [first, .., last] = indices(task)[..] else { return Vec::new() };
    let pair = [first, last].map(|index| variables(task, Some(index)));
    let uploads = (task.outputs.len()..).zip(&task.job.uploads);
    let found = uploads.filter(|(_, upload)| collision(upload, &pair).as_ref() == Some(kind));
    found
        .map(|(at, _)| FieldError { field: format!("outputs[{at}].to"), message: message.to_owned(), nearest: None })
        .collect()
}

/// An error for each output that all elements would send to one object.
pub(super) fn overwrites(task: &TaskDocument) -> Vec<FieldError> {
    let folder = "If the output is a folder whose file names differ by element, end its `path` with /";
    collisions(
        task,
        &Collision::Certain,
        &format!("all elements would overwrite the same object; {OWN_PREFIX}. {folder}"),
    )
}

/// Finds what is valid in a document's paths and URLs but probably unintended: unknown variables, and objects that the
/// elements of an array may overwrite.
pub fn path_warnings(task: &TaskDocument) -> Vec<FieldError> {
    let message =
        format!("all elements write to the same place, so files of the same name overwrite each other; {OWN_PREFIX}");
    let mut warnings = collisions(task, &Collision::Possible, &message);
    let index = indices(task).pop();
    let mut check = |variables: &PathVariables, field: String, text: &str, known: &str| {
        if let Some(name) = variables.unknown(text) {
            let message = format!("the unknown variable {name:.64} stays as written; this field can use {known}");
            warnings.push(FieldError { field, message, nearest: None });
        }
    };
    let all = variables(task, index);
    task.clone().each_path(|list, at, field, text| {
        let field = if list == "checkpoint" { format!("{list}.{field}") } else { format!("{list}[{at}].{field}") };
        check(
            &all,
            field,
            text,
            "those of `env`, CAUSEWAY_TASK and, in an array, CAUSEWAY_ARRAY_INDEX and CAUSEWAY_ARRAY_ID",
        );
    });
    let local = index.into_iter().fold(PathVariables::of(task), PathVariables::with_index);
    let sources = task
        .inputs
        .iter()
        .enumerate()
        .filter_map(|(at, input)| Some((format!("inputs[{at}].from"), input.from.as_ref()?)));
    for (field, text) in sources.chain(task.job.workdir.iter().map(|folder| ("workdir".to_owned(), folder))) {
        check(&local, field, text, "those of `env` and, in an array, CAUSEWAY_ARRAY_INDEX");
    }
    warnings.truncate(WARNINGS_MAX);
    warnings
}
