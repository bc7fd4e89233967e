//! What the files of SkyPilot and dstack share: how they are recognised, and their amounts, variables and files.

use super::draft::{Draft, scalar};
use super::kubernetes::Object;
use super::{dstack, skypilot};
use cpi::dictionary::Dictionary;
use cpi::task::{ChipRequest, VARIANTS_MAX};
use cpi::text::{Content, Node};
use cpi::units::{ByteSize, CpuAmount};

const SKYPILOT_FIELDS: [&str; 7] = ["run", "setup", "resources", "file_mounts", "envs", "num_nodes", "service"];
const OWN_FIELDS: [&str; 8] = ["command", "env", "image", "inputs", "outputs", "max_runtime", "placement", "ranks"];

pub(super) const RANK: &str = "${CAUSEWAY_RANK:-0}";
pub(super) const RANKS: &str = "${CAUSEWAY_RANKS:-1}";
/// One address on each line.
pub(super) const ADDRESSES: &str = r#""$(echo "${CAUSEWAY_RANK_ADDRESSES:-127.0.0.1}" | tr , '\n')""#;

/// `None` if the text is a file of neither.
pub(super) fn convert(text: &str) -> Option<Result<Draft, String>> {
    let documents = match cpi::text::parse_yaml(text) {
        Ok(documents) => documents,
        Err(error) => {
            let is_field = |line: &str| {
                line.split_once(':').is_some_and(|(key, _)| key == "type" || SKYPILOT_FIELDS.contains(&key))
            };
            return text.lines().any(is_field).then(|| Err(error.to_string()));
        }
    };
    let root = documents.roots.last().filter(|root| root.get("apiVersion").or(root.get("kind")).is_none())?;
    let has_any = |fields: &[&str]| fields.iter().any(|field| root.get(field).is_some());
    let converter = match (has_any(&["type"]), has_any(&SKYPILOT_FIELDS)) {
        (true, _) => dstack::convert,
        (false, true) if has_any(&OWN_FIELDS) => return Some(Err("this is already a task document".to_owned())),
        (false, true) => skypilot::convert,
        (false, false) => return None,
    };
    if documents.roots.len() > 1 {
        return Some(Err(
            "this file has several tasks: import each from its own file, and order them with `after`".to_owned()
        ));
    }
    let mut draft = Draft::default();
    documents.warnings.iter().for_each(|warning| draft.remark(warning));
    if let Some(range) = root.get("resources").and_then(find_range) {
        draft.remark(&format!("a range such as {range} became its least value, which is also the run's limit"));
    }
    Some(Object::new(root, "").and_then(|root| converter(root, &mut draft)).map(|()| draft))
}

fn find_range(node: &Node) -> Option<&str> {
    let own = node.text().filter(|text| text.len() <= 40 && (text.contains("..") || text.ends_with('+')));
    own.or_else(|| node.entries().iter().find_map(|entry| find_range(&entry.value)))
}

/// The items of a list, or the value itself.
pub(super) fn one_or_more(node: &Node) -> &[Node] {
    if matches!(node.content, Content::List(_)) { node.items() } else { std::slice::from_ref(node) }
}

/// The least value that `4`, `4+`, `4..8` or `..8` allows.
pub(super) fn least(text: &str) -> &str {
    let (low, high) = text.split_once("..").unwrap_or((text, ""));
    (if low.trim().is_empty() { high } else { low }).trim().trim_end_matches('+')
}

pub(super) fn is_true(node: &Node) -> bool {
    node.text().is_some_and(|text| ["true", "yes", "on"].contains(&text.to_ascii_lowercase().as_str()))
}

pub(super) fn cores(object: &mut Object<'_>, key: &str) -> Result<Option<CpuAmount>, String> {
    let Some(node) = object.take(key) else { return Ok(None) };
    // dstack may put an architecture first, or in a map.
    let count = node.get("count").unwrap_or(node).text().and_then(|text| text.rsplit(':').next());
    count
        .and_then(|count| least(count).parse().ok())
        .map(Some)
        .ok_or_else(|| object.invalid(node, key, "a number of cores"))
}

/// Both tools read a bare number, and GB, as GiB.
pub(super) fn size(object: &mut Object<'_>, key: &str) -> Result<Option<ByteSize>, String> {
    let Some(node) = object.take(key) else { return Ok(None) };
    let text = least(node.get("size").unwrap_or(node).text().unwrap_or_default()).to_ascii_uppercase();
    let text = text.trim_end_matches('B').trim_end_matches('I');
    let unit = if text.ends_with(|last: char| last.is_ascii_digit()) { "G" } else { "" };
    format!("{text}{unit}").parse().map(Some).map_err(|_| object.invalid(node, key, "a size such as 32GB"))
}

pub(super) fn is_known_chip(request: &str) -> bool {
    let is_known = |chips: ChipRequest| chips.model.is_none() || !chips.models(&Dictionary::latest()).is_empty();
    ChipRequest::parse(request).is_ok_and(is_known)
}

/// The first known one of `requests`, such as `A100:8`, becomes the task's chips, and the others its variants.
pub(super) fn choose_chips(draft: &mut Draft, line: u64, requests: &[String]) {
    let mut known: Vec<&String> = Vec::new();
    for request in requests.iter().take(64) {
        if !is_known_chip(request) {
            draft.note(line, request, "not in the dictionary; `causeway dict get chips` lists the chips");
        } else if known.len() > VARIANTS_MAX {
            draft.note(line, request, "dropped: a task has at most 8 variants");
        } else if !known.contains(&request) {
            known.push(request);
        }
    }
    // Without a known one, validation names the nearest.
    draft.chips = known.first().copied().or(requests.first()).map(|request| ("gpus", scalar(request)));
    draft.other_chips = known.into_iter().skip(1).cloned().collect();
}

/// A variable without a value comes from the user's shell, and is usually a credential. Other regions store `env`.
pub(super) fn variable(draft: &mut Draft, line: u64, name: &str, value: Option<&str>) {
    let is_credential =
        ["_TOKEN", "_API_KEY", "_ACCESS_KEY", "_SECRET", "PASSWORD"].iter().any(|end| name.ends_with(end));
    match value.filter(|value| !is_credential && !value.contains("${{")) {
        Some(value) => draft.set_env(name, value),
        None if draft.secrets.iter().any(|secret| secret == name) => {}
        None => {
            draft.secrets.push(name.to_owned());
            draft.note(line, name, "now a secret: store it with `causeway secret set`, or move it to env");
        }
    }
}

/// Adds an input for a file, folder or bucket that the original puts at `target`.
pub(super) fn mount(draft: &mut Draft, line: u64, target: &str, source: &str) {
    let is_local = !source.contains("://");
    if !is_local && !cpi::task::job::is_url(source) {
        return draft.note(line, target, "dropped: an input's URL begins with s3://, https:// or http://");
    }
    let path = target.trim_start_matches("~/").trim_start_matches("./").trim_matches('/');
    if target.starts_with('/') {
        draft.note(
            line,
            target,
            &format!("now at $HOME/{path}, in the run's folder; change the commands that name it"),
        );
    }
    let is_prefix = source.strip_prefix("s3://").is_some_and(|key| {
        !key.ends_with('/')
            && key.split_once('/').is_none_or(|(_, key)| std::path::Path::new(key).extension().is_none())
    });
    let from = format!("{source}{}", if is_prefix { "/" } else { "" });
    draft.inputs.push(format!("{{ path: {}, from: {} }}", scalar(path), scalar(&from)));
}

/// Sets the script, after those of the tool's `variables` that it may need. Their names begin with `prefix`.
pub(super) fn set_script(draft: &mut Draft, script: &str, prefix: &str, variables: &[(&str, &str)]) {
    let words = script.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let named: std::collections::BTreeSet<&str> = words.filter(|word| word.starts_with(prefix)).collect();
    let needed = variables.iter().filter(|(name, _)| draft.ranks > 1 || named.contains(name));
    let exports: Vec<String> = needed.map(|(name, value)| format!("export {name}={value}\n")).collect();
    for name in named.into_iter().filter(|name| variables.iter().all(|(known, _)| known != name)).take(20) {
        draft.remark(&format!("{name} is not set here"));
    }
    draft.script = Some(format!("{}{}\n", exports.concat(), script.trim_end()));
}

/// Adds the port to the `service` block. Replicas get it in `PORT`, which the document may not set itself.
pub(super) fn set_port(draft: &mut Draft, port: Option<&str>) {
    let variable = draft.env.iter().position(|(name, _)| name == "PORT").map(|at| draft.env.remove(at).1);
    match port.map(str::to_owned).or(variable) {
        Some(port) => {
            draft.service.push(("port", port.parse::<u16>().map_or_else(|_| scalar(&port), |port| port.to_string())));
            draft
                .remark("replicas on one machine may share its ports: better remove service.port, and listen on $PORT");
        }
        None => draft.remark("no port is given: the program must listen on $PORT"),
    }
}

/// Remarks on what the tools' own machine images provide.
pub(super) fn complete(draft: &mut Draft) {
    if draft.image.is_none() {
        draft.remark("without an image, the run has only the provider's programs: name one with Python, conda or CUDA");
    }
    draft.complete();
}
