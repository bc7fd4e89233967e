//! Reads the fields that have several forms, other than inputs and outputs.

use super::fields::{ARRAY, CHECKPOINT, CHIPS, ENVIRONMENT, Field, Shape};
use super::reader::{Read, Reader, invalid, wrong_kind};
use super::{TaskDocumentError, advice, script_command};
use crate::task::ChipRequest;
use crate::task::job::TaskArray;
use crate::text::{Content, Entry, Node, Position};
use serde_json::{Map, Value, json};

impl Reader {
    pub(super) fn command(&mut self, node: &Node, field: &Field, path: &str) -> Read {
        let Position { line, column } = node.at;
        match &node.content {
            Content::List(_) => self.list(node, field, Shape::Text, path),
            Content::Scalar { .. } if field.name == "args" => Err(wrong_kind(node, field)),
            Content::Scalar { text, .. } => {
                let (field, example) = (field.name.to_owned(), advice::command_as_list(text));
                Err(TaskDocumentError::WrongKind { field, example, line, column })
            }
            Content::Map(_) => Err(wrong_kind(node, field)),
        }
    }

    pub(super) fn script(&mut self, node: &Node, field: &Field) -> Read {
        if let Content::List(_) = node.content {
            let message = "write the script's lines, indented, below `run: |`; a list of arguments goes in `command`";
            return Err(invalid(node.at, field.name, message));
        }
        let script = self.text(node, field)?.replace("\r\n", "\n");
        let is_shell = |word: &str| matches!(word, "sh" | "bash" | "dash" | "ash");
        let shebang = script.lines().next().and_then(|line| line.strip_prefix("#!"));
        if shebang.is_some_and(|line| !line.split(['/', ' ', '\t']).any(is_shell)) {
            let message = "the script is run by bash or sh, whatever its #! line says; send other scripts as inputs";
            return Err(invalid(node.at, field.name, message));
        }
        if script.trim().is_empty() {
            return Err(invalid(node.at, field.name, "the script is empty; indent its lines below `run: |`"));
        }
        Ok(script_command(&script).into())
    }

    /// A map, or a list of `NAME=value` or of Kubernetes' `{ name, value }`.
    pub(super) fn env(&mut self, node: &Node, field: &Field, path: &str) -> Read {
        let mut env = Map::new();
        let mut set = |reader: &mut Self, at: Position, name: &str, value: &str| {
            reader.places.record(&format!("{path}.{name}"), at, true);
            env.insert(name.to_owned(), value.into());
        };
        match &node.content {
            Content::Map(entries) => {
                for Entry { key, at, value } in entries {
                    self.check_lookalikes(value, key);
                    set(self, *at, key, variable(key, value)?);
                }
            }
            Content::List(items) => {
                for item in items {
                    self.check_lookalikes(item, field.name);
                    let (name, value) = assignment(item)?;
                    set(self, item.at, name, value);
                }
            }
            Content::Scalar { .. } => return Err(wrong_kind(node, field)),
        }
        Ok(env.into())
    }

    /// Docker Compose and Nomad list variables under this name.
    pub(super) fn environment(&mut self, node: &Node, field: &Field, path: &str) -> Read {
        let is_variable = |entry: &Entry| entry.key.starts_with(|c: char| c.is_ascii_uppercase());
        match &node.content {
            Content::Scalar { text, .. } if !text.contains('=') => Ok(json!({ "file": self.text(node, field)? })),
            Content::Map(entries) if !entries.iter().any(is_variable) => {
                self.map(node, ENVIRONMENT, path).map(Value::from)
            }
            _ => {
                let message = "variables go in `env`; this field names packages, as in `environment: requirements.txt`";
                Err(invalid(node.at, field.name, message))
            }
        }
    }

    /// A name, a list of names, or SkyPilot's map of names without values.
    pub(super) fn secrets(&mut self, node: &Node, field: &Field, path: &str) -> Read {
        let Content::Map(entries) = &node.content else { return self.list(node, field, Shape::Text, path) };
        if let Some(entry) = entries.iter().find(|entry| !entry.value.is_null()) {
            let message =
                "list only names, as in `secrets: [HF_TOKEN]`, and store the values with `causeway secret set`";
            return Err(invalid(entry.at, field.name, message));
        }
        Ok(entries.iter().map(|entry| entry.key.as_str()).collect())
    }

    /// `A100:8`, `{ A100: 8 }` or the canonical map. A count of zero in the short forms means no chips.
    pub(super) fn chips(&mut self, node: &Node, field: &Field, path: &str) -> Read {
        let is_model = |entry: &Entry| entry.key.contains(|c: char| c.is_ascii_digit());
        let text = match &node.content {
            Content::Scalar { text, .. } => text.clone(),
            Content::Map(entries) if !entries.iter().any(is_model) => {
                return self.map(node, CHIPS, path).map(Value::from);
            }
            Content::Map(entries) if entries.len() == 1 => {
                format!("{}:{}", entries[0].key, entries[0].value.text().unwrap_or("1"))
            }
            _ => {
                return Err(invalid(
                    node.at,
                    field.name,
                    "name one model, as in A100:8; alternatives go in `variants`",
                ));
            }
        };
        let chips = ChipRequest::parse(&text).map_err(|why| invalid(node.at, field.name, &why))?;
        Ok(if chips.count == Some(0) { Value::Null } else { json!(chips) })
    }

    pub(super) fn checkpoint(&mut self, node: &Node, field: &Field, path: &str) -> Read {
        match &node.content {
            Content::Map(_) => {
                let mut map = self.map(node, CHECKPOINT, path)?;
                map.retain(|_, value| value.as_array().is_none_or(|paths| !paths.is_empty()));
                if !map.contains_key("path") && !map.contains_key("paths") {
                    let why = format!("`path` is required in {path}, as in `path: checkpoints`");
                    return Err(TaskDocumentError::at(node.at, &why));
                }
                Ok(map.into())
            }
            Content::List(items) => match items.as_slice() {
                [] => Err(invalid(node.at, field.name, "name the folder to save, as in `checkpoint: checkpoints`")),
                [only] => Ok(json!({ "path": self.value(only, field, Shape::Folder, path)? })),
                _ => Ok(json!({ "paths": self.list(node, field, Shape::Folder, &format!("{path}.paths"))? })),
            },
            Content::Scalar { text, is_plain: true } if matches!(text.as_str(), "true" | "false" | "yes" | "no") => {
                Err(invalid(node.at, field.name, "name the folder to save, as in `checkpoint: checkpoints`"))
            }
            _ => Ok(json!({ "path": self.value(node, field, Shape::Folder, path)? })),
        }
    }

    pub(super) fn array(&mut self, node: &Node, field: &Field, path: &str) -> Read {
        if let Content::Map(_) = node.content {
            return self.map(node, ARRAY, path).map(Value::from);
        }
        if let Some(number) = node.text().and_then(|text| text.trim().parse::<u32>().ok()).filter(|number| *number > 0)
        {
            let last = number - 1;
            let message =
                format!("write 0-{last} for {number} elements, or [{number}] for the one element of that index");
            return Err(invalid(node.at, field.name, &message));
        }
        let array = TaskArray::parse(&indices(node, field)?).map_err(|why| invalid(node.at, field.name, &why))?;
        Ok(json!(array))
    }
}

/// The indices of an array as text, from text or a list.
pub(super) fn indices(node: &Node, field: &Field) -> Read<String> {
    let items = if let Content::List(items) = &node.content { items.as_slice() } else { std::slice::from_ref(node) };
    let parts: Option<Vec<&str>> = items.iter().map(Node::text).collect();
    parts.map(|parts| parts.join(",")).ok_or_else(|| wrong_kind(node, field))
}

fn variable<'a>(name: &str, value: &'a Node) -> Read<&'a str> {
    let message = if value.is_null() { NO_VALUE } else { "the value of a variable is text: put it in quotes" };
    value.text().ok_or_else(|| invalid(value.at, name, message))
}

const NO_VALUE: &str = "the variable has no value: write one (\"\" is the empty one), list the name under `secrets`, \
                        or pass it from your shell with --env";

/// The name and value of an item of an `env` list.
fn assignment(item: &Node) -> Read<(&str, &str)> {
    let is_pair = item.entries().iter().all(|entry| matches!(entry.key.as_str(), "name" | "value"));
    match (item.text(), item.get("name").and_then(Node::text), item.entries()) {
        (Some(text), ..) => text.split_once('=').ok_or_else(|| invalid(item.at, text, NO_VALUE)),
        (_, Some(name), _) if is_pair => {
            let value = item.get("value").ok_or_else(|| invalid(item.at, name, NO_VALUE))?;
            Ok((name, variable(name, value)?))
        }
        (_, _, [Entry { key, value, .. }]) if !key.contains('=') => Ok((key, variable(key, value)?)),
        _ => Err(invalid(item.at, "env", "write each item as \"NAME=value\"; secrets go in `secrets`")),
    }
}
