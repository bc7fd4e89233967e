//! Reads the few fields of an OpenAI request that the gateway needs. The rest reaches the replica byte for byte.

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
    model: &'a RawValue,
    stream: Option<bool>,
    #[serde(borrow, default, deserialize_with = "even_null")]
    stream_options: Option<&'a RawValue>,
    #[serde(borrow)]
    messages: Option<&'a RawValue>,
    #[serde(borrow)]
    prompt: Option<&'a RawValue>,
    #[serde(borrow)]
    input: Option<&'a RawValue>,
}

fn even_null<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<&'de RawValue>, D::Error> {
    <&RawValue>::deserialize(deserializer).map(Some)
}

pub(crate) struct ModelRequest {
    pub model: String,
    pub prompt: Prompt,
    model_at: Range<usize>,
    /// The replacement that makes a stream end with its counts, unless the client has asked for them.
    usage_edit: Option<(Range<usize>, String)>,
}

impl ModelRequest {
    pub fn parse(body: &[u8]) -> Result<Self, Rejection> {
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
        let model =
            serde_json::from_str::<String>(fields.model.get()).ok().filter(|name| name.len() <= MODEL_BYTES_MAX);
        let model = model.ok_or_else(|| Rejection::invalid("`model` must be the name of a model"))?;
        let model_at = place(fields.model);
        let usage_edit = match (fields.stream, fields.stream_options) {
            (Some(true), Some(options)) => with_usage(options.get())?.map(|text| (place(options), text)),
            (Some(true), None) => {
                Some((model_at.end..model_at.end, r#","stream_options":{"include_usage":true}"#.to_owned()))
            }
            _ => None,
        };
        let text = fields.messages.or(fields.prompt).or(fields.input).map_or("", RawValue::get);
        Ok(Self { model, prompt: Prompt::of(text.as_bytes()), model_at, usage_edit })
    }

    /// Whether the gateway asks for counts that the client does not expect.
    pub fn adds_usage(&self) -> bool {
        self.usage_edit.is_some()
    }

    /// The body for a replica that knows its model as `model`. `body` is the one that was parsed.
    pub fn rewrite(&self, body: Bytes, model: &str) -> Bytes {
        let renaming = (model != self.model).then(|| (self.model_at.clone(), Value::from(model).to_string()));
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
        let request = ModelRequest::parse(body.as_bytes()).unwrap();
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
            let message = ModelRequest::parse(body.as_bytes()).err().unwrap().message;
            assert!(message.contains(cause), "{message}");
        }
    }
}
