//! Sends a run's outputs to S3. Every request carries the MD5 of its body, which the server verifies.

use super::guard::{Guard, HeaderField};
use super::http::{self, Failure, disk_failure, error_code, header};
use super::s3::{SIGNED_FOR, Store, not_s3, with_namespace};
use super::walk::{self, Output};
use super::{FILES_AT_ONCE, Session, UploadEvent, UploadOutcome, about};
use crate::archive::ArchiveError;
use crate::ranks::{Rank, change_time};
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::Upload;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use md5::{Digest as _, Md5};
use reqwest::{Body, RequestBuilder, Response, StatusCode, Url};
use rusty_s3::actions::CreateMultipartUpload;
use rusty_s3::{Bucket, Credentials, S3Action};
use std::cell::RefCell;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Larger files are sent in parts of this size, or of a 10,000th of the file.
const PART_BYTES: u64 = 16 << 20;
/// The most parts that S3 accepts.
const PARTS_MAX: u64 = 10_000;
const PARTS_AT_ONCE: usize = 4;
/// A part is read twice in pieces of this size, to hash it and to send it, and is never in memory as a whole.
const PIECE_BYTES: u64 = 64 << 10;
/// Skipped entries of one output that are named.
const SKIPPED_MAX: usize = 20;
const ABORT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Uploader<'a> {
    session: &'a Session<'a>,
    unfinished: RefCell<Vec<Multipart>>,
    /// Notes on the files of the current output whose keys other ranks have taken.
    taken: RefCell<Vec<String>>,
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
        Self { session, unfinished: RefCell::default(), taken: RefCell::default() }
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
            skipped.extend(self.taken.take());
            if sent.is_err() {
                // Do not wait out the same outage once for each output.
                self.session.http.retry_for.update(|time| time.saturating_sub(began.elapsed()));
            }
            let last = sent.clone().map_or_else(UploadOutcome::Failed, |()| UploadOutcome::Sent);
            let outcomes = skipped.into_iter().map(UploadOutcome::Skipped).chain([last]);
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
                return self.file(&store, format!("{prefix}{name}"), file, rank).await;
            }
            Ok(Output::File(file)) => return self.file(&store, to.to_owned(), file, rank).await,
            Ok(Output::Files(walk)) => walk,
        };
        let keyed = |(path, file): (PathBuf, File)| match path.to_str() {
            Some(path) => Ok((format!("{prefix}{path}"), file)),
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
        let sent = stream::iter(files).map(|(key, file)| self.file(&store, key, file, rank));
        sent.buffer_unordered(FILES_AT_ONCE).try_collect::<()>().await?;
        match failure {
            Some(reason) => Err(reason),
            None if walk.has_matched => Ok(()),
            None => missing(),
        }
    }

    async fn file(&self, store: &Store<'_>, key: String, file: File, rank: Option<Rank>) -> Result<(), Reason> {
        let url = format!("s3://{}/{key}", store.bucket().name());
        let meta = file.metadata().map_err(|error| about(&url, disk_failure(&error)))?;
        if rank.is_some_and(|rank| rank.number > 0 && !rank.has_written(change_time(&meta))) {
            return Ok(());
        }

        let file = Arc::new(file);
        let guard = Guard::of(self.session, rank, store, &key).await.map_err(|reason| about(&url, reason))?;
        let sent = match meta.len() {
            _ if guard.is_taken.get() => Ok(()),
            size if size > PART_BYTES => self.multipart(store, &key, &file, size, &guard).await,
            size => self.put(store, &key, None, &file, 0..size, &guard).await.map(drop),
        };
        sent.map_err(|reason| about(&url, reason))?;

        if guard.is_taken.get() && self.taken.borrow().len() < SKIPPED_MAX {
            self.taken.borrow_mut().push(format!("{url} exists; give each rank's files names of their own"));
        }
        self.session.files.update(|files| files + 1);
        Ok(())
    }

    async fn multipart(
        &self,
        store: &Store<'_>,
        key: &str,
        file: &Arc<File>,
        size: u64,
        guard: &Guard,
    ) -> Result<(), Reason> {
        let (http, credentials) = (&self.session.http, store.credentials.as_ref());
        let create = async || {
            let url = sign(store.bucket().create_multipart_upload(credentials, key), guard.mark.as_slice());
            let response = self.send_post(url, guard.mark.as_slice(), String::new()).await?;
            let text = http::text(store.successful(response).await?).await?;
            let text = with_namespace(&text, "InitiateMultipartUploadResult");
            Ok(CreateMultipartUpload::parse_response(&text).map_err(|_| not_s3())?.upload_id().to_owned())
        };
        let id: String = http.retry(create).await?;
        let bucket = store.bucket();
        let begun =
            Multipart { bucket: bucket.clone(), credentials: credentials.cloned(), key: key.into(), id: id.clone() };
        self.unfinished.borrow_mut().push(begun);

        let unguarded = Guard::default();
        let part_bytes = PART_BYTES.max(size.div_ceil(PARTS_MAX));
        let parts = (1..=size.div_ceil(part_bytes)).map(|number| {
            let range = (number - 1) * part_bytes..size.min(number * part_bytes);
            self.put(store, key, Some((number as u16, id.as_str())), file, range, &unguarded)
        });
        let etags: Vec<String> = stream::iter(parts).buffered(PARTS_AT_ONCE).try_collect().await?;

        let complete = async || {
            let condition = guard.condition();
            let action = bucket.complete_multipart_upload(credentials, key, &id, etags.iter().map(String::as_str));
            let url = sign(action.clone(), condition.as_slice());
            let response = self.send_post(url, condition.as_slice(), action.body()).await?;
            if guard.has_lost(&response)? {
                return Ok(());
            }

            let text = http::text(store.successful(response).await?).await?;
            // The server sends the status before it joins the parts, and may still fail.
            if text.contains("<CompleteMultipartUploadResult") {
                return Ok(());
            }
            Err(Failure::transient(format!("the parts were not joined: {}", error_code(&text).unwrap_or("no result"))))
        };
        // If the response to a completion is lost, MinIO refuses the next attempt although the object exists.
        if let Err(reason) = http.retry(complete).await
            && !(reason.code == ReasonCode::ObjectMissing && self.is_joined(store, key, &etags).await)
        {
            return Err(reason);
        }
        self.unfinished.borrow_mut().retain(|upload| upload.id != id || guard.is_taken.get());
        Ok(())
    }

    /// Whether the object consists of the parts with these ETags: its own is then the MD5 of theirs, and their number.
    async fn is_joined(&self, store: &Store<'_>, key: &str, etags: &[String]) -> bool {
        let (http, hex) = (&self.session.http, &data_encoding::HEXLOWER_PERMISSIVE);
        let sums = etags.iter().flat_map(|etag| hex.decode(etag.trim_matches('"').as_bytes()).unwrap_or_default());
        let expected = format!("\"{}-{}\"", hex.encode(&Md5::digest(sums.collect::<Vec<u8>>())), etags.len());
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

    /// Sends a range of a file as an object or, with a part's number and an upload's id, as a part. Returns its ETag.
    async fn put(
        &self,
        store: &Store<'_>,
        key: &str,
        part: Option<(u16, &str)>,
        file: &Arc<File>,
        range: Range<u64>,
        guard: &Guard,
    ) -> Result<String, Reason> {
        let (http, credentials) = (&self.session.http, store.credentials.as_ref());
        let attempt = async || {
            let mut md5 = Md5::new();
            for piece in pieces(file, range.clone()) {
                md5.update(piece?);
            }
            let mut fields = vec![("content-md5", data_encoding::BASE64.encode(&md5.finalize()))];
            fields.extend(guard.mark.clone().into_iter().chain(guard.condition()));
            let bucket = store.bucket();
            let url = match part {
                Some((number, id)) => sign(bucket.upload_part(credentials, key, number, id), &fields),
                None => sign(bucket.put_object(credentials, key), &fields),
            };
            let sent = Arc::new(AtomicU64::new(0));
            let counter = Arc::clone(&sent);
            let body = pieces(file, range.clone()).inspect(move |_| _ = counter.fetch_add(1, Ordering::Relaxed));
            let request = with_fields(http.client.put(url), &fields);
            let request = request.header("content-length", range.end - range.start);
            let response = http.send(request.body(Body::wrap_stream(stream::iter(body))), &sent).await?;
            if guard.has_lost(&response)? {
                return Ok(String::new());
            }
            header(&store.successful(response).await?, "etag").map(str::to_owned).ok_or_else(not_s3)
        };
        let etag = http.retry(attempt).await?;
        self.session.bytes.update(|bytes| bytes + (range.end - range.start));
        Ok(etag)
    }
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

fn pieces(file: &Arc<File>, range: Range<u64>) -> impl Iterator<Item = io::Result<Vec<u8>>> + use<> {
    let (file, end) = (Arc::clone(file), range.end);
    range.step_by(PIECE_BYTES as usize).map(move |offset| {
        let mut piece = vec![0; PIECE_BYTES.min(end - offset) as usize];
        file.read_exact_at(&mut piece, offset).map(|()| piece)
    })
}

fn not_sent(error: &ArchiveError) -> Reason {
    let is_unsafe = matches!(error, ArchiveError::Unsafe { .. });
    Reason::new(if is_unsafe { ReasonCode::UnsafePath } else { ReasonCode::OutputMissing }, error.to_string())
}
