//! Responses of model hubs.

use cpi::task::job::ModelInput;
use http::{HeaderMap, HeaderName, HeaderValue};
use node_models::fuzzing;
use serde_json::json;
use std::path::{Component, Path};

const TREE: &str = r#"[{"type":"directory","path":"onnx"},
{"type":"file","path":"onnx/a b#?.json","size":7,"oid":"abababababababababababababababababababab"},
{"type":"file","path":"model.bin","size":9,
"lfs":{"oid":"cdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcd"}}]"#;

const LISTING: &str = r#"{"Code":200,"Data":{"Files":[{"Type":"tree","Path":"onnx"},{"Type":"blob","Path":"onnx/a&b",
"Size":7,"Sha256":"cdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcd"}]}}"#;

pub(super) const SEEDS: &[(u8, &str)] = &[
    (b'h', TREE),
    (b'm', LISTING),
    (b'H', "retry-after: 30\nlink: <https://other.invalid/tree?cursor=a>; rel=\"next\""),
    (b'H', "date: Sun, 06 Nov 1994 08:49:37 GMT\nretry-after: Sun, 06 Nov 1994 08:50:37 GMT"),
    (b'H', "ratelimit: \"api\";r=0;t=55"),
];

/// The chosen paths with their URLs. Each is there once, is not excluded, and stays in the model's folder.
fn downloads(from: &str, listing: &[u8]) -> Vec<(String, String)> {
    let input: ModelInput =
        serde_json::from_value(json!({ "path": "model", "from": from, "exclude": ["docs/"] })).expect("an input");
    let files = fuzzing::downloads("https://hub.invalid", &input, "c0", listing).unwrap_or_default();
    assert!(files.is_sorted_by(|a, b| a.0 < b.0), "{files:?}");
    for (path, _) in &files {
        assert!(Path::new(path).components().all(|part| matches!(part, Component::Normal(_))), "{path:?}");
        assert!(!path.is_empty() && !path.starts_with("docs/"), "{path:?}");
    }
    files
}

/// A file's URL stays within the repository and the commit.
pub(super) fn hugging_face(listing: &[u8]) -> bool {
    let files = downloads("hf://owner/model", listing);
    for (path, url) in &files {
        let rest = url.strip_prefix("https://hub.invalid/owner/model/resolve/c0/").expect("within the commit");
        assert!(!rest.contains(['?', '#']) && rest.split('/').count() == path.split('/').count(), "{url}");
    }
    !files.is_empty()
}

/// A file's path stays one parameter of its URL.
pub(super) fn modelscope(listing: &[u8]) -> bool {
    let files = downloads("modelscope://owner/model", listing);
    for (_, url) in &files {
        let rest = url.strip_prefix("https://hub.invalid/api/v1/models/owner/model/repo?Revision=c0&FilePath=");
        assert!(rest.is_some_and(|rest| !rest.contains(['&', '#'])), "{url}");
    }
    !files.is_empty()
}

/// A hub cannot ask for a wait of more than an hour, and the next page's query comes from a single link.
pub(super) fn headers(text: &str) -> bool {
    let field = |line: &str| {
        let (name, value) = line.split_once(": ")?;
        name.parse::<HeaderName>().ok().zip(value.parse::<HeaderValue>().ok())
    };
    let headers: HeaderMap = text.lines().take(100).filter_map(field).collect();
    let (wait, query) = fuzzing::read_headers(&headers);
    assert!(wait.is_none_or(|wait| wait.as_secs() <= 3600), "{wait:?}");
    assert!(query.is_none_or(|query| !query.contains(['<', '>'])), "{query:?}");
    wait.is_some() || query.is_some()
}
