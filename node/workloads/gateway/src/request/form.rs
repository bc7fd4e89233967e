//! Finds the fields of a `multipart/form-data` body (RFC 7578) without copying them.

use memchr::memmem;
use std::ops::Range;

const FIELDS_MAX: usize = 1000;

pub(super) struct Field<'a> {
    pub name: &'a str,
    /// Where its value is in the body.
    pub value: Range<usize>,
}

/// The value of a parameter in a header such as `form-data; name="model"`.
fn parameter<'a>(header: &'a str, name: &str) -> Option<&'a str> {
    let mut pairs = header.split(';').filter_map(|pair| pair.split_once('='));
    let (_, value) = pairs.find(|(key, _)| key.trim().eq_ignore_ascii_case(name))?;
    Some(value.trim().trim_matches('"'))
}

fn name_in(head: &[u8]) -> Option<&str> {
    let lines = head.split(|byte| *byte == b'\n').filter_map(|line| str::from_utf8(line).ok()?.split_once(':'));
    let mut dispositions = lines.filter(|(name, _)| name.eq_ignore_ascii_case("content-disposition"));
    parameter(dispositions.next()?.1, "name")
}

pub(super) fn fields<'a>(content_type: &str, body: &'a [u8]) -> Result<Vec<Field<'a>>, &'static str> {
    const BROKEN: &str = "the body is not a complete multipart form";
    let boundary = parameter(content_type, "boundary").ok_or("the form's content type has no boundary")?;
    let delimiter = format!("\r\n--{boundary}");

    // The first delimiter has no line break before it.
    let first = &delimiter.as_bytes()[2..];
    let mut start = memmem::find(body, first).ok_or(BROKEN)? + first.len();

    let mut fields = Vec::new();
    while !body[start..].starts_with(b"--") {
        if fields.len() == FIELDS_MAX {
            return Err("the form has more than 1000 fields");
        }

        let end = start + memmem::find(&body[start..], delimiter.as_bytes()).ok_or(BROKEN)?;
        let head_bytes = memmem::find(&body[start..end], b"\r\n\r\n").ok_or(BROKEN)?;
        let name = name_in(&body[start..start + head_bytes]).unwrap_or_default();
        fields.push(Field { name, value: start + head_bytes + 4..end });
        start = end + delimiter.len();
    }
    Ok(fields)
}
