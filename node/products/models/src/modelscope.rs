//! ModelScope's routes, as `list_repo_commits`, `list_repo_files` and `get_download_url` of its Python clients use them.

use crate::client::{Failure, Repository};
use crate::snapshot::{File, Hash, Snapshot, hex};
use reqwest::Url;
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// The hub silently cuts a listing off at this many entries.
const LISTED_MAX: usize = 3000;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Envelope<T> {
    code: i64,
    pub data: Option<T>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Commits {
    commit: Option<Vec<Commit>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Commit {
    id: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Listing {
    pub files: Option<Vec<Entry>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Entry {
    #[serde(rename = "Type")]
    kind: String,
    path: String,
    #[serde(default)]
    size: u64,
    sha256: Option<String>,
}

fn api(repository: &Repository<'_>, route: &str, query: &[(&str, &str)]) -> Url {
    let name = repository.source.repository.split('/');
    let mut url = repository.client.url(["api", "v1", "models"].into_iter().chain(name).chain(route.split('/')));
    url.query_pairs_mut().extend_pairs(query);
    url
}

pub(crate) fn file_url(repository: &Repository<'_>, commit: &str, path: &str) -> Url {
    api(repository, "repo", &[("Revision", commit), ("FilePath", path)])
}

/// The hub may report a refusal in a response with the status 200.
async fn data<T: DeserializeOwned>(repository: &Repository<'_>, url: Url) -> Result<Option<T>, Failure> {
    match repository.json::<Envelope<T>>(url).await?.0 {
        Envelope { code: 200, data } => Ok(data),
        Envelope { code, .. } => {
            Err(Failure::Denied(format!("it is private or does not exist (the hub's code is {code})")))
        }
    }
}

pub(crate) async fn snapshot(repository: &Repository<'_>) -> Result<Snapshot, Failure> {
    let revision = repository.source.revision.as_deref().unwrap_or("master");
    let unknown = || Failure::Invalid("it has no such branch, tag or commit".to_owned());
    let commit = match hex(revision, 40) {
        Some(commit) => commit,
        None => {
            let url = api(repository, "commits", &[("Ref", revision), ("PageNumber", "1"), ("PageSize", "1")]);
            let commits = data::<Commits>(repository, url).await?.and_then(|found| found.commit).unwrap_or_default();
            commits.first().and_then(|commit| hex(&commit.id, 40)).ok_or_else(unknown)?
        }
    };
    let url = api(repository, "repo/files", &[("Revision", commit.as_str()), ("Recursive", "True")]);
    let entries = data::<Listing>(repository, url).await?.and_then(|listing| listing.files).ok_or_else(unknown)?;
    Ok(Snapshot { commit, files: files_of(entries)? })
}

pub(crate) fn files_of(entries: Vec<Entry>) -> Result<Vec<File>, Failure> {
    if entries.len() >= LISTED_MAX {
        return Err(Failure::Invalid(format!(
            "it has {LISTED_MAX} files or more, which the hub does not list in full"
        )));
    }
    let file = |entry: Entry| {
        let hash = entry.sha256.and_then(|text| hex(&text, 64)).map_or(Hash::Unknown, Hash::Sha256);
        File { path: entry.path, size_bytes: entry.size, hash }
    };
    Ok(entries.into_iter().filter(|entry| entry.kind != "tree").map(file).collect())
}
