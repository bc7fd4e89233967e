//! The readers of the hubs' responses, without the network, for the fuzz targets.

use crate::client::{HubClient, Repository, header, retry_after};
use crate::hugging_face;
use crate::modelscope::{self, Envelope, Listing};
use crate::snapshot::Snapshot;
use cpi::task::job::{Hub, ModelInput, ModelSource};
use reqwest::Url;
use reqwest::header::HeaderMap;
use std::time::Duration;

/// The path and URL of each file that `input` chooses from the listing of `commit`.
pub fn downloads(endpoint: &str, input: &ModelInput, commit: &str, listing: &[u8]) -> Option<Vec<(String, String)>> {
    let source = input.from.parse::<ModelSource>().ok()?;
    let files = match source.hub {
        Hub::ModelScope => {
            let envelope: Envelope<Listing> = serde_json::from_slice(listing).ok()?;
            modelscope::files_of(envelope.data?.files?)
        }
        _ => hugging_face::files_of(serde_json::from_slice(listing).ok()?),
    };
    let chosen = Snapshot { commit: commit.to_owned(), files: files.ok()? }.select(input).ok()?;
    let client = HubClient::new(source.hub, Url::parse(endpoint).ok()?);
    let repository = Repository { client: &client, source: &source, token: None, folder: "" };
    Some(chosen.files.iter().map(|file| (file.path.clone(), repository.file_url(commit, file).to_string())).collect())
}

/// The wait that a response asks for, and the query of its next page.
pub fn read_headers(headers: &HeaderMap) -> (Option<Duration>, Option<&str>) {
    (retry_after(headers), header(headers, "link").and_then(hugging_face::next_query))
}
