//! A mock of Hugging Face and ModelScope. It records every request that their own clients would not send.
//!
//! It has the models `acme/open`, `acme/gated` and `acme/private`, and the dataset `acme/open`, with two commits each.

use cpi::ids::ContentDigest;
use serde_json::{Value, json};
use std::collections::{BTreeMap, VecDeque};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

pub(super) const TOKEN: &str = "hf_canary-7c1e";
pub(super) const COMMITS: [&str; 2] =
    ["1111111111111111111111111111111111111111", "2222222222222222222222222222222222222222"];
/// From `git hash-object`, for `config.json` at each commit.
const CONFIG_HASHES: [&str; 2] =
    ["5f8b795830acbab5961c1a28c76a7916c9631493", "ba389ae1ce7fd0aa4e437b8d325add065e838fcd"];
pub(super) const WEIGHTS: &str = "weights/model.safetensors";
pub(super) const WEIGHT_BYTES: usize = 3_000_000;
const PATHS: [&str; 4] = ["config.json", "onnx/model.onnx", WEIGHTS, "说明 #1.md"];

/// What happens to one download of [`WEIGHTS`].
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Fault {
    /// The connection breaks after a third of the file.
    Break,
    /// 429 with `Retry-After: 1`.
    Limit,
    /// 403 from the CDN.
    Expired,
    /// A byte is wrong.
    Corrupt,
}

#[derive(Default)]
pub(super) struct State {
    /// The commit of the default branch, as an index.
    pub head: usize,
    pub is_down: bool,
    pub is_revoked: bool,
    pub faults: VecDeque<Fault>,
    /// The first byte of each download of [`WEIGHTS`].
    pub downloads: Vec<usize>,
    pub tokens_seen: usize,
    pub violations: Vec<String>,
    limited_until: Option<Instant>,
    cdn: String,
}

pub(super) struct Hub {
    pub url: String,
    state: Arc<Mutex<State>>,
}

struct Request {
    segments: Vec<String>,
    query: BTreeMap<String, String>,
    headers: BTreeMap<String, String>,
}

struct Response {
    status: u16,
    headers: String,
    body: Vec<u8>,
    /// How much of the body is sent.
    sent: usize,
}

fn respond(status: u16, headers: &str, body: Vec<u8>) -> Response {
    Response { status, headers: headers.to_owned(), sent: body.len(), body }
}

fn json(headers: &str, value: &Value) -> Response {
    respond(200, headers, value.to_string().into())
}

fn refuse(status: u16, code: &str) -> Response {
    respond(status, &format!("X-Error-Code: {code}\r\n"), Vec::new())
}

pub(super) fn content(repository: &str, commit: usize, path: &str) -> Vec<u8> {
    match path {
        "config.json" => format!("{{\"v\":{}}}", commit + 1).into(),
        WEIGHTS => (0..WEIGHT_BYTES).map(|at| ((at + repository.len() + commit) % 251) as u8).collect(),
        _ => path.into(),
    }
}

pub(super) fn sha256(content: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(&ContentDigest::of(content).0)
}

fn read(stream: &TcpStream) -> Option<Request> {
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
    let target = lines.next()?.strip_prefix("GET ")?.strip_suffix(" HTTP/1.1")?.to_owned();
    let header = |line: String| line.split_once(": ").map(|(name, value)| (name.to_lowercase(), value.to_owned()));
    let url = reqwest::Url::parse(&format!("http://hub{target}")).ok()?;
    let decode = |segment: &str| {
        let url = reqwest::Url::parse(&format!("http://hub/?x={segment}")).unwrap();
        url.query_pairs().map(|(_, value)| value.into_owned()).collect::<String>()
    };
    Some(Request {
        segments: url.path_segments()?.map(decode).collect(),
        query: url.query_pairs().into_owned().collect(),
        headers: lines.map_while(header).collect(),
    })
}

impl State {
    fn commit(&self, revision: &str, branch: &str) -> Option<usize> {
        match revision {
            "refs/pr/1" => Some(1),
            _ if revision == branch => Some(self.head),
            _ => COMMITS.iter().position(|commit| *commit == revision),
        }
    }

    /// Sends a file, or the requested range of it.
    fn file(&mut self, request: &Request, mut body: Vec<u8>) -> Response {
        let size = body.len();
        let from = match request.headers.get("range").map(String::as_str) {
            Some("bytes=0-0") => return respond(206, &format!("Content-Range: bytes 0-0/{size}\r\n"), vec![body[0]]),
            Some(range) if range.ends_with(&format!("-{}", size - 1)) => {
                range.trim_start_matches("bytes=").split('-').next().unwrap().parse().unwrap()
            }
            // As the CDN does for very large files.
            _ => return respond(400, "", Vec::new()),
        };
        let fault = if size == WEIGHT_BYTES { self.faults.pop_front() } else { None };
        if fault == Some(Fault::Expired) {
            return respond(403, "", Vec::new());
        }
        if fault == Some(Fault::Limit) {
            self.limited_until = Some(Instant::now() + Duration::from_secs(1));
            return respond(429, "Retry-After: 1\r\n", Vec::new());
        }
        if size == WEIGHT_BYTES {
            if self.limited_until.is_some_and(|until| Instant::now() < until) {
                self.violations.push("a request ignored Retry-After".to_owned());
            }
            self.downloads.push(from);
        }
        body[size - 1] ^= u8::from(fault == Some(Fault::Corrupt));
        let mut response = match from {
            0 => respond(200, "", body),
            _ => respond(206, &format!("Content-Range: bytes {from}-{}/{size}\r\n", size - 1), body.split_off(from)),
        };
        if fault == Some(Fault::Break) {
            response.sent = WEIGHT_BYTES / 3;
        }
        response
    }

    /// Lists two files a page.
    fn tree(name: &str, commit: usize, cursor: Option<&String>) -> Response {
        let entry = |path: &&str| {
            let body = content(name, commit, path);
            let mut entry = json!({ "type": "file", "path": path, "size": body.len(), "oid": CONFIG_HASHES[commit] });
            if *path != "config.json" {
                entry["lfs"] = json!({ "oid": sha256(&body), "size": body.len(), "pointerSize": 130 });
            }
            entry
        };
        if cursor.is_some() {
            return json("", &PATHS[2..].iter().map(entry).collect());
        }
        let folder = json!({ "type": "directory", "path": "onnx", "size": 0, "oid": COMMITS[0] });
        let next = "Link: <https://hub.invalid/next?recursive=true&expand=false&cursor=b>; rel=\"next\"\r\n";
        json(next, &PATHS[..2].iter().map(entry).chain([folder]).collect())
    }

    fn hugging_face(&mut self, request: &Request, path: &[&str], has_access: bool) -> Option<Response> {
        Some(match path {
            ["api", "datasets", "acme", "open", "revision", revision] if ["main", COMMITS[0]].contains(revision) => {
                json("", &json!({ "sha": COMMITS[0] }))
            }
            ["api", "datasets", "acme", "open", "tree", commit] => {
                Self::tree("dataset", self.commit(commit, "")?, request.query.get("cursor"))
            }
            ["datasets", "acme", "open", "resolve", commit, rest @ ..] => {
                let body = content("dataset", self.commit(commit, "")?, &rest.join("/"));
                self.file(request, body)
            }
            ["api", "models", "acme", name, ..] | ["acme", name, ..]
                if !(["open", "gated"].contains(name) || has_access && *name == "private") =>
            {
                refuse(if request.headers.contains_key("authorization") { 404 } else { 401 }, "RepoNotFound")
            }
            ["api", "models", "acme", _, "revision", revision] => match self.commit(revision, "main") {
                Some(commit) => json("", &json!({ "sha": COMMITS[commit] })),
                None => refuse(404, "RevisionNotFound"),
            },
            ["api", "models", "acme", name, "tree", commit] if request.query.get("recursive")? == "true" => {
                Self::tree(name, self.commit(commit, "")?, request.query.get("cursor"))
            }
            ["acme", "gated", "resolve", ..] if !has_access => refuse(403, "GatedRepo"),
            ["acme", name, "resolve", commit, "config.json"] => {
                let body = content(name, self.commit(commit, "")?, "config.json");
                self.file(request, body)
            }
            ["acme", name, "resolve", commit, rest @ ..] => {
                let file = PATHS.iter().position(|path| *path == rest.join("/"))?;
                let to = format!("Location: {}/cdn/{name}/{}/{file}\r\n", self.cdn, self.commit(commit, "")?);
                respond(302, &to, Vec::new())
            }
            _ => return None,
        })
    }

    fn modelscope(&mut self, request: &Request, name: &str, route: &[&str]) -> Option<Response> {
        let has_access = request.headers.get("cookie") == Some(&format!("m_session_id={TOKEN}"));
        let data = |data: Value| json("", &json!({ "Code": 200, "Success": true, "Data": data }));
        let query = |name: &str| request.query.get(name).map(String::as_str);
        Some(match route {
            _ if name != "open" && !has_access => json("", &json!({ "Code": 10_010_205_001_u64, "Success": false })),
            ["commits"] => match self.commit(query("Ref")?, "master") {
                Some(commit) => data(json!({ "Commit": [{ "Id": COMMITS[commit] }], "TotalCount": 2 })),
                None => data(json!({ "Commit": null, "TotalCount": 0 })),
            },
            ["repo", "files"] if query("Recursive")? == "True" => {
                let commit = self.commit(query("Revision")?, "")?;
                let entry = |path: &&str| {
                    let body = content(name, commit, path);
                    json!({ "Type": "blob", "Path": path, "Size": body.len(), "Sha256": sha256(&body) })
                };
                let folder = json!({ "Type": "tree", "Path": "onnx", "Size": 0, "Sha256": "" });
                data(json!({ "Files": PATHS.iter().map(entry).chain([folder]).collect::<Value>() }))
            }
            ["repo"] => {
                let path = query("FilePath").filter(|path| PATHS.contains(path))?;
                let body = content(name, self.commit(query("Revision")?, "")?, path);
                self.file(request, body)
            }
            _ => return None,
        })
    }

    fn answer(&mut self, request: &Request) -> Response {
        let (path, token) =
            (request.segments.iter().map(String::as_str).collect::<Vec<_>>(), request.headers.get("authorization"));
        self.tokens_seen += usize::from(token.is_some());
        let has_access = token == Some(&format!("Bearer {TOKEN}")) && !self.is_revoked;
        let response = match path.as_slice() {
            _ if self.is_down => Some(respond(503, "", Vec::new())),
            // The token must not follow a redirect to another server.
            ["cdn", name, commit, file] if token.is_none() => {
                let body = content(name, commit.parse().unwrap(), PATHS[file.parse::<usize>().unwrap()]);
                Some(self.file(request, body))
            }
            ["api", "v1", "models", "acme", name, route @ ..] => self.modelscope(request, name, route),
            path => self.hugging_face(request, path, has_access),
        };
        response.unwrap_or_else(|| {
            self.violations.push(format!("{path:?} {:?}", request.query));
            respond(400, "", Vec::new())
        })
    }
}

fn listen(state: &Arc<Mutex<State>>) -> String {
    let (listener, state) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::clone(state));
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let state = Arc::clone(&state);
            std::thread::spawn(move || {
                let Some(request) = read(&stream) else { return };
                let Response { status, headers, body, sent } = state.lock().unwrap().answer(&request);
                let length = body.len();
                let head =
                    format!("HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {length}\r\n{headers}\r\n");
                let _ = stream.write_all(&[head.as_bytes(), &body[..sent]].concat());
            });
        }
    });
    url
}

impl Hub {
    pub fn start() -> Self {
        let state = Arc::new(Mutex::new(State::default()));
        let cdn = listen(&state);
        state.lock().unwrap().cdn = cdn;
        Self { url: listen(&state), state }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }
}
