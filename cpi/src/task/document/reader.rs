//! Checks a document's tree against the table of fields and converts it to canonical JSON.

use super::fields::{Convert, Field, NOTIFY, Shape, TASK, convert};
use super::{Places, TaskDocumentError, advice, files, printable};
use crate::text::{Content, Entry, Node, Position, is_odd_space};
use crate::units::ByteSize;
use serde_json::{Map, Value, json};

pub(super) type Read<T = Value> = Result<T, TaskDocumentError>;

/// Maximum number of warnings about one document.
const WARNINGS_MAX: usize = 20;

pub(super) struct Reader {
    pub places: Places,
    pub warnings: Vec<String>,
}

/// An error in the value of the field `name`.
pub(super) fn invalid(at: Position, name: &str, message: &str) -> TaskDocumentError {
    TaskDocumentError::at(at, &format!("`{}`: {message}", printable(name, 64)))
}

pub(super) fn wrong_kind(node: &Node, field: &Field) -> TaskDocumentError {
    let Position { line, column } = node.at;
    TaskDocumentError::WrongKind { field: field.name.to_owned(), example: field.example.to_owned(), line, column }
}

fn join(path: &str, name: &str) -> String {
    if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") }
}

impl Reader {
    pub(super) fn task(&mut self, root: &Node) -> Read {
        if let Some(message) = advice::for_other_format(root) {
            return Err(TaskDocumentError::at(root.at, message));
        }
        let task = self.map(root, TASK, "")?;
        files::renumber(&task, &mut self.places);
        Ok(task.into())
    }

    fn warn(&mut self, at: Position, name: &str, message: &str) {
        if self.warnings.len() < WARNINGS_MAX {
            self.warnings.push(format!("line {}: `{}`: {message}", at.line, printable(name, 64)));
        }
    }

    /// Reads a map. A field without a value counts as absent.
    pub(super) fn map(&mut self, node: &Node, fields: &[Field], path: &str) -> Read<Map<String, Value>> {
        let mut map = Map::new();
        let mut written: Vec<&Field> = Vec::new();
        for Entry { key, at, value } in node.entries() {
            if path.is_empty() && key.starts_with("x-") {
                continue;
            }
            let Some(field) = fields.iter().find(|field| field.name == key) else {
                let (field, nearest) = (printable(key, 64), advice::meant(key, fields, path));
                return Err(TaskDocumentError::UnknownField { field, nearest, line: at.line, column: at.column });
            };
            if value.is_null() {
                continue;
            }
            if let Some(other) = written.iter().find(|other| other.canonical == field.canonical) {
                let both = format!("write either this or `{}`, not both", other.name);
                return Err(invalid(*at, key, if other.name == key { "this field is given twice" } else { &both }));
            }
            written.push(field);
            let inner = join(path, key);
            self.places.record(&inner, *at, value.text().is_some());
            if field.canonical != field.name {
                self.places.rename(join(path, field.canonical), inner.clone());
            }
            map.insert(field.canonical.to_owned(), self.value(value, field, field.shape, &inner)?);
        }
        if let Some(Field { name, example, .. }) = fields.iter().find(|f| f.is_required && !map.contains_key(f.name)) {
            let place = if path.is_empty() { String::new() } else { format!(" in {path}") };
            return Err(TaskDocumentError::at(
                node.at,
                &format!("`{name}` is required{place}, as in `{name}: {example}`"),
            ));
        }
        Ok(map)
    }

    /// Reads the value of `field`, or one item of it. `path` is its place in the document.
    pub(super) fn value(&mut self, node: &Node, field: &Field, shape: Shape, path: &str) -> Read {
        let is_map = matches!(node.content, Content::Map(_));
        match shape {
            Shape::Text => self.text(node, field).map(Value::from),
            Shape::Folder => Ok(files::folder_path(self.text(node, field)?).into()),
            Shape::Flag => match self.text(node, field)?.trim().to_ascii_lowercase().as_str() {
                "true" | "yes" | "y" | "on" => Ok(true.into()),
                "false" | "no" | "n" | "off" => Ok(false.into()),
                _ => Err(wrong_kind(node, field)),
            },
            Shape::Whole(min, max) => {
                let number = node.text().and_then(integer).ok_or_else(|| wrong_kind(node, field))?;
                if !(min..=max).contains(&number) {
                    let message = format!("{number} is out of range; a usual value is {}", field.example);
                    return Err(invalid(node.at, field.name, &message));
                }
                Ok(u64::try_from(number).map_or_else(|_| json!(number as i64), Value::from))
            }
            Shape::Size => {
                let size = amount(node, field, convert::<ByteSize>)?;
                let is_bare = node.text().and_then(integer).is_some_and(|bytes| (1..1 << 20).contains(&bytes));
                // Validation refuses the other sizes when they are this small.
                if is_bare && field.name == "storage" {
                    self.warn(node.at, field.name, &format!("{size} means {size} bytes; add a unit, as in {size}G"));
                }
                Ok(size)
            }
            Shape::Amount(convert) => amount(node, field, convert),
            Shape::Name(convert) => convert(self.text(node, field)?).map_err(|why| invalid(node.at, field.name, &why)),
            Shape::Choice(choices) => {
                let key = if let [only] = node.entries() { Some(only.key.as_str()) } else { None };
                let text = node.text().or(key).unwrap_or_default().trim().replace('-', "_");
                let choice = choices.iter().find(|choice| choice.eq_ignore_ascii_case(&text));
                let unknown = || invalid(node.at, field.name, &format!("write one of {}", choices.join(", ")));
                choice.map(|choice| json!(choice)).ok_or_else(unknown)
            }
            Shape::List(item) => self.list(node, field, *item, path),
            Shape::Map(fields) if is_map => self.map(node, fields, path).map(Value::from),
            Shape::Map(_) => Err(wrong_kind(node, field)),
            Shape::Command => self.command(node, field, path),
            Shape::Script => self.script(node, field),
            Shape::Env => self.env(node, field, path),
            Shape::Environment => self.environment(node, field, path),
            Shape::Secrets => self.secrets(node, field, path),
            Shape::Chips => self.chips(node, field, path),
            Shape::Checkpoint => self.checkpoint(node, field, path),
            Shape::Array => self.array(node, field, path),
            Shape::Notify if is_map => self.map(node, NOTIFY, path).map(Value::from),
            Shape::Notify => Ok(json!({ "to": self.list(node, field, Shape::Text, path)? })),
            Shape::Indices => super::short::indices(node, field).map(Value::from),
            Shape::ExitCodes if node.text() == Some("any") => Ok((1..=255).collect()),
            Shape::ExitCodes => self.list(node, field, Shape::Whole(i32::MIN.into(), i32::MAX.into()), path),
            Shape::Input => self.input(node, field, path),
            Shape::Output => self.output(node, field, path),
            Shape::Volume => self.volume(node, field, path),
        }
    }

    pub(super) fn text<'a>(&mut self, node: &'a Node, field: &Field) -> Read<&'a str> {
        self.check_lookalikes(node, field.name);
        node.text().ok_or_else(|| wrong_kind(node, field))
    }

    /// Warns of characters that are part of a value, although they look like syntax.
    pub(super) fn check_lookalikes(&mut self, node: &Node, name: &str) {
        let Content::Scalar { text, is_plain } = &node.content else { return };
        if *is_plain && text.starts_with(['“', '‘', '＂', '［', '【', '｛']) {
            self.warn(node.at, name, "the typographic quotes or full-width brackets are part of the value");
        } else if *is_plain && text.split('，').skip(1).any(|rest| rest.starts_with(|c: char| c.is_ascii())) {
            self.warn(node.at, name, "the full-width comma is part of the value; items are separated by `,`");
        } else if text.contains(|c| c != '\u{3000}' && is_odd_space(c)) {
            self.warn(node.at, name, "the value contains a non-breaking or invisible space");
        }
    }

    pub(super) fn list(&mut self, node: &Node, field: &Field, item: Shape, path: &str) -> Read {
        let Content::List(items) = &node.content else {
            // `a, b` is a list without its brackets.
            if node.text().is_some_and(|text| text.contains([',', '，'])) {
                return Err(wrong_kind(node, field));
            }
            self.places.rename(format!("{path}[0]"), path.to_owned());
            return Ok(json!([self.value(node, field, item, path)?]));
        };
        let mut values = Vec::with_capacity(items.len());
        for (index, node) in items.iter().enumerate() {
            let path = format!("{path}[{index}]");
            self.places.record(&path, node.at, node.text().is_some());
            values.push(self.value(node, field, item, &path).map_err(|error| match error {
                TaskDocumentError::WrongKind { field: name, .. } if name == field.name => {
                    invalid(node.at, field.name, &advice::for_wrong_item(node, index, field))
                }
                other => other,
            })?);
        }
        Ok(values.into())
    }
}

fn amount(node: &Node, field: &Field, convert: Convert) -> Read {
    let Some(text) = node.text() else {
        let Field { name, example, .. } = field;
        return Err(invalid(node.at, name, &format!("write one amount, as in `{name}: {example}`")));
    };
    // YAML and JSON have more ways to write a number: `1e3`, `.5`, `1_000`.
    let float = || text.parse::<f64>().ok().filter(|number| number.is_finite()).map(|number| number.to_string());
    let number = integer(text).map(|number| number.to_string()).or_else(float);
    convert(number.as_deref().unwrap_or(text)).map_err(|why| invalid(node.at, field.name, &why))
}

/// Parses a whole number in any of YAML's notations, or with a fraction of zeros.
fn integer(text: &str) -> Option<i128> {
    let text = text.trim().to_ascii_lowercase().replace('_', "");
    let text = text.split_once('.').filter(|(_, zeros)| *zeros == "0").map_or(text.as_str(), |(whole, _)| whole);
    let (sign, digits) = text.strip_prefix('-').map_or((1, text.trim_start_matches('+')), |digits| (-1, digits));
    let (digits, radix) = match digits.split_at_checked(2) {
        Some(("0x", digits)) => (digits, 16),
        Some(("0o", digits)) => (digits, 8),
        Some(("0b", digits)) => (digits, 2),
        _ => (digits, 10),
    };
    u64::from_str_radix(digits, radix).ok().map(|number| sign * i128::from(number))
}
