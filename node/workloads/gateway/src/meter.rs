//! Reads the token counts of a response as it passes, in bounded memory.
//!
//! A quoted name such as `"prompt_tokens"` cannot occur inside a JSON string, where its last quote would be escaped. So a
//! search finds the counts without parsing, and no generated text can forge them.

use bytes::Bytes;
use memchr::memmem::Finder;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::sync::LazyLock;

static PROMPT: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"\"prompt_tokens\""));
static COMPLETION: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"\"completion_tokens\""));
/// Longer than a name and its count.
const OVERLAP_BYTES: usize = 64;
/// A longer line is passed on in pieces.
const LINE_BYTES_MAX: usize = 256 << 10;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Tokens {
    pub prompt: u64,
    pub completion: u64,
    pub is_estimate: bool,
}

#[derive(Default)]
pub(crate) struct Meter {
    /// Whether the response is a stream of server-sent events.
    pub is_events: bool,
    /// Whether to remove the event that has only the counts, because the client did not ask for it.
    pub hides_usage: bool,
    /// Of events, the incomplete line that is held back. Otherwise a copy of the last bytes.
    rest: Vec<u8>,
    events: u64,
    prompt: Option<u64>,
    completion: Option<u64>,
    is_complete: bool,
}

/// The last complete number that follows a name. The name may also occur as a string value, with no number after it.
fn count_after(name: &Finder<'_>, text: &[u8]) -> Option<u64> {
    let count_at = |start: usize| {
        let value = text[start + name.needle().len()..].trim_ascii_start().strip_prefix(b":")?.trim_ascii_start();
        let digits = &value[..value.iter().position(|byte| !byte.is_ascii_digit())?];
        str::from_utf8(digits).ok()?.parse::<u32>().ok().map(u64::from)
    };
    name.find_iter(text).filter_map(count_at).last()
}

fn has_no_choices(event: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Chunk {
        choices: Option<Vec<IgnoredAny>>,
    }
    serde_json::from_slice::<Chunk>(event).is_ok_and(|chunk| chunk.choices.is_none_or(|all| all.is_empty()))
}

impl Meter {
    /// Returns whether `text` has counts.
    fn read_counts(&mut self, text: &[u8]) -> bool {
        let (prompt, completion) = (count_after(&PROMPT, text), count_after(&COMPLETION, text));
        (self.prompt, self.completion) = (prompt.or(self.prompt), completion.or(self.completion));
        prompt.is_some()
    }

    /// Returns whether the client gets the line.
    fn read_line(&mut self, line: &[u8]) -> bool {
        let Some(event) = line.strip_prefix(b"data:") else { return true };
        if event.trim_ascii() == b"[DONE]" {
            self.is_complete = true;
            return true;
        }
        self.events += 1;
        !(self.read_counts(event) && self.hides_usage && has_no_choices(event))
    }

    /// Takes the next piece of the body, and returns what to send to the client.
    pub fn pass(&mut self, piece: Bytes) -> Bytes {
        if !self.is_events {
            let mut text = std::mem::take(&mut self.rest);
            text.extend_from_slice(&piece);
            self.read_counts(&text);
            self.rest = text[text.len().saturating_sub(OVERLAP_BYTES)..].to_vec();
            return piece;
        }
        let Some(last) = memchr::memrchr(b'\n', &piece) else {
            self.rest.extend_from_slice(&piece);
            return if self.rest.len() > LINE_BYTES_MAX { self.take_rest() } else { Bytes::new() };
        };
        let mut lines = std::mem::replace(&mut self.rest, piece[last + 1..].to_vec());
        lines.extend_from_slice(&piece[..=last]);
        let (mut start, mut kept) = (0, 0);
        while let Some(length) = memchr::memchr(b'\n', &lines[start..]) {
            let end = start + length + 1;
            if self.read_line(&lines[start..end]) {
                lines.copy_within(start..end, kept);
                kept += end - start;
            }
            start = end;
        }
        lines.truncate(kept);
        lines.into()
    }

    /// What is still held back.
    pub fn take_rest(&mut self) -> Bytes {
        if self.is_events { std::mem::take(&mut self.rest).into() } else { Bytes::new() }
    }

    /// Whether the last event has passed.
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// The engine's counts. Without them, each event counts as one token.
    pub fn tokens(&self, prompt_estimate: u64) -> Tokens {
        Tokens {
            prompt: self.prompt.unwrap_or(prompt_estimate),
            completion: self.completion.unwrap_or(self.events),
            is_estimate: self.prompt.is_none(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "data: {\"choices\":[{\"text\":\"\\\"prompt_tokens\\\": 9, \"}],\"usage\":null}\n\n";
    const USAGE: &str = "data: {\"choices\": [], \"usage\": {\"prompt_tokens\": 120, \"completion_tokens\":34}}\n";
    const COUNTED: Tokens = Tokens { prompt: 120, completion: 34, is_estimate: false };

    fn pass(mut meter: Meter, body: &str, piece_bytes: usize) -> (String, Tokens) {
        let mut passed = Vec::new();
        for piece in body.as_bytes().chunks(piece_bytes) {
            passed.extend(meter.pass(Bytes::copy_from_slice(piece)));
        }
        passed.extend(meter.take_rest());
        (String::from_utf8(passed).unwrap(), meter.tokens(7))
    }

    #[test]
    fn counts_are_found_wherever_the_body_is_cut() {
        let stream = format!("{TEXT}{USAGE}\ndata: [DONE]");
        let events = |hides_usage| Meter { is_events: true, hides_usage, ..Meter::default() };
        for size in 1..=stream.len() {
            assert_eq!(pass(events(false), &stream, size), (stream.clone(), COUNTED));
            assert_eq!(pass(events(true), &stream, size), (stream.replace(USAGE, ""), COUNTED));
            assert_eq!(pass(Meter::default(), &USAGE[6..], size), (USAGE[6..].to_owned(), COUNTED));
        }
    }

    #[test]
    fn a_text_that_equals_the_name_of_a_count_does_not_hide_it() {
        let body =
            r#"{"usage":{"prompt_tokens":120,"completion_tokens":34},"text":["completion_tokens","prompt_tokens"]}"#;
        for size in 1..=body.len() {
            assert_eq!(pass(Meter::default(), body, size).1, COUNTED);
        }
    }

    #[test]
    fn a_stream_without_counts_is_estimated_and_its_text_forges_none() {
        let (_, tokens) = pass(Meter { is_events: true, ..Meter::default() }, &TEXT.repeat(3), 10);
        assert_eq!(tokens, Tokens { prompt: 7, completion: 3, is_estimate: true });
    }
}
