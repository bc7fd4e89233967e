//! Downloads the outputs of a task into a folder, or one of them to standard output.

use super::baseline::merge_into;
use super::bundles::{bundle_name, mark_archives, receive_bundle};
use super::names::Names;
use super::partial::{self, Download, Downloaded};
use super::reuse::LocalFiles;
use super::verifier::Verifier;
use super::{NAMES_SHOWN, progress};
use crate::client::{Client, Extra, encode};
use crate::exit::{CliError, Exit};
use crate::output::{Output, bytes, ignore_closed_pipe};
use crate::reply::Reply;
use crate::task::permissions::{check_downloads, rights_of_caller};
use adapter_contract::sync::lock;
use adapter_files::archive::{ArchiveError, Merge, UnpackOptions, move_file, place_file, unpack_only};
use adapter_files::chunks::{CHUNKED_BYTES_MIN, Chunk};
use adapter_files::portable::local_path;
use anyhow::anyhow;
use bytes::{Buf as _, Bytes};
use cpi::ids::ContentDigest;
use cpi::reason::ReasonCode;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use indicatif::ProgressBar;
use node_api::artifacts::{DIGESTS_MAX, DigestList};
use node_api::page::Page;
use node_api::tasks::{ArtifactView, TaskView};
use reqwest::Method;
use std::io::{self, IsTerminal as _, Read, Seek as _, Write as _};
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::mpsc;

/// Pieces that are received ahead of the disk.
const PIECES_AHEAD: usize = 8;
const REOPEN_TIMEOUT: Duration = Duration::from_secs(10);

type Pieces = BoxStream<'static, Result<Bytes, CliError>>;

/// Whether `--output` names standard output.
pub(crate) fn is_stdout(target: &Path) -> bool {
    target == Path::new("-") || target == Path::new("/dev/stdout")
}

/// A request for outputs or a checkpoint that are to be written to `target`, or only listed.
///
/// Stored names spare the node a pass over each large folder. An archive that is printed gets its SHA-256 all the same,
/// because an audit may later ask for that.
pub(crate) fn names_for<'a>(target: Option<&Path>, query: Vec<(&'a str, Option<String>)>) -> Extra<'a> {
    let preference = (!target.is_some_and(is_stdout)).then(|| ("prefer", "stored-names".to_owned()));
    Extra { query, headers: preference.into_iter().collect(), body: None }
}

/// Fails if `--output` names a file.
pub(crate) fn check_target(target: &Path) -> Result<(), CliError> {
    if !is_stdout(target) && target.metadata().is_ok_and(|meta| !meta.is_dir()) {
        return Err(CliError::usage(format!(
            "--output {}: not a folder; `--output -` prints a file",
            target.display()
        )));
    }
    Ok(())
}

/// Downloads a task's outputs into the folder `target`, however the task ended. `name` selects one output, or a file or
/// folder inside one. If `target` is `-`, the selected file or tar archive goes to standard output.
///
/// A file replaces an existing one only once it is complete and verified, and never undoes a local change.
pub(crate) async fn fetch_outputs(
    client: &Client,
    output: &Output,
    id: &str,
    name: Option<&str>,
    target: &Path,
) -> Result<(), CliError> {
    fetch_outputs_since(client, output, id, name, target, None).await
}

/// Like [`fetch_outputs`], with the time of the submission by this machine's clock.
pub(crate) async fn fetch_outputs_since(
    client: &Client,
    output: &Output,
    id: &str,
    name: Option<&str>,
    target: &Path,
    submitted: Option<SystemTime>,
) -> Result<(), CliError> {
    check_target(target)?;
    let task = client.get_as::<TaskView>(&format!("/v1/tasks/{}", encode(id)), Vec::new()).await?;
    let mut items = arrived_outputs(client, output, id, target).await?.items.clone();
    if items.iter().any(|item| bundle_name(item).is_some()) {
        client.task_key()?;
        mark_archives(client, id, &mut items).await?;
    }
    if items.is_empty() {
        if task.state != "succeeded" {
            let state = &task.state;
            let advice = match task.checkpoint {
                Some(_) => format!("`causeway task checkpoint {id} --output DIR` fetches those of its last save"),
                None => format!("see `causeway task explain {id}`"),
            };
            return Err(anyhow!("the task has no outputs: its state is {state}; {advice}").into());
        }
        if name.is_none() {
            output.say("the task left no outputs");
            return Ok(());
        }
    }

    let fetch = || fetch_selected(client, output, id, &items, name, target, submitted);
    let fetched = match is_stdout(target) {
        true => fetch().await,
        false => {
            repairing(output, || async { arrived_outputs(client, output, id, target).await.map(drop) }, fetch).await
        }
    };

    // The node reports a file that the caller may not read as absent.
    if fetched.as_ref().is_err_and(|error| matches!(error, CliError::Problem(problem) if problem.status == 404))
        && let Some(rights) = rights_of_caller(client).await
    {
        check_downloads(&rights, &task.project)?;
    }
    fetched
}

/// The node's description of its damaged copy, if that is why a download failed.
pub(crate) fn lost_copy(error: &CliError) -> Option<&str> {
    let CliError::Problem(problem) = error else { return None };
    let is_lost = problem.status == 410 && problem.reason.as_deref() == Some(ReasonCode::InputLost.code());
    is_lost.then_some(problem.detail.as_str())
}

/// Calls `download`. After each damaged file, `repair` has the node fetch another region's copy, and it is called again.
pub(crate) async fn repairing<R, D>(
    output: &Output,
    repair: impl Fn() -> R,
    download: impl Fn() -> D,
) -> Result<(), CliError>
where
    R: Future<Output = Result<(), CliError>>,
    D: Future<Output = Result<(), CliError>>,
{
    let mut damaged = std::collections::BTreeSet::new();
    loop {
        let Err(error) = download().await else { return Ok(()) };
        if !lost_copy(&error).is_some_and(|detail| damaged.insert(detail.to_owned())) {
            return Err(error);
        }

        output.say("the node's copy is damaged; asking for another region's");
        if let Err(failure) = repair().await {
            output.say(format!("warning: {failure}"));
            return Err(error);
        }
    }
}

/// Like [`fetch_outputs`], for these results of the task, which the node must have.
pub(crate) async fn fetch_results(
    client: &Client,
    output: &Output,
    id: &str,
    items: &[ArtifactView],
    name: Option<&str>,
    target: &Path,
) -> Result<(), CliError> {
    fetch_selected(client, output, id, items, name, target, None).await
}

async fn fetch_selected(
    client: &Client,
    output: &Output,
    id: &str,
    items: &[ArtifactView],
    name: Option<&str>,
    target: &Path,
    submitted: Option<SystemTime>,
) -> Result<(), CliError> {
    let name = name.map(|name| if cfg!(windows) { name.replace('\\', "/") } else { name.to_owned() });
    let name = name.as_deref();

    let (selected, inside) = select(items, name);
    let names = items.iter().map(shown_name).collect::<Vec<_>>().join(", ");
    let absent =
        || CliError::NotFound(format!("the task has no output {:?}; it has: {names}", name.unwrap_or_default()));
    if is_stdout(target) && inside.is_none() {
        return match selected[..] {
            [] => Err(absent()),
            [item] => print_whole(client, item).await,
            _ => Err(CliError::usage(format!("name the output to print: {names}"))),
        };
    }
    // A file inside an archive is unpacked before it is printed.
    let scratch = is_stdout(target).then(tempfile::tempdir).transpose()?;
    let folder = scratch.as_ref().map_or(target, |scratch| scratch.path());
    let quiet = Output { quiet: true, columns: Vec::new(), ..*output };
    let saved = if scratch.is_some() {
        save_all(client, &quiet, &selected, inside, folder, None).await?
    } else {
        let merge = Arc::new(merge_into(client, id, folder, submitted).await?);
        let saved = save_all(client, output, &selected, inside, folder, Some(&merge)).await;
        report_conflicts(output, &merge.take_conflicts());
        saved?
    };
    if saved == 0 {
        return Err(absent());
    }
    if let Some(inside) = inside.filter(|_| scratch.is_some()) {
        let path = folder.join(local_path(inside.as_bytes()));
        if !path.is_file() {
            return Err(CliError::usage(format!("{inside:?} is a folder or a link; use `--output DIR`")));
        }
        return ignore_closed_pipe(print(&mut std::fs::File::open(path)?));
    }
    Ok(())
}

/// Unpacks one archive into the folder `target`, or prints it if that is `-`.
pub(crate) async fn fetch_archive(
    client: &Client,
    output: &Output,
    item: &ArtifactView,
    target: &Path,
) -> Result<(), CliError> {
    match is_stdout(target) {
        true => print_whole(client, item).await,
        false => save_all(client, output, &[item], None, target, None).await.map(drop),
    }
}

/// Also with `--quiet`, because a result is not where the user expects it.
fn report_conflicts(output: &Output, conflicts: &[(PathBuf, PathBuf)]) {
    let output = Output { quiet: false, ..output.clone() };
    for (local, returned) in conflicts.iter().take(NAMES_SHOWN) {
        output.say(format!(
            "warning: {local:?} changed here after the submission and is kept; the run's version is {returned:?}"
        ));
    }
    if conflicts.len() > NAMES_SHOWN {
        output.say(format!("warning: the same applies to {} more files", conflicts.len() - NAMES_SHOWN));
    }
}

async fn print_whole(client: &Client, item: &ArtifactView) -> Result<(), CliError> {
    let bar = ProgressBar::hidden();
    let printed = match bundle_name(item) {
        Some(name) => receive_bundle(client, name, &std::env::temp_dir(), &bar, print).await,
        None => receive(client, item, &chunks_to_verify(client, item).await?, &bar, print).await,
    };

    match printed {
        // Another custodian would print the beginning again.
        Err(error @ (CliError::Connect { .. } | CliError::TimedOut { .. })) => {
            Err(CliError::failed(Exit::Unavailable, &error))
        }
        // Reading it on the screen leaves no copy.
        Ok(()) if !io::stdout().is_terminal() => {
            report_received(client, std::slice::from_ref(&item.digest)).await;
            Ok(())
        }
        printed => ignore_closed_pipe(printed),
    }
}

/// Lets the node start the expiry of results that were saved whole. If that fails, it only keeps them longer.
async fn report_received(client: &Client, digests: &[String]) {
    for digests in digests.chunks(DIGESTS_MAX) {
        let request = Extra::json(&DigestList { digests: digests.to_vec() });
        let _ = client.call(Method::POST, "/v1/artifacts:received", request).await;
    }
}

fn shown_name(item: &ArtifactView) -> &str {
    item.archive_of.as_deref().unwrap_or(&item.path)
}

/// The outputs that `name` selects. If it names none, the archives that may contain it, and `name` itself.
fn select<'a>(items: &'a [ArtifactView], name: Option<&'a str>) -> (Vec<&'a ArtifactView>, Option<&'a str>) {
    let Some(name) = name.map(|name| name.trim_start_matches("./").trim_end_matches('/')) else {
        return (items.iter().collect(), None);
    };
    if let Some(item) = items.iter().find(|item| item.path == name || shown_name(item).trim_end_matches('/') == name) {
        return (vec![item], None);
    }
    let may_hold = |into: &str| into == "." || Path::new(name).starts_with(into) || Path::new(into).starts_with(name);
    (items.iter().filter(|item| item.unpack_into.as_deref().is_some_and(may_hold)).collect(), Some(name))
}

fn print(content: &mut dyn Read) -> Result<(), CliError> {
    let mut out = io::stdout().lock();
    io::copy(&mut io::BufReader::with_capacity(256 << 10, content), &mut out)?;
    Ok(out.flush()?)
}

/// Saves outputs, and returns how many had anything to save. If one cannot be written, the others are still saved.
async fn save_all(
    client: &Client,
    output: &Output,
    items: &[&ArtifactView],
    only: Option<&str>,
    folder: &Path,
    merge: Option<&Arc<Merge>>,
) -> Result<usize, CliError> {
    let bar =
        progress(output, Some(items.iter().map(|item| item.size_bytes).fold(0, u64::saturating_add)), "downloading");
    // Saving reports a folder that cannot be created.
    let _ = std::fs::create_dir_all(folder);
    let names = Arc::new(Mutex::new(Names::of_folder(folder)));

    let mut saved = Vec::new();
    let mut received = Vec::new();
    let mut failure = None;
    for item in items {
        let job = Save {
            item: (*item).clone(),
            only: local_path(only.unwrap_or_default().as_bytes()),
            folder: folder.to_owned(),
            merge: merge.cloned(),
            names: Arc::clone(&names),
        };
        match save_one(client, output, job, &bar).await {
            Ok(None) => {}
            Ok(Some(line)) => {
                bar.suspend(|| output.detail(&line));
                saved.push(line);
                received.extend(only.is_none().then(|| item.digest.clone()));
            }
            // The caller may try another custodian.
            Err(error @ (CliError::Connect { .. } | CliError::TimedOut { .. })) => return Err(error),
            Err(error) => {
                if let Some(earlier) = failure.replace(error) {
                    bar.suspend(|| output.say(format!("error: {earlier}")));
                }
            }
        }
    }

    report_received(client, &received).await;
    if output.is_concise() && !saved.is_empty() {
        bar.suspend(|| output.say(download_summary(&saved)));
    }
    bar.suspend(|| lock(&names).report(output));
    if failure.is_some() && !saved.is_empty() {
        bar.suspend(|| output.say(format!("{} of {} outputs were saved", saved.len(), items.len())));
    }
    failure.map_or(Ok(saved.len()), Err)
}

async fn save_one(client: &Client, output: &Output, job: Save, bar: &ProgressBar) -> Result<Option<String>, CliError> {
    let item = job.item.clone();
    if let Some(name) = bundle_name(&item) {
        let folder = job.folder.clone();
        return receive_bundle(client, name, &folder, bar, move |content| job.run(Received::Stream(content))).await;
    }

    let chunks = chunks_to_verify(client, &item).await?;

    match download_whole(client, output, &item, &chunks, &job.folder, bar).await? {
        Some(whole) => {
            tokio::task::spawn_blocking(move || job.run(Received::Whole(&whole))).await.map_err(anyhow::Error::new)?
        }
        None => receive(client, &item, &chunks, bar, move |content| job.run(Received::Stream(content))).await,
    }
}

/// The chunks of a large folder's archive, since its digest need not be a SHA-256. Empty for any other output.
async fn chunks_to_verify(client: &Client, item: &ArtifactView) -> Result<Vec<Chunk>, CliError> {
    let is_large_folder = item.unpack_into.is_some() && item.size_bytes >= CHUNKED_BYTES_MIN && !item.expired;
    match item.digest.parse() {
        Ok(digest) if is_large_folder => client.chunk_list(digest).await,
        _ => Ok(Vec::new()),
    }
}

/// One line in place of a line for each saved output.
fn download_summary(saved: &[String]) -> String {
    const SHOWN: usize = 3;

    match saved.split_at_checked(SHOWN) {
        Some((shown, rest)) if !rest.is_empty() => format!("downloaded {} and {} more", shown.join(", "), rest.len()),
        _ => format!("downloaded {}", saved.join(", ")),
    }
}

/// Downloads a large output, with the chunks of the files that it replaces. `None` if it is to be streamed instead.
async fn download_whole(
    client: &Client,
    output: &Output,
    item: &ArtifactView,
    chunks: &[Chunk],
    folder: &Path,
    bar: &ProgressBar,
) -> Result<Option<Downloaded>, CliError> {
    let size_bytes = item.size_bytes;
    let digest = item.digest.parse::<ContentDigest>().ok().filter(|_| size_bytes >= CHUNKED_BYTES_MIN && !item.expired);
    let Some(digest) = digest else { return Ok(None) };
    let replaced = local_path(item.unpack_into.as_deref().unwrap_or(&item.path).as_bytes());
    let is_inside = replaced.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir));
    let replaced = is_inside.then(|| folder.join(replaced));
    bar.set_message("comparing");
    let read = move || replaced.map(|path| LocalFiles::of_output(&path, size_bytes));
    let local = Arc::new(tokio::task::spawn_blocking(read).await.map_err(anyhow::Error::new)?.unwrap_or_default());
    bar.set_message("downloading");
    let (is_executable, is_archive) = (item.executable, item.unpack_into.is_some());
    let download = Download { name: &item.path, source: digest, digest, chunks, size_bytes, is_executable, is_archive };
    let whole = partial::download(client, &download, folder, &local, bar).await?;
    bar.suspend(|| report_reuse(output, whole.as_ref().map_or(0, |whole| whole.reused_bytes), size_bytes));
    Ok(whole)
}

pub(super) fn report_reuse(output: &Output, reused_bytes: u64, size_bytes: u64) {
    if reused_bytes > 0 {
        let fetched = bytes(size_bytes.saturating_sub(reused_bytes));
        output.detail(format!("downloaded {fetched} of {}; the local files had the rest", bytes(size_bytes)));
    }
}

/// The content of an output.
enum Received<'a> {
    Stream(&'a mut dyn Read),
    Whole(&'a Downloaded),
}

/// Writes one output.
struct Save {
    item: ArtifactView,
    /// Empty for all of an archive.
    only: PathBuf,
    folder: PathBuf,
    /// Without it, existing files are replaced.
    merge: Option<Arc<Merge>>,
    names: Arc<Mutex<Names>>,
}

impl Save {
    /// Returns a line for the user, or `None` if the archive has no entry at `only`.
    fn run(self, content: Received<'_>) -> Result<Option<String>, CliError> {
        let Self { item, only, folder, merge, names } = self;
        let failed = |why: String| anyhow!("failed to save {:?} in {}: {why}", shown_name(&item), folder.display());
        let disk = |error: io::Error| failed(error.to_string());
        let refused = |error: ArchiveError| match error {
            ArchiveError::Unsafe { .. } => failed(format!("{error} (unsafe_path)")),
            ArchiveError::Malformed(cause) => failed(cause.to_string()),
            _ => failed(error.to_string()),
        };
        std::fs::create_dir_all(&folder).map_err(disk)?;
        let options = UnpackOptions { apply_umask: true, ..UnpackOptions::default() };
        let Some(into) = &item.unpack_into else {
            lock(&names).add_file(item.path.as_bytes()).map_err(disk)?;
            let mode = if item.executable { 0o777 } else { 0o666 };
            let placed = match (content, merge) {
                (Received::Whole(whole), merge) => {
                    move_file(&whole.path, &folder, &item.path, mode, &options, merge.as_deref())
                        .map(|()| item.size_bytes)
                }
                (Received::Stream(content), Some(merge)) => merge.place_file(content, &item.path, mode, &options),
                (Received::Stream(content), None) => place_file(content, &folder, &item.path, mode, &options),
            };
            let size_bytes = placed.map_err(refused)?;
            return Ok(Some(format!(
                "{} {}",
                folder.join(local_path(item.path.as_bytes())).display(),
                bytes(size_bytes)
            )));
        };
        // Nothing is unpacked before the whole archive is verified.
        let (mut archive, size_bytes) = match content {
            Received::Whole(whole) => (whole.file.try_clone().map_err(disk)?, item.size_bytes),
            Received::Stream(content) => {
                let mut archive = tempfile::tempfile_in(&folder).map_err(disk)?;
                let copied = io::copy(&mut io::BufReader::with_capacity(256 << 10, content), &mut archive);
                (archive, copied.map_err(disk)?)
            }
        };
        archive.rewind().map_err(disk)?;
        // One file can still be taken out of an archive whose names collide.
        if only.as_os_str().is_empty() {
            lock(&names).add_archive(into, &archive).map_err(disk)?;
        }
        let options = UnpackOptions { limits: adapter_files::archive::Limits::bytes(size_bytes), ..options };
        let unpacked = match merge {
            Some(merge) => merge.unpack(archive, into, &only, &options),
            None => unpack_only(archive, &folder, into, &only, &options),
        };
        let done = unpacked.map_err(refused)?;
        let is_whole = only.as_os_str().is_empty();
        let shown = folder.join(if is_whole { Path::new(shown_name(&item)) } else { &only });
        if is_whole && shown_name(&item) == "." {
            return Ok(Some(format!("{} unpacked into {}", bytes(done.bytes), folder.display())));
        }
        let entries = if done.entries == 1 { String::new() } else { format!(" in {} entries", done.entries) };
        Ok((is_whole || done.entries > 0).then(|| format!("{} {}{entries}", shown.display(), bytes(done.bytes))))
    }
}

/// Lists a task's outputs once the node has them. While they are in transit, the node delays each response and then
/// returns `busy`.
async fn arrived_outputs(
    client: &Client,
    output: &Output,
    id: &str,
    target: &Path,
) -> Result<Reply<Page<ArtifactView>>, CliError> {
    let path = format!("/v1/tasks/{}/artifacts", encode(id));
    loop {
        let request = names_for(Some(target), vec![("wait", Some("true".to_owned()))]);
        match client.call_as(Method::GET, &path, request).await {
            Err(CliError::Problem(problem)) if problem.reason.as_deref() == Some(ReasonCode::Busy.code()) => {
                output.say(&problem.detail);
                tokio::time::sleep(Duration::from_secs(problem.retry_after_s.unwrap_or(1))).await;
            }
            answer => return answer,
        }
    }
}

/// Downloads an output while `consume` reads it on a blocking thread.
async fn receive<T: Send + 'static>(
    client: &Client,
    item: &ArtifactView,
    chunks: &[Chunk],
    bar: &ProgressBar,
    consume: impl FnOnce(&mut dyn Read) -> Result<T, CliError> + Send + 'static,
) -> Result<T, CliError> {
    if item.expired {
        let why = "was deleted or has expired; run the task again";
        return Err(CliError::Failed { message: format!("output {:?} {why}", shown_name(item)), exit: Exit::NotFound });
    }
    let digest = item.digest.parse().map_err(|error| anyhow!("the node returned an invalid digest: {error}"))?;
    receive_named(client, digest, Verifier::new(digest, chunks), bar, consume).await
}

pub(super) async fn receive_digest<T: Send + 'static>(
    client: &Client,
    expected: ContentDigest,
    bar: &ProgressBar,
    consume: impl FnOnce(&mut dyn Read) -> Result<T, CliError> + Send + 'static,
) -> Result<T, CliError> {
    receive_named(client, expected, Verifier::new(expected, &[]), bar, consume).await
}

/// Downloads the artifact `source`.
pub(super) async fn receive_named<T: Send + 'static>(
    client: &Client,
    source: ContentDigest,
    verifier: Verifier,
    bar: &ProgressBar,
    consume: impl FnOnce(&mut dyn Read) -> Result<T, CliError> + Send + 'static,
) -> Result<T, CliError> {
    let (sender, received) = mpsc::channel(PIECES_AHEAD);
    let mut content = Verified { received, piece: Bytes::new(), verifier, source };
    let mut pieces = client.artifact_from(source, 0).await?;
    let consumer = tokio::task::spawn_blocking(move || consume(&mut content));
    let forward = async move {
        let mut offset = 0;
        while let Some(piece) = pieces.next().await {
            let piece = match piece {
                Ok(piece) => piece,
                Err(error) if offset < CHUNKED_BYTES_MIN => {
                    // A node that is still there continues, or names the cause. One that is gone is not waited for.
                    pieces = match tokio::time::timeout(REOPEN_TIMEOUT, reopen(client, source, offset)).await {
                        Ok(reopened) => reopened?,
                        Err(_) => return Err(error),
                    };
                    continue;
                }
                Err(_) => {
                    pieces = resume(client, source, offset).await?;
                    continue;
                }
            };
            offset += piece.len() as u64;
            bar.inc(piece.len() as u64);
            // A send fails if the consumer has failed; its error is returned below.
            if sender.send(piece).await.is_err() {
                break;
            }
        }
        Ok::<_, CliError>(())
    };
    let (forwarded, consumed) = tokio::join!(forward, consumer);
    forwarded?;
    consumed.map_err(anyhow::Error::new)?
}

/// Opens an interrupted download again. The more has arrived, the longer the node is waited for.
pub(super) async fn resume(client: &Client, digest: ContentDigest, offset: u64) -> Result<Pieces, CliError> {
    let deadline = Instant::now() + Duration::from_secs((offset >> 24).clamp(30, 15 * 60));
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        match client.artifact_from(digest, offset).await {
            Err(error) if error.exit() == Exit::Unavailable && Instant::now() < deadline => {}
            opened => return with_first_piece(opened?).await,
        }
    }
}

async fn reopen(client: &Client, digest: ContentDigest, offset: u64) -> Result<Pieces, CliError> {
    with_first_piece(client.artifact_from(digest, offset).await?).await
}

/// Fails unless the download makes progress, so that one which always breaks off at the same place ends.
async fn with_first_piece(mut pieces: Pieces) -> Result<Pieces, CliError> {
    let first = pieces.next().await.transpose()?;
    Ok(futures::stream::iter(first.map(Ok)).chain(pieces).boxed())
}

/// A download that ends with an error unless it matches its digest.
struct Verified {
    received: mpsc::Receiver<Bytes>,
    piece: Bytes,
    verifier: Verifier,
    source: ContentDigest,
}

impl Read for Verified {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() {
            match self.received.blocking_recv() {
                Some(piece) => {
                    self.verifier.update(&piece);
                    self.piece = piece;
                }
                None if self.verifier.finish() => return Ok(0),
                None => {
                    return Err(io::Error::other(format!("the downloaded content does not match {}", self.source)));
                }
            }
        }
        let count = buffer.len().min(self.piece.len());
        self.piece.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}
