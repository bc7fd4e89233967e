//! Finds characters that look like syntax but are not: the spaces of web pages and the punctuation of input methods.

use super::{Content, Node};

const PUNCTUATION: &[(char, &str)] = &[
    ('：', ": "),
    ('，', ","),
    ('［', "["),
    ('］', "]"),
    ('【', "["),
    ('】', "]"),
    ('｛', "{"),
    ('｝', "}"),
    ('－', "-"),
    ('–', "-"),
    ('＝', "="),
    ('＂', "\""),
    ('“', "\""),
    ('”', "\""),
    ('‘', "'"),
    ('’', "'"),
];

fn is_invisible(c: char) -> bool {
    matches!(c, '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2060}' | '\u{feff}')
}

/// Whether `c` is a non-breaking, full-width or zero-width space.
pub(crate) fn is_odd_space(c: char) -> bool {
    matches!(c, '\u{a0}' | '\u{2002}'..='\u{200a}' | '\u{202f}' | '\u{3000}') || is_invisible(c)
}

pub(super) fn with_plain_spaces(text: &str) -> String {
    text.chars().filter(|c| !is_invisible(*c)).map(|c| if is_odd_space(c) { ' ' } else { c }).collect()
}

/// Whether an odd space stands where YAML needs indentation or a separator, and so became part of a key or value.
pub(super) fn has_misread_space(node: &Node) -> bool {
    match &node.content {
        Content::Scalar { text, is_plain } => {
            let separated = text.split(':').skip(1).chain(text.strip_prefix('-')).chain([text.as_str()]);
            let mut starts = separated.filter_map(|rest| rest.chars().next());
            *is_plain && (starts.any(is_odd_space) || text.ends_with(is_odd_space))
        }
        Content::List(items) => items.iter().any(has_misread_space),
        Content::Map(entries) => {
            entries.iter().any(|entry| entry.key.contains(is_odd_space) || has_misread_space(&entry.value))
        }
    }
}

/// Names the first full-width or typographic punctuation on a line, unless it is in a comment or follows Chinese text.
pub(crate) fn full_width_hint(text: &str, line: u64) -> Option<String> {
    let line = text.lines().nth(usize::try_from(line).ok()?.checked_sub(1)?)?;
    let code = line.split('#').next().unwrap_or_default();
    let previous = std::iter::once(' ').chain(code.chars());
    let mut candidates = code.chars().zip(previous).filter(|(_, previous)| previous.is_ascii());
    let (found, ascii) = candidates.find_map(|(c, _)| PUNCTUATION.iter().find(|(wide, _)| *wide == c))?;
    Some(format!("this line has the full-width or typographic character {found}: type `{ascii}` instead"))
}
