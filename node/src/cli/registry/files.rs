//! Inspects and verifies registry snapshots and state directories offline, without a running node.

use consensus_registry::{RegistryReader, StatisticsDimension};
use consensus_store::Checkpoint;
use cpi::dictionary::Dictionary;
use cpi::identifier::Relayed;
use node_cli::exit::{CliError, Exit};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Opens a snapshot, a state directory, or the data folder of a stopped node.
pub fn open_state(dir: &Path) -> Result<(PathBuf, RegistryReader), CliError> {
    let folder = state_in(dir)?;
    let state = Checkpoint { path: folder.clone() }.read().map_err(|error| CliError::failed(Exit::Failed, &error))?;
    Ok((folder, RegistryReader::new(Arc::new(state))))
}

/// Finds the newest registry state in `dir`, or fails with `NotFound`.
pub fn state_in(dir: &Path) -> Result<PathBuf, CliError> {
    find_state(dir).ok_or_else(|| CliError::NotFound(format!("{} holds no registry state", dir.display())))
}

fn find_state(dir: &Path) -> Option<PathBuf> {
    let holds = |folder: &Path| folder.join("CURRENT").is_file();
    if holds(dir) {
        return Some(dir.to_owned());
    }
    for state in [dir.join("registry/state"), dir.join("state"), dir.to_owned()] {
        let mut generations: Vec<PathBuf> =
            std::fs::read_dir(&state).ok().into_iter().flatten().flatten().map(|entry| entry.path()).collect();
        generations.retain(|folder| holds(folder));
        generations.sort();
        if let Some(newest) = generations.pop() {
            return Some(newest);
        }
    }
    None
}

/// The members in a registry state that passes [`verify`].
pub fn verified_members(dir: &Path) -> Result<Vec<consensus_registry::MemberRecord>, CliError> {
    verify(dir)?;
    Ok(open_state(dir)?.1.members())
}

/// Summarises a registry state.
///
/// # Errors
/// No state is found, or it cannot be read.
pub fn inspect(dir: &Path) -> Result<Value, CliError> {
    let (folder, reader) = open_state(dir)?;
    let summary = reader.summary().ok_or_else(|| CliError::NotFound(format!("{} is empty", folder.display())))?;
    let members: Vec<Value> = reader
        .members()
        .iter()
        .map(|member| json!({ "id": member.member.to_string(), "region": member.place.region, "state": member.standing.name() }))
        .collect();
    let all = reader.statistics(StatisticsDimension::All);
    Ok(json!({
        "path": folder,
        "federation": data_encoding::HEXLOWER.encode(&summary.federation.id),
        "name": summary.name,
        "epoch": summary.federation.epoch,
        "applied_index": summary.applied,
        "time": node_api::time::rfc3339(summary.time),
        "state_hash": data_encoding::HEXLOWER.encode(&summary.hash),
        "ring_version": summary.ring_version,
        "dictionary_release": summary.release,
        "identifiers": all.first().map_or(0, |all| all.totals.identifiers),
        "members": members,
    }))
}

/// Reads a whole state and checks the consistency of every identifier text, key, revision and total.
///
/// # Errors
/// No state is found, it cannot be read, or it is inconsistent.
pub fn verify(dir: &Path) -> Result<Value, CliError> {
    let (folder, reader) = open_state(dir)?;
    let summary = reader.summary().ok_or_else(|| CliError::NotFound(format!("{} is empty", folder.display())))?;
    let first = Dictionary::first();
    let dictionary = match reader.release(summary.release) {
        Some(bytes) => {
            Dictionary::load(&bytes).map(Arc::new).map_err(|error| CliError::failed(Exit::Failed, &error))?
        }
        None => first,
    };
    let mut problems: Vec<String> = Vec::new();
    let (mut registered, mut scanned) = (0_u64, 0_u64);
    let mut query = consensus_registry::SearchQuery { retired: true, limit: 1000, ..Default::default() };
    loop {
        let page = reader.search(&query, &dictionary);
        for record in &page.items {
            scanned += 1;
            match Relayed::parse(&record.text) {
                Err(error) => problems.push(format!("{}: invalid identifier text: {error}", record.key)),
                // A later format version: the owner supplied the key, and the totals exclude it.
                Ok(Relayed::Newer(_)) => {}
                Ok(Relayed::Known(cpi)) => {
                    registered += u64::from(record.state == consensus_registry::IdentifierState::Registered);
                    if cpi.stable_key() != record.key {
                        problems.push(format!("{}: its text has key {}", record.key, cpi.stable_key()));
                    }
                }
            }
            let history = reader.history(&record.key);
            let whole = history.iter().zip(1..).all(|(revision, number)| revision.revision == number);
            if !whole || history.last() != Some(record) {
                problems.push(format!("{}: its history is incomplete", record.key));
            }
            if record.index > summary.applied {
                problems.push(format!(
                    "{}: its revision has index {}, which is beyond the applied index",
                    record.key, record.index
                ));
            }
        }
        match page.next {
            Some(next) => query.after = Some(next),
            None => break,
        }
    }
    let summed = reader.statistics(StatisticsDimension::All).first().map_or(0, |all| all.totals.identifiers);
    if summed != registered {
        problems.push(format!("{registered} identifiers are registered, but the stored total is {summed}"));
    }
    if !problems.is_empty() {
        problems.truncate(20);
        return Err(CliError::Failed {
            message: format!("{}:\n{}", folder.display(), problems.join("\n")),
            exit: Exit::Failed,
        });
    }
    Ok(json!({
        "path": folder,
        "applied_index": summary.applied,
        "state_hash": data_encoding::HEXLOWER.encode(&summary.hash),
        "identifiers": registered,
        "with_retired": scanned,
        "sound": true,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_without_a_state_is_not_found() {
        let folder = tempfile::tempdir().expect("a folder");
        for verb in [inspect, verify] {
            let error = verb(folder.path()).expect_err("nothing is there");
            assert_eq!(error.exit(), Exit::NotFound);
        }
    }
}
