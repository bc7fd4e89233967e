//! Replaces `$NAME` and `${NAME}` in the paths and URLs of a document.
//!
//! A client does so in local sources, and the origin everywhere else, so other regions receive plain paths. An unknown
//! name stays as written, because file names and URLs may contain `$`.

use super::{Download, JobId, TASK_VARIABLE, TaskDocument, is_url};
use crate::ids::TaskId;
use crate::task::{FILES_MAX, InputFile};
use std::collections::BTreeMap;
use std::ops::Range;

/// The variable with an element's index.
pub const ARRAY_INDEX_VARIABLE: &str = "CAUSEWAY_ARRAY_INDEX";
/// The variable with the id of an element's array.
pub const ARRAY_ID_VARIABLE: &str = "CAUSEWAY_ARRAY_ID";
/// The `element_inputs` that a client chooses.
const ELEMENT_INPUTS: &str = ".elements";
/// Values are cut off once a text has this length, which no valid path or URL has.
const EXPANDED_BYTES_MAX: usize = 8200;

/// The values of the variables in paths and URLs.
#[derive(Debug, Clone, Default)]
pub struct PathVariables(BTreeMap<String, String>);

impl PathVariables {
    /// The document's `env`.
    pub fn of(document: &TaskDocument) -> Self {
        Self(document.env.clone())
    }

    /// Adds the task's id.
    #[must_use]
    pub fn with_task(self, task: TaskId) -> Self {
        self.with(TASK_VARIABLE, task)
    }

    /// Adds the id of the task's array.
    #[must_use]
    pub fn with_array(self, array: TaskId) -> Self {
        self.with(ARRAY_ID_VARIABLE, array)
    }

    /// Adds the task's index in its array.
    #[must_use]
    pub fn with_index(self, index: u32) -> Self {
        self.with(ARRAY_INDEX_VARIABLE, index)
    }

    /// Replaces the ids of the task and of its array with those of the `job` that it continues, if there is one.
    #[must_use]
    pub fn continuing(self, job: Option<JobId>) -> Self {
        let Some(JobId { task, array }) = job else { return self };

        match array.filter(|_| self.0.contains_key(ARRAY_ID_VARIABLE)) {
            Some(array) => self.with_task(task).with_array(array),
            None => self.with_task(task),
        }
    }

    fn with(mut self, name: &str, value: impl ToString) -> Self {
        self.0.insert(name.to_owned(), value.to_string());
        self
    }

    /// Where `text` refers to a variable, and the value if it is known.
    fn references(&self, text: &str) -> impl Iterator<Item = (Range<usize>, Option<&String>)> {
        text.match_indices('$').filter_map(move |(at, _)| {
            let rest = &text[at + 1..];
            let braced = rest.strip_prefix('{');
            let name = braced.unwrap_or(rest).split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next()?;
            if !crate::task::is_variable_name(name) {
                return None;
            }
            if let Some(braced) = braced {
                // Anything else, such as `${NAME:-default}`, is unknown.
                let is_closed = braced[name.len()..].starts_with('}');
                return Some((
                    at..at + 2 + name.len() + usize::from(is_closed),
                    self.0.get(name).filter(|_| is_closed),
                ));
            }
            // These two need no braces before further letters.
            let name =
                [ARRAY_INDEX_VARIABLE, ARRAY_ID_VARIABLE].into_iter().find(|own| name.starts_with(own)).unwrap_or(name);
            Some((at..at + 1 + name.len(), self.0.get(name)))
        })
    }

    /// Replaces the known variables in `text`. Their values are taken literally.
    pub fn expand(&self, text: &str) -> String {
        let (mut expanded, mut done) = (String::new(), 0);
        for (place, value) in self.references(text) {
            let Some(value) = value else { continue };
            expanded.push_str(&text[done..place.start]);
            expanded.extend(value.chars().take(EXPANDED_BYTES_MAX.saturating_sub(expanded.len())));
            done = place.end;
        }
        expanded + &text[done..]
    }

    /// Like [`Self::expand`], for a path in the run's directory.
    pub fn expand_path(&self, path: &str) -> String {
        let expanded = self.expand(path);
        // At the start of a value of `env`, these stand for the run's directory.
        let inside = ["$HOME/", "${HOME}/", "$PWD/", "${PWD}/"].iter().find_map(|home| expanded.strip_prefix(home));
        if expanded == path { expanded } else { tidy(inside.unwrap_or(&expanded)) }
    }

    /// The first unknown variable in `text`, as it is written.
    pub(in crate::task) fn unknown<'a>(&self, text: &'a str) -> Option<&'a str> {
        self.references(text).find(|(_, value)| value.is_none()).map(|(place, _)| &text[place])
    }

    /// Whether `text` refers to an element's index.
    pub fn has_index(text: &str) -> bool {
        Self::default().with_index(0).references(text).any(|(_, value)| value.is_some())
    }
}

/// Removes `./` and repeated slashes, which a value such as `./out/` brings into a path.
fn tidy(path: &str) -> String {
    let names: Vec<&str> = path.split('/').filter(|name| !matches!(*name, "" | ".")).collect();
    let slash = |is_there| if is_there { "/" } else { "" };
    let middle = if names.is_empty() && !path.is_empty() { ".".to_owned() } else { names.join("/") };
    format!("{}{middle}{}", slash(path.starts_with('/')), slash(path.ends_with('/')))
}

impl TaskDocument {
    /// Visits the paths in the run's directory and the URLs, each with its list, position and field.
    pub(in crate::task) fn each_path(&mut self, mut visit: impl FnMut(&str, usize, &str, &mut String)) {
        let Self { spec, job } = self;
        let (first_download, first_upload) = (spec.inputs.len() + job.folders.len(), spec.outputs.len());
        let inputs = (spec.inputs.iter_mut().map(|input| &mut input.path))
            .chain(job.folders.iter_mut().map(|input| &mut input.path))
            .chain(job.downloads.iter_mut().map(|input| &mut input.path))
            .chain(job.task_inputs.iter_mut().map(|input| &mut input.path))
            .chain(job.dataset_parts.iter_mut().map(|input| &mut input.path));
        inputs.enumerate().for_each(|(at, path)| visit("inputs", at, "path", path));
        let first_mounted = first_download + job.downloads.len() + job.task_inputs.len() + job.dataset_parts.len();
        (first_mounted..).zip(job.mounted_paths_mut()).for_each(|(at, path)| visit("inputs", at, "path", path));
        let outputs = spec.outputs.iter_mut().map(|output| &mut output.path);
        let outputs = outputs.chain(job.uploads.iter_mut().map(|output| &mut output.path));
        outputs.enumerate().for_each(|(at, path)| visit("outputs", at, "path", path));
        (first_download..).zip(&mut job.downloads).for_each(|(at, input)| visit("inputs", at, "from", &mut input.from));
        (first_upload..).zip(&mut job.uploads).for_each(|(at, output)| visit("outputs", at, "to", &mut output.to));
        (0..).zip(&mut spec.volumes).for_each(|(at, volume)| visit("volumes", at, "path", &mut volume.path));
        let lasting = (spec.volumes.len()..).zip(&mut job.lasting_volumes);
        lasting.for_each(|(at, volume)| visit("volumes", at, "path", &mut volume.path));
        job.checkpoint.iter_mut().for_each(|checkpoint| visit("checkpoint", 0, "path", &mut checkpoint.path));
        job.checkpoint_paths.iter_mut().for_each(|path| visit("checkpoint", 0, "paths", path));
        (0..).zip(&mut job.taken_parts).for_each(|(at, part)| visit("taken_parts", at, "path", &mut part.path));
    }

    /// Replaces the variables in the paths of the run's directory and in URLs.
    pub fn expand_paths(&mut self, variables: &PathVariables) {
        self.expand_paths_in_job(variables, None);
    }

    /// Like [`Self::expand_paths`], for a task that may continue a `job`. Its paths get the job's ids, which its program
    /// sees too. The destinations of its uploads get its `own`, so that it overwrites no other task's results.
    pub fn expand_paths_in_job(&mut self, own: &PathVariables, job: Option<JobId>) {
        let variables = own.clone().continuing(job);

        self.each_path(|list, _, field, text| {
            *text = match (list, field) {
                _ if !text.contains('$') => return,
                (_, "to") => own.expand(text),
                ("outputs", "path") => variables.expand_path(text),
                (_, "path") => variables.expand_path(text).trim_end_matches('/').to_owned(),
                _ => variables.expand(text),
            };
        });
    }

    /// Writes `${CAUSEWAY_TASK}` where [`Self::expand_paths_in_job`] has replaced it, so that the document can be
    /// submitted again.
    pub fn restore_task_variable(&mut self, task: TaskId, job: Option<JobId>) {
        let own = task.to_string();
        let first = job.map_or(task, |job| job.task).to_string();
        let variable = format!("${{{TASK_VARIABLE}}}");

        self.each_path(|_, _, field, text| *text = text.replace(if field == "to" { &own } else { &first }, &variable));
    }

    /// Replaces the variables in `workdir` and in local sources. A source with the index becomes one input for each
    /// element, below `element_inputs`.
    ///
    /// # Errors
    /// A message for the user, if that makes too many inputs.
    pub fn expand_local_sources(&mut self) -> Result<(), String> {
        let variables = PathVariables::of(self);
        let indices = self.job.array.as_ref().map(super::TaskArray::indices).transpose()?;
        self.job.workdir = self.job.workdir.as_deref().map(|folder| variables.expand(folder));
        let workdir = self.job.workdir.take_if(|folder| indices.is_some() && PathVariables::has_index(folder));
        let workdir = workdir.map(|from| InputFile {
            path: ".".to_owned(),
            from: Some(from),
            digest: None,
            size_bytes: None,
            executable: false,
        });
        for input in workdir.into_iter().chain(std::mem::take(&mut self.spec.inputs)) {
            match (input.from.as_deref().map(|from| variables.expand(from)), &indices) {
                (Some(from), _) if is_url(&from) && input.size_bytes.is_none() => {
                    let InputFile { path, digest, executable, .. } = input;
                    self.job.downloads.push(Download { path, from, digest, executable });
                }
                (Some(from), Some(indices)) if PathVariables::has_index(&from) => {
                    if self.inputs.len() + indices.len() > FILES_MAX {
                        let advice = "send the whole folder, or use an s3:// URL";
                        return Err(format!(
                            "{from:?} makes more than {FILES_MAX} inputs, one for each element: {advice}"
                        ));
                    }
                    let folder = self.job.element_inputs.get_or_insert_with(|| ELEMENT_INPUTS.to_owned());
                    self.spec.inputs.extend(indices.iter().map(|index| {
                        let own = PathVariables::default().with_index(*index);
                        let path = tidy(&format!("{folder}/{index}/{}", own.expand(&input.path)));
                        InputFile { path, from: Some(own.expand(&from)), ..input.clone() }
                    }));
                }
                (from, _) => self.spec.inputs.push(InputFile { from, ..input }),
            }
        }
        Ok(())
    }

    /// Of the inputs below `element_inputs`, keeps those of `index`, at their paths in the run's directory.
    pub fn select_element_inputs(&mut self, index: u32) {
        let Some(folder) = self.job.element_inputs.take().map(|folder| folder + "/") else { return };
        let select = |path: &mut String| {
            let Some(below) = path.strip_prefix(&folder) else { return true };
            let (owner, rest) = below.split_once('/').unwrap_or((below, "."));
            let is_own = owner.parse() == Ok(index);
            *path = rest.to_owned();
            is_own
        };
        self.spec.inputs.retain_mut(|input| select(&mut input.path));
        self.job.folders.retain_mut(|input| select(&mut input.path));
    }
}
