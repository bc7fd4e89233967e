//! AWS Signature Version 4 in the `Authorization` header. The S3 client's signer cannot be reused: it only presigns URLs,
//! and only for the service `s3`.

use super::auth::{not_permitted, text_of};
use super::file::{AccessKeyText, SecretText};
use crate::southbound::Credentials;
use adapter_contract::contract::AdapterError;
use cpi::reason::ReasonCode;
use data_encoding::HEXLOWER;
use hmac::{Hmac, KeyInit as _, Mac as _};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use reqwest::header::HeaderValue;
use reqwest::{Request, Url};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::path::Path;
use tokio::io::AsyncReadExt as _;
use zeroize::Zeroizing;

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
/// Everything but the unreserved characters of RFC 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// Proxies may change these, so they are not signed.
const UNSIGNED_HEADERS: [&str; 6] =
    ["authorization", "connection", "expect", "transfer-encoding", "user-agent", "x-amzn-trace-id"];

/// An access key, with the region and the service for which it signs.
pub(super) struct Signer<'a> {
    region: &'a str,
    service: &'a str,
    key_id: Zeroizing<String>,
    secret: Zeroizing<String>,
    session_token: Option<Zeroizing<String>>,
}

impl<'a> Signer<'a> {
    /// Reads the key from the current credentials, so that a rotated one applies from the next request.
    pub(super) fn new(key: &'a AccessKeyText, credentials: &Credentials) -> Result<Self, AdapterError> {
        let key_id = match &key.access_key_id {
            SecretText::Text(text) => Zeroizing::new(text.clone()),
            SecretText::Secret(secret) => text_of(&secret.credential, credentials)?,
        };
        if !is_scope_part(&key_id) {
            return Err(not_permitted("[http.auth] access_key_id: expected letters, digits, `-`, `_` or `.`"));
        }

        let secret = text_of(&key.secret_access_key.credential, credentials)?;
        let session_token = key.session_token.as_ref().map(|token| text_of(&token.credential, credentials));
        let session_token = session_token.transpose()?;
        Ok(Self { region: &key.region, service: &key.service, key_id, secret, session_token })
    }

    /// Adds the signature's headers. The request must not change afterwards.
    pub(super) fn sign(
        &self,
        request: &mut Request,
        body_hash: &str,
        now: jiff::Timestamp,
    ) -> Result<(), AdapterError> {
        let time = now.strftime("%Y%m%dT%H%M%SZ").to_string();
        let date = now.strftime("%Y%m%d").to_string();
        let is_s3 = self.service == "s3";

        set_header(request, "x-amz-date", &time)?;
        if let Some(token) = &self.session_token {
            set_header(request, "x-amz-security-token", token)?;
        }
        if is_s3 {
            set_header(request, "x-amz-content-sha256", body_hash)?;
        }

        // Send the path and the query in their canonical encoding, since servers differ in how they read a `+`.
        let path = canonical_path(request.url());
        let query = canonical_query(request.url());
        request.url_mut().set_path(&path);
        request.url_mut().set_query(Some(query.as_str()).filter(|query| !query.is_empty()));

        // Every service but S3 encodes the path a second time.
        let path = if is_s3 { path } else { path.replace('%', "%25") };
        let headers = canonical_headers(request);
        let names = headers.keys().map(String::as_str).collect::<Vec<_>>().join(";");
        let lines: String = headers.iter().map(|(name, value)| format!("{name}:{value}\n")).collect();
        let canonical = format!("{}\n{path}\n{query}\n{lines}\n{names}\n{body_hash}", request.method());

        let scope = format!("{date}/{}/{}/aws4_request", self.region, self.service);
        let to_sign = format!("{ALGORITHM}\n{time}\n{scope}\n{}", hash(canonical.as_bytes()));

        let mut key = Zeroizing::new([b"AWS4".as_slice(), self.secret.as_bytes()].concat());
        for part in scope.split('/') {
            key = hmac(&key, part);
        }
        let signature = HEXLOWER.encode(&hmac(&key, &to_sign));

        let key_id = self.key_id.as_str();
        let authorization =
            format!("{ALGORITHM} Credential={key_id}/{scope}, SignedHeaders={names}, Signature={signature}");
        set_header(request, "authorization", &authorization)
    }
}

/// Whether `text` can stand between the slashes of a signature's `Credential`.
pub(super) fn is_scope_part(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

/// SHA-256 in lower-case hex.
pub(super) fn hash(bytes: &[u8]) -> String {
    HEXLOWER.encode(&Sha256::digest(bytes))
}

/// Like [`hash`], for a body that is streamed from a file.
pub(super) async fn hash_file(path: &Path) -> Result<String, AdapterError> {
    let unreadable =
        |error: std::io::Error| AdapterError::passing(ReasonCode::InputLost, format!("cannot read an input: {error}"));
    let mut file = tokio::fs::File::open(path).await.map_err(unreadable)?;
    let mut digest = Sha256::new();
    let mut buffer = vec![0; 256 << 10];

    loop {
        let length = file.read(&mut buffer).await.map_err(unreadable)?;
        if length == 0 {
            return Ok(HEXLOWER.encode(&digest.finalize()));
        }
        digest.update(&buffer[..length]);
    }
}

fn hmac(key: &[u8], text: &str) -> Zeroizing<Vec<u8>> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes a key of any length");
    mac.update(text.as_bytes());
    Zeroizing::new(mac.finalize().into_bytes().to_vec())
}

fn set_header(request: &mut Request, name: &'static str, text: &str) -> Result<(), AdapterError> {
    let unsendable = |_| not_permitted(format!("the secret cannot be sent in the header {name:?}"));
    let mut value = HeaderValue::from_str(text).map_err(unsendable)?;
    value.set_sensitive(true);
    request.headers_mut().insert(name, value);
    Ok(())
}

fn encode(bytes: &[u8]) -> String {
    percent_encode(bytes, RESERVED).to_string()
}

fn canonical_path(url: &Url) -> String {
    let segments = url.path().split('/').map(|segment| encode(&percent_decode_str(segment).collect::<Vec<u8>>()));
    segments.collect::<Vec<_>>().join("/")
}

/// The parameters, sorted by encoded name and then by encoded value.
fn canonical_query(url: &Url) -> String {
    let mut pairs: Vec<_> =
        url.query_pairs().map(|(name, value)| (encode(name.as_bytes()), encode(value.as_bytes()))).collect();
    pairs.sort();
    pairs.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join("&")
}

/// The headers to sign, including the `host` that the HTTP client will add. The rules give each header one value.
fn canonical_headers(request: &Request) -> BTreeMap<String, String> {
    let host = request.url().host_str().unwrap_or_default();
    let host = request.url().port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"));
    let mut headers = BTreeMap::from([("host".to_owned(), host)]);

    for (name, value) in request.headers().iter().filter(|(name, _)| !UNSIGNED_HEADERS.contains(&name.as_str())) {
        let value = String::from_utf8_lossy(value.as_bytes());
        headers.insert(name.as_str().to_owned(), value.split_ascii_whitespace().collect::<Vec<_>>().join(" "));
    }
    headers
}

#[cfg(test)]
mod tests {
    //! The vectors are from AWS's signing test suite: `tests/aws-signing-test-suite/v4` in `awslabs/aws-c-auth`.

    use super::*;
    use reqwest::Method;

    fn signer() -> Signer<'static> {
        Signer {
            region: "us-east-1",
            service: "service",
            key_id: Zeroizing::new("AKIDEXAMPLE".to_owned()),
            secret: Zeroizing::new("wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY".to_owned()),
            session_token: None,
        }
    }

    fn request(method: Method, target: &str, headers: &[(&'static str, &str)]) -> Request {
        let mut request = Request::new(method, format!("https://example.amazonaws.com{target}").parse().unwrap());
        for (name, value) in headers {
            request.headers_mut().insert(*name, value.parse().unwrap());
        }
        request
    }

    fn authorization(signer: &Signer<'_>, request: &mut Request, body: &str) -> String {
        signer.sign(request, &hash(body.as_bytes()), "2015-08-30T12:36:00Z".parse().unwrap()).unwrap();
        request.headers()["authorization"].to_str().unwrap().to_owned()
    }

    #[test]
    fn signatures_match_the_published_test_suite() {
        // get-vanilla
        assert_eq!(
            authorization(&signer(), &mut request(Method::GET, "/", &[]), ""),
            "AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE/20150830/us-east-1/service/aws4_request, \
             SignedHeaders=host;x-amz-date, \
             Signature=5fa00fa31553b73ebf1942676e86291e8372ff2a2260956d9b8aae1d763fbf31"
        );

        let body = "Param1=value1";
        let body_hash = hash(body.as_bytes());
        let spaced = [("my-header1", " value1"), ("my-header2", " \"a   b   c\"")];
        let form = [
            ("content-type", "application/x-www-form-urlencoded"),
            ("content-length", "13"),
            ("x-amz-content-sha256", body_hash.as_str()),
        ];
        for (name, mut request, body, signature) in [
            (
                "get-vanilla-query-order-key-case",
                request(Method::GET, "/?Param2=value2&Param1=value1", &[]),
                "",
                "b97d918cfa904a5beff61c982a1b6f458b799221646efd99d3219ec94cdf2500",
            ),
            (
                "get-vanilla-utf8-query",
                request(Method::GET, "/?\u{1234}=bar", &[]),
                "",
                "2cdec8eed098649ff3a119c94853b13c643bcf08f8b0a1d91e12c9027818dd04",
            ),
            (
                "get-header-value-trim",
                request(Method::GET, "/", &spaced),
                "",
                "acc3ed3afb60bb290fc8d2dd0098b9911fcaa05412b367055dee359757a9c736",
            ),
            (
                "post-x-www-form-urlencoded",
                request(Method::POST, "/", &form),
                body,
                "d3875051da38690788ef43de4db0d8f280229d82040bfac253562e56c3f20e0b",
            ),
        ] {
            assert!(authorization(&signer(), &mut request, body).ends_with(signature), "{name}");
        }
    }

    #[test]
    fn a_session_token_is_signed_as_in_the_published_test_suite() {
        // get-vanilla-with-session-token
        let token = "6e86291e8372ff2a2260956d9b8aae1d763fbf315fa00fa31553b73ebf194267";
        let signer = Signer { session_token: Some(Zeroizing::new(token.to_owned())), ..signer() };
        let signed = authorization(&signer, &mut request(Method::GET, "/", &[]), "");
        assert!(signed.ends_with("07ec1639c89043aa0e3e2de82b96708f198cceab042d4a97044c66dd9f74e7f8"));
    }

    #[test]
    fn the_url_is_sent_in_the_encoding_that_was_signed() {
        let mut request = request(Method::GET, "/jobs/a:b%2Fc?z=1&name=two+words", &[]);
        authorization(&signer(), &mut request, "");
        assert_eq!(request.url().as_str(), "https://example.amazonaws.com/jobs/a%3Ab%2Fc?name=two%20words&z=1");
    }
}
