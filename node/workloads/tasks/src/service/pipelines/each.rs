//! Divides the files that `each` matches among the elements of an array.
//!
//! The document stores only what the [`Assignment`] follows from: two versions, which never change, a pattern and a recipe.
//! So it stays small with any number of files, and a node that restarts works out the same assignment again.

use super::{OutputsByFile, Selection};
use crate::service::restrictions::invalid;
use crate::service::{TaskError, TaskService};
use crate::table::script_in;
use adapter_contract::sync::lock;
use adapter_files::folder::Pattern;
use cpi::ids::ContentDigest;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::{DatasetPath, DatasetRef, EachPlan, FILE_VARIABLE, TaskArray};
use cpi::task::{ARRAY_ELEMENTS_MAX, TaskDocument, is_run_path};
use node_api::access::Owner;
use node_artifacts::trees::{Tree, TreeEntry, TreeFile};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use tokio::sync::OnceCell;

/// The assignments that stay in memory.
const CACHED_MAX: usize = 32;

/// A file that the pattern matches.
pub(in crate::service) struct Match {
    pub path: String,
    file: TreeFile,
}

impl Match {
    /// Changes with the file's path and content.
    pub fn key(&self) -> String {
        let TreeFile { sha256, executable, .. } = self.file;
        ContentDigest::of(&[&sha256.0[..], &[u8::from(executable)], self.path.as_bytes()].concat()).hex()
    }
}

/// The matching files, ordered by path.
pub(in crate::service) struct Assignment {
    /// By the index of their element.
    pub to_run: Vec<Match>,
    /// Each with the paths of its outputs in the earlier version.
    pub reused: Vec<(Match, Vec<String>)>,
}

/// What an assignment follows from.
#[derive(PartialEq)]
struct Basis {
    project: String,
    files: DatasetPath,
    content: Option<ContentDigest>,
    /// The version whose outputs are reused.
    base: Option<DatasetRef>,
}

type CachedAssignment = Arc<OnceCell<Arc<Assignment>>>;

/// The assignments that were used last, oldest first. Every element needs that of its array.
#[derive(Default)]
pub(in crate::service) struct Assignments(Mutex<VecDeque<(Arc<Basis>, CachedAssignment)>>);

impl Assignments {
    fn cell(&self, basis: &Arc<Basis>) -> CachedAssignment {
        let mut cached = lock(&self.0);
        let known = cached.iter().position(|(other, _)| other == basis).and_then(|at| cached.remove(at));
        let cell = known.map(|(_, cell)| cell).unwrap_or_default();

        if cached.len() == CACHED_MAX {
            cached.pop_front();
        }
        cached.push_back((Arc::clone(basis), Arc::clone(&cell)));
        cell
    }
}

fn is_match(pattern: &Pattern, path: &str) -> bool {
    let end = path.split('/').fold(pattern.start(), |position, name| pattern.step(&position, name.as_ref()));
    pattern.is_match(&end, false)
}

fn assign(tree: &Tree, files: &DatasetPath, earlier: Option<OutputsByFile>) -> Result<Assignment, TaskError> {
    let pattern = Pattern::new(&files.path);
    let mut outputs = earlier.map(|earlier| earlier.paths).unwrap_or_default();
    let mut assignment = Assignment { to_run: Vec::new(), reused: Vec::new() };

    for (path, _) in tree.entries().filter(|(path, _)| is_match(&pattern, path)) {
        let file = match tree.follow(path).and_then(|target| tree.get(&target)) {
            Some(TreeEntry::File(file)) => *file,
            Some(_) => continue,
            None => return Err(invalid("each", format!("{path:?} is a link to no file of {}", files.dataset))),
        };
        if !is_run_path(&format!("{}/{path}", files.dataset.name)) {
            let why = format!("{path:?} is too long for an input's path, or has a \\ or a control character");
            return Err(invalid("each", why));
        }

        let matched = Match { path: path.to_owned(), file };
        match outputs.remove(&matched.key()) {
            Some(paths) => assignment.reused.push((matched, paths)),
            None => assignment.to_run.push(matched),
        }
    }

    let DatasetPath { dataset, path } = files;
    match assignment.to_run.len() + assignment.reused.len() {
        0 => Err(invalid(
            "each",
            format!("no file of {dataset} matches {path:?}; `*` stays in one folder, `**` does not"),
        )),
        count if count > ARRAY_ELEMENTS_MAX => {
            Err(invalid("each", format!("{count} files match, and an array has at most {ARRAY_ELEMENTS_MAX} elements")))
        }
        _ => Ok(assignment),
    }
}

/// Refuses a file whose path a shell would split or interpret, where the script has it in place of `{file}`.
fn check_script(spec: &TaskDocument, assignment: &Assignment) -> Result<(), TaskError> {
    let placeholder = format!("{{{FILE_VARIABLE}}}");
    let has_placeholder = |script: &str| script.replace(&format!("${placeholder}"), "").contains(&placeholder);

    let commands = spec.variants.iter().map(|variant| &variant.command).chain([&spec.command]);
    if !commands.filter_map(|command| script_in(command)).any(has_placeholder) {
        return Ok(());
    }

    let is_plain = |letter: char| letter.is_alphanumeric() || "/._-+=,:@%".contains(letter);
    let Some(Match { path, .. }) = assignment.to_run.iter().find(|it| !it.path.chars().all(is_plain)) else {
        return Ok(());
    };
    Err(invalid(
        "each",
        format!("the shell would misread the path {path:?}: write \"$file\" in place of {placeholder}"),
    ))
}

impl TaskService {
    /// Makes a document with `each` an array, unless it is one. Its datasets must be pinned. `buyer` pays for copying
    /// them to this region, if that is needed.
    pub(in crate::service) async fn plan_each(
        &self,
        project: &str,
        spec: &mut TaskDocument,
        buyer: Option<&str>,
    ) -> Result<(), TaskError> {
        let Some(each) = spec.job.each.clone().filter(|_| spec.job.each_plan.is_none()) else { return Ok(()) };
        self.check(spec)?;

        let mut files: DatasetPath = each.parse().map_err(|why| invalid("each", why))?;
        let dependencies = self.known_dependencies(project, spec).await;
        let Some(dataset) = self.pin_version(project, "each", &mut files.dataset, &dependencies).await? else {
            let why = format!(
                "an earlier task has yet to write {}, so the number of elements is not known: submit this task once that \
                 has succeeded",
                files.dataset
            );
            return Err(invalid("each", why));
        };

        let recipe = match self.recipe_of(project, spec, &files.dataset.name, buyer.filter(|_| spec.job.reuse)).await {
            Err(error) if spec.job.reuse => return Err(error),
            recipe => recipe.ok(),
        };
        let base = match recipe.filter(|_| spec.job.reuse) {
            Some(recipe) => self.latest_with_recipe(project, spec, recipe).await?,
            None => None,
        };

        let basis = Basis { project: project.to_owned(), files: files.clone(), content: dataset.digest, base };
        let base = basis.base.as_ref().and_then(|base| base.version);
        let assignment = self.assignment(basis, buyer).await?;
        check_script(spec, &assignment)?;

        let run = assignment.to_run.len() as u32;
        let reused = assignment.reused.len() as u32;
        spec.job.each = Some(files.address());
        spec.job.each_plan =
            Some(Box::new(EachPlan { dataset, recipe, base: base.filter(|_| reused > 0), run, reused }));

        // An array without work has one element, which succeeds without a task.
        spec.job.array = Some(TaskArray { indices: format!("0-{}", run.saturating_sub(1)), concurrency: None });
        Ok(())
    }

    /// `spec` with the elements that its `each` would get now, for a plan or a quote.
    pub(crate) async fn with_elements(&self, project: &str, mut spec: TaskDocument) -> Result<TaskDocument, TaskError> {
        if spec.job.each.is_none() {
            return Ok(spec);
        }

        let mut pinned = spec.clone();
        self.pin_datasets(project, &mut pinned).await?;
        self.plan_each(project, &mut pinned, None).await?;

        spec.job.each = pinned.job.each;
        spec.job.each_plan = pinned.job.each_plan;
        spec.job.array = pinned.job.array;
        Ok(spec)
    }

    /// The latest version of the dataset that `spec` writes, if that was made with `recipe`.
    async fn latest_with_recipe(
        &self,
        project: &str,
        spec: &TaskDocument,
        recipe: ContentDigest,
    ) -> Result<Option<DatasetRef>, TaskError> {
        let written = spec.job.dataset_outputs.first().and_then(|output| output.to.parse::<DatasetRef>().ok());
        let Some(written) = written else { return Ok(None) };

        let catalogue = self.catalogue()?;
        let latest = catalogue.resolve(project, &written).await.map_err(TaskError::Refused)?;
        let Some((version, _)) = latest else { return Ok(None) };
        if catalogue.is_lost(project, &written).map_err(TaskError::Refused)? {
            return Ok(None);
        }

        let latest = DatasetRef { version: Some(version), ..written };
        let outputs = catalogue.outputs_by_file(project, &latest).map_err(TaskError::Refused)?;
        Ok(outputs.is_some_and(|outputs| outputs.recipe == recipe).then_some(latest))
    }

    async fn assignment(&self, basis: Basis, buyer: Option<&str>) -> Result<Arc<Assignment>, TaskError> {
        let basis = Arc::new(basis);
        let work_out = || async {
            let tree = self.tree_of(&basis.project, &basis.files.dataset, buyer).await?;
            let catalogue = Arc::clone(self.catalogue()?);
            let basis = Arc::clone(&basis);

            let step = move || {
                let earlier = basis.base.as_ref().map(|base| catalogue.outputs_by_file(&basis.project, base));
                let earlier = earlier.transpose().map_err(TaskError::Refused)?.flatten();
                assign(&tree, &basis.files, earlier).map(Arc::new)
            };
            node_telemetry::spawn::spawn_blocking(step).await.map_err(std::io::Error::other)?
        };

        let cell = self.assignments.cell(&basis);
        cell.get_or_try_init(work_out).await.cloned()
    }

    /// The assignment of a stored array, if it has `each`.
    pub(in crate::service) async fn assignment_of(
        &self,
        owner: Owner<'_>,
        spec: &TaskDocument,
    ) -> Result<Option<Arc<Assignment>>, TaskError> {
        let Some((each, plan)) = spec.job.each.as_ref().zip(spec.job.each_plan.as_ref()) else { return Ok(None) };

        let basis = Basis {
            project: owner.project.to_owned(),
            files: each.parse().map_err(|why| invalid("each", why))?,
            content: plan.dataset.digest,
            base: spec.job.reused_version(),
        };

        // A cached assignment may outlive its version, or the right to read that.
        let readable = self.catalogue()?.folder_at_home(owner.project, &basis.files.dataset, Some(owner.user)).await;
        readable.map_err(TaskError::Refused)?;

        let assignment = self.assignment(basis, Some(owner.user)).await?;

        if assignment.to_run.len() != plan.run as usize {
            let why = "the version whose results it was to reuse is gone: submit the task again";
            return Err(TaskError::Refused(Reason::new(ReasonCode::InputLost, why)));
        }
        Ok(Some(assignment))
    }

    /// Turns the document of an array with `each` into that of its element `index`, which has its file as an input.
    pub(in crate::service) async fn take_element_file(
        &self,
        owner: Owner<'_>,
        spec: &mut TaskDocument,
        index: u32,
    ) -> Result<(), TaskError> {
        let Some(assignment) = self.assignment_of(owner, spec).await? else { return Ok(()) };

        let unknown = || invalid("each", format!("it has no element {index}"));
        let matched = assignment.to_run.get(index as usize).ok_or_else(unknown)?;
        let part = spec.select_file_element(&matched.path).ok_or_else(unknown)?;
        self.add_part(spec, part, Selection::File(matched.file)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stays_in_one_folder_and_skips_hidden_files() {
        for (pattern, path, expected) in [
            ("*/*.jsonl", "jan/a.jsonl", true),
            ("*/*.jsonl", "a.jsonl", false),
            ("*/*.jsonl", "jan/1/a.jsonl", false),
            ("*/*.jsonl", "jan/.a.jsonl", false),
            ("**/*.jsonl", "a.jsonl", true),
            ("**", "jan/1/a", true),
        ] {
            assert_eq!(is_match(&Pattern::new(pattern), path), expected, "{pattern} {path}");
        }
    }
}
