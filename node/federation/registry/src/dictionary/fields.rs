//! The fields of each table, and checks of entries that name the field at fault.
//!
//! These checks are this node's own, and stricter than the registry's, so they can change without a ring version.

use cpi::dictionary::difference::TableName;
use cpi::dictionary::{Chip, City, Code, Dictionary, Industry, LoadDictionaryError, ResourceName};
use node_api::problem::FieldError;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

const NAME_CHARS_MAX: usize = 120;
const REMARK_CHARS_MAX: usize = 1_000;
const LIST_ITEMS_MAX: usize = 16;
/// The most characters of a rejected value that an error quotes.
const QUOTED_CHARS_MAX: usize = 60;
const CHIP_KINDS: &[&str] = &["CPU", "GPU", "NPU", "TPU", "DCU", "DPU", "FPG", "ASC", "QPU"];

/// The values that a field accepts.
#[derive(Clone, Copy)]
enum Shape {
    /// A text of at most this many characters.
    Text(usize),
    /// A name without spaces.
    Word,
    Words,
    OneOf(&'static [&'static str]),
    Date,
    /// A whole number between two bounds.
    Integer(i64, i64),
    /// A code of the entry's own table.
    Code,
    Country,
    PciId,
    Object(&'static [Field]),
}

struct Field {
    name: &'static str,
    shape: Shape,
    is_required: bool,
}

const fn required(name: &'static str, shape: Shape) -> Field {
    Field { name, shape, is_required: true }
}

const fn optional(name: &'static str, shape: Shape) -> Field {
    Field { name, shape, is_required: false }
}

const NAME: Shape = Shape::Text(NAME_CHARS_MAX);
const REMARK: Shape = Shape::Text(REMARK_CHARS_MAX);
/// An unknown figure is omitted, never 0. The upper bound is what JavaScript represents exactly.
const FIGURE: Shape = Shape::Integer(1, 1 << 53);

const CODE: &[Field] = &[
    required("code", Shape::Code),
    required("name", NAME),
    optional("name_zh", NAME),
    required("valid_from", Shape::Date),
    optional("valid_to", Shape::Date),
    optional("successor", Shape::Code),
];

const CITY: &[Field] = &[
    required("country", Shape::Country),
    optional("same_as", Shape::Code),
    optional("latitude_milli", Shape::Integer(-90_000, 90_000)),
    optional("longitude_milli", Shape::Integer(-180_000, 180_000)),
];

const INDUSTRY: &[Field] = &[required("scheme", NAME)];

const CHIP: &[Field] = &[
    required("vendor", NAME),
    required("kind", Shape::OneOf(CHIP_KINDS)),
    required("peaks", Shape::Object(PEAKS)),
    optional("memory_bytes", FIGURE),
    optional("memory_mb_per_s", FIGURE),
    optional("tdp_w", Shape::Integer(1, 1_000_000)),
    optional("pci_id", Shape::PciId),
    required("source", REMARK),
    required("confidence", Shape::OneOf(&["high", "medium", "low"])),
    optional("notes", REMARK),
    optional("platforms", Shape::Object(PLATFORMS)),
];

const PEAKS: &[Field] = &[
    optional("fp64", FIGURE),
    optional("fp32", FIGURE),
    optional("tf32", FIGURE),
    optional("fp16", FIGURE),
    optional("bf16", FIGURE),
    optional("fp8", FIGURE),
    optional("int8", FIGURE),
];

const PLATFORMS: &[Field] = &[
    optional("kubernetes", Shape::Words),
    optional("slurm_gres", Shape::Word),
    optional("openstack_resource_class", Shape::Word),
    optional("openstack_trait", Shape::Word),
    optional("cyborg_type", Shape::Word),
];

const KUBERNETES_RESOURCE: &[Field] = &[
    required("name", Shape::Word),
    required("kind", Shape::OneOf(CHIP_KINDS)),
    required("vendor", NAME),
    optional("notes", REMARK),
];

fn fields_of(table: TableName) -> Vec<&'static Field> {
    let (common, own): (&'static [Field], &'static [Field]) = match table {
        TableName::Cities => (CODE, CITY),
        TableName::Industries => (CODE, INDUSTRY),
        TableName::Chips => (CODE, CHIP),
        TableName::KubernetesResources => (&[], KUBERNETES_RESOURCE),
        TableName::ResourceTypes | TableName::ServiceTypes | TableName::ServerTypes | TableName::ChipTypes => {
            (CODE, &[])
        }
    };
    common.iter().chain(own).collect()
}

/// Shortens a text from a request and escapes its control characters, for an error message.
pub(super) fn quoted(text: &str) -> String {
    text.chars().take(QUOTED_CHARS_MAX).flat_map(char::escape_debug).collect()
}

/// Checks the fields that `entry` states, which may be only some. `path` is the entry's place in the request.
pub(super) fn check_values(table: TableName, entry: &Map<String, Value>, path: &str) -> Result<(), FieldError> {
    check_object(table, &fields_of(table), entry, path)
}

fn check_object(
    table: TableName,
    fields: &[&Field],
    object: &Map<String, Value>,
    path: &str,
) -> Result<(), FieldError> {
    for (name, value) in object {
        let path = format!("{path}.{}", quoted(name));
        let Some(field) = fields.iter().find(|field| field.name == name) else {
            let known: Vec<&str> = fields.iter().map(|field| field.name).collect();
            return Err(FieldError::new(path, format!("unknown field; expected one of {}", known.join(", "))));
        };

        match (field.shape, value) {
            (_, Value::Null) => {}
            (Shape::Object(nested), Value::Object(object)) => {
                check_object(table, &nested.iter().collect::<Vec<_>>(), object, &path)?;
            }
            (shape, value) if shape.accepts(table, value) => {}
            (shape, value) => {
                let found: String = value.to_string().chars().take(QUOTED_CHARS_MAX).collect();
                return Err(FieldError::new(path, format!("expected {}, not {found}", shape.expected(table))));
            }
        }
    }
    Ok(())
}

impl Shape {
    fn accepts(self, table: TableName, value: &Value) -> bool {
        let text = value.as_str().unwrap_or_default();
        match self {
            Self::Text(chars_max) => is_text(text, chars_max),
            Self::Word => is_word(text),
            Self::Words => value.as_array().is_some_and(|items| {
                items.len() <= LIST_ITEMS_MAX && items.iter().all(|item| item.as_str().is_some_and(is_word))
            }),
            Self::OneOf(choices) => choices.contains(&text),
            Self::Date => matches_pattern(text, "9999-99-99") && text.parse::<jiff::civil::Date>().is_ok(),
            Self::Integer(min, max) => value.as_i64().is_some_and(|number| (min..=max).contains(&number)),
            Self::Code => is_code(table, text),
            Self::Country => matches_pattern(text, "AA"),
            Self::PciId => matches_pattern(text, "xxxx:xxxx"),
            Self::Object(_) => value.is_object(),
        }
    }

    fn expected(self, table: TableName) -> String {
        match self {
            Self::Text(chars_max) => format!("a text of 1 to {chars_max} characters without control characters"),
            Self::Word => format!("a name of 1 to {NAME_CHARS_MAX} ASCII characters without spaces or commas"),
            Self::Words => format!("a list of at most {LIST_ITEMS_MAX} names without spaces or commas"),
            Self::OneOf(choices) => format!("one of {}", choices.join(", ")),
            Self::Date => "a date such as 2027-01-31".to_owned(),
            Self::Integer(min, max) => format!("a whole number from {min} to {max}"),
            Self::Code => expected_code(table).to_owned(),
            Self::Country => "two capital letters of ISO 3166, such as DE".to_owned(),
            Self::PciId => "the vendor and device in lower-case hexadecimal, such as 10de:2324".to_owned(),
            Self::Object(_) => "an object".to_owned(),
        }
    }
}

/// Whether a character controls a terminal, or is invisible and could disguise one name as another.
pub(super) fn is_control(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
}

fn is_text(text: &str, chars_max: usize) -> bool {
    !text.trim().is_empty() && text.chars().count() <= chars_max && !text.contains(is_control)
}

fn is_word(text: &str) -> bool {
    (1..=NAME_CHARS_MAX).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b',')
}

/// In `pattern`, `A` is a capital letter, `9` a digit, `x` a lower-case hexadecimal digit, and `L` a character of a
/// UN/LOCODE. Anything else stands for itself.
fn matches_pattern(text: &str, pattern: &str) -> bool {
    text.len() == pattern.len()
        && text.bytes().zip(pattern.bytes()).all(|(byte, class)| match class {
            b'A' => byte.is_ascii_uppercase(),
            b'9' => byte.is_ascii_digit(),
            b'x' => matches!(byte, b'0'..=b'9' | b'a'..=b'f'),
            b'L' => matches!(byte, b'A'..=b'Z' | b'2'..=b'9'),
            literal => byte == literal,
        })
}

/// Whether the grammar of identifiers has room for `code`.
fn is_code(table: TableName, code: &str) -> bool {
    match table {
        TableName::ResourceTypes | TableName::ServiceTypes | TableName::ServerTypes => matches_pattern(code, "AA"),
        TableName::ChipTypes => matches_pattern(code, "AAA"),
        TableName::Cities => matches_pattern(code, "G999999") || matches_pattern(code, "UAALLL"),
        TableName::Industries => {
            matches_pattern(code, "AA9999")
                && matches!(code.as_bytes(), [b'G', b'A'..=b'T', ..] | [b'S', b'A'..=b'U', ..])
        }
        TableName::Chips => {
            let is_alphanumeric = code.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit());
            let begins_with_letter = code.starts_with(|first: char| first.is_ascii_uppercase());
            (2..=12).contains(&code.len()) && is_alphanumeric && begins_with_letter && code != "ANY"
        }
        TableName::KubernetesResources => is_word(code),
    }
}

fn expected_code(table: TableName) -> &'static str {
    match table {
        TableName::ResourceTypes | TableName::ServiceTypes | TableName::ServerTypes => "two capital letters",
        TableName::ChipTypes => "three capital letters",
        TableName::Cities => "G and six digits of GB/T 2260, as in G110100, or U and a UN/LOCODE, as in UDEFRA",
        TableName::Industries => "G (GB/T 4754) or S (ISIC), a section letter and four digits, as in GI6450",
        TableName::Chips => "a capital letter and 1 to 11 capital letters or digits, other than ANY",
        TableName::KubernetesResources => "a name such as nvidia.com/gpu",
    }
}

/// The complete `entry` as a release document has it, so that equal entries have equal JSON.
pub(super) fn canonical(table: TableName, entry: &Value, path: &str) -> Result<Value, FieldError> {
    fn round_trip<T: DeserializeOwned + Serialize>(entry: &Value) -> Result<Value, serde_json::Error> {
        serde_json::to_value(T::deserialize(entry)?)
    }

    if let Some(field) = fields_of(table).into_iter().find(|field| field.is_required && entry[field.name].is_null()) {
        let message = format!("this field is required; expected {}", field.shape.expected(table));
        return Err(FieldError::new(format!("{path}.{}", field.name), message));
    }

    let typed = match table {
        TableName::Cities => round_trip::<City>(entry),
        TableName::Industries => round_trip::<Industry>(entry),
        TableName::Chips => round_trip::<Chip>(entry),
        TableName::KubernetesResources => round_trip::<ResourceName>(entry),
        TableName::ResourceTypes | TableName::ServiceTypes | TableName::ServerTypes | TableName::ChipTypes => {
            round_trip::<Code>(entry)
        }
    };
    typed.map_err(|error| FieldError::new(path, error.to_string()))
}

/// Loads a whole release. If it is malformed, the error names the entry and the field, as in `chips[NVT4].vendor`.
pub(crate) fn load_release(bytes: &[u8]) -> Result<Dictionary, FieldError> {
    Dictionary::load(bytes).map_err(|error| match error {
        LoadDictionaryError::Malformed(cause) => {
            let document: Value = serde_json::from_slice(bytes).unwrap_or_default();
            let unlocated = || FieldError::new("release", format!("the release is not a valid document: {cause}"));
            check_document(&document).err().unwrap_or_else(unlocated)
        }
        other => FieldError::new("release", other.to_string()),
    })
}

fn check_document(document: &Value) -> Result<(), FieldError> {
    for field in [required("release", Shape::Integer(1, u32::MAX.into())), required("issued", Shape::Date)] {
        // Neither shape depends on the table.
        if !field.shape.accepts(TableName::Chips, &document[field.name]) {
            return Err(FieldError::new(field.name, format!("expected {}", field.shape.expected(TableName::Chips))));
        }
    }

    for table in TableName::ALL {
        let entries = document[table.name()].as_array();
        let entries = entries.ok_or_else(|| FieldError::new(table.name(), "expected a list of entries"))?;

        for (index, entry) in entries.iter().enumerate() {
            let key = entry[table.key_field()].as_str().map_or_else(|| index.to_string(), quoted);
            let path = format!("{}[{key}]", table.name());
            let Err(error) = canonical(table, entry, &path) else { continue };

            // A release may have unknown fields, so they are not the cause.
            let mut known = entry.as_object().cloned().unwrap_or_default();
            known.retain(|name, _| fields_of(table).iter().any(|field| field.name == name));
            check_values(table, &known, &path)?;
            return Err(error);
        }
    }
    Ok(())
}
