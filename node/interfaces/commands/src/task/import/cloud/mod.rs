//! Converts the files of SkyPilot and dstack.
//!
//! Each tool's reader fills the [`Draft`] with the fields that tasks have too, and a [`job::Job`] with the rest. From the
//! job's commands, [`needs`] infers what they expect of their machine, and [`wrapper`] writes a script that provides it.

mod amounts;
mod dstack;
mod files;
mod job;
mod needs;
mod service;
mod skypilot;
mod wrapper;

use super::draft::Draft;
use super::kubernetes::Object;
use cpi::text::{Content, Node};

const SKYPILOT_FIELDS: [&str; 7] = ["run", "setup", "resources", "file_mounts", "envs", "num_nodes", "service"];
const OWN_FIELDS: [&str; 8] = ["command", "env", "image", "inputs", "outputs", "max_runtime", "placement", "ranks"];

/// `None` if the text is a file of neither. `arguments` are dstack's `run.args`.
pub(super) fn convert(text: &str, arguments: &[String]) -> Option<Result<Draft, String>> {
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
    let is_dstack = has_any(&["type"]);
    if !is_dstack && !has_any(&SKYPILOT_FIELDS) {
        return None;
    }
    if !is_dstack && has_any(&OWN_FIELDS) {
        return Some(Err("this is already a task document".to_owned()));
    }
    if documents.roots.len() > 1 {
        return Some(Err(
            "this file has several tasks: import each from its own file, and order them with `after`".to_owned()
        ));
    }

    if !is_dstack && !arguments.is_empty() {
        return Some(Err(super::NO_ARGUMENTS.to_owned()));
    }

    let mut draft = Draft::default();
    documents.warnings.iter().for_each(|warning| draft.remark(warning));
    let first_group = root.get("groups").and_then(|groups| groups.items().first());
    if let Some(range) = first_group.unwrap_or(root).get("resources").and_then(amounts::find_range) {
        draft.remark(&format!("a range such as {range} became its least value, which is also the run's limit"));
    }

    let job = Object::new(root, "").and_then(|root| match is_dstack {
        true => dstack::convert(root, arguments, &mut draft),
        false => skypilot::convert(root, &mut draft),
    });
    Some(job.map(|job| {
        job.finish(&mut draft);
        draft
    }))
}

/// The items of a list, or the value itself.
fn one_or_more(node: &Node) -> &[Node] {
    if matches!(node.content, Content::List(_)) { node.items() } else { std::slice::from_ref(node) }
}

fn is_true(node: &Node) -> bool {
    node.text().is_some_and(|text| ["true", "yes", "on"].contains(&text.to_ascii_lowercase().as_str()))
}

fn is_name_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// Replaces `$NAME` and `${NAME}` by the values in `env`. Other references stay.
fn expand(text: &str, env: &[(String, String)]) -> String {
    let mut pieces = text.split('$');
    let mut expanded = pieces.next().unwrap_or_default().to_owned();

    for piece in pieces {
        let braced = piece.strip_prefix('{').and_then(|rest| rest.split_once('}'));
        let bare = piece.split_at(piece.find(|c| !is_name_character(c)).unwrap_or(piece.len()));
        let (name, rest) = braced.unwrap_or(bare);

        let value = env.iter().find(|(known, _)| known == name).filter(|_| expanded.len() < 1 << 20);
        match value {
            Some((_, value)) => expanded.extend([value.as_str(), rest]),
            None => expanded.extend(["$", piece]),
        }
    }
    expanded
}
