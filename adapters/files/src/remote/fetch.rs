//! The downloader of URLs, S3 objects and the files of hubs: bounded ranges, resumption, retries and verification.
//!
//! Every request starts at the source's own address, so a redirect or a signature that has expired is renewed.

use super::checksum::Checksum;
use super::http::{self, Failure, header};
use super::retry::{Retries, RetryPolicy};
use cpi::reason::{Reason, ReasonCode};
use reqwest::{Response, StatusCode};
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::time::Duration;

/// The most bytes in one range. CDNs refuse to send very large files whole, and hubs count each request.
const RANGE_BYTES: u64 = 512 << 20;
/// Bytes of an earlier download that are hashed at once.
const BLOCK_BYTES: usize = 2 << 20;
/// How long a download outlasts an outage, once its content is known to exist.
pub const OUTAGE_MAX: Duration = Duration::from_secs(30 * 60);

/// Names and values of request headers.
pub type Headers = Vec<(&'static str, String)>;

/// Where a file comes from.
pub trait Source {
    /// Sends one GET request with these headers, and returns the response whatever its status.
    fn get(&self, headers: Headers) -> impl Future<Output = Result<Response, Failure>>;

    /// Explains an unsuccessful response.
    fn failure(&self, response: Response) -> impl Future<Output = Failure>;

    /// The policy until the first byte has arrived.
    fn retry_policy(&self) -> RetryPolicy;

    /// The checksum that a response with the whole content states.
    fn stated_checksum(&self, _response: &Response) -> Option<Checksum> {
        None
    }

    /// Fails if there is no space for this many more bytes.
    fn check_space(&self, _bytes: u64) -> Result<(), Reason> {
        Ok(())
    }

    /// Reports the next bytes of the file.
    fn received(&self, _bytes: &[u8]) {}

    /// Reports a change of the file's length.
    fn resized(&self, before: u64, after: u64);
}

/// What is known of the content before the first request.
#[derive(Default)]
pub struct Expected {
    /// The length of content that never changes. With it, a download continues after what the file already has.
    pub length: Option<u64>,
    /// Takes precedence over a checksum that the server states.
    pub checksum: Option<Checksum>,
}

/// Writes the content of `source` to `file`, and returns its length. Content that is wrong twice is `input_corrupt`.
///
/// It blocks on the disk, so run it on a thread of its own.
pub async fn fetch(source: &impl Source, expected: Expected, file: File) -> Result<u64, Reason> {
    let mut fetch = Fetch {
        source,
        file,
        written: 0,
        length: expected.length,
        version: None,
        checksum: expected.checksum.clone(),
        needs_ranges: expected.length.is_some(),
        started_over: false,
        expected,
    };
    if fetch.expected.length.is_some() {
        fetch.read_existing().await?;
    }

    fetch.complete().await?;
    if fetch.verify().is_err() {
        fetch.truncate()?;
        fetch.complete().await?;
        fetch.verify()?;
    }
    Ok(fetch.written)
}

struct Fetch<'a, S> {
    source: &'a S,
    expected: Expected,
    file: File,
    written: u64,
    /// The expected length, or the one that the server announced.
    length: Option<u64>,
    /// Identifies the content that is being read. Without it, and without a checksum, a download starts over.
    version: Option<Version>,
    checksum: Option<Checksum>,
    /// Whether the first request has a range too. S3 states its checksums only in a response without one.
    needs_ranges: bool,
    /// Whether the current attempt has discarded the file's content.
    started_over: bool,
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

/// A `Content-Range` header.
struct ContentRange {
    start: u64,
    /// The first byte after the range.
    end: u64,
    /// The length of the whole content, if the server knows it.
    length: Option<u64>,
}

impl ContentRange {
    fn of(response: &Response) -> Option<Self> {
        let (range, length) = header(response, "content-range")?.strip_prefix("bytes ")?.split_once('/')?;
        let (first, last) = range.split_once('-')?;
        let start = first.parse().ok()?;
        let end = last.parse::<u64>().ok()?.checked_add(1)?;
        (start < end).then(|| Self { start, end, length: length.parse().ok() })
    }
}

impl<S: Source> Fetch<'_, S> {
    /// Hashes what an earlier download has written.
    async fn read_existing(&mut self) -> Result<(), Reason> {
        let mut block = vec![0; BLOCK_BYTES];
        loop {
            let count = self.file.read_at(&mut block, self.written).map_err(|error| http::disk_failure(&error))?;
            if count == 0 {
                return Ok(());
            }
            self.advance(&block[..count]);

            // Lets the caller cancel.
            tokio::task::yield_now().await;
        }
    }

    /// Sends requests until the file has its whole length.
    async fn complete(&mut self) -> Result<(), Reason> {
        let mut retries = Retries::default();
        let mut furthest = self.written;

        while self.length.is_none_or(|length| self.written < length) {
            self.started_over = false;
            let result = self.attempt().await;

            // A server without ranges starts over each time, so only bytes beyond every earlier attempt are progress.
            if self.written > furthest {
                furthest = self.written;
                retries = Retries::default();
            }
            let Err(failure) = result else { continue };

            let mut policy = self.source.retry_policy();
            if furthest > 0 && !self.started_over {
                policy.outage_max = policy.outage_max.max(OUTAGE_MAX);
                policy.rate_limited_max = policy.rate_limited_max.max(OUTAGE_MAX);
            }
            retries.after(failure, policy).await?;
        }
        Ok(())
    }

    /// Requests the next range, or the whole content, and writes it.
    async fn attempt(&mut self) -> Result<(), Failure> {
        let can_resume = self.version.is_some() || self.expected.checksum.is_some();
        let is_ranged = self.needs_ranges || (self.written > 0 && can_resume);
        let start = if is_ranged { self.written } else { 0 };
        let mut response = self.source.get(self.headers(is_ranged)).await?;

        // ModelScope may send a range with the status 200.
        let range = ContentRange::of(&response);
        match (response.status().as_u16(), &range) {
            (200, None) => self.begin(&response, response.content_length(), true)?,
            (200 | 206, Some(range)) if start == 0 && range.start == 0 => {
                self.begin(&response, range.length, range.length == Some(range.end))?;
                self.needs_ranges |= range.length != Some(range.end);
            }
            (200 | 206, Some(range)) if is_ranged && self.is_continued_by(&response, range) => {
                self.length = self.length.or(range.length);
            }
            (200 | 206 | 412 | 416, _) if self.expected.length.is_some() => {
                return Err(Failure::transient("the server did not send the requested range"));
            }
            (200 | 206 | 412 | 416, _) => {
                self.truncate()?;
                return Err(Failure::transient("the content changed during the download"));
            }
            _ => return self.refused(response, is_ranged).await,
        }

        while let Some(piece) = http::next_piece(&mut response).await? {
            self.write(piece.as_ref())?;
            if self.length.is_some_and(|length| self.written > length) {
                // One byte too many already fails the verification.
                return Ok(());
            }
        }

        let end = range.as_ref().map(|range| range.end).or(self.length);
        if let Some(end) = end.filter(|end| self.written < *end) {
            return Err(Failure::transient(format!("received {} of {end} bytes", self.written)));
        }
        // Content of unknown length ends with the first response that is not a full range.
        if self.length.is_none() && range.is_none_or(|range| range.end - range.start != RANGE_BYTES) {
            self.length = Some(self.written);
        }
        Ok(())
    }

    /// Returns the failure, unless the server may only have refused to send so much at once.
    async fn refused(&mut self, response: Response, was_ranged: bool) -> Result<(), Failure> {
        let may_be_too_large = matches!(response.status(), StatusCode::BAD_REQUEST | StatusCode::PAYLOAD_TOO_LARGE);
        match self.source.failure(response).await {
            Failure::Permanent(_) if may_be_too_large && !was_ranged => {
                self.needs_ranges = true;
                Ok(self.truncate()?)
            }
            failure => Err(failure),
        }
    }

    fn headers(&self, is_ranged: bool) -> Headers {
        let mut headers = vec![("accept-encoding", "identity".to_owned())];
        if !is_ranged {
            return headers;
        }

        let end = self.written.saturating_add(RANGE_BYTES).min(self.length.unwrap_or(u64::MAX));
        headers.push(("range", format!("bytes={}-{}", self.written, end - 1)));
        match &self.version {
            Some(Version::ETag(etag)) => headers.push(("if-match", etag.clone())),
            Some(Version::Modified(time)) => headers.push(("if-range", time.clone())),
            None => {}
        }
        headers
    }

    /// Starts at the beginning of the content.
    fn begin(&mut self, response: &Response, length: Option<u64>, is_whole: bool) -> Result<(), Reason> {
        self.truncate()?;

        // A hub and its CDN give one file different ETags, so a condition would fail at one of them.
        if self.expected.length.is_none() {
            self.length = length;
            self.version = Version::of(response);
        }
        if self.checksum.is_none() && is_whole {
            self.checksum = self.source.stated_checksum(response);
        }

        self.source.check_space(self.length.unwrap_or(0))
    }

    /// Whether a partial response continues the same content. A server may ignore the request's condition.
    fn is_continued_by(&self, response: &Response, range: &ContentRange) -> bool {
        range.start == self.written
            && self.length.zip(range.length).is_none_or(|(ours, theirs)| ours == theirs)
            && Version::of(response).is_none_or(|version| self.version.as_ref().is_none_or(|ours| *ours == version))
    }

    /// Discards the content, and what the server has stated about it.
    fn truncate(&mut self) -> Result<(), Reason> {
        if self.written > 0 {
            self.file.set_len(0).map_err(|error| http::disk_failure(&error))?;
            self.source.resized(self.written, 0);
            self.written = 0;
        }

        self.length = self.expected.length;
        self.version = None;
        self.checksum = self.expected.checksum.clone();
        self.started_over = true;
        Ok(())
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.source.check_space(bytes.len() as u64)?;
        self.file.write_all_at(bytes, self.written)?;
        self.advance(bytes);
        Ok(())
    }

    fn advance(&mut self, bytes: &[u8]) {
        if let Some(checksum) = &mut self.checksum {
            checksum.update(bytes);
        }

        self.source.received(bytes);

        let before = self.written;
        self.written += bytes.len() as u64;
        self.source.resized(before, self.written);
    }

    fn verify(&mut self) -> Result<(), Reason> {
        if let Some(length) = self.length.filter(|length| self.written > *length) {
            return Err(Reason::new(ReasonCode::InputCorrupt, format!("the content has more than {length} bytes")));
        }
        self.checksum.take().map_or(Ok(()), Checksum::verify)
    }
}
