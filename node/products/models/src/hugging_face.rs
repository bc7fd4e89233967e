//! Hugging Face's routes, as `model_info`, `list_repo_tree` and `hf_hub_url` of its Python client use them.

use crate::client::{Failure, Repository, header};
use crate::snapshot::{FILES_MAX, File, Hash, Snapshot, hex};
use reqwest::Url;
use serde::Deserialize;

const PAGES_MAX: usize = 1000;

#[derive(Deserialize)]
struct Revision {
    sha: String,
}

#[derive(Deserialize)]
pub(crate) struct Entry {
    #[serde(rename = "type")]
    kind: String,
    path: String,
    #[serde(default)]
    size: u64,
    #[serde(default)]
    oid: String,
    lfs: Option<LargeFile>,
}

#[derive(Deserialize)]
struct LargeFile {
    oid: String,
}

fn api(repository: &Repository<'_>, route: &[&str]) -> Url {
    let kind = if repository.source.is_dataset { "datasets" } else { "models" };
    let name = repository.source.repository.split('/');
    let route = route.iter().copied().filter(|segment| !segment.is_empty());
    repository.client.url(["api", kind].into_iter().chain(name).chain(route))
}

pub(crate) fn file_url(repository: &Repository<'_>, commit: &str, path: &str) -> Url {
    let kind = repository.source.is_dataset.then_some("datasets");
    let name = kind.into_iter().chain(repository.source.repository.split('/'));
    repository.client.url(name.chain(["resolve", commit]).chain(path.split('/')))
}

/// The query of the next page in a `Link` header. Its host is ignored: a mirror may name the hub, or a server that must
/// not get the token.
pub(crate) fn next_query(link: &str) -> Option<&str> {
    let next = link.split('<').find(|part| part.contains("rel=\"next\""))?;
    Some(next.split_once('>')?.0.split_once('?')?.1)
}

fn file(entry: Entry) -> Result<File, Failure> {
    let hash = match &entry.lfs {
        // The hub masks these hashes for a caller without access.
        Some(large) => Hash::Sha256(
            hex(&large.oid, 64)
                .ok_or_else(|| Failure::Denied("it is gated: its terms must be accepted at the hub".to_owned()))?,
        ),
        None => hex(&entry.oid, 40).map_or(Hash::Unknown, Hash::GitBlob),
    };
    Ok(File { path: entry.path, size_bytes: entry.size, hash })
}

pub(crate) fn files_of(page: Vec<Entry>) -> Result<Vec<File>, Failure> {
    page.into_iter().filter(|entry| entry.kind == "file").map(file).collect()
}

pub(crate) async fn snapshot(repository: &Repository<'_>) -> Result<Snapshot, Failure> {
    let revision = repository.source.revision.as_deref().unwrap_or("main");
    let (found, _) = repository.json::<Revision>(api(repository, &["revision", revision])).await?;
    let commit = hex(&found.sha, 40).ok_or_else(|| Failure::Invalid("the hub names no commit".to_owned()))?;
    let (mut url, mut files) = (api(repository, &["tree", &commit, repository.folder]), Vec::new());
    url.set_query(Some("recursive=true&expand=false"));
    for _ in 0..PAGES_MAX {
        let (entries, headers) = repository.json::<Vec<Entry>>(url.clone()).await?;
        files.extend(files_of(entries)?);
        match header(&headers, "link").and_then(next_query) {
            _ if files.len() > FILES_MAX => break,
            Some(query) => url.set_query(Some(query)),
            None => return Ok(Snapshot { commit, files }),
        }
    }

    let hint = if repository.source.is_dataset { "; choose one of its folders with `include`" } else { "" };
    Err(Failure::Invalid(format!("it has more than {FILES_MAX} files{hint}")))
}
