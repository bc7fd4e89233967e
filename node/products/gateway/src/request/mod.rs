//! Reads the few fields of an engine's request that the gateway needs. The rest reaches the replica byte for byte.

mod form;
mod media;

use crate::engine_api::{Kind, is_response_id};
use crate::rejection::Rejection;
use crate::router::Prompt;
use bytes::Bytes;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use std::ops::Range;

const MODEL_BYTES_MAX: usize = 512;
const OPTIONS_BYTES_MAX: usize = 4096;

/// A repeated field is an error, so the replica cannot read another value than the gateway did.
#[derive(Deserialize)]
struct Fields<'a> {
    #[serde(borrow)]
    model: Option<&'a RawValue>,
    stream: Option<bool>,
    #[serde(borrow)]
    background: Option<&'a RawValue>,
    #[serde(borrow)]
    previous_response_id: Option<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "even_null")]
    stream_options: Option<&'a RawValue>,
    #[serde(borrow)]
    messages: Option<&'a RawValue>,
    #[serde(borrow)]
    prompt: Option<&'a RawValue>,
    #[serde(borrow)]
    input: Option<&'a RawValue>,
    #[serde(borrow)]
    inputs: Option<&'a RawValue>,
    #[serde(borrow)]
    system: Option<&'a RawValue>,
    #[serde(borrow)]
    instructions: Option<&'a RawValue>,
    #[serde(borrow)]
    query: Option<&'a RawValue>,
    #[serde(borrow)]
    documents: Option<&'a RawValue>,
    #[serde(borrow)]
    text: Option<&'a RawValue>,
}

impl Fields<'_> {
    /// All that the model reads as text, with what conversations share first.
    fn prompt(&self) -> Prompt {
        let shared = [self.system, self.instructions, self.query];
        let own = [self.messages, self.prompt, self.input, self.inputs, self.documents, self.text];

        let mut text = Vec::new();
        for field in shared.into_iter().chain(own).flatten() {
            media::append_text(field.get().as_bytes(), &mut text);
        }
        Prompt::of(&text)
    }

    fn follows(&self) -> Option<String> {
        let id = serde_json::from_str::<String>(self.previous_response_id?.get()).ok()?;
        is_response_id(id.as_bytes()).then_some(id)
    }
}

fn even_null<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<&'de RawValue>, D::Error> {
    <&RawValue>::deserialize(deserializer).map(Some)
}

#[derive(Default)]
pub(crate) struct ModelRequest {
    pub model: Option<String>,
    pub prompt: Prompt,
    pub is_streamed: bool,
    pub is_background: bool,
    /// The response that it continues.
    pub follows: Option<String>,
    model_at: Range<usize>,
    is_form: bool,
    /// The replacement that makes a stream end with its counts, unless the client has asked for them.
    usage_edit: Option<(Range<usize>, String)>,
}

fn not_a_model() -> Rejection {
    Rejection::invalid("`model` must be the name of a model")
}

impl ModelRequest {
    /// Reads a multipart form, in which audio and images are sent.
    pub fn parse_form(content_type: &str, body: &[u8]) -> Result<Self, Rejection> {
        let mut request = Self { is_form: true, ..Self::default() };
        for field in form::fields(content_type, body).map_err(Rejection::invalid)? {
            let value = &body[field.value.clone()];
            match field.name {
                "model" if request.model.is_some() => return Err(Rejection::invalid("the form has `model` twice")),
                "model" => {
                    let name = str::from_utf8(value).ok().filter(|name| name.len() <= MODEL_BYTES_MAX);
                    request.model = Some(name.ok_or_else(not_a_model)?.to_owned());
                    request.model_at = field.value;
                }
                "prompt" => request.prompt = Prompt::of(value),
                "stream" => request.is_streamed = value.eq_ignore_ascii_case(b"true"),
                _ => {}
            }
        }
        Ok(request)
    }

    pub fn parse(kind: Kind, body: &[u8]) -> Result<Self, Rejection> {
        if !body.trim_ascii_start().starts_with(b"{") {
            return Err(Rejection::invalid("the body must be a JSON object"));
        }
        let fields: Fields<'_> = serde_json::from_slice(body).map_err(|error| {
            let cause: String = error.to_string().chars().take(200).collect();
            Rejection::invalid(format!("the body is not a valid request: {cause}"))
        })?;
        let place = |value: &RawValue| {
            let start = value.get().as_ptr().addr() - body.as_ptr().addr();
            start..start + value.get().len()
        };

        let mut request = Self {
            prompt: fields.prompt(),
            is_streamed: fields.stream == Some(true),
            is_background: fields.background.is_some_and(|value| value.get() == "true"),
            follows: fields.follows(),
            ..Self::default()
        };
        let Some(model) = fields.model else {
            let missing = Rejection::invalid("the body is not a valid request: missing field `model`");
            return if kind.needs_model() { Err(missing) } else { Ok(request) };
        };

        let name = serde_json::from_str::<String>(model.get()).ok().filter(|name| name.len() <= MODEL_BYTES_MAX);
        request.model = Some(name.ok_or_else(not_a_model)?);
        request.model_at = place(model);

        if request.is_streamed && kind.has_stream_options() {
            let end = request.model_at.end;
            request.usage_edit = match fields.stream_options {
                Some(options) => with_usage(options.get())?.map(|text| (place(options), text)),
                None => Some((end..end, r#","stream_options":{"include_usage":true}"#.to_owned())),
            };
        }
        Ok(request)
    }

    /// Whether the gateway asks for counts that the client does not expect.
    pub fn adds_usage(&self) -> bool {
        self.usage_edit.is_some()
    }

    /// The body for a replica that knows its model as `model`. `body` is the one that was parsed.
    pub fn rewrite(&self, body: Bytes, model: &str) -> Bytes {
        let written = || if self.is_form { model.to_owned() } else { Value::from(model).to_string() };
        let renaming = self.model.as_ref().filter(|named| *named != model).map(|_| (self.model_at.clone(), written()));
        let mut edits: Vec<&(Range<usize>, String)> = renaming.iter().chain(&self.usage_edit).collect();
        if edits.is_empty() {
            return body;
        }
        edits.sort_by_key(|(range, _)| range.start);
        let (mut edited, mut copied) = (Vec::with_capacity(body.len() + 64), 0);
        for (range, text) in edits {
            edited.extend_from_slice(&body[copied..range.start]);
            edited.extend_from_slice(text.as_bytes());
            copied = range.end;
        }
        edited.extend_from_slice(&body[copied..]);
        edited.into()
    }
}

/// `stream_options` with `include_usage`, unless it has that already.
fn with_usage(options: &str) -> Result<Option<String>, Rejection> {
    let invalid = || Rejection::invalid("`stream_options` must be an object of at most 4 KiB");
    if options.len() > OPTIONS_BYTES_MAX {
        return Err(invalid());
    }
    let options: Option<Map<String, Value>> = serde_json::from_str(options).map_err(|_| invalid())?;
    let mut options = options.unwrap_or_default();
    let had_it = options.insert("include_usage".to_owned(), Value::Bool(true)) == Some(Value::Bool(true));
    Ok((!had_it).then(|| Value::Object(options).to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(body: &'static str) -> String {
        let request = ModelRequest::parse(Kind::Chat, body.as_bytes()).unwrap();
        String::from_utf8(request.rewrite(Bytes::from(body), "m").into()).unwrap()
    }

    #[test]
    fn only_the_model_and_the_stream_options_are_changed() {
        for same in [
            r#" {"top_k": 1e400, "model": "m", "messages": [{"x": "\u00e9"}]}"#,
            r#"{"model":"m","stream":true,"stream_options":{"include_usage": true}}"#,
        ] {
            assert_eq!(sent(same), same);
        }
        assert_eq!(
            sent(r#"{"model":"alias","stream":true}"#),
            r#"{"model":"m","stream_options":{"include_usage":true},"stream":true}"#
        );
        assert_eq!(
            sent(r#"{"stream_options":null,"stream":true,"model":"alias"}"#),
            r#"{"stream_options":{"include_usage":true},"stream":true,"model":"m"}"#
        );
    }

    #[test]
    fn a_follow_up_needs_no_model_and_its_stream_is_left_alone() {
        let body = r#"{"previous_response_id":"resp_1","stream":true,"input":"hi"}"#;
        let request = ModelRequest::parse(Kind::Responses, body.as_bytes()).unwrap();
        assert_eq!(request.follows.as_deref(), Some("resp_1"));
        assert_eq!(request.rewrite(Bytes::from(body), "m"), body);
    }

    #[test]
    fn media_is_not_counted_as_text() {
        let bytes = "iVBO/w+K".repeat(100_000);
        let tokens = |part: String| {
            let body = format!(r#"{{"model":"m","messages":[{{"content":[{part}]}}]}}"#);
            ModelRequest::parse(Kind::Chat, body.as_bytes()).unwrap().prompt.tokens()
        };

        assert!(tokens(format!(r#"{{"image_url":{{"url":"data:image\/png;base64,{bytes}"}}}}"#)) < 30);
        assert!(tokens(format!(r#"{{"source":{{"type":"base64","data" : "{bytes}"}}}}"#)) < 30);
        assert!(tokens(format!(r#"{{"text":"\"data\": {bytes}"}}"#)) > 200_000);
        assert!(tokens(format!(r#"{{"source":{{"type":"text","data":"{}"}}}}"#, "a b ".repeat(1000))) > 1000);
    }

    #[test]
    fn a_form_keeps_its_file_and_gets_the_engines_model() {
        let form = |model: &str| {
            let file =
                "Content-Disposition: form-data; filename=\"name=model\"; name=\"file\"\r\n\r\nname=\"model\"\r\n";
            format!("--b\r\n{file}--b\r\ncontent-disposition: form-data; name=\"model\"\r\n\r\n{model}\r\n--b--\r\n")
        };

        let request =
            ModelRequest::parse_form("multipart/form-data; boundary=\"b\"", form("alias").as_bytes()).unwrap();
        assert_eq!(request.model.as_deref(), Some("alias"));
        assert_eq!(request.rewrite(form("alias").into(), "m"), form("m"));
        assert!(ModelRequest::parse_form("multipart/form-data; boundary=c", form("m").as_bytes()).is_err());
    }

    #[test]
    fn a_bad_body_is_refused_with_its_cause() {
        let deep = format!(r#"{{"model":"m","x":{}"#, "[".repeat(100_000));
        for (body, cause) in [
            ("", "JSON object"),
            (r#"["m"]"#, "JSON object"),
            ("{}", "missing field `model`"),
            (r#"{"model":1}"#, "`model` must be"),
            (r#"{"model":"m","model":"n"}"#, "duplicate field"),
            (r#"{"model":"m","stream":true,"stream_options":1}"#, "`stream_options` must be"),
            (deep.as_str(), "EOF"),
        ] {
            let message = ModelRequest::parse(Kind::Chat, body.as_bytes()).err().unwrap().message;
            assert!(message.contains(cause), "{message}");
        }
    }
}
