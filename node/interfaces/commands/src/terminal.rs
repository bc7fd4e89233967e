//! Makes text from nodes, other regions and tasks safe to print. Control characters could move the cursor, forge lines,
//! reorder text or send commands to the terminal, so they are shown as escapes.

use serde_json::Value;
use std::borrow::Cow;

const ESC: u8 = 0x1b;
/// The longest colour sequence that a log may use.
const SEQUENCE_BYTES_MAX: usize = 64;

/// Control characters, Unicode line separators, and the marks that change the direction of text.
fn is_unsafe(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn replace(text: &str, unwanted: impl Fn(char) -> bool, write: impl Fn(&mut String, char)) -> Cow<'_, str> {
    if !text.chars().any(&unwanted) {
        return Cow::Borrowed(text);
    }
    let mut out = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        if unwanted(c) { write(&mut out, c) } else { out.push(c) }
    }
    Cow::Owned(out)
}

/// Escapes a value that must stay on one line.
pub fn line(text: &str) -> Cow<'_, str> {
    replace(text, is_unsafe, |out, c| out.extend(c.escape_default()))
}

/// Escapes a message, keeping its line breaks.
pub fn lines(text: &str) -> Cow<'_, str> {
    replace(text, |c| c != '\n' && is_unsafe(c), |out, c| out.extend(c.escape_default()))
}

/// Escapes the unsafe characters that a JSON encoder leaves in strings. The document's value is unchanged.
pub(crate) fn json(text: &str) -> Cow<'_, str> {
    replace(text, |c| c != '\n' && is_unsafe(c), |out, c| out.push_str(&format!("\\u{:04x}", u32::from(c))))
}

/// Applies [`line()`] to the strings of a response. File paths are left alone, because commands open them.
pub(crate) fn escape_strings(value: &mut Value) {
    match value {
        Value::String(text) => {
            if let Cow::Owned(escaped) = line(text) {
                *text = escaped;
            }
        }
        Value::Array(items) => items.iter_mut().for_each(escape_strings),
        Value::Object(fields) => {
            fields.iter_mut().filter(|(name, _)| *name != "path").for_each(|(_, value)| escape_strings(value));
        }
        _ => {}
    }
}

/// Filters a task's log for a terminal. Colours pass, and so does what progress bars need: carriage returns, erasing,
/// and moving the cursor among the rows that the log itself has written. Other control codes are shown in caret
/// notation. A sequence may span chunks.
#[derive(Debug, Default)]
pub(crate) struct LogFilter {
    /// The start of an escape sequence, or of a C1 control code in UTF-8.
    held: Vec<u8>,
    /// The log's rows above the cursor, and below it.
    rows_above: usize,
    rows_below: usize,
}

impl LogFilter {
    pub(crate) fn filter(&mut self, chunk: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(chunk.len());
        for &byte in chunk {
            match (self.held.as_slice(), byte) {
                ([ESC], b'[') | ([ESC, b'['], b'?') => self.held.push(byte),
                ([ESC, b'[', ..], b'0'..=b'9' | b';' | b':') if self.held.len() < SEQUENCE_BYTES_MAX => {
                    self.held.push(byte)
                }
                ([0xc2], 0x80..=0x9f) => {
                    self.held.clear();
                    out.extend([b'^', b'[', byte - 0x40]);
                }
                _ => match self.harmless_form(byte) {
                    Some(sequence) => {
                        self.held.clear();
                        out.extend(sequence);
                    }
                    None => self.pass_as_text(byte, &mut out),
                },
            }
        }
        out
    }

    /// Keeps the cursor below what has been written so far.
    pub(crate) fn forget_rows(&mut self) {
        self.rows_above = 0;
        self.rows_below = 0;
    }

    /// What to write for the held sequence, if `last` completes one that is allowed.
    fn harmless_form(&mut self, last: u8) -> Option<Vec<u8>> {
        let parameters = self.held.strip_prefix(&[ESC, b'['])?;
        let count = str::from_utf8(parameters).ok().and_then(|digits| digits.parse::<usize>().ok()).unwrap_or(1).max(1);

        let rows = match (parameters, last) {
            // The cursor would stay hidden after Ctrl-C.
            (b"?25", b'h' | b'l') => return Some(Vec::new()),
            ([b'?', ..], _) => return None,
            (_, b'm' | b'K' | b'C' | b'D' | b'G') | (b"" | b"0", b'J') => {
                return Some([&self.held[..], &[last]].concat());
            }
            (_, b'A' | b'F') => {
                let rows = count.min(self.rows_above);
                self.rows_above -= rows;
                self.rows_below += rows;
                rows
            }
            (_, b'B' | b'E') => {
                let rows = count.min(self.rows_below);
                self.rows_below -= rows;
                self.rows_above += rows;
                rows
            }
            _ => return None,
        };
        Some(if rows == 0 { Vec::new() } else { format!("\x1b[{rows}{}", char::from(last)).into_bytes() })
    }

    fn pass_as_text(&mut self, byte: u8, out: &mut Vec<u8>) {
        if self.held.first() == Some(&ESC) {
            self.held.splice(..1, *b"^[");
        }
        out.append(&mut self.held);

        match byte {
            ESC | 0xc2 => self.held.push(byte),
            b'\n' => {
                self.rows_above += 1;
                self.rows_below = self.rows_below.saturating_sub(1);
                out.push(byte);
            }
            b'\r' | b'\t' | 0x08 => out.push(byte),
            0..0x20 | 0x7f => out.extend([b'^', byte ^ 0x40]),
            _ => out.push(byte),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTILE: &str = "\u{1b}]0;X\u{7}\u{9b}31m\nState  succeeded\u{202e}\u{2028}深圳";

    #[test]
    fn a_value_cannot_leave_its_line() {
        assert_eq!(line(HOSTILE), r"\u{1b}]0;X\u{7}\u{9b}31m\nState  succeeded\u{202e}\u{2028}深圳");
    }

    #[test]
    fn escaped_json_has_the_same_value() {
        let encoded = serde_json::to_string_pretty(&[HOSTILE]).expect("encodes");
        let escaped = json(&encoded);
        assert!(!escaped.chars().any(|c| c != '\n' && is_unsafe(c)), "{escaped}");
        assert_eq!(serde_json::from_str::<[String; 1]>(&escaped).expect("JSON"), [HOSTILE]);
    }

    #[test]
    fn nested_bars_move_only_among_the_logs_own_rows() {
        let mut filter = LogFilter::default();
        let mut shown = |log: &str| String::from_utf8(filter.filter(log.as_bytes())).expect("text");

        assert_eq!(shown("\x1b[?25louter\n\rinner\x1b[A"), "outer\n\rinner\x1b[1A");
        assert_eq!(shown("\x1b[9A\x1b[9B\x1b[9F\x1b[J"), "\x1b[1B\x1b[1F\x1b[J");
        assert_eq!(shown("\x1b[H\x1b[?1049h\x1b[1J\x1b[6n\n"), "^[[H^[[?1049h^[[1J^[[6n\n");

        filter.forget_rows();
        assert!(filter.filter(b"\x1b[A").is_empty());
    }

    #[test]
    fn a_log_keeps_colours_and_loses_commands_wherever_it_is_split() {
        let log = "\u{1b}[1;31mred\u{1b}[0m 5°\r\u{1b}[K\u{1b}]52;c;eA==\u{7}\u{1b}[2A\u{9b}2J深\n".as_bytes();
        for at in 0..log.len() {
            let mut filter = LogFilter::default();
            let shown = [filter.filter(&log[..at]), filter.filter(&log[at..])].concat();
            let expected = "\u{1b}[1;31mred\u{1b}[0m 5°\r\u{1b}[K^[]52;c;eA==^G^[[2J深\n";
            assert_eq!(String::from_utf8_lossy(&shown), expected, "split at {at}");
        }
    }
}
