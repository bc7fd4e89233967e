//! Explains YAML type errors. The parser reports only a position, so this module finds the field and an example of a
//! valid value.

/// Fields that often get a value of the wrong type, each with a valid example.
const EXAMPLES: &[(&str, &str)] = &[
    ("name", "train-a-model"),
    ("image", "registry.example/train:1"),
    ("command", r#"["ls", "-l"]"#),
    ("env", r#"{ SEED: "7" }"#),
    ("resources", "{ cpu: 4, memory: 8 GiB }"),
    ("chips", "{ kind: GPU, count: 1 }"),
    ("count", "1"),
    ("variants", "[{ name: npu, resources: { chips: { kind: NPU, count: 1 } } }]"),
    ("placement", "{ regions: [dalian] }"),
    ("regions", "[dalian, beijing]"),
    ("exclude_regions", "[dalian]"),
    ("cities", "[G210200]"),
    ("residency", "[CN]"),
    ("affinity", "[{ filter: city = G210200, weight: 10 }]"),
    ("inputs", "[{ path: data.csv, from: data.csv }]"),
    ("outputs", "[{ path: result.json }]"),
    ("volumes", "[{ name: scratch, size: 200 GiB, path: tmp }]"),
    ("priority", "50"),
    ("budget", "{ amount_minor: 5000, currency: CNY }"),
    ("amount_minor", "5000"),
    ("retry", "{ max_attempts: 3 }"),
    ("max_attempts", "3"),
    ("on_exit", "[75]"),
];

/// Maximum length of a command that is echoed back in corrected form.
const COMMAND_BYTES_MAX: usize = 200;

/// Describes the type of an example, for error messages.
pub(super) fn kind_of(example: &str) -> &'static str {
    match example.as_bytes().first() {
        Some(b'[') => "a list",
        Some(b'{') => "a map of names to values",
        Some(b'0'..=b'9') => "a whole number",
        _ => "a string",
    }
}

/// A position in a document.
pub(super) struct Place<'a> {
    before: &'a str,
    after: &'a str,
}

impl<'a> Place<'a> {
    /// `line` and `column` start at 1; `column` counts characters.
    pub(super) fn new(text: &'a str, line: u64, column: u64) -> Self {
        let skipped = |from_one: u64| usize::try_from(from_one.saturating_sub(1)).unwrap_or(usize::MAX);
        let start: usize = text.split_inclusive('\n').take(skipped(line)).map(str::len).sum();
        let within: usize = text[start..].chars().take(skipped(column)).map(char::len_utf8).sum();
        let (before, after) = text.split_at(start + within);
        Self { before, after }
    }

    /// The field whose value, or first list item, begins here.
    pub(super) fn field_of_value(&self) -> Option<&'a str> {
        // A block scalar begins after the `|` or `>` that follows the field name.
        let before =
            self.before.trim_end_matches(|c: char| c.is_whitespace() || matches!(c, '[' | '-' | '+' | '|' | '>'));
        // A missing value may be reported at the position of its colon.
        let key = if self.after.starts_with(':') { before } else { before.strip_suffix(':')? };
        let key = key.trim_end_matches(['"', '\'', ' ']);
        key.rsplit(|c: char| !is_of_name(c)).next().filter(|name| !name.is_empty())
    }

    /// The field whose name begins here.
    pub(super) fn field_of_name(&self) -> Option<&'a str> {
        let (name, _) = self.after.trim_start_matches(['"', '\'']).split_once(':')?;
        let name = name.trim_end_matches(['"', '\'', ' ']);
        (!name.is_empty() && name.chars().all(is_of_name)).then_some(name)
    }

    /// A valid form of the value that begins here, if `field` has an example.
    pub(super) fn example(&self, field: &str) -> Option<String> {
        let (_, example) = EXAMPLES.iter().find(|(name, _)| *name == field)?;
        let command = if field == "command" { self.text_beside_its_name() } else { None };
        Some(command.map_or_else(|| (*example).to_owned(), as_list))
    }

    /// The string that begins here, if it is on the same line as its field name and can be delimited unambiguously.
    fn text_beside_its_name(&self) -> Option<&'a str> {
        if !self.before.trim_end_matches(' ').ends_with(':') {
            return None;
        }
        let line = self.after.lines().next()?.trim_end();
        let text = match line.chars().next()? {
            quote @ ('"' | '\'') => {
                let (text, rest) = line[1..].split_once(quote)?;
                // an escaped quote is not the end
                if text.contains('\\') || rest.starts_with(quote) {
                    return None;
                }
                text
            }
            '|' | '>' | '~' | '!' => return None,
            _ => line.split(" #").next()?.trim_end(),
        };
        let is_plain = !text.trim().is_empty() && text != "null" && !text.contains(['{', '}', '[', ']']);
        (is_plain && text.len() <= COMMAND_BYTES_MAX).then_some(text)
    }
}

fn is_of_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// Formats a command line as a list of program and arguments, wrapped in `sh -c` if it uses shell syntax.
fn as_list(command: &str) -> String {
    let needs_shell = command.contains(['"', '\'', '\\', '|', '&', ';', '<', '>', '$', '`', '*', '?', '(', ')', '~']);
    let words = if needs_shell { vec!["sh", "-c", command] } else { command.split_whitespace().collect() };
    let quoted: Vec<String> = words.into_iter().map(|word| serde_json::Value::from(word).to_string()).collect();
    format!("[{}]", quoted.join(", "))
}

#[cfg(test)]
mod tests {
    use super::super::{Format, TaskDocumentError, parse_document};
    use super::*;

    /// A document in which `field` has this value.
    fn document(field: &str, value: &str) -> String {
        let line = match field {
            "name" => return format!("name: {value}\n"),
            "chips" => format!("resources: {{ chips: {value} }}"),
            "count" => format!("resources: {{ chips: {{ kind: GPU, count: {value} }} }}"),
            "regions" | "exclude_regions" | "cities" | "residency" | "affinity" => {
                format!("placement:\n  {field}: {value}")
            }
            "amount_minor" => format!("budget: {{ amount_minor: {value}, currency: CNY }}"),
            "max_attempts" | "on_exit" => format!("retry: {{ {field}: {value} }}"),
            _ => format!("{field}: {value}"),
        };
        format!("name: x\n{line}\n")
    }

    #[test]
    fn every_example_is_valid_and_is_shown_on_a_type_error() {
        for (field, example) in EXAMPLES {
            let right = document(field, example);
            parse_document(right.as_bytes(), Format::Yaml).unwrap_or_else(|error| panic!("{right}: {error}"));
            let other = if kind_of(example) == "a string" { "[x]" } else { "many" };
            let wrong = document(field, other);
            let error = parse_document(wrong.as_bytes(), Format::Yaml).expect_err(&wrong);
            let TaskDocumentError::WrongKind { field: reported, example: shown, .. } = &error else {
                panic!("{wrong}: {error}")
            };
            assert_eq!(reported, field, "{error}");
            assert!(shown == example || *field == "command", "{error}");
        }
    }

    #[test]
    fn a_command_string_is_echoed_as_a_list() {
        for (written, line, shown) in [
            ("ls -l", 2, r#"["ls", "-l"]"#),
            ("'./train --epochs 3'   # all of it", 2, r#"["./train", "--epochs", "3"]"#),
            ("echo $HOME | wc", 2, r#"["sh", "-c", "echo $HOME | wc"]"#),
            ("|\n  ls", 3, r#"["ls", "-l"]"#),
            ("{ run: ls }", 2, r#"["ls", "-l"]"#),
        ] {
            let text = format!("name: x\ncommand: {written}\n");
            let error = parse_document(text.as_bytes(), Format::Yaml).expect_err(&text);
            assert_eq!(error.to_string(), format!("line {line}: `command` expects a list, as in `command: {shown}`"));
        }
        let error = parse_document(br#"{ "name": "x", "command": "ls -l" }"#, Format::Json).expect_err("no list");
        assert!(error.to_string().contains(r#"as in `command: ["ls", "-l"]`"#), "{error}");
    }
}
