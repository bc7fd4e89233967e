//! Helpers for the records and messages that are encoded as JSON, so that a later release can add fields.

use bytes::Bytes;
use serde::{Serialize, Serializer};
use std::io;

/// Whether a field can be left out, for `skip_serializing_if`. A type that skips fields cannot be written as bincode.
pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Writes a task document as a string. `Bytes` reads both that and the array that stands for invalid UTF-8.
pub(crate) fn text<S: Serializer>(document: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
    match str::from_utf8(document) {
        Ok(text) => serializer.serialize_str(text),
        Err(_) => serializer.serialize_bytes(document),
    }
}

pub(crate) fn optional_text<S: Serializer>(document: &Option<Bytes>, serializer: S) -> Result<S::Ok, S::Error> {
    match document {
        Some(document) => text(document, serializer),
        None => serializer.serialize_none(),
    }
}

/// Whether the JSON of `value` has at most `bytes_max`. It bounds peer input that has too many fields to check each.
pub(crate) fn fits(value: &impl Serialize, bytes_max: usize) -> bool {
    serde_json::to_writer(Allowance(bytes_max), value).is_ok()
}

/// Discards that many bytes, and then fails.
struct Allowance(usize);

impl io::Write for Allowance {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 = self.0.checked_sub(bytes.len()).ok_or(io::ErrorKind::FileTooLarge)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
