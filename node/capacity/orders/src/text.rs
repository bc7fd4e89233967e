//! Validates and normalises what users type. An error never repeats the text, which may be a secret.

use node_api::problem::{ApiError, FieldError};

pub(crate) fn require(is_valid: bool, field: &str, expected: &str) -> Result<(), ApiError> {
    if is_valid { Ok(()) } else { Err(ApiError::field(FieldError::new(field, format!("expected {expected}")))) }
}

/// One line of up to 200 characters, trimmed.
pub(crate) fn line(field: &str, text: &str) -> Result<String, ApiError> {
    let text = text.trim_start_matches('\u{feff}').trim();
    let is_valid = (1..=200).contains(&text.chars().count()) && !text.contains(char::is_control);
    require(is_valid, field, "1 to 200 characters on one line")?;
    Ok(text.to_owned())
}

/// Lines that are separated by LF, trimmed.
pub(crate) fn lines(field: &str, text: &str, chars_max: usize) -> Result<String, ApiError> {
    let text = text.trim_start_matches('\u{feff}').trim().replace("\r\n", "\n");
    let is_plain = !text.contains(|c: char| c.is_control() && c != '\n' && c != '\t');
    let is_valid = is_plain && (1..=chars_max).contains(&text.chars().count());
    require(is_valid, field, &format!("1 to {chars_max} characters of plain text"))?;
    Ok(text)
}
