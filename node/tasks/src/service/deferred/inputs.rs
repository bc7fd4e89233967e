//! Turns the inputs `from: task:TASK/OUTPUT` into the files and archives that those tasks returned.

use super::driver::stored_document;
use super::gather::{Part, PartKind};
use super::invalid;
use crate::deferred::Row;
use crate::service::{TaskError, TaskService, document_of};
use bytes::Bytes;
use cpi::ids::TaskId;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::{FolderInput, TaskInput};
use cpi::task::{InputFile, TaskDocument};
use node_api::access::Owner;
use node_api::tasks::ArtifactView;

/// Up to this many files and archives of one input are listed in the document. More become one folder.
const LISTED_MAX: usize = 16;

fn lost(detail: String) -> TaskError {
    TaskError::Refused(Reason::new(ReasonCode::InputLost, detail))
}

fn source(input: &TaskInput) -> Result<TaskId, TaskError> {
    input.task.parse().map_err(|_| invalid("inputs", format!("{:?} is not a task id", input.task)))
}

/// Whether two paths are the same output. A folder may be written with or without its slash.
fn is_same(a: &str, b: &str) -> bool {
    a.trim_end_matches('/') == b.trim_end_matches('/')
}

/// Joins relative paths, of which either may be `.`.
pub(super) fn join(folder: &str, path: &str) -> String {
    match (folder, path) {
        (".", only) | (only, ".") => only.to_owned(),
        _ => format!("{folder}/{path}"),
    }
}

impl TaskService {
    /// Checks that the other task returns the output that `input` names.
    pub(super) fn check_declared(&self, input: &TaskInput) -> Result<(), TaskError> {
        let other = stored_document(&self.document(source(input)?)?)?;
        let declared: Vec<&str> = other.outputs.iter().map(|output| output.path.as_str()).collect();
        if declared.iter().any(|path| input.output.is_empty() || is_same(path, &input.output)) {
            return Ok(());
        }
        let why = match other.job.uploads.iter().find(|upload| is_same(&upload.path, &input.output)) {
            Some(upload) => format!("sends {:?} to {}: use that URL, and `after`", upload.path, upload.to),
            None if declared.is_empty() => "returns no outputs".to_owned(),
            None => format!("has no output {:?}; its outputs are {}", input.output, declared.join(", ")),
        };
        Err(invalid(&format!("inputs.{}", input.path), format!("task {:?} {why}", other.name)))
    }

    /// Returns the document of a deferred task with the outputs of its dependencies as inputs, and pins them. Returns
    /// `None` if it takes no outputs.
    pub(super) async fn take_inputs(&self, row: &Row) -> Result<Option<Bytes>, TaskError> {
        let mut spec = stored_document(&row.document)?;
        if spec.job.task_inputs.is_empty() {
            return Ok(None);
        }
        for input in std::mem::take(&mut spec.job.task_inputs) {
            let parts = self.parts_of(&input).await?;
            if parts.len() <= LISTED_MAX {
                parts.into_iter().for_each(|part| add(&mut spec, &input.path, part));
            } else {
                let (digest, size_bytes) = self.gather(parts).await?;
                spec.job.folders.push(FolderInput { path: input.path, digest, size_bytes });
            }
        }
        self.keep_inputs(row.id, &spec).await?;
        self.parts.store.count_task(row.id, Owner::parse(&row.principal).project);
        document_of(&spec).map(Some)
    }

    /// The results that make up an input, with paths relative to the input's.
    async fn parts_of(&self, input: &TaskInput) -> Result<Vec<Part>, TaskError> {
        let id = source(input)?;
        let elements = self.deferred().read(id, |array| array.created());
        // One output of one task is placed at the input's path. Several keep their own paths below it.
        let is_single = elements.is_none() && !input.output.is_empty();
        let tasks = match elements {
            Some(elements) => elements.into_iter().map(|(index, task)| (index.to_string(), task)).collect(),
            None => vec![(".".to_owned(), id)],
        };
        let mut parts = Vec::new();
        for (folder, task) in tasks {
            tokio::task::coop::consume_budget().await;
            self.await_results(task).await?;
            for output in self.get(task)?.artifacts {
                let ArtifactView { path, digest, archive_of, unpack_into, executable, .. } = output;
                if !input.output.is_empty() && !is_same(archive_of.as_ref().unwrap_or(&path), &input.output) {
                    continue;
                }
                let digest = digest.parse().ok().filter(|digest| self.parts.store.has(digest));
                // The stored length, not the provider's figure: with it, an "archive" that is a manifest of other projects'
                // artifacts fails the size check of folders.
                let stored = digest.and_then(|digest| Some((digest, self.parts.store.size(&digest)?)));
                let (digest, size_bytes) =
                    stored.ok_or_else(|| lost(format!("output {path:?} of task {task} is no longer kept")))?;
                let kind = if unpack_into.is_some() { PartKind::Archive } else { PartKind::File { executable } };
                let path = if is_single { ".".to_owned() } else { join(&folder, &unpack_into.unwrap_or(path)) };
                parts.push(Part { path, digest, size_bytes, kind });
            }
        }
        if is_single && parts.is_empty() {
            return Err(lost(format!("task {id} did not return its optional output {:?}", input.output)));
        }
        Ok(parts)
    }
}

/// Lists `part` in the document, below `folder`.
fn add(spec: &mut TaskDocument, folder: &str, Part { path, digest, size_bytes, kind }: Part) {
    let path = join(folder, &path);
    match kind {
        PartKind::Archive => spec.job.folders.push(FolderInput { path, digest, size_bytes }),
        PartKind::File { executable } => {
            spec.inputs.push(InputFile {
                path,
                from: None,
                digest: Some(digest),
                size_bytes: Some(size_bytes),
                executable,
            });
        }
    }
}
