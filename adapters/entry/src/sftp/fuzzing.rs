//! An SFTP session without SSH, for the fuzz targets.

use super::requests::Sftp;
use crate::{Entry, Listeners};
use adapter_contract::role::RunRole;
use std::collections::BTreeMap;
use std::path::Path;

/// Carries out packets without their lengths, and returns the responses until one packet ends the session. Blocking.
pub fn sftp_responses(folder: &Path, requests: &[&[u8]]) -> Vec<Vec<u8>> {
    let mut sftp = Sftp::new(Entry::new(RunRole::Batch, BTreeMap::new(), folder.to_owned(), Listeners::Loopback));
    requests.iter().map_while(|request| sftp.respond(request).ok()).collect()
}
