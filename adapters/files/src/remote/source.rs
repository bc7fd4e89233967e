//! A run's URLs and S3 objects as sources of the downloader.

use super::Session;
use super::checksum::Checksum;
use super::fetch::{self, Expected, Headers, Source};
use super::http::Failure;
use super::retry::RetryPolicy;
use super::s3::{SIGNED_FOR, Store};
use super::space::FileSpace;
use cpi::ids::ContentDigest;
use cpi::reason::Reason;
use reqwest::{Response, Url};
use ring::digest::{Context, SHA256};
use rusty_s3::S3Action as _;
use std::cell::RefCell;
use std::fs::File;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

pub(super) enum Location<'a> {
    Web(Url),
    Object(&'a Store<'a>, &'a str),
}

/// Writes the content at `location` to the empty `file`, which is at `path`, and returns its length.
pub(super) async fn fetch(
    session: &Session<'_>,
    location: Location<'_>,
    digest: Option<ContentDigest>,
    path: &str,
    file: File,
) -> Result<u64, Reason> {
    let expected = Expected { length: None, checksum: digest.map(Checksum::of_task) };
    let hasher = digest.is_none().then(|| RefCell::new(Context::new(&SHA256)));
    let input = Input { session, location, space: session.space.for_file(), hasher };
    let length = fetch::fetch(&input, expected, file).await?;

    // A stated digest is verified, so it stands for the content.
    let sha256 = input.hasher.as_ref().map(|hasher| hasher.borrow().clone().finish());
    session.note_file(path, sha256.as_ref().map(AsRef::<[u8]>::as_ref).unwrap_or_default());
    Ok(length)
}

/// Whether `requested` redirected to an address that then denied access. Another request gets a new address.
pub fn is_expired_redirect(requested: &Url, response: &Response) -> bool {
    let reached = response.url();
    let is_same = reached.origin() == requested.origin()
        && reached.path() == requested.path()
        && reached.query() == requested.query();
    !is_same && matches!(response.status().as_u16(), 401 | 403 | 410)
}

struct Input<'a> {
    session: &'a Session<'a>,
    location: Location<'a>,
    space: FileSpace<'a>,
    /// Of the content so far, unless the task states its digest.
    hasher: Option<RefCell<Context>>,
}

impl Source for Input<'_> {
    async fn get(&self, headers: Headers) -> Result<Response, Failure> {
        let client = &self.session.http.client;
        let mut request = match &self.location {
            Location::Web(url) => client.get(url.clone()),
            Location::Object(store, key) => {
                let bucket = store.bucket();
                let mut action = bucket.get_object(store.credentials.as_ref(), key);
                action.headers_mut().insert("x-amz-checksum-mode", "ENABLED");
                client.get(action.sign(SIGNED_FOR)).header("x-amz-checksum-mode", "ENABLED")
            }
        };
        for (name, value) in headers {
            request = request.header(name, value);
        }

        self.session.http.send(request, &AtomicU64::new(0)).await
    }

    async fn failure(&self, response: Response) -> Failure {
        let is_expired = match &self.location {
            Location::Object(store, _) => return store.failure(response).await,
            Location::Web(url) => is_expired_redirect(url, &response),
        };

        match Failure::of(response).await {
            Failure::Permanent(reason) if is_expired => Failure::Transient { reason, retry_after: Duration::ZERO },
            failure => failure,
        }
    }

    fn retry_policy(&self) -> RetryPolicy {
        self.session.http.retry_policy()
    }

    fn stated_checksum(&self, response: &Response) -> Option<Checksum> {
        match self.location {
            Location::Object(..) => Checksum::of_object(response),
            Location::Web(_) => None,
        }
    }

    fn check_space(&self, bytes: u64) -> Result<(), Reason> {
        self.session.check_space(bytes)?;
        self.space.reserve(bytes)
    }

    fn received(&self, bytes: &[u8]) {
        if let Some(hasher) = &self.hasher {
            hasher.borrow_mut().update(bytes);
        }
    }

    fn resized(&self, before: u64, after: u64) {
        if let Some(hasher) = self.hasher.as_ref().filter(|_| after == 0) {
            hasher.replace(Context::new(&SHA256));
        }
        self.session.bytes.update(|total| total - before + after);
        self.space.written(after.saturating_sub(before));
    }
}
