//! Downloads one file, and resumes it after a broken connection.

use super::Session;
use super::checksum::Checksum;
use super::http::{self, Failure, header};
use super::s3::{SIGNED_FOR, Store};
use cpi::ids::ContentDigest;
use cpi::reason::Reason;
use reqwest::{RequestBuilder, Response, StatusCode, Url};
use rusty_s3::S3Action as _;
use std::fs::File;
use std::io::{Seek as _, Write as _};
use std::sync::atomic::AtomicU64;

/// Where a file comes from.
pub(super) enum Source<'a> {
    Web(Url),
    Object(&'a Store<'a>, &'a str),
}

/// Writes the content of `source` to the empty `file`, and returns its length.
pub(super) async fn fetch(
    session: &Session<'_>,
    source: Source<'_>,
    digest: Option<ContentDigest>,
    file: File,
) -> Result<u64, Reason> {
    let mut fetch = Fetch { session, source, digest, file, written: 0, length: None, version: None, checksum: None };
    let (mut failures, mut furthest) = (0, 0);
    while let Err(failure) = fetch.attempt().await {
        // A server without ranges starts over each time, so only bytes beyond every earlier attempt are progress.
        if fetch.written > furthest {
            (failures, furthest) = (0, fetch.written);
        }
        session.http.back_off(failure, &mut failures).await?;
    }
    session.files.update(|files| files + 1);
    Ok(fetch.written)
}

struct Fetch<'a> {
    session: &'a Session<'a>,
    source: Source<'a>,
    digest: Option<ContentDigest>,
    file: File,
    written: u64,
    /// The length that the server announced.
    length: Option<u64>,
    /// Identifies the content that is being read. Without it, and without a digest, a download starts over.
    version: Option<Version>,
    checksum: Option<Checksum>,
}

#[derive(PartialEq)]
enum Version {
    ETag(String),
    Modified(String),
}

impl Version {
    fn of(response: &Response) -> Option<Self> {
        let strong = header(response, "etag").filter(|etag| !etag.starts_with("W/"));
        let modified = || header(response, "last-modified").map(|time| Self::Modified(time.to_owned()));
        strong.map(|etag| Self::ETag(etag.to_owned())).or_else(modified)
    }
}

impl Fetch<'_> {
    async fn attempt(&mut self) -> Result<(), Failure> {
        let resumes = self.written > 0 && (self.version.is_some() || self.digest.is_some());
        let mut response = self.session.http.send(self.request(resumes), &AtomicU64::new(0)).await?;
        match (response.status(), &self.source) {
            (StatusCode::OK, _) => self.begin(&response)?,
            (StatusCode::PARTIAL_CONTENT, _) if resumes && self.is_continued_by(&response) => {}
            (StatusCode::PARTIAL_CONTENT | StatusCode::PRECONDITION_FAILED | StatusCode::RANGE_NOT_SATISFIABLE, _) => {
                self.truncate()?;
                return Err(Failure::transient("the content changed during the download"));
            }
            (_, Source::Object(store, _)) => return Err(store.failure(response).await),
            (_, Source::Web(_)) => return Err(Failure::of(response).await),
        }
        while let Some(piece) = http::next_piece(&mut response).await? {
            self.write(piece.as_ref())?;
        }
        if let Some(length) = self.length.filter(|length| *length != self.written) {
            return Err(Failure::transient(format!("received {} of {length} bytes", self.written)));
        }
        self.checksum.take().map_or(Ok(()), Checksum::verify)
    }

    fn request(&self, resumes: bool) -> RequestBuilder {
        let client = &self.session.http.client;
        let request = match &self.source {
            Source::Web(url) => client.get(url.clone()),
            Source::Object(store, key) => {
                let bucket = store.bucket();
                let mut action = bucket.get_object(store.credentials.as_ref(), key);
                action.headers_mut().insert("x-amz-checksum-mode", "ENABLED");
                client.get(action.sign(SIGNED_FOR)).header("x-amz-checksum-mode", "ENABLED")
            }
        };
        let request = request.header("accept-encoding", "identity");
        if !resumes {
            return request;
        }
        let request = request.header("range", format!("bytes={}-", self.written));
        match &self.version {
            Some(Version::ETag(etag)) => request.header("if-match", etag),
            Some(Version::Modified(time)) => request.header("if-range", time),
            None => request,
        }
    }

    /// Starts at the beginning of the content.
    fn begin(&mut self, response: &Response) -> Result<(), Failure> {
        self.truncate()?;
        (self.length, self.version) = (response.content_length(), Version::of(response));
        self.checksum = match (self.digest, &self.source) {
            (Some(digest), _) => Some(Checksum::of_task(digest)),
            (None, Source::Object(..)) => Checksum::of_object(response),
            (None, Source::Web(_)) => None,
        };
        Ok(self.session.check_space(self.length.unwrap_or(0))?)
    }

    /// Whether a partial response is the rest of the same content. A server may ignore the request's condition.
    fn is_continued_by(&self, response: &Response) -> bool {
        let range = header(response, "content-range").unwrap_or_default();
        range.starts_with(&format!("bytes {}-", self.written))
            && self.length.is_none_or(|length| range.ends_with(&format!("/{length}")))
            && Version::of(response).is_none_or(|version| self.version.as_ref().is_none_or(|ours| *ours == version))
    }

    fn truncate(&mut self) -> Result<(), Failure> {
        if self.written > 0 {
            self.file.set_len(0)?;
            self.file.rewind()?;
            self.session.bytes.update(|bytes| bytes - self.written);
            self.written = 0;
        }
        Ok(())
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.session.check_space(bytes.len() as u64)?;
        self.file.write_all(bytes)?;
        if let Some(checksum) = &mut self.checksum {
            checksum.update(bytes);
        }
        self.written += bytes.len() as u64;
        self.session.bytes.update(|total| total + bytes.len() as u64);
        Ok(())
    }
}
