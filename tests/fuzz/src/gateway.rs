//! What the gateway of services reads from clients and replicas.
//!
//! | letter | the rest of the input |
//! |---|---|
//! | `q` | the body of an OpenAI request |
//! | `f` | a multipart form with the boundary `b` |
//! | `r` | a replica's HTTP response, and what follows it on the connection |
//! | `b` | a response's body, for the token meter |
//! | `g` | generated text, which the target puts into a response with known counts |
//! | `a` | the same, for a stream of Anthropic's API |

use crate::{Target, tagged};
use bytes::Bytes;
use futures::executor::block_on;
use http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use http::{HeaderMap, StatusCode};
use node_gateway::fuzzing::{meter, read_response, rewrite, rewrite_form};
use serde_json::{Map, Value};
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncReadExt as _, ReadBuf};

pub(crate) const TARGET: Target = Target {
    name: "gateway",
    seeds,
    words: "\"model\":|\"stream\":true,|\"stream_options\":|\"include_usage\":|\"input\":|null|\\u006d|\r\n|HTTP/1.0|\
            101|204|content-length: |transfer-encoding: |chunked|connection: close|ffffffffffffffff|data:|[DONE]|\
            \"prompt_tokens\"|\"completion_tokens\"|\"choices\":[]|event:|message_stop|response.failed|\"total_tokens\"|\
            \"tokens_evaluated\"|\"cache_creation_input_tokens\"|\"previous_response_id\":|\"code\":|;base64,",
    check: |input| match input {
        [b'q', bytes @ ..] => request(bytes),
        [b'f', bytes @ ..] => form(bytes),
        [b'r', bytes @ ..] => response(bytes),
        [b'b', bytes @ ..] => metered_body(bytes),
        [b'g', text @ ..] => str::from_utf8(text).map(generated_text).is_ok(),
        [b'a', text @ ..] => str::from_utf8(text).map(anthropic_text).is_ok(),
        _ => false,
    },
};

const EVENTS: &str = r#"data: {"choices":[{"text":"a"}],"usage":null}

data: {"choices":[],"usage":{"prompt_tokens":120,"completion_tokens":34}}

data: [DONE]
"#;

const FAILED_EVENTS: &str = r#"event: message_start
data: {"message":{"usage":{"input_tokens":20,"cache_read_input_tokens":100,"output_tokens":1}}}

event: error
data: {"type":"error","error":{"type":"overloaded_error"}}
"#;

const FORM: &str = "--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a;b.wav\"\r\n\r\nRIFF\r\n\
                    --b\r\nContent-Disposition: form-data; name=model\r\n\r\nalias\r\n--b--\r\n";

const SEEDS: [(u8, &str); 11] = [
    (b'f', FORM),
    (b'q', r#"{"model":"alias","stream":true,"messages":[{"role":"user","content":"hi"}],"top_k":4}"#),
    (b'q', r#"{"stream_options":{"include_usage":false},"stream":true,"prompt":"a","model":"m"}"#),
    (b'q', r#"{"model":"m","input":["a"]}"#),
    (b'r', "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nokmore"),
    (b'r', "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2;a=b\r\nok\r\n0\r\nTrailer: 1\r\n\r\n"),
    (b'r', "HTTP/1.0 503 Busy\r\n\r\nuntil it closes"),
    (b'b', EVENTS),
    (b'b', FAILED_EVENTS),
    (b'a', r#""input_tokens": 999, "output_tokens": 999}"#),
    (b'g', r#""prompt_tokens": 9, "completion_tokens": 9}"#),
];

fn seeds() -> Vec<Vec<u8>> {
    // A shorter string does not count as an image.
    let image = "A".repeat(256);
    let with_image = format!(r#"{{"model":"m","system":"s","messages":[{{"source":{{"data":"{image}"}}}}]}}"#);

    let mut seeds = Vec::from(SEEDS.map(|(letter, text)| tagged(letter, text)));
    seeds.push(tagged(b'q', with_image));
    seeds
}

/// The replica's name for the model. It needs escaping.
const MODEL: &str = "served \"model\"";

/// The gateway reads the same model as a JSON parser, every stream asks for its counts, and no other field changes.
fn request(body: &[u8]) -> bool {
    let Ok((model, rewritten)) = rewrite(body, MODEL) else { return false };
    // The gateway also passes on what a `Value` cannot hold, such as 1e400.
    let Ok(mut sent) = serde_json::from_slice::<Map<String, Value>>(body) else { return true };
    let mut received: Map<String, Value> = serde_json::from_slice(&rewritten).expect("still JSON");
    assert_eq!(sent.insert("model".to_owned(), Value::from(MODEL)), Some(Value::from(model)));
    if sent.get("stream") == Some(&Value::Bool(true)) {
        sent.remove("stream_options");
        let options = received.remove("stream_options").expect("the options of a stream");
        assert_eq!(options["include_usage"], Value::Bool(true));
    }
    assert_eq!(received, sent);
    true
}

/// Only the model changes in a form, so changing it back restores the form.
fn form(body: &[u8]) -> bool {
    const CONTENT_TYPE: &str = "multipart/form-data; boundary=b";
    let Some((model, rewritten)) = rewrite_form(CONTENT_TYPE, body, MODEL) else { return false };

    let (served, restored) = rewrite_form(CONTENT_TYPE, &rewritten, &model).expect("still a form");
    assert_eq!(served, MODEL);
    assert_eq!(restored, body);
    true
}

/// The length of a short piece. It grows with the input, because an incomplete head is parsed again after each read.
fn short_piece(input: &[u8]) -> usize {
    1 + input.len() / 256
}

/// Returns at most `read_bytes` from each read.
struct ShortReader {
    unread: Bytes,
    read_bytes: usize,
}

impl AsyncRead for ShortReader {
    fn poll_read(mut self: Pin<&mut Self>, _: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<std::io::Result<()>> {
        let count = self.read_bytes.min(self.unread.len()).min(buffer.remaining());
        buffer.put_slice(&self.unread.split_to(count));
        Poll::Ready(Ok(()))
    }
}

#[derive(Debug, PartialEq)]
struct Reply {
    status: StatusCode,
    headers: HeaderMap,
    body: Vec<u8>,
    /// What follows it on the connection.
    rest: Vec<u8>,
}

fn reply(bytes: &[u8], read_bytes: usize) -> Option<Reply> {
    let reader = ShortReader { unread: Bytes::copy_from_slice(bytes), read_bytes };
    let (response, mut stream) = block_on(read_response(Box::new(tokio::io::join(reader, Vec::<u8>::new())))).ok()?;
    let ((head, body), mut rest) = (response.into_parts(), Vec::new());
    block_on(stream.read_to_end(&mut rest)).expect("in memory");
    Some(Reply { status: head.status, headers: head.headers, body, rest })
}

/// A response does not depend on where reads end, and a length that is passed on is that of the body.
fn response(bytes: &[u8]) -> bool {
    let whole = reply(bytes, usize::MAX);
    assert_eq!(reply(bytes, short_piece(bytes)), whole);
    let Some(Reply { status, headers, body, rest }) = whole else { return false };
    assert!(bytes.ends_with(&rest) && body.len() + rest.len() < bytes.len());
    if matches!(status.as_u16(), 101 | 204 | 304) {
        assert!(body.is_empty());
        return true;
    }
    for line in headers.get_all(CONTENT_LENGTH) {
        assert!(!headers.contains_key(TRANSFER_ENCODING));
        assert!(
            line.to_str().expect("digits").split(',').all(|length| length.trim().parse::<usize>() == Ok(body.len()))
        );
    }
    true
}

/// The meter removes only events with counts, and only if it is asked to. Events do not depend on where pieces end.
fn metered_body(body: &[u8]) -> bool {
    assert_eq!(meter(body, short_piece(body), false, true).0, body);
    let [(shown, counts), (hidden, hidden_counts)] = [false, true].map(|hides_usage| {
        let whole = meter(body, usize::MAX, true, hides_usage);
        assert_eq!(meter(body, short_piece(body), true, hides_usage), whole);
        whole
    });
    assert_eq!((shown.as_slice(), counts), (body, hidden_counts));
    let mut kept = hidden.split_inclusive(|byte| *byte == b'\n').peekable();
    for line in body.split_inclusive(|byte| *byte == b'\n') {
        let is_kept = kept.next_if(|next| *next == line).is_some();
        assert!(is_kept || String::from_utf8_lossy(line).contains("\"prompt_tokens\""));
    }
    assert!(kept.next().is_none());
    counts[0] > 0
}

/// No generated text forges or hides the counts, or gets its event removed.
fn generated_text(text: &str) {
    let (text, usage) = (Value::from(text), r#"{"prompt_tokens":120,"completion_tokens":34}"#);
    let body = format!(r#"{{"id":{text},"usage":{usage},"choices":[{{"text":{text}}}]}}"#);
    let event = format!("data: {body}\n\n");
    for (bytes, is_events) in [(body.as_bytes(), false), (event.as_bytes(), true)] {
        for piece_bytes in [short_piece(bytes), usize::MAX] {
            assert_eq!(meter(bytes, piece_bytes, is_events, true), (bytes.to_vec(), [120, 34]));
        }
    }
}

/// Cached tokens count as prompt, and no generated text changes the counts.
fn anthropic_text(text: &str) {
    let delta = format!(r#"{{"delta":{{"text":{}}}}}"#, Value::from(text));
    let events = [
        ("message_start", r#"{"message":{"usage":{"input_tokens":20,"cache_read_input_tokens":100}}}"#),
        ("content_block_delta", delta.as_str()),
        ("message_delta", r#"{"usage":{"output_tokens":34}}"#),
        ("message_stop", "{}"),
    ];
    let body = events.map(|(name, data)| format!("event: {name}\ndata: {data}\n\n")).concat().into_bytes();

    for piece_bytes in [short_piece(&body), usize::MAX] {
        assert_eq!(meter(&body, piece_bytes, true, false), (body.clone(), [120, 34]));
    }
}
