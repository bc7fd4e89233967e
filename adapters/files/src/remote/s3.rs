//! An S3 bucket: its address and credentials from the run's settings, signed requests, and listings.

use super::Settings;
use super::http::{self, Failure, Http, Refusal};
use cpi::reason::{Reason, ReasonCode};
use reqwest::{Response, Url};
use rusty_s3::actions::{ListObjectsV2, ListObjectsV2Response};
use rusty_s3::{Bucket, Credentials, S3Action as _, UrlStyle};
use std::cell::RefCell;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

/// How long a signature is valid. Each attempt is signed again; this allows for a slow clock.
pub(crate) const SIGNED_FOR: Duration = Duration::from_secs(3600);
/// Services that expect the bucket in the host name. Other endpoints get it in the path.
const VIRTUAL_HOST_DOMAINS: [&str; 6] =
    [".amazonaws.com", ".amazonaws.com.cn", ".aliyuncs.com", ".myqcloud.com", ".myhuaweicloud.com", ".volces.com"];

/// A page of a listing.
pub(crate) struct Page {
    pub listing: ListObjectsV2Response,
    /// `None` on the last page.
    pub next: Option<Cursor>,
}

/// Where a listing continues.
#[derive(Clone, PartialEq)]
pub(crate) enum Cursor {
    /// The continuation token of `ListObjectsV2`.
    Token(String),
    /// The last key so far, for a server that responds with version 1 of `ListObjects`.
    Marker(String),
}

pub(crate) struct Store<'a> {
    settings: &'a Settings,
    /// Replaced if the server names another region.
    bucket: RefCell<Bucket>,
    /// `None` for anonymous requests.
    pub credentials: Option<Credentials>,
}

impl<'a> Store<'a> {
    /// Returns the bucket of an `s3://` URL, and its key or prefix. As in the AWS CLI, the key is not percent-decoded.
    pub fn open<'u>(url: &'u str, settings: &'a Settings) -> Result<(Self, &'u str), Reason> {
        let rest = url.strip_prefix("s3://").unwrap_or_default();
        let (name, key) = rest.split_once('/').unwrap_or((rest, ""));
        if !is_name(name) {
            return Err(Reason::new(ReasonCode::ObjectMissing, "expected s3://BUCKET/KEY"));
        }
        // An HTTP client resolves these, and would address another object.
        if key.split('/').any(|part| matches!(part, "." | "..")) {
            return Err(Reason::new(ReasonCode::UnsafePath, "a key must not contain `.` or `..` between slashes"));
        }
        let half = |name| Reason::new(ReasonCode::SecretMissing, format!("{name} is missing from the credentials"));
        let credentials = match ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"].map(|name| settings.variable(&[name])) {
            [None, None] => None,
            [None, Some(_)] => return Err(half("AWS_ACCESS_KEY_ID")),
            [Some(_), None] => return Err(half("AWS_SECRET_ACCESS_KEY")),
            [Some(id), Some(secret)] => Some(match settings.variable(&["AWS_SESSION_TOKEN"]) {
                Some(token) => Credentials::new_with_token(id, secret, token),
                None => Credentials::new(id, secret),
            }),
        };
        let region = settings.variable(&["AWS_REGION", "AWS_DEFAULT_REGION"]).unwrap_or("us-east-1");
        Ok((Self { settings, bucket: RefCell::new(locate(name, region, settings)?), credentials }, key))
    }

    pub fn bucket(&self) -> Bucket {
        self.bucket.borrow().clone()
    }

    /// Explains an unsuccessful response, and switches to the region that it names for the next attempt.
    pub async fn failure(&self, response: Response) -> Failure {
        let bucket = self.bucket();
        // A concurrent request may have switched the region since this one was signed.
        let used_region = signing_region(response.url()).unwrap_or_else(|| bucket.region().to_owned());
        let refusal = Refusal::read(response).await;
        if let Some(region) = &refusal.region
            && matches!(refusal.status.as_u16(), 301 | 400)
            && let Ok(moved) = locate(bucket.name(), region, self.settings)
        {
            self.bucket.replace(moved);
            if *region != used_region || refusal.status == 301 {
                return Failure::transient(format!("the bucket is in the region {region}"));
            }
        }
        let is_anonymous = self.credentials.is_none() && matches!(refusal.status.as_u16(), 401 | 403);
        match refusal.failure() {
            Failure::Permanent(Reason { code, detail }) if is_anonymous => {
                Reason::new(code, format!("{detail}; the request was anonymous: AWS_ACCESS_KEY_ID is not set")).into()
            }
            failure => failure,
        }
    }

    /// Returns a successful response, and otherwise its [`Self::failure`].
    pub async fn successful(&self, response: Response) -> Result<Response, Failure> {
        if response.status().is_success() { Ok(response) } else { Err(self.failure(response).await) }
    }

    /// Returns a page of the keys that start with `prefix`.
    pub(super) async fn list(&self, http: &Http, prefix: &str, cursor: Option<&Cursor>) -> Result<Page, Reason> {
        http.retry(async || {
            let url = list_url(&self.bucket(), self.credentials.as_ref(), prefix, cursor);
            let response = http.send(http.client.get(url), &AtomicU64::new(0)).await?;
            let text = http::text(self.successful(response).await?).await?;
            parse_page(&text).ok_or_else(not_s3)
        })
        .await
    }
}

/// The signed request for a page of the keys that start with `prefix`.
pub(crate) fn list_url(
    bucket: &Bucket,
    credentials: Option<&Credentials>,
    prefix: &str,
    cursor: Option<&Cursor>,
) -> Url {
    let mut action = bucket.list_objects_v2(credentials);
    action.with_prefix(prefix);
    match cursor {
        Some(Cursor::Token(token)) => action.with_continuation_token(token),
        Some(Cursor::Marker(key)) => {
            action.query_mut().remove("list-type");
            action.query_mut().insert("marker", key);
        }
        None => {}
    }
    action.sign(SIGNED_FOR)
}

/// Parses a page of either version of `ListObjects`.
pub(crate) fn parse_page(text: &str) -> Option<Page> {
    const TRUNCATED: &str = "<IsTruncated>true</IsTruncated>";
    let text = with_namespace(text, "ListBucketResult");
    // The parser refuses a truncated page without a continuation token, which version 1 never has.
    let listing = ListObjectsV2::parse_response(&text.replace(TRUNCATED, "")).ok()?;
    let next = match &listing.next_continuation_token {
        Some(token) => Some(Cursor::Token(token.clone())),
        None if text.contains(TRUNCATED) => Some(Cursor::Marker(listing.contents.last()?.key.clone())),
        None => None,
    };
    Some(Page { listing, next })
}

/// The region in a presigned URL's credential, which is `KEY/DATE/REGION/s3/aws4_request`.
fn signing_region(url: &Url) -> Option<String> {
    let (_, credential) = url.query_pairs().find(|(name, _)| name == "X-Amz-Credential")?;
    credential.rsplit('/').nth(2).map(str::to_owned)
}

/// Gives a document's root element the namespace that the parser requires. Some services omit it, or use their own.
pub(super) fn with_namespace(text: &str, root: &str) -> String {
    let body = text.split_once(&format!("<{root}")).and_then(|(_, rest)| rest.split_once('>'));
    let body = body.map_or("", |(_, body)| body);
    format!("<{root} xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{body}")
}

pub(super) fn not_s3() -> Failure {
    Reason::new(ReasonCode::TransferFailed, "the response is not that of an S3 server: check AWS_ENDPOINT_URL").into()
}

fn is_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}

fn locate(name: &str, region: &str, settings: &Settings) -> Result<Bucket, Reason> {
    let invalid = |detail| Reason::new(ReasonCode::ObjectMissing, detail);
    if !is_name(region) {
        return Err(invalid("AWS_REGION is not the name of a region"));
    }
    let endpoint = match settings.variable(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]) {
        Some(url) if url.contains("://") => url.to_owned(),
        Some(host) => format!("https://{host}"),
        None if region.starts_with("cn-") => format!("https://s3.{region}.amazonaws.com.cn"),
        None => format!("https://s3.{region}.amazonaws.com"),
    };
    let bad_endpoint = || invalid("AWS_ENDPOINT_URL is not an https:// or http:// URL");
    let endpoint = Url::parse(&endpoint).map_err(|_| bad_endpoint())?;
    let host = endpoint.host_str().unwrap_or_default();
    // A name with a dot does not match the service's certificate.
    let is_label = name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    let style = match settings.variable(&["AWS_S3_ADDRESSING_STYLE"]).unwrap_or("auto") {
        "virtual" => UrlStyle::VirtualHost,
        "auto" if is_label && VIRTUAL_HOST_DOMAINS.iter().any(|domain| host.ends_with(domain)) => UrlStyle::VirtualHost,
        "auto" | "path" => UrlStyle::Path,
        _ => return Err(invalid("AWS_S3_ADDRESSING_STYLE: expected auto, path or virtual")),
    };
    Bucket::new(endpoint, style, name.to_owned(), region.to_owned()).map_err(|_| bad_endpoint())
}
