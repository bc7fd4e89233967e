//! Turns a run's URL inputs into files: single objects, and S3 prefixes as folders.

use super::fetch::OUTAGE_MAX;
use super::http::disk_failure;
use super::s3::{Page, Store};
use super::source::{Location, fetch};
use super::{FILES_AT_ONCE, Session, about};
use crate::folder::is_pattern;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::Download;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use reqwest::Url;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// Pages of 1,000 keys whose sizes are added up before a prefix is fetched.
const MEASURED_PAGES_MAX: usize = 100;

/// Fetches the prefixes in their order, and then the single files, which may replace files of a prefix.
pub(super) async fn all(session: &Session<'_>, downloads: &[Download]) -> Result<(), Reason> {
    let wanted = downloads.iter().filter(|download| !is_excepted(session, &download.path));
    let (prefixes, files): (Vec<_>, Vec<_>) = wanted.partition(|download| is_prefix(&download.from));
    for download in prefixes {
        prefix(session, download).await?;
        session.http.retry_for.take();
    }
    let each = |download: &Download| {
        let download = download.clone();
        async move { file(session, &download).await.map_err(|reason| about(&shown(&download.from), reason)) }
    };
    stream::iter(files).map(each).buffer_unordered(FILES_AT_ONCE).try_collect().await
}

fn is_excepted(session: &Session<'_>, path: &str) -> bool {
    session.except.is_some_and(|folder| session.root.join(path).starts_with(session.root.join(folder)))
}

fn is_prefix(url: &str) -> bool {
    url.strip_prefix("s3://").is_some_and(|rest| rest.ends_with('/') || !rest.contains('/'))
}

/// Returns a URL without the parts that may hold credentials.
fn shown(url: &str) -> String {
    match Url::parse(url) {
        _ if url.starts_with("s3://") => url.to_owned(),
        Ok(url) => format!("{}{}", url.origin().ascii_serialization(), url.path()),
        Err(_) => "the input".to_owned(),
    }
}

async fn file(session: &Session<'_>, download: &Download) -> Result<(), Reason> {
    session.activity.replace(format!("downloading {}", download.path));
    let file = create_file(session.root, &download.path, download.executable)?;
    if !download.from.starts_with("s3://") {
        let invalid = |error| Reason::new(ReasonCode::ObjectMissing, format!("not a valid URL: {error}"));
        let url = Url::parse(&download.from).map_err(invalid)?;
        return fetch(session, Location::Web(url), download.digest, &download.path, file).await.map(drop);
    }
    let (store, key) = Store::open(&download.from, session.settings)?;
    let fetched = fetch(session, Location::Object(&store, key), download.digest, &download.path, file).await;
    // A server that stores real folders may return one as an empty object.
    if matches!(fetched, Ok(0) | Err(Reason { code: ReasonCode::ObjectMissing, .. }))
        && store.list(&session.http, &format!("{key}/"), None).await.is_ok_and(|page| !page.listing.contents.is_empty())
    {
        return Err(Reason::new(ReasonCode::ObjectMissing, "this is a prefix: end the URL with / to fetch a folder"));
    }
    match fetched {
        // A key may contain these characters, so they are only a hint once the object is missing.
        Err(Reason { code: code @ ReasonCode::ObjectMissing, detail, .. }) if is_pattern(key) => {
            let hint = "patterns are not supported in s3:// inputs: name one object, or a prefix that ends with /";
            Err(Reason::new(code, format!("{hint} ({detail})")))
        }
        other => other.map(drop),
    }
}

async fn prefix(session: &Session<'_>, download: &Download) -> Result<(), Reason> {
    session.activity.replace(format!("downloading {}", download.path));
    let failed = |reason| about(&download.from, reason);
    let (store, prefix) = Store::open(&download.from, session.settings).map_err(failed)?;
    let (store, mut cursor, mut is_empty) = (&store, None, true);
    loop {
        let page = store.list(&session.http, prefix, cursor.as_ref()).await.map_err(failed)?;
        if cursor.is_none() {
            // The address is right, so a later failure is an outage.
            session.http.retry_for.set(OUTAGE_MAX);
            reserve_listed(session, store, prefix, &page).await.map_err(failed)?;
        }
        is_empty &= page.listing.contents.is_empty();
        let each = |key: String| async move {
            let fetched = object(session, store, download, prefix, &key).await;
            fetched.map_err(|reason| about(&format!("s3://{}/{key}", store.bucket().name()), reason))
        };
        let keys = stream::iter(page.listing.contents).map(|object| object.key);
        keys.map(each).buffer_unordered(FILES_AT_ONCE).try_collect::<()>().await?;
        match page.next {
            None if is_empty => {
                return Err(failed(Reason::new(ReasonCode::ObjectMissing, "no object has this prefix")));
            }
            None => return Ok(()),
            next if next == cursor => {
                return Err(failed(Reason::new(
                    ReasonCode::TransferFailed,
                    "the server repeats a page of the listing",
                )));
            }
            next => cursor = next,
        }
    }
}

/// Claims space for the objects of a listing that begins with `first`. Fails if they exceed the run's storage.
async fn reserve_listed(session: &Session<'_>, store: &Store<'_>, prefix: &str, first: &Page) -> Result<(), Reason> {
    if session.settings.bytes_max.is_none() {
        return Ok(());
    }
    let add = |total, page: &Page| {
        page.listing.contents.iter().filter_map(|object| object.size).fold(total, u64::saturating_add)
    };
    let (mut total, mut cursor) = (add(0, first), first.next.clone());
    for _ in 1..MEASURED_PAGES_MAX {
        let Some(current) = cursor else { break };
        let page = store.list(&session.http, prefix, Some(&current)).await?;
        total = add(total, &page);
        cursor = page.next.filter(|next| *next != current);
    }
    session.check_space(total)?;
    session.space.reserve(total)
}

/// Fetches one object of a prefix. A key that ends with `/` stands for a folder.
async fn object(
    session: &Session<'_>,
    store: &Store<'_>,
    download: &Download,
    prefix: &str,
    key: &str,
) -> Result<(), Reason> {
    let is_plain = |name: &&str| name.split_terminator('/').all(|part| !matches!(part, "" | "." | ".."));
    let name = key.strip_prefix(prefix).filter(is_plain).ok_or_else(|| {
        Reason::new(ReasonCode::UnsafePath, "a key with `..`, `.` or `//` cannot become a file of the input's folder")
    })?;
    let path = format!("{}/{name}", download.path);
    if is_excepted(session, &path) {
        return Ok(());
    }
    if path.ends_with('/') {
        return create_folder(session.root, &path).map(drop);
    }
    let file = create_file(session.root, &path, download.executable)?;
    fetch(session, Location::Object(store, key), None, &path, file).await.map(drop)
}

fn outside(path: &str) -> Reason {
    Reason::new(ReasonCode::UnsafePath, format!("{path} is outside the run's folder"))
}

/// Creates a folder and its parents. Follows a link only if it stays in `root`.
fn create_folder(root: &Path, path: &str) -> Result<PathBuf, Reason> {
    let mut folder = root.to_owned();
    for part in path.split('/').filter(|part| !matches!(*part, "" | ".")) {
        if part == ".." {
            return Err(outside(path));
        }
        folder.push(part);
        match fs::symlink_metadata(&folder) {
            Ok(metadata) if metadata.is_symlink() => {
                let root = root.canonicalize().map_err(|error| disk_failure(&error))?;
                if !folder.canonicalize().is_ok_and(|target| target.starts_with(root)) {
                    return Err(outside(path));
                }
            }
            Ok(metadata) if metadata.is_dir() => {}
            _ => fs::create_dir(&folder).map_err(|error| disk_failure(&error))?,
        }
    }
    Ok(folder)
}

/// Creates an empty file. An existing file or link is replaced, never written through.
fn create_file(root: &Path, path: &str, executable: bool) -> Result<File, Reason> {
    let (folder, name) = path.rsplit_once('/').unwrap_or(("", path));
    let path = create_folder(root, folder)?.join(name);
    let create =
        || File::options().write(true).create_new(true).mode(if executable { 0o755 } else { 0o644 }).open(&path);
    match create() {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => fs::remove_file(&path).and_then(|()| create()),
        other => other,
    }
    .map_err(|error| disk_failure(&error))
}
