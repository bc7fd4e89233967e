//! Converts a Kubernetes Job. Every field that no converter takes gets a note.

use super::container::{self, Pods};
use super::draft::Draft;
use super::operators;
use cpi::task::GRACE_PERIOD_MS_MAX;
use cpi::text::{Content, Entry, Node};
use cpi::units::DurationText;

/// Why fields are dropped, and what takes their place.
pub(super) type Dropped = [(&'static [&'static str], &'static str)];

#[rustfmt::skip]
const DROPPED: &Dropped = &[
    (&["namespace", "queue", "serviceAccountName", "serviceAccount"], "choose the project with `task run --project`"),
    (&["volumes", "volumeMounts"], "use inputs and outputs for data, and volumes for scratch space; /dev/shm needs none"),
    (&["initContainers"], "put their commands at the beginning of a run script"),
    (&["nodeSelector", "nodeName", "affinity", "tolerations", "topologySpreadConstraints"], "choose regions and pools under placement"),
    (&["priorityClassName"], "set priority, from 0 to 100"),
    (&["podFailurePolicy"], "retry.on_exit lists the exit codes that are retried"),
    (&["envFrom"], "list the variables under env or secrets"),
    (&["schedule"], "a task runs once; submit it from cron"),
    (&["securityContext"], "the region decides a run's user and privileges"),
    (&["subdomain", "hostname", "hostNetwork"], "only the servers of a task with ranks can reach each other"),
    (&["limits", "requests", "claims", "resourceClaims"], "if it is an accelerator, ask for it under resources.gpus"),
    (&["ports"], "tasks publish no ports"),
];

/// What the API server adds to an object's metadata.
const GENERATED: [&str; 6] = ["uid", "resourceVersion", "generation", "creationTimestamp", "managedFields", "selfLink"];

/// A map of the manifest that remembers which of its fields were read.
pub(super) struct Object<'a> {
    path: String,
    pub line: u64,
    rest: Vec<&'a Entry>,
}

impl<'a> Object<'a> {
    pub fn new(node: &'a Node, path: &str) -> Result<Self, String> {
        if !matches!(node.content, Content::Map(_)) {
            return Err(format!("line {}: `{path}` must be a map of names to values", node.at.line));
        }
        let rest = node.entries().iter().filter(|entry| !entry.value.is_null()).collect();
        Ok(Self { path: path.to_owned(), line: node.at.line, rest })
    }

    pub fn path_of(&self, key: &str) -> String {
        if self.path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.path) }
    }

    /// Takes the first field that passes the test.
    pub fn take_if(&mut self, test: impl Fn(&Entry) -> bool) -> Option<&'a Entry> {
        let at = self.rest.iter().position(|entry| test(entry))?;
        Some(self.rest.remove(at))
    }

    /// Adds the fields of `other`, in place of those with the same names.
    pub fn replace_with(&mut self, other: Self) {
        let names: std::collections::BTreeSet<&str> = other.rest.iter().map(|entry| entry.key.as_str()).collect();
        self.rest.retain(|entry| !names.contains(entry.key.as_str()));
        self.rest.extend(&other.rest);
    }

    pub fn peek(&self, key: &str) -> Option<&'a Node> {
        self.rest.iter().copied().find(|entry| entry.key == key).map(|entry| &entry.value)
    }

    pub fn take(&mut self, key: &str) -> Option<&'a Node> {
        self.take_if(|entry| entry.key == key).map(|entry| &entry.value)
    }

    /// An absent map is empty.
    pub fn object(&mut self, key: &str) -> Result<Self, String> {
        let path = self.path_of(key);
        match self.take(key) {
            Some(node) => Self::new(node, &path),
            None => Ok(Self { path, line: self.line, rest: Vec::new() }),
        }
    }

    pub fn text(&mut self, key: &str) -> Result<Option<&'a str>, String> {
        self.take(key).map(|node| node.text().ok_or_else(|| self.invalid(node, key, "text"))).transpose()
    }

    /// An absent list is empty.
    pub fn list(&mut self, key: &str) -> Result<&'a [Node], String> {
        match self.take(key) {
            Some(node) if !matches!(node.content, Content::List(_)) => Err(self.invalid(node, key, "a list")),
            list => Ok(list.map(Node::items).unwrap_or_default()),
        }
    }

    /// A number and its line.
    pub fn number(&mut self, key: &str) -> Result<Option<(u64, u64)>, String> {
        let Some(node) = self.take(key) else { return Ok(None) };
        let number = node.text().and_then(|text| text.parse::<u32>().ok());
        Ok(Some((number.ok_or_else(|| self.invalid(node, key, "a whole number"))?.into(), node.at.line)))
    }

    pub fn invalid(&self, node: &Node, key: &str, expected: &str) -> String {
        format!("line {}: `{}` must be {expected}", node.at.line, self.path_of(key))
    }

    /// Notes the fields that were not read, unless they are empty.
    pub fn finish(self, draft: &mut Draft) {
        self.finish_with(draft, DROPPED);
    }

    /// Like [`Self::finish`], with the advice for another format.
    pub fn finish_with(self, draft: &mut Draft, dropped: &Dropped) {
        for Entry { key, at, value } in &self.rest {
            if value.text().is_some() || !value.items().is_empty() || !value.entries().is_empty() {
                let is_about = |name: &&str| name == key || self.path.ends_with(name);
                let advice = dropped.iter().find(|(names, _)| names.iter().any(is_about));
                let why = advice.map_or("tasks have no such setting", |(_, why)| *why);
                draft.note(at.line, &self.path_of(key), &format!("dropped: {why}"));
            }
        }
    }
}

pub(super) fn kind(node: &Node) -> &str {
    node.get("kind").and_then(Node::text).unwrap_or("document")
}

pub(super) fn convert(text: &str) -> Result<Draft, String> {
    let documents = cpi::text::parse_yaml(text).map_err(|error| error.to_string())?;
    let mut draft = Draft::default();
    documents.warnings.iter().for_each(|warning| draft.remark(warning));
    let objects =
        documents.roots.iter().flat_map(|root| root.get("items").map_or(std::slice::from_ref(root), Node::items));
    let is_job = |node: &&Node| {
        kind(node) == "PyTorchJob"
            || operators::is_volcano(node)
            || matches!(kind(node), "Job" | "CronJob")
                && node.get("apiVersion").and_then(Node::text).is_none_or(|version| version.starts_with("batch/"))
    };
    let (jobs, others): (Vec<&Node>, Vec<&Node>) = objects.partition(is_job);
    let root = match jobs[..] {
        [job] => job,
        [] => {
            if let Some(refusal) = others.iter().copied().find_map(operators::refusal) {
                return Err(refusal);
            }
            let found = others.first().map_or("nothing", |other| kind(other));
            return Err(format!("expected a Job of the API batch/v1, but found: {found}"));
        }
        [_, second, ..] => {
            return Err(format!("line {}: a second Job begins here; import one at a time", second.at.line));
        }
    };
    for other in others {
        draft.note(other.at.line, kind(other), "dropped: only the Job is converted");
    }
    let mut object = Object::new(root, "")?;
    for key in ["apiVersion", "kind", "status"] {
        object.take(key);
    }
    draft.name = metadata(&mut object, &mut draft)?;
    let mut spec = object.object("spec")?;
    if kind(root) == "CronJob" {
        let mut template = spec.object("jobTemplate")?;
        std::mem::replace(&mut spec, template.object("spec")?).finish(&mut draft);
        template.finish(&mut draft);
    }
    if kind(root) == "PyTorchJob" {
        operators::pytorch(&mut spec, &mut draft)?;
    } else if operators::is_volcano(root) {
        operators::volcano(&mut spec, &mut draft)?;
    } else {
        let pods = job(&mut spec, &mut draft)?;
        limits(&mut spec, &mut draft)?;
        template(&mut spec, &pods, &mut draft)?;
    }
    object.finish(&mut draft);
    spec.finish(&mut draft);
    if draft.ranks > 1 {
        draft.remark(
            "the pods become ranks, which start and fail together, and only the first returns outputs. Pod names do not \
             resolve: where the first pod's is written out in this file, CAUSEWAY_RANK0_ADDRESS replaces it",
        );
    }
    draft.complete();
    Ok(draft)
}

/// Returns the name, which may be empty.
fn metadata(object: &mut Object<'_>, draft: &mut Draft) -> Result<String, String> {
    let mut metadata = object.object("metadata")?;
    let name = metadata.text("name")?.or(metadata.text("generateName")?).unwrap_or_default();
    metadata.rest.retain(|entry| !GENERATED.contains(&entry.key.as_str()));
    metadata.finish(draft);
    Ok(name.trim_end_matches('-').to_owned())
}

/// Converts the number of pods to `ranks` if they can call each other by name, and otherwise to an array.
fn job(spec: &mut Object<'_>, draft: &mut Draft) -> Result<Pods, String> {
    let is_indexed = match spec.take("completionMode").map(|mode| (mode, mode.text())) {
        Some((_, Some("Indexed"))) => true,
        Some((_, Some("NonIndexed"))) | None => false,
        Some((mode, _)) => return Err(spec.invalid(mode, "completionMode", "Indexed or NonIndexed")),
    };
    let (completions, parallelism) = (spec.number("completions")?, spec.number("parallelism")?);
    let at_once = parallelism.map_or(1, |(count, _)| count.max(1));
    let count = completions.map_or(at_once, |(count, _)| count);
    if let Some((_, line)) = completions.filter(|_| count == 0) {
        return Err(format!("line {line}: a Job with no completions runs nothing"));
    }
    if let Some((_, line)) = parallelism.filter(|_| completions.is_none() && count > 1) {
        draft.note(
            line,
            &spec.path_of("parallelism"),
            "becomes an array, which succeeds only if all of its elements do",
        );
    }
    let subdomain = spec.peek("template").and_then(|template| template.get("spec")?.get("subdomain")?.text());
    if let Some(subdomain) = subdomain.filter(|_| is_indexed && count > 1 && at_once >= count) {
        draft.ranks = count;
        let first_host = Some(format!("{}-0.{subdomain}", draft.name));
        return Ok(Pods { index: Some(container::RANK), first_host, variables: Vec::new() });
    }
    if count > 1 {
        draft.max_failures = spec.number("maxFailedIndexes")?.map(|(count, _)| count + 1);
        draft.remark(
            "the pods become an array, whose elements start, fail and are retried separately, in any region; if they \
             work together, write ranks instead",
        );
    }
    if count > 1 || is_indexed {
        let limit = if count > 1 { format!("%{at_once}") } else { String::new() };
        draft.array = Some(format!("0-{}{limit}", count - 1));
    }
    Ok(Pods { index: is_indexed.then_some(r#""$CAUSEWAY_ARRAY_INDEX""#), ..Pods::default() })
}

/// Converts the limits on time and retries.
pub(super) fn limits(spec: &mut Object<'_>, draft: &mut Draft) -> Result<(), String> {
    if let Some((seconds, line)) = spec.number("activeDeadlineSeconds")? {
        let path = spec.path_of("activeDeadlineSeconds");
        draft.limit_runtime(line, &path, DurationText::from_secs(seconds));
        draft.note(line, &path, "becomes max_runtime, which limits each run instead of the whole job");
    }
    for key in ["backoffLimit", "backoffLimitPerIndex"] {
        let Some((retries, line)) = spec.number(key)? else { continue };
        let attempts = (retries + 1).min(20);
        draft.retry =
            Some(format!("{{ max_attempts: {attempts}{} }}", if retries > 0 { ", on_exit: any" } else { "" }));
        if attempts <= retries {
            draft.note(line, &spec.path_of(key), "lowered to 20 attempts, the most that a task has");
        }
    }
    if draft.retry.is_none() {
        draft.remark("no backoffLimit is given: a failed command is not retried unless you set retry.on_exit to any");
    }
    Ok(())
}

/// Converts the pod template in `spec`.
pub(super) fn template(spec: &mut Object<'_>, pods: &Pods, draft: &mut Draft) -> Result<(), String> {
    let mut template = spec.object("template")?;
    metadata(&mut template, draft)?;
    pod(template.object("spec")?, pods, draft)?;
    template.finish(draft);
    Ok(())
}

fn pod(mut spec: Object<'_>, pods: &Pods, draft: &mut Draft) -> Result<(), String> {
    if pods.first_host.is_some() {
        spec.take("subdomain");
    }
    // Both policies that a Job allows mean that a failure is retried.
    spec.take("restartPolicy");
    if let Some((seconds, line)) = spec.number("activeDeadlineSeconds")? {
        let time = DurationText::from_secs(seconds);
        draft.limit_runtime(line, "activeDeadlineSeconds", draft.max_runtime.map_or(time, |job| job.min(time)));
    }
    if let Some((seconds, line)) = spec.number("terminationGracePeriodSeconds")? {
        draft.grace_period = Some(DurationText { ms: (seconds * 1000).min(GRACE_PERIOD_MS_MAX) });
        if seconds * 1000 > GRACE_PERIOD_MS_MAX {
            draft.note(line, "terminationGracePeriodSeconds", "shortened to 1h, the longest grace_period");
        }
    }
    for secret in spec.list("imagePullSecrets")? {
        let name = secret.get("name").and_then(Node::text).unwrap_or_default();
        let name = name.to_uppercase().replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        let why = match draft.image_pull_secret {
            Some(_) => "dropped: a task has one image_pull_secret".to_owned(),
            None => format!("store USER:PASSWORD with `causeway secret set {name}`"),
        };
        draft.image_pull_secret.get_or_insert(name);
        draft.note(secret.at.line, "imagePullSecrets", &why);
    }
    let Some((first, others)) = spec.list("containers")?.split_first() else {
        return Err(format!("line {}: `{}` is missing", spec.line, spec.path_of("containers")));
    };
    for other in others {
        let name = other.get("name").and_then(Node::text).unwrap_or_default();
        draft.note(other.at.line, &format!("container {name}"), "dropped: a task has one container, the first");
    }
    let mut selector = spec.object("nodeSelector")?;
    container::convert(Object::new(first, "containers[0]")?, &mut selector, pods, draft)?;
    selector.finish(draft);
    spec.finish(draft);
    Ok(())
}
