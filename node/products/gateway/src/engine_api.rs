//! The routes of engines that callers may reach: those for inference in vLLM, SGLang, llama.cpp and MindIE.
//!
//! It is a list of what is allowed, because engines keep administrative routes below `/v1` too, and add more with each release.

use crate::check::Check;
use http::Method;

/// What a route does, as far as the gateway must know.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Chat,
    Completion,
    Embedding,
    Rerank,
    /// Creates a response, which its replica may keep for follow-ups.
    Responses,
    /// Anthropic's.
    Messages,
    /// Any other inference.
    Other,
    /// Counts or converts tokens. The counts in its response are no usage.
    Tokenizer,
    /// Reads, cancels or deletes a response that a replica keeps.
    Kept,
}

/// The paths to which a request is posted.
const POSTED: &[(&str, Kind)] = &[
    ("/v1/chat/completions", Kind::Chat),
    ("/v1/completions", Kind::Completion),
    ("/v1/embeddings", Kind::Embedding),
    ("/v1/responses", Kind::Responses),
    ("/v1/messages", Kind::Messages),
    ("/v1/rerank", Kind::Rerank),
    ("/v1/reranking", Kind::Rerank),
    ("/v2/rerank", Kind::Rerank),
    ("/rerank", Kind::Rerank),
    ("/v1/audio/speech", Kind::Other),
    ("/v1/audio/transcriptions", Kind::Other),
    ("/v1/audio/translations", Kind::Other),
    ("/v1/images/generations", Kind::Other),
    ("/v1/images/edits", Kind::Other),
    ("/v1/images/variations", Kind::Other),
    ("/v1/chat/completions/batch", Kind::Other),
    ("/v1/responses/compact", Kind::Other),
    ("/v1/moderations", Kind::Other),
    ("/v1/classify", Kind::Other),
    ("/v1/score", Kind::Other),
    ("/v2/embed", Kind::Other),
    ("/classify", Kind::Other),
    ("/score", Kind::Other),
    ("/pooling", Kind::Other),
    ("/generate", Kind::Other),
    ("/generate_stream", Kind::Other),
    ("/encode", Kind::Other),
    ("/infer", Kind::Other),
    ("/completion", Kind::Other),
    ("/embedding", Kind::Other),
    ("/infill", Kind::Other),
    ("/v1/messages/count_tokens", Kind::Tokenizer),
    ("/v1/responses/input_tokens", Kind::Tokenizer),
    ("/v1/chat/completions/input_tokens", Kind::Tokenizer),
    ("/v1/tokenizer", Kind::Tokenizer),
    ("/tokenize", Kind::Tokenizer),
    ("/detokenize", Kind::Tokenizer),
    ("/apply-template", Kind::Tokenizer),
];
pub(crate) const RESPONSE_ID_BYTES_MAX: usize = 128;

/// A route of an engine.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct EngineRoute<'a> {
    pub kind: Kind,
    /// The path at the replica.
    pub path: &'a str,
    /// The kept response that the path names.
    pub response: Option<&'a str>,
}

pub(crate) fn is_response_id(id: &[u8]) -> bool {
    let is_plain = id.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(byte));
    is_plain && (1..=RESPONSE_ID_BYTES_MAX).contains(&id.len())
}

impl<'a> EngineRoute<'a> {
    /// `path` is what follows `/openai`. An engine's top-level routes are also below `/v1`, where clients have their base.
    pub fn find(method: &Method, path: &'a str) -> Option<Self> {
        let posted = |path: &'a str| {
            let (_, kind) = POSTED.iter().find(|(known, _)| *known == path && *method == Method::POST)?;
            Some(Self { kind: *kind, path, response: None })
        };
        posted(path).or_else(|| posted(path.strip_prefix("/v1")?)).or_else(|| Self::kept(method, path))
    }

    fn kept(method: &Method, path: &'a str) -> Option<Self> {
        let rest = path.strip_prefix("/v1/responses/")?;
        let (id, action) = rest.split_at(rest.find('/').unwrap_or(rest.len()));

        let is_known =
            matches!((method.as_str(), action), ("GET", "" | "/input_items") | ("DELETE", "") | ("POST", "/cancel"));
        (is_known && is_response_id(id.as_bytes())).then_some(Self { kind: Kind::Kept, path, response: Some(id) })
    }
}

impl Kind {
    pub fn is_inference(self) -> bool {
        !matches!(self, Self::Tokenizer | Self::Kept)
    }

    pub fn needs_model(self) -> bool {
        matches!(self, Self::Chat | Self::Completion | Self::Embedding | Self::Messages)
    }

    /// Whether its streams have counts only if `stream_options` asks for them.
    pub fn has_stream_options(self) -> bool {
        matches!(self, Self::Chat | Self::Completion)
    }

    /// The check that an engine passes if it serves this kind.
    pub fn check(self) -> Option<Check> {
        match self {
            Self::Chat | Self::Responses | Self::Messages => Some(Check::Chat),
            Self::Completion => Some(Check::Completion),
            Self::Embedding => Some(Check::Embedding),
            Self::Rerank => Some(Check::Rerank),
            Self::Other | Self::Tokenizer | Self::Kept => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inference_routes_are_found_with_and_without_the_base() {
        let path_of = |path| EngineRoute::find(&Method::POST, path).unwrap().path;
        assert_eq!(["/v1/tokenize", "/tokenize", "/v1/rerank"].map(path_of), ["/tokenize", "/tokenize", "/v1/rerank"]);

        let kept = EngineRoute::find(&Method::POST, "/v1/responses/resp_1/cancel").unwrap();
        assert_eq!((kept.kind, kept.response), (Kind::Kept, Some("resp_1")));
    }

    #[test]
    fn no_administrative_route_is_found() {
        for path in [
            "/v1/load_lora_adapter",
            "/v1/engine-server/fault-handling-command",
            "/v1/sleep",
            "/update_weights_from_disk",
            "/collective_rpc",
            "/slots/0",
            "/v1/lora-adapters",
            "/stopService",
            "/metrics",
            "/v1/chat/completions/../../../sleep",
            "/v1/responses/../cancel",
            "/v1/responses/..%2F..%2Fmetrics",
            "/v1/responses/",
        ] {
            for method in [Method::GET, Method::POST, Method::DELETE] {
                assert_eq!(EngineRoute::find(&method, path), None, "{method} {path}");
            }
        }
    }
}
