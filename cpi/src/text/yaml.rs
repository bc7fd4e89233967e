//! Builds the tree of a YAML text from the parser's events, and words the parser's errors for the author.

use super::tree::DEPTH_MAX;
use super::{Content, Entry, Node, Position, SyntaxError};
use serde_saphyr::granit_parser::{ErrorKind, Event, Marker, Options, Parser, ScalarStyle, ScanError, StrInput, Tag};
use std::collections::{BTreeMap, BTreeSet};

/// How much aliases may add to a text, in the units of [`weight`].
const EXPANSION_MAX: usize = 1 << 20;

pub(super) fn parse(text: &str) -> Result<Vec<Node>, SyntaxError> {
    let mut options = Options::default();
    options.set_emit_comments(false);
    let parser = Parser::new_from_str_with_options(text, options);
    let mut builder = Builder { text, parser, anchors: BTreeMap::new(), expansion: 0 };
    let mut roots = Vec::new();
    while builder.parser.peek().is_some() {
        roots.extend(builder.node(0)?.filter(|root| !root.is_null()));
    }
    Ok(roots)
}

struct Builder<'a> {
    text: &'a str,
    parser: Parser<'a, StrInput<'a>>,
    anchors: BTreeMap<usize, Node>,
    expansion: usize,
}

impl Builder<'_> {
    /// Reads one value. Returns `None` for any other event, such as the end of a list, map or document.
    fn node(&mut self, depth: usize) -> Result<Option<Node>, SyntaxError> {
        let Some(next) = self.parser.next_event() else { return Ok(None) };
        let (event, span) = next.map_err(|error| explain(&error, self.text))?;
        let at = position(&span.start);
        let (content, anchor) = match event {
            Event::SequenceStart { .. } | Event::MappingStart { .. } if depth > DEPTH_MAX => return Err(too_deep(at)),
            Event::Scalar { value, style, anchor_id, tag, .. } => {
                (scalar(value.into_owned(), style, tag.as_deref()), anchor_id)
            }
            Event::SequenceStart { anchor_id, .. } => {
                let mut items = Vec::new();
                while let Some(item) = self.node(depth + 1)? {
                    items.push(item);
                }
                (Content::List(items), anchor_id)
            }
            Event::MappingStart { anchor_id, .. } => (Content::Map(self.entries(depth + 1)?), anchor_id),
            Event::Alias { anchor_id, .. } => return self.expand(anchor_id, at, depth).map(Some),
            _ => return Ok(None),
        };
        let node = Node { at, content };
        if anchor != 0 {
            self.anchors.insert(anchor, node.clone());
        }
        Ok(Some(node))
    }

    fn expand(&mut self, anchor: usize, at: Position, depth: usize) -> Result<Node, SyntaxError> {
        let node = self.anchors.get(&anchor).ok_or_else(|| error(at, "an alias is inside the value that it names"))?;
        self.expansion += weight(node);
        if self.expansion > EXPANSION_MAX {
            return Err(error(at, "the aliases repeat too much: together they may add at most 1 MiB to the document"));
        }
        if depth + height(node) > DEPTH_MAX {
            return Err(too_deep(at));
        }
        Ok(node.clone())
    }

    fn entries(&mut self, depth: usize) -> Result<Vec<Entry>, SyntaxError> {
        let (mut entries, mut merged, mut keys) = (Vec::new(), Vec::new(), BTreeSet::new());
        while let Some(Node { at, content }) = self.node(depth)? {
            let Content::Scalar { text: key, is_plain } = content else {
                return Err(error(at, "a list or map stands where a name belongs; put text with {{ or [ in quotes"));
            };
            let Some(mut value) = self.node(depth)? else { break };
            if value.is_null() {
                value.at = at;
            }
            if is_plain && key == "<<" {
                for source in if let Content::List(sources) = value.content { sources } else { vec![value] } {
                    let Content::Map(more) = source.content else {
                        return Err(error(at, "the merge key << needs a map, as in <<: *defaults"));
                    };
                    merged.extend(more);
                }
            } else if keys.insert(key.clone()) {
                entries.push(Entry { key, at, value });
            } else {
                let key: String = key.escape_debug().take(64).collect();
                return Err(error(at, &format!("this field is given twice: {key}")));
            }
        }
        // The map's own keys win, then those of earlier sources.
        entries.extend(merged.into_iter().filter(|entry| keys.insert(entry.key.clone())));
        Ok(entries)
    }
}

fn scalar(text: String, style: ScalarStyle, tag: Option<&Tag>) -> Content {
    let binary = || {
        let digits: String = text.split_whitespace().collect();
        String::from_utf8(data_encoding::BASE64.decode(digits.as_bytes()).ok()?).ok()
    };
    match tag.and_then(|tag| tag.suffix_in_namespace("tag:yaml.org,2002:")).as_deref() {
        Some("null") => Content::Scalar { text: String::new(), is_plain: true },
        Some("str") => Content::Scalar { text, is_plain: false },
        Some("binary") => Content::Scalar { text: binary().unwrap_or(text), is_plain: false },
        // Some encoders write a choice as a bare tag: `objective: !cost`.
        None if text.is_empty() && tag.is_some() => {
            Content::Scalar { text: tag.map_or("", Tag::suffix).replace('!', ""), is_plain: false }
        }
        _ => Content::Scalar { text, is_plain: matches!(style, ScalarStyle::Plain { .. }) },
    }
}

/// The bytes of a value's text, plus an allowance for each node.
fn weight(node: &Node) -> usize {
    16 + match &node.content {
        Content::Scalar { text, .. } => text.len(),
        Content::List(items) => items.iter().map(weight).sum(),
        Content::Map(entries) => entries.iter().map(|entry| entry.key.len() + weight(&entry.value)).sum(),
    }
}

fn height(node: &Node) -> usize {
    let children = node.items().iter().chain(node.entries().iter().map(|entry| &entry.value));
    children.map(|child| height(child) + 1).max().unwrap_or(0)
}

fn position(marker: &Marker) -> Position {
    Position { line: marker.line() as u64, column: marker.col() as u64 + 1 }
}

fn error(at: Position, message: &str) -> SyntaxError {
    SyntaxError { at, message: message.to_owned() }
}

fn too_deep(at: Position) -> SyntaxError {
    error(at, &format!("values are nested more than {DEPTH_MAX} levels deep"))
}

fn explain(scan: &ScanError, text: &str) -> SyntaxError {
    use ErrorKind as K;
    const TAB: &str = "the line is indented with a tab, but YAML allows only spaces";
    let at = position(scan.marker());
    let line = text.lines().nth(scan.marker().line().saturating_sub(1)).unwrap_or_default();
    let cause = match scan.kind() {
        K::RecursionLimitExceeded => return too_deep(at),
        _ if line.starts_with('\t') => TAB,
        _ if line.starts_with("```") => "remove the ``` lines around the document",
        K::ExpectedBlockMappingKey if line.contains("] ") || line.contains("} ") => {
            "text follows a closing bracket; put the whole value in quotes, or check the indentation"
        }
        K::TabInBlockIndentation | K::TabInIndentation | K::TabAtBlockScalarStart | K::TabInPlainScalar => TAB,
        K::TabNotAllowed | K::InvalidBlockEntryWhitespace | K::InvalidMappingValueWhitespace => {
            "a tab stands where YAML needs a space"
        }
        K::UnknownAnchor | K::MissingAnchorOrAliasName => {
            "a value that begins with * is an alias, and no anchor has that name; put a pattern in quotes, as in \"*.json\""
        }
        K::UnclosedFlowCollection { .. }
        | K::UnexpectedEofFlowSequence
        | K::UnexpectedEofFlowMapping
        | K::UnexpectedEofImplicitFlowMapping => "a bracket is not closed",
        K::MisplacedFlowCollectionEnd | K::MismatchedFlowCollectionEnd { .. } => {
            "a closing bracket matches no opening one; put text with brackets in quotes"
        }
        K::ExpectedFlowMappingSeparator | K::ExpectedFlowSequenceSeparator | K::InvalidFlowScalarIndent => {
            "a comma or a closing bracket is missing; between brackets, put text with { } [ ] or : in quotes"
        }
        K::UnclosedQuotedScalar | K::DocumentIndicatorInQuotedScalar | K::InvalidQuotedScalarIndent => {
            "a quote is not closed"
        }
        K::InvalidTrailingSingleQuotedScalar | K::InvalidTrailingDoubleQuotedScalar => {
            "text follows a closing quote; put the whole value in the other kind of quotes, or on its own line below |"
        }
        K::UnknownQuotedScalarEscape | K::InvalidQuotedScalarHexEscape | K::InvalidUnicodeEscape => {
            "a backslash between double quotes begins an escape; write \\\\, or use single quotes"
        }
        K::SimpleKeyExpected | K::InvalidSimpleKey => {
            "a name needs a colon and a space after it; also check the indentation"
        }
        K::MappingValueNotAllowed | K::InvalidColonPlacement | K::MappingKeyNotAllowed => {
            "unexpected colon: put a value that contains a colon in quotes, and check the indentation and that the \
             line above has a space after its colon"
        }
        K::InvalidBlockScalarHeader => "the text after | or > must begin on the next line, indented",
        K::UnexpectedCharacter { .. } => {
            "a value begins with a reserved character, or has a control character; use quotes"
        }
        K::CommentNotSeparated => "a comment needs a space before its #",
        K::ExpectedBlockMappingKey
        | K::ExpectedBlockSequenceEntry
        | K::BlockSequenceEntryNotAllowed
        | K::InvalidIndentation
        | K::InvalidBlockScalarIndent
        | K::ExpectedDocumentStart => "the line does not line up with those above it; check the indentation",
        _ => "the line cannot be read; check its indentation, quotes and brackets",
    };
    error(at, &format!("invalid YAML: {cause}"))
}
