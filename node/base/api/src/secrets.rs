//! Request and response types of `/v1/secrets`. No response contains a value.

use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

/// Maximum size of a value, in bytes.
pub const VALUE_BYTES_MAX: usize = 64 << 10;
const NAME_BYTES_MAX: usize = 128;

/// A project's secret, without its value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SecretView {
    /// Its name, which is also that of the environment variable.
    pub name: String,
    /// The project that owns it.
    pub project: String,
    /// When its value was last set, RFC 3339 UTC.
    pub updated_at: String,
    /// The user who set it.
    pub updated_by: String,
}

/// The value to store.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SecretValue {
    /// Text of 1 byte to 64 KiB without NUL characters. A single line is stored without white space around it.
    /// It cannot be read back.
    #[serde(deserialize_with = "unquoted")]
    #[schema(format = Password)]
    pub value: String,
}

/// Reads a string. The error for another type does not quote the value, as serde's would.
fn unquoted<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    String::deserialize(deserializer).map_err(|_| serde::de::Error::custom("expected a string"))
}

/// Checks a secret's name. The error does not quote it, because it may be a value typed in the wrong place.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_variable = name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if !is_variable || name.len() > NAME_BYTES_MAX {
        return Err(format!(
            "a secret's name is 1 to {NAME_BYTES_MAX} letters, digits and _, not beginning with a digit"
        ));
    }
    if name.starts_with("CAUSEWAY_") {
        return Err("names beginning with CAUSEWAY_ are set by the region".to_owned());
    }
    Ok(())
}

/// A value without what editors and shells add: a byte order mark, and white space around a single line. Several lines
/// keep theirs, because a PEM key is invalid without the ending of its last line.
pub fn trimmed(value: &str) -> &str {
    let text = value.strip_prefix('\u{feff}').unwrap_or(value);
    let line = text.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}');

    if line.contains('\n') { text } else { line }
}

/// Checks that a value fits in an environment variable.
pub fn check_value(value: &str) -> Result<(), &'static str> {
    match value.len() {
        0 => Err("the value is empty"),
        bytes if bytes > VALUE_BYTES_MAX => Err("the value is longer than 64 KiB"),
        _ if value.contains('\0') => Err("the value contains a NUL character; encode binary data with base64"),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_line_loses_its_white_space() {
        for value in ["a b", "a b \n", "\na b\r\n", "\u{feff}a b", "\u{feff} a b\u{a0}"] {
            assert_eq!(trimmed(value), "a b", "{value:?}");
        }
        assert_eq!(trimmed("\u{feff}-----BEGIN\nAAAA\n"), "-----BEGIN\nAAAA\n");
        assert_eq!(trimmed(" \r\n"), "");
    }
}
