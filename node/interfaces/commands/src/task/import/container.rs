//! Converts the container of a Kubernetes Job: its image, command, environment and resources.

use super::draft::{self, Draft};
use super::kubernetes::Object;
use adapter_contract::dictionary;
use cpi::resource::ChipKind;
use cpi::task::is_variable_name;
use cpi::text::{Entry, Node};
use std::str::FromStr;

const INDEX: &str = "JOB_COMPLETION_INDEX";
/// Maximum length of a value after its `$(NAME)` references are expanded.
const VALUE_BYTES_MAX: usize = cpi::task::ARGUMENT_BYTES_MAX;

/// Shell words for this server's rank and the first server's address.
pub(super) const RANK: &str = r#""${CAUSEWAY_RANK:-0}""#;
pub(super) const ADDRESS: &str = r#""${CAUSEWAY_RANK0_ADDRESS:-localhost}""#;

/// Text in a command or variable that depends on the cluster.
#[rustfmt::skip]
const DIFFERENCES: &[(&[&str], &str)] = &[
    (&[".svc", "kubectl ", "KUBERNETES_", "_SERVICE_HOST", "/var/run/secrets"], "the cluster's services and API cannot be reached"),
    (&["HOSTNAME", "hostname"], "the host name is not the pod's name, and has no index"),
    (&["apt-get ", "apt ", "yum ", "dnf ", "apk ", "sudo "], "needs root: install the packages in the image"),
    (&["http://", "https://", "s3://", "gs://", "pip install"], "needs a pool whose network reaches it"),
    (&["_VISIBLE_DEVICES"], "the region assigns the devices; ask for them under resources"),
    (&["sleep infinity", "tail -f /dev/null"], "the run is billed until max_runtime, and there is no `kubectl exec`"),
];

/// How the pods of a job know themselves and each other.
#[derive(Default)]
pub(super) struct Pods {
    /// A shell word for the completion index.
    pub index: Option<&'static str>,
    /// The DNS name of the first pod, without its namespace.
    pub first_host: Option<String>,
    /// What an operator sets. The values are shell words.
    pub variables: Vec<(&'static str, String)>,
}

/// Quotes text as one word of a shell command.
pub(super) fn quote(text: &str) -> String {
    let is_plain = !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "_-./=:,+@%".contains(c));
    if is_plain { text.to_owned() } else { cpi::text::shell_quote(text) }
}

/// The variables whose values are known only when the task runs, and the commands that set them.
struct Runtime<'a> {
    pods: &'a Pods,
    names: Vec<String>,
    exports: Vec<String>,
}

/// A value whose `$(NAME)` references are expanded.
enum Word {
    Text(String),
    /// A shell word that refers to variables.
    Shell(String),
}

impl Word {
    fn for_shell(&self) -> String {
        match self {
            Self::Text(text) => quote(text),
            Self::Shell(word) => word.clone(),
        }
    }
}

fn note_differences(text: &str, line: u64, draft: &mut Draft) {
    for (patterns, why) in DIFFERENCES {
        if let Some(pattern) = patterns.iter().find(|pattern| text.contains(**pattern)) {
            draft.note(line, pattern.trim_end(), why);
        }
    }
}

impl Runtime<'_> {
    /// Replaces the first pod's name, with any domain after it, by its address.
    fn resolve(&self, text: &str) -> Word {
        let Some(host) = self.pods.first_host.as_deref().filter(|host| text.contains(*host)) else {
            return Word::Text(text.to_owned());
        };
        let is_domain = |c: char| c.is_ascii_alphanumeric() || ".-".contains(c);
        let parts = text.split(host).enumerate().map(|(at, part)| {
            let part = if at > 0 && part.starts_with('.') { part.trim_start_matches(is_domain) } else { part };
            if part.is_empty() { String::new() } else { quote(part) }
        });
        Word::Shell(parts.collect::<Vec<_>>().join(ADDRESS))
    }

    fn export(&mut self, name: &str, word: &str) {
        self.names.push(name.to_owned());
        self.exports.push(format!("export {name}={word}\n"));
    }

    /// Expands as the kubelet does: `$$` is one `$`, and a reference to an unknown variable stays.
    fn expand(&self, node: &Node, draft: &mut Draft) -> Result<Word, String> {
        let line = node.at.line;
        let mut rest = node.text().ok_or_else(|| format!("line {line}: expected text; put it in quotes"))?;
        let (mut shell, mut text) = (String::new(), String::new());
        while let Some((before, after)) = rest.split_once('$') {
            text.push_str(before);
            let reference = after.strip_prefix('(').and_then(|inner| inner.split_once(')'));
            let Some((name, after)) = reference else {
                text.push('$');
                rest = after.strip_prefix('$').unwrap_or(after);
                continue;
            };
            rest = after;
            if self.names.iter().any(|known| known == name) {
                shell += &format!(
                    "{}\"${{{name}}}\"",
                    if text.is_empty() { String::new() } else { self.resolve(&text).for_shell() }
                );
                text.clear();
            } else {
                let value = draft.env.iter().find(|(known, _)| known == name);
                text += &value.map_or_else(|| format!("$({name})"), |(_, value)| value.clone());
            }
            let stored: usize = draft.env.iter().map(|(_, value)| value.len()).sum();
            if stored + shell.len() + text.len() > 2 * VALUE_BYTES_MAX {
                return Err(format!("line {line}: the command and the environment may each have at most 64 KiB"));
            }
        }
        text.push_str(rest);
        let word = match (shell.is_empty(), text.is_empty()) {
            (true, _) => self.resolve(&text),
            (false, true) => Word::Shell(shell),
            (false, false) => Word::Shell(shell + &self.resolve(&text).for_shell()),
        };
        note_differences(&word.for_shell(), line, draft);
        Ok(word)
    }

    fn variable(&mut self, item: &Node, draft: &mut Draft) -> Result<(), String> {
        let line = item.at.line;
        let name =
            item.get("name").and_then(Node::text).ok_or_else(|| format!("line {line}: a variable needs a name"))?;
        let what = format!("env {name}");
        let source = item.get("valueFrom");
        let field = source.and_then(|source| source.get("fieldRef")?.get("fieldPath")?.text()).unwrap_or_default();
        note_differences(name, line, draft);
        if super::review::is_network_setting(name) {
            draft.note(line, &what, "kept, but interfaces and proxies differ in each region");
        }
        if !is_variable_name(name) || name.starts_with("CAUSEWAY_") {
            draft.note(line, &what, "dropped: names have letters, digits and _, and do not begin with CAUSEWAY_");
        } else if source.is_none() {
            match item.get("value").map(|value| self.expand(value, draft)).transpose()? {
                Some(Word::Shell(word)) => self.export(name, &word),
                Some(Word::Text(text)) => {
                    if text.starts_with('$') || name.ends_with("PATH") && text.contains('$') {
                        draft.note(line, &what, "unlike Kubernetes, a run expands variables in paths");
                    }
                    draft.set_env(name, &text);
                }
                None => draft.set_env(name, ""),
            }
        } else if source.is_some_and(|source| source.get("secretKeyRef").is_some()) {
            draft.note(line, &what, &format!("store the value with `causeway secret set {name}`"));
            draft.secrets.push(name.to_owned());
            self.names.push(name.to_owned());
        } else if let Some(index) = self.pods.index.filter(|_| field.contains("job-completion-index")) {
            self.export(name, index);
        } else if matches!(field, "metadata.name" | "metadata.uid") {
            draft.note(line, &what, "is the task's id, which has no index and is the same on all ranks");
            self.export(name, r#""$CAUSEWAY_TASK""#);
        } else {
            draft.note(line, &what, "dropped: its value comes from the cluster; write it under env");
        }
        Ok(())
    }
}

pub(super) fn convert(
    mut container: Object<'_>,
    selector: &mut Object<'_>,
    pods: &Pods,
    draft: &mut Draft,
) -> Result<(), String> {
    let line = container.line;
    container.take("name");
    let image = container.text("image")?.ok_or_else(|| format!("line {line}: the container has no image"))?;
    draft.image = Some(image.to_owned());
    let mut runtime = Runtime { pods, names: Vec::new(), exports: Vec::new() };
    draft.remark(
        "the container must work without root, has another HOME, and has none of the cluster's services or credentials",
    );
    for item in container.list("env")? {
        runtime.variable(item, draft)?;
    }
    if let Some(index) = pods.index.filter(|_| !runtime.names.iter().any(|name| name == INDEX)) {
        runtime.export(INDEX, index);
    }
    for (name, word) in &pods.variables {
        runtime.export(name, word);
    }
    let (command, args) = (container.list("command")?, container.list("args")?);
    if let ([], [first, ..]) = (command, args) {
        let why =
            "a task's command replaces the image's entrypoint: if the image has one, put it before these arguments";
        draft.note(first.at.line, "args", why);
    }
    let (mut words, mut bytes) = (Vec::new(), 0);
    for node in command.iter().chain(args) {
        let word = runtime.expand(node, draft)?;
        bytes += word.for_shell().len();
        if bytes > 2 * VALUE_BYTES_MAX {
            return Err(format!("line {}: a command may have at most 64 KiB", node.at.line));
        }
        words.push(word);
    }
    let mut prologue = runtime.exports;
    prologue.extend(container.text("workingDir")?.map(|folder| format!("cd {}\n", quote(folder))));
    let texts = words.iter().map(|word| if let Word::Text(text) = word { Some(text.clone()) } else { None });
    match texts.collect::<Option<Vec<String>>>() {
        _ if words.is_empty() => {
            draft.remark("the image's command starts in the run's directory, not in the image's WORKDIR");
            for step in prologue {
                draft.note(
                    line,
                    step.trim_end(),
                    "dropped: put it in a run script that then starts the image's entrypoint",
                );
            }
        }
        Some(command) if prologue.is_empty() => {
            draft.command = command;
            draft.remark("the command starts in the run's directory, not in the image's WORKDIR");
        }
        _ => {
            let command: Vec<String> = words.iter().map(Word::for_shell).collect();
            draft.script = Some(format!("{}exec {}\n", prologue.concat(), command.join(" ")));
            draft.remark("the image needs /bin/sh for the run script, which starts in the run's directory");
        }
    }
    resources(container.object("resources")?, selector, draft)?;
    container.finish(draft);
    Ok(())
}

/// A task's request is also its limit, so a container's limit takes precedence.
fn resources(mut resources: Object<'_>, selector: &mut Object<'_>, draft: &mut Draft) -> Result<(), String> {
    let dictionary = dictionary::active();
    let kind_of = |key: &str| {
        let known = dictionary.kubernetes_resources().iter().find(|resource| resource.name == key);
        known.map(|resource| resource.kind)
    };
    let is_model = |text: &str| dictionary.recognise_chip(text).iter().any(|chip| chip.kind != ChipKind::Cpu);
    let mut chips: Option<(&Entry, u64)> = None;
    for key in ["limits", "requests"] {
        let mut amounts = resources.object(key)?;
        for (name, has_limit) in [("cpu", draft.cpu.is_some()), ("memory", draft.memory.is_some())] {
            if let Some(request) = amounts.peek(name).filter(|_| key == "requests" && !has_limit) {
                draft.note(request.at.line, &amounts.path_of(name), "is also the limit: a run cannot use more");
            }
        }
        draft.cpu = draft.cpu.or(quantity(&mut amounts, "cpu")?);
        draft.memory = draft.memory.or(quantity(&mut amounts, "memory")?);
        draft.storage = draft.storage.or(quantity(&mut amounts, "ephemeral-storage")?);
        let is_chip =
            |entry: &Entry| kind_of(&entry.key).is_some() && chips.is_none_or(|(chip, _)| chip.key == entry.key);
        if let Some(entry) = amounts.take_if(is_chip) {
            let count = entry.value.text().and_then(|text| text.parse().ok());
            chips = chips
                .or(Some((entry, count.ok_or_else(|| amounts.invalid(&entry.value, &entry.key, "a whole number"))?)));
        }
        amounts.finish(draft);
    }
    if let Some((Entry { key, at, .. }, count)) = chips.filter(|(_, count)| *count > 0) {
        let kind = kind_of(key).unwrap_or(ChipKind::Gpu);
        let label =
            selector.take_if(|entry| entry.value.text().is_some_and(is_model)).and_then(|entry| entry.value.text());
        // Huawei's device plugin publishes every generation as Ascend910.
        let model = label.or(key.rsplit('/').next().filter(|name| *name != "Ascend910" && is_model(name)));
        if model.is_none() {
            draft.note(
                at.line,
                key,
                &format!("any maker's {} matches; name a model, as in MODEL:{count}", kind.code()),
            );
        }
        draft.chips = Some(draft::chips(kind, model, count));
    }
    resources.finish(draft);
    Ok(())
}

/// In Kubernetes, `16G` is decimal.
fn quantity<T: FromStr>(amounts: &mut Object<'_>, key: &str) -> Result<Option<T>, String> {
    let Some(node) = amounts.take(key) else { return Ok(None) };
    let text = match node.text().unwrap_or_default() {
        text if text.ends_with(['k', 'M', 'G', 'T', 'P', 'E']) => format!("{text}B"),
        text => text.parse::<f64>().map_or_else(|_| text.to_owned(), |number| number.to_string()),
    };
    let example = if key == "cpu" { "a quantity such as 2 or 500m" } else { "a quantity such as 512Mi or 16G" };
    text.parse().map(Some).map_err(|_| amounts.invalid(node, key, example))
}
