//! A bucket that refuses what Amazon S3 refuses: a wrong Signature Version 4, unsigned headers, a wrong `Content-MD5`,
//! a body without a length, and parts that are too small or not listed in order. As in MinIO, an upload can be completed
//! only once.

use super::response;
use data_encoding::{BASE64, HEXLOWER};
use hmac::{Hmac, KeyInit as _, Mac as _};
use md5::Md5;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;

const PART_BYTES_MIN: usize = 5 << 20;

#[derive(Default)]
pub(super) struct StrictBucket {
    /// By key and part number, the length and MD5 of the parts of open uploads.
    parts: BTreeMap<String, BTreeMap<u16, (usize, Vec<u8>)>>,
    /// The ETags of completed uploads.
    etags: BTreeMap<String, String>,
}

struct Request<'a> {
    method: &'a str,
    path: &'a str,
    query: BTreeMap<String, String>,
    headers: BTreeMap<&'a str, &'a str>,
}

impl<'a> Request<'a> {
    fn parse(head: &'a str) -> Self {
        let words: Vec<&str> = head.splitn(3, ' ').collect();
        let url = reqwest::Url::parse(&format!("http://bucket.test{}", words[1])).unwrap();
        Self {
            method: words[0],
            path: words[1].split('?').next().unwrap(),
            query: url.query_pairs().into_owned().collect(),
            headers: head.lines().skip(1).filter_map(|line| line.split_once(": ")).collect(),
        }
    }

    fn signature(&self, secret: &str) -> String {
        let signed = &self.query["X-Amz-SignedHeaders"];
        let query = self.query.iter().filter(|(name, _)| *name != "X-Amz-Signature");
        let query: Vec<_> = query.map(|(name, value)| format!("{name}={}", encode(value, ""))).collect();
        let headers: Vec<_> = signed.split(';').map(|name| format!("{name}:{}\n", self.headers[name])).collect();
        let (path, query, headers) = (encode(self.path, "/%"), query.join("&"), headers.concat());
        let canonical = [self.method, &path, &query, &headers, signed, "UNSIGNED-PAYLOAD"].join("\n");
        let scope = self.query["X-Amz-Credential"].split_once('/').unwrap().1;
        let hash = HEXLOWER.encode(&Sha256::digest(canonical));
        let text = ["AWS4-HMAC-SHA256", &self.query["X-Amz-Date"], scope, &hash].join("\n");
        let sign = |key: Vec<u8>, text: &str| {
            Hmac::<Sha256>::new_from_slice(&key).unwrap().chain_update(text).finalize().into_bytes().to_vec()
        };
        HEXLOWER.encode(&scope.split('/').chain([text.as_str()]).fold(format!("AWS4{secret}").into_bytes(), sign))
    }
}

/// The `UriEncode` of Signature Version 4, which also leaves the characters in `except`.
fn encode(text: &str, except: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._~".contains(c) || except.contains(c);
    text.bytes()
        .map(|byte| if is_plain(byte.into()) { char::from(byte).into() } else { format!("%{byte:02X}") })
        .collect()
}

fn md5(bytes: &[u8]) -> Vec<u8> {
    <Md5 as md5::Digest>::digest(bytes).to_vec()
}

fn error(status: u16, code: &str) -> String {
    response(status, "", &format!("<Error><Code>{code}</Code></Error>"))
}

fn with_etag(etag: &str) -> String {
    response(200, &format!("etag: \"{etag}\"\r\n"), "")
}

impl StrictBucket {
    pub fn respond(&mut self, head: &str, body: &[u8]) -> String {
        let request = Request::parse(head);
        let Request { method, path, query, headers } = &request;
        let is_signed = |name: &str| query["X-Amz-SignedHeaders"].split(';').any(|signed| signed == name);
        let needs_signature = |name: &str| matches!(name, "host" | "content-md5") || name.starts_with("x-amz-");
        if headers.keys().any(|name| needs_signature(name) && !is_signed(name)) {
            return error(403, "AccessDenied");
        }
        if request.signature("key-secret") != query["X-Amz-Signature"] {
            return error(403, "SignatureDoesNotMatch");
        }
        let md5 = md5(body);
        if headers.get("content-md5").is_some_and(|stated| *stated != BASE64.encode(&md5)) {
            return error(400, "BadDigest");
        }
        match *method {
            "PUT" | "POST" if !headers.contains_key("content-length") => error(411, "MissingContentLength"),
            _ if query.contains_key("uploadId") && !self.parts.contains_key(*path) => error(404, "NoSuchUpload"),
            "POST" if query.contains_key("uploads") => {
                self.parts.insert(path.to_string(), BTreeMap::new());
                let root = "InitiateMultipartUploadResult";
                response(200, "", &format!("<{root}><UploadId>u+1/=</UploadId></{root}>"))
            }
            "POST" => self.complete(path, &String::from_utf8_lossy(body)),
            "PUT" => {
                if let Some(number) = query.get("partNumber") {
                    let Ok(number @ 1..=10_000) = number.parse() else { return error(400, "InvalidArgument") };
                    self.parts.get_mut(*path).unwrap().insert(number, (body.len(), md5.clone()));
                }
                with_etag(&HEXLOWER.encode(&md5))
            }
            "DELETE" => {
                self.parts.remove(*path);
                response(204, "", "")
            }
            _ => self.etags.get(*path).map_or_else(|| response(404, "", ""), |etag| with_etag(etag)),
        }
    }

    fn complete(&mut self, path: &str, list: &str) -> String {
        let (parts, listed) = (self.parts.remove(path).unwrap(), list.split("<Part>").skip(1));
        let is_listed = listed.clone().zip(&parts).all(|(entry, (number, (_, md5)))| {
            entry.contains(&format!("<PartNumber>{number}<")) && entry.contains(&HEXLOWER.encode(md5))
        });
        if !is_listed || listed.count() != parts.len() {
            return error(400, "InvalidPart");
        }
        if parts.values().rev().skip(1).any(|(length, _)| *length < PART_BYTES_MIN) {
            return error(400, "EntityTooSmall");
        }
        let sums: Vec<u8> = parts.values().flat_map(|(_, md5)| md5.clone()).collect();
        self.etags.insert(path.to_owned(), format!("{}-{}", HEXLOWER.encode(&md5(&sums)), parts.len()));
        response(200, "", "<CompleteMultipartUploadResult></CompleteMultipartUploadResult>")
    }
}
