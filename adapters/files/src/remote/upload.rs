//! Sends a run's outputs to S3. Every request carries the MD5 of its body, which the server verifies.
//!
//! The ranks of a gang upload in any order, and the result follows [`crate::ranks`]. A rank that finds a lower rank's
//! object writes its own below `.causeway-ranks/RANK/`. One that finds a higher rank's has the server copy that there first.

use super::content::{Content, PART_BYTES, etag_of, joined_etag, parts, pieces};
use super::guard::{Guard, HeaderField, Object};
use super::http::{self, Failure, disk_failure, element, error_code, header};
use super::s3::{SIGNED_FOR, Store, not_s3, with_namespace};
use super::walk::{self, Output};
use super::{FILES_AT_ONCE, Session, UploadEvent, UploadOutcome, about};
use crate::archive::ArchiveError;
use crate::ranks::{Rank, VARIANTS, change_time};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::Upload;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use reqwest::{Body, RequestBuilder, Response, StatusCode, Url};
use rusty_s3::actions::CreateMultipartUpload;
use rusty_s3::{Bucket, Credentials, S3Action};
use std::cell::{Cell, RefCell};
use std::fs::File;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

const PARTS_AT_ONCE: usize = 4;
/// How often other writers may be faster at one key. Each rank is at most once.
const RACES_MAX: u32 = 2 * cpi::task::RANKS_MAX;
/// Skipped entries of one output that are named.
const SKIPPED_MAX: usize = 20;
const ABORT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Uploader<'a> {
    session: &'a Session<'a>,
    unfinished: RefCell<Vec<Multipart>>,
    /// Notes on the files of the current output that differ between ranks.
    variants: RefCell<Vec<String>>,
    /// Whether a file of the current output was written without a condition.
    is_unguarded: Cell<bool>,
}

/// Where a file goes: the prefix of its output, and its path below that.
struct Name<'a> {
    prefix: &'a str,
    path: String,
}

impl Name<'_> {
    fn key(&self) -> String {
        format!("{}{}", self.prefix, self.path)
    }

    /// The key for the file of a rank whose name a lower rank has taken.
    fn variant_key(&self, rank: u32) -> String {
        format!("{}{VARIANTS}/{rank}/{}", self.prefix, self.path)
    }
}

/// A multipart upload that has begun. The store keeps its parts, and charges for them, until it is aborted.
struct Multipart {
    bucket: Bucket,
    credentials: Option<Credentials>,
    key: String,
    id: String,
}

impl<'a> Uploader<'a> {
    pub fn new(session: &'a Session<'a>) -> Self {
        Self { session, unfinished: RefCell::default(), variants: RefCell::default(), is_unguarded: Cell::new(false) }
    }

    /// Sends as many of the outputs as possible, and returns the first failure.
    pub async fn all(
        &self,
        uploads: &[Upload],
        rank: Option<Rank>,
        report: &dyn Fn(UploadEvent),
    ) -> Result<(), Reason> {
        let mut result = Ok(());
        for (index, upload) in uploads.iter().enumerate() {
            self.session.activity.replace(format!("uploading {}", upload.path));
            let (began, mut skipped) = (Instant::now(), Vec::new());
            let sent = self.output(upload, rank, &mut skipped).await;
            if sent.is_err() {
                // Do not wait out the same outage once for each output.
                self.session.http.retry_for.update(|time| time.saturating_sub(began.elapsed()));
            }
            let last = sent.clone().map_or_else(UploadOutcome::Failed, |()| UploadOutcome::Sent);
            let variants = self.variants.take().into_iter().map(UploadOutcome::RanksDiffer);
            let unguarded = (self.is_unguarded.take() && rank.is_some()).then_some(UploadOutcome::Unguarded);
            let outcomes =
                skipped.into_iter().map(UploadOutcome::Skipped).chain(variants).chain(unguarded).chain([last]);
            outcomes.for_each(|outcome| report(UploadEvent { index, outcome }));
            result = result.and(sent);
        }
        result
    }

    /// Returns the first refusal of a destination.
    pub async fn check_all(&self, uploads: &[Upload]) -> Result<(), Reason> {
        for upload in uploads {
            self.session.activity.replace(format!("checking the destination of {}", upload.path));
            let subject = format!("cannot write to {}", upload.to);
            self.check(upload).await.map_err(|reason| about(&subject, reason))?;
        }
        Ok(())
    }

    async fn check(&self, upload: &Upload) -> Result<(), Reason> {
        let (store, to) = Store::open(&upload.to, self.session.settings)?;
        let name = upload.path.rsplit('/').find(|part| !matches!(*part, "" | ".")).unwrap_or("output");
        if to.is_empty() || to.ends_with('/') {
            return self.check_key(&store, format!("{to}{name}")).await;
        }
        // The output may turn out to be a file or a folder, and a policy may allow only one of the two.
        match self.check_key(&store, to.to_owned()).await {
            Err(Reason { code: ReasonCode::ObjectMissing, .. }) => self.check_key(&store, format!("{to}/{name}")).await,
            result => result,
        }
    }

    /// Begins a multipart upload for [`Self::abort_unfinished`]. This needs the right to write, and changes no object.
    async fn check_key(&self, store: &Store<'_>, key: String) -> Result<(), Reason> {
        let credentials = store.credentials.as_ref();
        let create = async || {
            let url = store.bucket().create_multipart_upload(credentials, &key).sign(SIGNED_FOR);
            let response = self.send_post(url, &[], String::new()).await?;
            // A server without multipart uploads still takes small files.
            if matches!(response.status(), StatusCode::METHOD_NOT_ALLOWED | StatusCode::NOT_IMPLEMENTED) {
                return Ok(String::new());
            }
            http::text(store.successful(response).await?).await
        };
        let text = with_namespace(&self.session.http.retry(create).await?, "InitiateMultipartUploadResult");
        if let Ok(begun) = CreateMultipartUpload::parse_response(&text) {
            let (bucket, id) = (store.bucket(), begun.upload_id().to_owned());
            self.unfinished.borrow_mut().push(Multipart { bucket, credentials: credentials.cloned(), key, id });
        }
        Ok(())
    }

    pub async fn abort_unfinished(&self) {
        let http = &self.session.http;
        let unfinished = self.unfinished.take();
        let aborts = unfinished.iter().map(|Multipart { bucket, credentials, key, id }| {
            http.retry(async move || {
                let url = bucket.abort_multipart_upload(credentials.as_ref(), key, id).sign(SIGNED_FOR);
                let response = http.send(http.client.delete(url), &AtomicU64::new(0)).await?;
                if response.status().is_success() { Ok(()) } else { Err(Failure::of(response).await) }
            })
        });
        // The run reports the failure that led here.
        let _ = tokio::time::timeout(ABORT_TIMEOUT, futures::future::join_all(aborts)).await;
    }

    async fn output(&self, upload: &Upload, rank: Option<Rank>, skipped: &mut Vec<String>) -> Result<(), Reason> {
        let (store, to) = Store::open(&upload.to, self.session.settings).map_err(|why| about(&upload.to, why))?;
        let prefix = if to.is_empty() || to.ends_with('/') { to.to_owned() } else { format!("{to}/") };
        let missing = || match upload.optional {
            true => Ok(()),
            false => Err(Reason::new(ReasonCode::OutputMissing, format!("{}: no such file or folder", upload.path))),
        };
        let mut walk = match walk::open(self.session.root, &upload.path) {
            Err(error) if error.is_not_found() => return missing(),
            Err(error) => return Err(not_sent(&error)),
            Ok(Output::File(file)) if prefix == to => {
                let name = upload.path.rsplit('/').next().unwrap_or_default();
                return self.file(&store, Name { prefix: to, path: name.to_owned() }, file, rank).await;
            }
            Ok(Output::File(file)) => {
                let (prefix, name) = to.split_at(to.rfind('/').map_or(0, |at| at + 1));
                return self.file(&store, Name { prefix, path: name.to_owned() }, file, rank).await;
            }
            Ok(Output::Files(walk)) => walk,
        };
        let keyed = |(path, file): (PathBuf, File)| match path.to_str() {
            Some(path) => Ok((Name { prefix: &prefix, path: path.to_owned() }, file)),
            None => Err(Reason::new(ReasonCode::OutputMissing, format!("{path:?}: a key must be UTF-8"))),
        };
        let mut failure = None;
        let files = walk.by_ref().filter_map(|found| match found {
            Err(error) if error.is_not_found() || matches!(error, ArchiveError::Unsafe { .. }) => {
                skipped.extend((skipped.len() < SKIPPED_MAX).then(|| not_sent(&error).detail));
                None
            }
            found => {
                let found = found.map_err(|error| not_sent(&error)).and_then(keyed);
                found.map_err(|reason| _ = failure.get_or_insert(reason)).ok()
            }
        });
        let sent = stream::iter(files).map(|(name, file)| self.file(&store, name, file, rank));
        sent.buffer_unordered(FILES_AT_ONCE).try_collect::<()>().await?;
        match failure {
            Some(reason) => Err(reason),
            None if walk.has_matched => Ok(()),
            None => missing(),
        }
    }

    async fn file(&self, store: &Store<'_>, name: Name<'_>, file: File, rank: Option<Rank>) -> Result<(), Reason> {
        let url = format!("s3://{}/{}", store.bucket().name(), name.key());
        let meta = file.metadata().map_err(|error| about(&url, disk_failure(&error)))?;
        if rank.is_some_and(|rank| rank.number > 0 && !rank.has_written(change_time(&meta))) {
            return Ok(());
        }

        let file = Arc::new(file);
        let number = rank.map_or(0, |rank| rank.number);
        let place = async |is_variant| self.place(store, &name, is_variant, &file, meta.len(), number).await;
        if !place(false).await.map_err(|reason| about(&url, reason))? {
            match place(true).await {
                // The credentials may be good for only one key.
                Err(reason) if reason.code != ReasonCode::ObjectMissing => return Err(about(&url, reason)),
                placed => self.note_variant(&name, number, placed.err()),
            }
        }

        self.session.files.update(|files| files + 1);
        Ok(())
    }

    /// Writes a file under its name, or as its rank's variant. Returns false if a lower rank has the name.
    async fn place(
        &self,
        store: &Store<'_>,
        name: &Name<'_>,
        is_variant: bool,
        file: &Arc<File>,
        size: u64,
        rank: u32,
    ) -> Result<bool, Reason> {
        let key = if is_variant { name.variant_key(rank) } else { name.key() };
        for _ in 0..RACES_MAX {
            let guard = Guard::read(self.session, store, &key, rank, rank > 0 && !is_variant).await?;
            if let Some((object, writer)) = guard.of_this_run() {
                guard.expire();
                if is_same(object, file, size).await? {
                    return Ok(true);
                }
                if writer < rank && !is_variant {
                    return Ok(false);
                }
                if writer > rank && !is_variant && !self.copy_aside(store, name, &guard, object, writer).await? {
                    continue;
                }
            }

            if self.write(store, file, size, &guard).await? {
                self.is_unguarded.update(|is_unguarded| is_unguarded || !guard.had_condition());
                return Ok(true);
            }
            if guard.must_yield() {
                return Ok(false);
            }
        }
        Err(Reason::new(ReasonCode::TransferFailed, "other writers keep replacing it"))
    }

    /// Copies the object of a higher rank to that rank's variant. Returns false if either key has changed meanwhile.
    async fn copy_aside<'g>(
        &self,
        store: &Store<'_>,
        name: &Name<'_>,
        source: &'g Guard<'g>,
        object: &Object,
        rank: u32,
    ) -> Result<bool, Reason> {
        let bucket = store.bucket();
        let variant_key = name.variant_key(rank);
        let guard = Guard::read(self.session, store, &variant_key, rank, false).await?;
        if guard.of_this_run().is_some() {
            return Ok(true);
        }

        let copied = match object.size_bytes {
            Some(size) => self.multipart(store, Content::Object { bucket: bucket.name(), source }, size, &guard).await,
            None => Err(Reason::new(ReasonCode::TransferFailed, "the server does not state its length")),
        };
        if matches!(copied, Ok(false)) {
            return Ok(false);
        }

        self.note_variant(name, rank, copied.err());
        Ok(true)
    }

    /// A rank other than the first keeps its uploads among the files left behind, so a `failure` loses nothing.
    fn note_variant(&self, name: &Name<'_>, rank: u32, failure: Option<Reason>) {
        let place = match failure {
            None => format!("at the key {}", name.variant_key(rank)),
            Some(reason) => format!("only among the files left behind: {}", reason.detail),
        };

        let mut notes = self.variants.borrow_mut();
        if notes.len() < SKIPPED_MAX {
            notes.push(format!("the version of {} from rank {rank} is {place}", name.path));
        }
    }

    /// Writes the guard's object. Returns false if another writer was faster.
    async fn write(&self, store: &Store<'_>, file: &Arc<File>, size: u64, guard: &Guard<'_>) -> Result<bool, Reason> {
        if size > PART_BYTES {
            return self.multipart(store, Content::File(file), size, guard).await;
        }
        Ok(self.put(store, None, Content::File(file), 0..size, size, guard).await?.is_some())
    }

    async fn multipart(
        &self,
        store: &Store<'_>,
        content: Content<'_>,
        size: u64,
        guard: &Guard<'_>,
    ) -> Result<bool, Reason> {
        let http = &self.session.http;
        let credentials = store.credentials.as_ref();
        let key = guard.key;
        let create = async || {
            let mark = guard.mark();
            let url = sign(store.bucket().create_multipart_upload(credentials, key), &mark);
            let response = self.send_post(url, &mark, String::new()).await?;
            let text = http::text(store.successful(response).await?).await?;
            let text = with_namespace(&text, "InitiateMultipartUploadResult");
            Ok(CreateMultipartUpload::parse_response(&text).map_err(|_| not_s3())?.upload_id().to_owned())
        };
        let id: String = http.retry(create).await?;
        let bucket = store.bucket();
        let begun =
            Multipart { bucket: bucket.clone(), credentials: credentials.cloned(), key: key.into(), id: id.clone() };
        self.unfinished.borrow_mut().push(begun);

        let sent = parts(size).zip(1_u16..);
        let sent =
            sent.map(|(range, number)| self.put(store, Some((number, id.as_str())), content, range, size, guard));
        let etags: Vec<Option<String>> = stream::iter(sent).buffered(PARTS_AT_ONCE).try_collect().await?;
        let Some(etags) = etags.into_iter().collect::<Option<Vec<String>>>() else { return Ok(false) };

        // The parts may have taken hours.
        guard.expire();
        let complete = async || {
            if let Content::Object { source, .. } = content
                && source.has_changed().await?
            {
                return Ok(false);
            }

            let Some(condition) = guard.condition().await? else { return Ok(false) };
            let action = bucket.complete_multipart_upload(credentials, key, &id, etags.iter().map(String::as_str));
            let url = sign(action.clone(), &condition);
            let body =
                action.body().map_err(|error| Failure::transient(format!("a part has an invalid ETag: {error}")))?;
            let response = self.send_post(url, &condition, body).await?;
            let Some(response) = guard.outcome(response).await? else { return Ok(false) };

            let text = http::text(response).await?;
            // The server sends the status before it joins the parts, and may still fail.
            if text.contains("<CompleteMultipartUploadResult") {
                return Ok(true);
            }
            Err(Failure::transient(format!("the parts were not joined: {}", error_code(&text).unwrap_or("no result"))))
        };
        let is_written = match http.retry(complete).await {
            // If the response to a completion is lost, MinIO refuses the next attempt although the object exists.
            Err(reason) if reason.code == ReasonCode::ObjectMissing && self.is_joined(store, key, &etags).await => true,
            completed => completed?,
        };
        self.unfinished.borrow_mut().retain(|upload| upload.id != id || !is_written);
        Ok(is_written)
    }

    /// Whether the object consists of the parts with these ETags.
    async fn is_joined(&self, store: &Store<'_>, key: &str, etags: &[String]) -> bool {
        let (http, hex) = (&self.session.http, &data_encoding::HEXLOWER_PERMISSIVE);
        let sums = etags.iter().flat_map(|etag| hex.decode(etag.trim_matches('"').as_bytes()).unwrap_or_default());
        let expected = joined_etag(&sums.collect::<Vec<u8>>(), etags.len());
        let url = store.bucket().head_object(store.credentials.as_ref(), key).sign(SIGNED_FOR);
        let response = http.send(http.client.head(url), &AtomicU64::new(0)).await;
        response
            .is_ok_and(|response| header(&response, "etag").is_some_and(|etag| etag.eq_ignore_ascii_case(&expected)))
    }

    async fn send_post(&self, url: Url, fields: &[HeaderField], body: String) -> Result<Response, Failure> {
        let http = &self.session.http;
        let request = with_fields(http.client.post(url), fields).header("content-length", body.len());
        http.send(request.body(body), &AtomicU64::new(0)).await
    }

    /// Writes a range as the guard's object or, with a part's number and an upload's id, as a part of it. Returns its
    /// ETag, or `None` if another writer was faster.
    async fn put(
        &self,
        store: &Store<'_>,
        part: Option<(u16, &str)>,
        content: Content<'_>,
        range: Range<u64>,
        size: u64,
        guard: &Guard<'_>,
    ) -> Result<Option<String>, Reason> {
        let (http, credentials) = (&self.session.http, store.credentials.as_ref());
        let attempt = async || {
            let mut fields = content.fields(range.clone(), size)?;
            if part.is_none() {
                let Some(condition) = guard.condition().await? else { return Ok(None) };
                fields.extend(guard.mark().into_iter().chain(condition));
            }

            let bucket = store.bucket();
            let url = match part {
                Some((number, id)) => sign(bucket.upload_part(credentials, guard.key, number, id), &fields),
                None => sign(bucket.put_object(credentials, guard.key), &fields),
            };
            let request = with_fields(http.client.put(url), &fields);
            let Content::File(file) = content else { return self.send_copy(store, request).await.map(Some) };

            let sent = Arc::new(AtomicU64::new(0));
            let counter = Arc::clone(&sent);
            let body = pieces(file, range.clone()).inspect(move |_| _ = counter.fetch_add(1, Ordering::Relaxed));
            let request = request.header("content-length", range.end - range.start);
            let response = http.send(request.body(Body::wrap_stream(stream::iter(body))), &sent).await?;
            let Some(response) = guard.outcome(response).await? else { return Ok(None) };
            header(&response, "etag").map(|etag| Some(etag.to_owned())).ok_or_else(not_s3)
        };
        let etag = http.retry(attempt).await?;
        self.session.bytes.update(|bytes| bytes + (range.end - range.start));
        Ok(etag)
    }

    /// Returns the ETag of the copied part.
    async fn send_copy(&self, store: &Store<'_>, request: RequestBuilder) -> Result<String, Failure> {
        let response = self.session.http.send(request.header("content-length", 0), &AtomicU64::new(0)).await?;
        let text = http::text(store.successful(response).await?).await?;
        let etag = element(&text, "ETag").ok_or_else(not_s3)?;
        Ok(etag.replace("&quot;", "\"").replace("&#34;", "\""))
    }
}

async fn is_same(object: &Object, file: &Arc<File>, size: u64) -> Result<bool, Reason> {
    let Some(etag) = object.etag.as_ref().filter(|_| object.size_bytes == Some(size)) else { return Ok(false) };
    let own = etag_of(file, size).await.map_err(|error| disk_failure(&error))?;
    Ok(etag.eq_ignore_ascii_case(&own))
}

/// Signs a request together with its header fields. Amazon S3 refuses `Content-MD5` and metadata that are not signed.
fn sign<'a>(mut action: impl S3Action<'a>, fields: &[HeaderField]) -> Url {
    for (name, value) in fields {
        action.headers_mut().insert(*name, value.clone());
    }
    action.sign(SIGNED_FOR)
}

fn with_fields(request: RequestBuilder, fields: &[HeaderField]) -> RequestBuilder {
    fields.iter().fold(request, |request, (name, value)| request.header(*name, value))
}

fn not_sent(error: &ArchiveError) -> Reason {
    let is_unsafe = matches!(error, ArchiveError::Unsafe { .. });
    Reason::new(if is_unsafe { ReasonCode::UnsafePath } else { ReasonCode::OutputMissing }, error.to_string())
}
