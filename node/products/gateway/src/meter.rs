//! Reads the token counts of a response as it passes, in bounded memory.
//!
//! A quoted name such as `"prompt_tokens"` cannot occur inside a JSON string, where its last quote would be escaped. So a
//! search finds the counts without parsing, and no generated text can forge them. Such a name can be a key of a tool's
//! arguments or schema. The highest count wins, so that cannot lower the usage.

use crate::engine_api::{RESPONSE_ID_BYTES_MAX, is_response_id};
use crate::failure::{StreamError, is_failure};
use bytes::Bytes;
use http::StatusCode;
use memchr::memmem::Finder;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::sync::LazyLock;

/// Part of every name in [`NAMES`].
static TOKENS: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"tokens"));
static PROMPT: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"\"prompt_tokens\""));
static ID: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"\"id\""));
/// What stands before and after `tokens` in the names of OpenAI, Anthropic and llama.cpp.
const NAMES: [(&str, &str, Count); 9] = [
    ("\"prompt_", "\"", Count::Prompt),
    ("\"input_", "\"", Count::Prompt),
    ("\"", "_evaluated\"", Count::Prompt),
    ("\"completion_", "\"", Count::Completion),
    ("\"output_", "\"", Count::Completion),
    ("\"", "_predicted\"", Count::Completion),
    ("\"total_", "\"", Count::Total),
    ("\"cache_read_input_", "\"", Count::CacheRead),
    ("\"cache_creation_input_", "\"", Count::CacheWritten),
];
/// The lines that end a stream.
const LAST_LINES: [&[u8]; 5] =
    [b"[DONE]", b"message_stop", b"response.completed", b"response.incomplete", b"response.failed"];
/// A count ends within this many bytes of its name.
const VALUE_BYTES_MAX: usize = 32;
/// Longer than a name and its value.
const OVERLAP_BYTES: usize = 64 + RESPONSE_ID_BYTES_MAX;
/// A longer line is passed on in pieces.
const LINE_BYTES_MAX: usize = 256 << 10;
/// An engine's HTTP server may send this many events before its model has done anything, as `response.created`.
const OPENING_EVENTS: u64 = 4;

#[derive(Clone, Copy)]
enum Count {
    Prompt,
    Completion,
    /// All that rerankers report.
    Total,
    /// Anthropic's prompt leaves out these two.
    CacheRead,
    CacheWritten,
}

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
    /// Whether to look for the id of a response that its replica may keep.
    pub finds_id: bool,
    /// The incomplete line that is held back.
    rest: Vec<u8>,
    /// A copy of the last bytes.
    tail: Vec<u8>,
    events: u64,
    /// By [`Count`].
    counts: [Option<u64>; 5],
    id: Option<String>,
    is_id_taken: bool,
    names_events: bool,
    is_complete: bool,
    error: StreamError,
}

/// The complete number after a name. The name may also occur as a string value, with no number after it.
fn count_in(after_name: &[u8]) -> Option<u64> {
    let value = after_name[..after_name.len().min(VALUE_BYTES_MAX)].trim_ascii_start();
    let value = value.strip_prefix(b":")?.trim_ascii_start();
    let digits = &value[..value.iter().position(|byte| !byte.is_ascii_digit())?];
    str::from_utf8(digits).ok()?.parse::<u32>().ok().map(u64::from)
}

fn id_in(after_name: &[u8]) -> Option<&str> {
    let value = after_name.trim_ascii_start().strip_prefix(b":")?.trim_ascii_start().strip_prefix(b"\"")?;
    let id = &value[..memchr::memchr(b'"', value)?];
    str::from_utf8(id).ok().filter(|_| is_response_id(id))
}

fn has_no_choices(event: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Chunk {
        choices: Option<Vec<IgnoredAny>>,
    }
    serde_json::from_slice::<Chunk>(event).is_ok_and(|chunk| chunk.choices.is_none_or(|all| all.is_empty()))
}

impl Meter {
    fn count(&self, count: Count) -> Option<u64> {
        self.counts[count as usize]
    }

    fn read_counts(&mut self, text: &[u8]) {
        for start in TOKENS.find_iter(text) {
            let after = &text[start + TOKENS.needle().len()..];
            for (head, end, count) in NAMES {
                let after_name =
                    after.strip_prefix(end.as_bytes()).filter(|_| text[..start].ends_with(head.as_bytes()));
                let found = after_name.and_then(count_in);
                if found > self.count(count) {
                    self.counts[count as usize] = found;
                    self.is_id_taken = false;
                }
            }
        }
    }

    /// The items of a response have ids too. Its own begins with `resp`, or else is the first.
    fn read_id(&mut self, text: &[u8]) {
        for start in ID.find_iter(text) {
            let Some(found) = id_in(&text[start + ID.needle().len()..]) else { continue };
            if self.id.as_ref().is_none_or(|id| !id.starts_with("resp") && found.starts_with("resp")) {
                self.id = Some(found.to_owned());
                self.is_id_taken = false;
            }
        }
    }

    /// Returns whether the client gets the line.
    fn read_line(&mut self, line: &[u8]) -> bool {
        self.error.read_line(line);
        if let Some(name) = line.strip_prefix(b"event:") {
            self.names_events = true;
            self.is_complete |= LAST_LINES.contains(&name.trim_ascii());
        }

        let Some(event) = line.strip_prefix(b"data:") else { return true };
        if LAST_LINES.contains(&event.trim_ascii()) {
            self.is_complete = true;
            return true;
        }

        self.events += 1;
        !(self.hides_usage && PROMPT.find(event).is_some() && has_no_choices(event))
    }

    /// Takes the next piece of the body, and returns what to send to the client.
    pub fn pass(&mut self, piece: Bytes) -> Bytes {
        let mut text = std::mem::take(&mut self.tail);
        text.extend_from_slice(&piece);
        self.read_counts(&text);
        if self.finds_id {
            self.read_id(&text);
        }
        self.tail = text[text.len().saturating_sub(OVERLAP_BYTES)..].to_vec();

        if !self.is_events {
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
        std::mem::take(&mut self.rest).into()
    }

    /// The id of the response, once it is found and again whenever a count changes.
    pub fn take_response_id(&mut self) -> Option<String> {
        let id = self.id.as_ref().filter(|_| !self.is_id_taken)?.clone();
        self.is_id_taken = true;
        Some(id)
    }

    /// Records that the body has arrived whole.
    pub fn note_end(&mut self) {
        self.is_complete = true;
    }

    /// Whether the last event has passed.
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Whether the stream has yet to show that the model works.
    pub fn is_opening(&self) -> bool {
        self.is_events && !self.is_complete && self.events <= OPENING_EVENTS
    }

    /// Whether an event has reported a failure of the engine, other than overload.
    pub fn has_failed(&self) -> bool {
        self.error.status.is_some_and(|status| is_failure(status, true) && status != StatusCode::SERVICE_UNAVAILABLE)
    }

    pub fn names_events(&self) -> bool {
        self.names_events
    }

    pub fn has_completion(&self) -> bool {
        self.count(Count::Completion) > Some(0)
    }

    /// The engine's counts. Without them, and in a stream that was cut short, each event counts as one token.
    pub fn tokens(&self, prompt_estimate: u64) -> Tokens {
        let reported = self.count(Count::Completion);
        let rest_of_total = || Some(self.count(Count::Total)?.saturating_sub(reported.unwrap_or(0)));
        let cached = self.count(Count::CacheRead).unwrap_or(0) + self.count(Count::CacheWritten).unwrap_or(0);

        // Some engines begin a stream with counts of 0.
        let prompt = self.count(Count::Prompt).or_else(rest_of_total).map(|prompt| prompt + cached);
        let prompt = prompt.filter(|prompt| *prompt > 0 || self.is_complete);

        let events = if self.is_complete && reported.is_some() { 0 } else { self.events };
        Tokens {
            prompt: prompt.unwrap_or(prompt_estimate),
            completion: reported.unwrap_or(0).max(events),
            is_estimate: prompt.is_none(),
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
    fn the_counts_of_every_api_are_found_and_a_tool_cannot_lower_them() {
        for (body, prompt, completion) in [
            (
                r#"{"usage":{"input_tokens":12,"output_tokens":3,"total_tokens":15},"tools":[{"input_tokens":0}]}"#,
                12,
                3,
            ),
            (r#"{"usage":{"cache_read_input_tokens":10,"input_tokens":2,"output_tokens":3}}"#, 12, 3),
            (r#"{"tokens_predicted":3,"tokens_evaluated":12}"#, 12, 3),
            (r#"{"usage":{"total_tokens":12}}"#, 12, 0),
        ] {
            for size in 1..=body.len() {
                assert_eq!(pass(Meter::default(), body, size).1, Tokens { prompt, completion, is_estimate: false });
            }
        }
    }

    #[test]
    fn a_stream_that_has_begun_well_can_still_fail() {
        let mut meter = Meter { is_events: true, ..Meter::default() };
        meter.pass(Bytes::from(TEXT));
        assert!(meter.is_opening());

        meter.pass(Bytes::from(TEXT.repeat(4)));
        assert!(!meter.is_opening() && !meter.has_failed());

        for piece in b"event: error\ndata: {\"type\":\"server_error\"}\n\n".chunks(3) {
            meter.pass(Bytes::copy_from_slice(piece));
        }
        assert!(meter.has_failed());
    }

    #[test]
    fn a_response_is_known_by_its_own_id() {
        let mut meter = Meter { finds_id: true, ..Meter::default() };
        let mut ids = Vec::new();
        for piece in br#"{"output":[{"id":"msg_1"}],"id": "resp_2","tools":[{"id":"resp_3"}]}"#.chunks(3) {
            meter.pass(Bytes::copy_from_slice(piece));
            ids.extend(meter.take_response_id());
        }
        assert_eq!(ids, ["msg_1", "resp_2"]);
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
