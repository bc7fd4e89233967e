//! Reads inputs and outputs: their short forms, default paths, and spellings such as `./x` and `x/`.

use super::Places;
use super::fields::{Field, INPUT, OUTPUT, VOLUME};
use super::reader::{Read, Reader, invalid};
use crate::task::is_run_path;
use crate::task::job::{DATASET_SCHEME, Hub, InputKind, is_upload, is_url};
use crate::text::{Content, Node};
use serde_json::{Map, Value, json};

const WILDCARDS: [char; 3] = ['*', '?', '['];

impl Reader {
    /// Reads the long form, or the short form as the value of `key`.
    fn entry(&mut self, node: &Node, field: &Field, fields: &[Field], key: &str, path: &str) -> Read {
        Ok(match node.content {
            Content::Map(_) => self.map(node, fields, path)?.into(),
            _ => Value::from_iter([(key, self.text(node, field)?)]),
        })
    }

    pub(super) fn input(&mut self, node: &Node, field: &Field, path: &str) -> Read {
        let mut input = self.entry(node, field, INPUT, "from", path)?;
        let from = input.get("from").and_then(Value::as_str).map(with_lower_case_scheme);
        let target = match (input.get("path").and_then(Value::as_str), &from) {
            // HTTP has no folders, so this is the folder that receives the file.
            (Some(folder), Some(from)) if folder.ends_with('/') && is_url(from) && from.starts_with("http") => {
                folder_path(&format!("{folder}{}", default_path(from)))
            }
            (Some(target), _) => folder_path(target),
            (None, Some(from)) => default_path(from),
            (None, None) => return Err(invalid(node.at, field.name, "an input needs `from`, or `path` and `digest`")),
        };
        let is_model = from.as_deref().and_then(Hub::of).is_some();
        if let Some(name) =
            ["include", "exclude", "token_secret"].into_iter().find(|name| !is_model && !input[*name].is_null())
        {
            return Err(invalid(node.at, name, "this is for an input from hf:// or modelscope://"));
        }
        input["path"] = target.into();
        if let Some(from) = from {
            input["from"] = from.into();
        }
        if input["folder"] != true {
            input.as_object_mut().and_then(|input| input.remove("folder"));
        } else if input["digest"].is_null() || input["size_bytes"].is_null() {
            return Err(invalid(node.at, "folder", "this is for uploaded folders; to send one, write `from: data/`"));
        }
        Ok(input)
    }

    pub(super) fn volume(&mut self, node: &Node, field: &Field, path: &str) -> Read {
        if !matches!(node.content, Content::Map(_)) {
            let parts = self.text(node, field)?.split_once(':');
            let expected =
                || invalid(node.at, field.name, "write a lasting volume as NAME:PATH, as in pip-cache:.cache/pip");
            return parts.map(|(name, at)| json!({ "name": name, "path": folder_path(at) })).ok_or_else(expected);
        }
        let volume = self.map(node, VOLUME, path)?;
        if volume.contains_key("size") && volume.contains_key("home") {
            return Err(invalid(node.at, "home", "this is for a lasting volume, which has no `size` in a task"));
        }
        Ok(volume.into())
    }

    pub(super) fn output(&mut self, node: &Node, field: &Field, path: &str) -> Read {
        let mut output = self.entry(node, field, OUTPUT, "path", path)?;
        let written = output["path"].as_str().unwrap_or_default();
        let (name, is_folder) = (folder_path(written), written.ends_with('/'));
        output["path"] = if is_folder && !name.ends_with('/') { format!("{name}/") } else { name }.into();
        if let Some(to) = output["to"].as_str().map(with_lower_case_scheme) {
            output["to"] = to.into();
        }
        Ok(output)
    }
}

/// Records where the canonical form, which groups inputs and outputs by kind, numbers them differently.
pub(super) fn renumber(task: &Map<String, Value>, places: &mut Places) {
    let mut group = |list: &str, kind: fn(&Value) -> u8| {
        let entries = task.get(list).and_then(Value::as_array).into_iter().flatten();
        let mut order: Vec<(u8, usize)> = entries.map(kind).zip(0..).collect();
        order.sort_unstable();
        for (canonical, (_, written)) in order.into_iter().enumerate().filter(|(at, (_, written))| at != written) {
            places.rename(format!("{list}[{canonical}]"), format!("{list}[{written}]"));
        }
    };
    group("inputs", |input| InputKind::of(input) as u8);
    group("outputs", |output| u8::from(is_upload(output)));
    group("volumes", |volume| u8::from(volume["size"].is_null()));
}

/// Removes leading `./` and trailing slashes.
pub(super) fn folder_path(mut path: &str) -> String {
    while let Some(rest) = path.strip_prefix("./") {
        path = Some(rest.trim_start_matches('/')).filter(|rest| !rest.is_empty()).unwrap_or(".");
    }
    Some(path.trim_end_matches('/')).filter(|rest| !rest.is_empty()).unwrap_or(path).to_owned()
}

fn with_lower_case_scheme(text: &str) -> String {
    let lowered = text.split_once("://").map(|(scheme, rest)| format!("{}://{rest}", scheme.to_ascii_lowercase()));
    lowered.filter(|url| is_url(url)).unwrap_or_else(|| text.to_owned())
}

/// Where an input without a `path` goes. A source below the document's folder keeps its path, and any other keeps its
/// last name. For a pattern, this is the folder before the first wildcard.
fn default_path(from: &str) -> String {
    let last_name = |path: &str| {
        let name = path.trim_end_matches('/').rsplit(['/', '\\']).next().unwrap_or_default();
        if matches!(name, "" | ".." | "~") { ".".to_owned() } else { name.to_owned() }
    };
    let before_wildcard = |path: &str| match path.split_once(WILDCARDS) {
        Some((fixed, _)) => fixed.rsplit_once('/').map_or(".", |(folder, _)| folder).to_owned(),
        None => path.to_owned(),
    };
    if let Some(dataset) = from.strip_prefix(DATASET_SCHEME) {
        let (dataset, path) = dataset.split_once('/').unwrap_or((dataset, ""));
        return folder_path(&format!("{}/{path}", dataset.split('@').next().unwrap_or_default()));
    }
    if let Some((_, model)) = Hub::of(from) {
        return last_name(model.split('@').next().unwrap_or_default());
    }
    if let Some((scheme, rest)) = from.split_once("://") {
        let is_http = scheme.starts_with("http");
        return last_name(if is_http { rest.split(['?', '#']).next().unwrap_or(rest) } else { rest });
    }
    if let Some(source) = from.strip_prefix("task:") {
        let output = source.split_once('/').map_or("", |(_, output)| output);
        return if output.is_empty() { ".".to_owned() } else { folder_path(&before_wildcard(output)) };
    }
    let path = folder_path(&before_wildcard(from));
    if is_run_path(&path) && !path.starts_with("~/") { path } else { last_name(&path) }
}
