//! Finds the fields of a `multipart/form-data` body (RFC 7578) without copying them.

use memchr::memmem;
use std::ops::Range;

const FIELDS_MAX: usize = 1000;

pub(super) struct Field<'a> {
    pub name: &'a str,
    /// Where its value is in the body.
    pub value: Range<usize>,
}

/// The item, unless there are several: parsers differ in which one they take.
fn only<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    items.next().filter(|_| items.next().is_none())
}

/// The trimmed parts before and after the first `separator`.
fn split_pair(text: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    let at = memchr::memchr(separator, text)?;
    Some((text[..at].trim_ascii(), text[at + 1..].trim_ascii()))
}

/// Splits a header at the semicolons that are not in quotes.
fn split_parameters(header: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut is_quoted = false;
    let mut is_escaped = false;

    header.split(move |byte| {
        is_quoted ^= *byte == b'"' && !is_escaped;
        is_escaped = is_quoted && !is_escaped && *byte == b'\\';
        *byte == b';' && !is_quoted
    })
}

/// The value of a parameter in a header such as `form-data; name="model"`. Other parameters need not be UTF-8.
fn parameter<'a>(header: &'a [u8], name: &str) -> Option<&'a str> {
    // Some parsers prefer an encoded form, such as `name*`, so it counts as a repetition.
    let is_named = |key: &[u8]| key.eq_ignore_ascii_case(name.as_bytes());
    let pairs = split_parameters(header).filter_map(|pair| split_pair(pair, b'='));
    let (key, value) = only(pairs.filter(|(key, _)| is_named(split_pair(key, b'*').map_or(key, |(stem, _)| stem))))?;

    let is_plain = is_named(key) && !value.contains(&b'\\');
    is_plain.then_some(str::from_utf8(value).ok()?.trim_matches('"'))
}

fn name_in(head: &[u8]) -> Option<&str> {
    let lines = head.split(|byte| *byte == b'\n').filter_map(|line| split_pair(line, b':'));
    let (_, disposition) = only(lines.filter(|(name, _)| name.eq_ignore_ascii_case(b"content-disposition")))?;
    parameter(disposition, "name")
}

pub(super) fn fields<'a>(content_type: &str, body: &'a [u8]) -> Result<Vec<Field<'a>>, &'static str> {
    const BROKEN: &str = "the body is not a complete multipart form";
    let boundary = parameter(content_type.as_bytes(), "boundary").ok_or("the form's content type has no boundary")?;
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
        let name =
            name_in(&body[start..start + head_bytes]).ok_or("each field of the form must have one plain name")?;
        fields.push(Field { name, value: start + head_bytes + 4..end });
        start = end + delimiter.len();
    }
    Ok(fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_has_the_name_that_an_engine_reads_or_is_refused() {
        let cases: [(&[u8], Option<&str>); 9] = [
            (br#"filename="a; name=x"; name="model""#, Some("model")),
            (br#"filename="a\"; name=x"; name=model"#, Some("model")),
            (b"name=\"file\"; filename=\"\xc9\xf9.wav\"", Some("file")),
            (b"name=file; filename*=utf-8''a.wav", Some("file")),
            (b"name=x; name=model", None),
            (b"name=x; name*=utf-8''model", None),
            (br#"name="mo\del""#, None),
            (b"name=x\r\nContent-Disposition: form-data; name=model", None),
            (b"filename=a", None),
        ];

        for (parameters, name) in cases {
            let body = [b"--b\r\nContent-Disposition: form-data; ", parameters, b"\r\n\r\nvalue\r\n--b--"].concat();
            let found = fields("multipart/form-data; boundary=b", &body).ok().map(|fields| fields[0].name);
            assert_eq!(found, name, "{}", parameters.escape_ascii());
        }
    }
}
