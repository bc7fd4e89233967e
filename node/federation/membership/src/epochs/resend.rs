//! After a recovery, resubmits this member's identifiers that the old registry had and the new one lacks.

use crate::recovery::{is_resent, replaced, set_resent};
use consensus_registry::command::{COMMAND_BYTES_MAX, REGISTRATIONS_MAX};
use consensus_registry::{Command, IdentifierState, NewerRegistration, Registration, RegistryReader, SearchQuery};
use consensus_store::{StateDb, StoreError};
use cpi::dictionary::Dictionary;
use cpi::identifier::Relayed;
use cpi::ids::MemberId;
use node_registry::interface::{Outcome, Registry, RegistryError};
use node_telemetry::spawn::spawn_blocking;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Retry delay while there is no quorum.
const PAUSE: Duration = Duration::from_secs(1);
/// Bytes of block cache while the old state is read.
const CACHE_BYTES: usize = 8 << 20;
/// Upper bound on the encoded overhead per identifier (a key and a length), and on the overhead of the command itself.
const OVERHEAD_BYTES: usize = 32;

/// Processes each replaced registry once, then returns.
pub async fn resend(data_dir: PathBuf, registry: Arc<dyn Registry>, stop: CancellationToken) {
    let folders = replaced(&data_dir).unwrap_or_default().into_iter().filter(|folder| !is_resent(folder));
    for folder in folders.collect::<Vec<_>>() {
        let sent = async {
            while let Err(error) = send_missing(&folder, &registry).await {
                tracing::debug!(%error, "failed to resubmit identifiers after recovery; will retry");
                tokio::time::sleep(PAUSE).await;
            }
        };
        tokio::select! {
            () = stop.cancelled() => return,
            () = sent => {}
        }
    }
}

async fn send_missing(folder: &Path, registry: &Arc<dyn Registry>) -> Result<(), RegistryError> {
    // Catch up first: the comparison needs all committed entries.
    registry.catch_up().await?;
    let (old, now, me) = (folder.to_owned(), registry.reader(), registry.me());
    let found = spawn_blocking(move || missing(&old, &now, me)).await;
    let commands = match found.map_err(|error| RegistryError::Failed(error.to_string()))? {
        Ok(commands) => commands,
        Err(error) => {
            tracing::warn!(%error, "failed to read the pre-recovery registry; its identifiers will not be resubmitted");
            Vec::new()
        }
    };
    let (mut sent, mut refused) = (0_usize, 0_usize);
    for command in commands {
        // A command that is waiting for a quorum is persisted and retried automatically.
        if let Outcome::Committed { response, .. } = registry.submit(command).await? {
            for refusal in response.refusals() {
                tracing::warn!(%refusal, "the recovered registry refused a resubmitted identifier");
                refused += 1;
            }
        }
        sent += 1;
    }
    tracing::info!(folder = %folder.display(), sent, refused, "resubmitted identifiers missing from the recovered registry");
    set_resent(folder).map_err(|error| RegistryError::Failed(error.to_string()))
}

/// Returns the commands that restore this member's identifiers to their pre-recovery state.
fn missing(folder: &Path, now: &RegistryReader, me: MemberId) -> Result<Vec<Command>, StoreError> {
    let state = folder.join("state");
    if !state.exists() {
        return Ok(Vec::new());
    }
    let before = RegistryReader::new(Arc::new(StateDb::open(&state, CACHE_BYTES)?.reader()));
    let release = now.summary().map_or(1, |summary| summary.release);
    let (mut commands, mut new, mut newer) = (Vec::new(), Vec::new(), Vec::new());
    let mut query = SearchQuery { retired: true, owner: Some(me), limit: 1000, ..SearchQuery::default() };
    loop {
        let page = before.search(&query, &Dictionary::first());
        for old in page.items {
            let retired = old.state != IdentifierState::Registered;
            match now.identifier(&old.key) {
                None if retired => {}
                None if matches!(Relayed::parse(&old.text), Ok(Relayed::Newer(_))) => {
                    newer.push(NewerRegistration { key: old.key, text: old.text });
                }
                None => new.push(Registration { text: old.text }),
                Some(present) if present.revision >= old.revision || present.owner != me => {}
                Some(present) if retired => {
                    let (key, expected_revision) = (old.key, present.revision);
                    commands.push(Command::Retire { key, expected_revision, successor: None });
                }
                Some(present) if present.text == old.text => {}
                Some(present) => {
                    let (key, expected_revision, text) = (old.key, present.revision, old.text);
                    commands.push(Command::Revise { key, expected_revision, text, release });
                }
            }
        }
        match page.next {
            Some(next) => query.after = Some(next),
            None => break,
        }
    }
    let registers = pieces(new, |item| item.text.len());
    commands.extend(registers.into_iter().map(|items| Command::Register { items, release }));
    // These go last, because they wait until every member's node supports the newer format again.
    commands.extend(pieces(newer, |item| item.text.len()).into_iter().map(Command::RegisterNewer));
    Ok(commands)
}

/// Splits identifiers into batches within one command's count and size limits. `text_bytes` returns an item's text
/// length.
fn pieces<T>(items: Vec<T>, text_bytes: impl Fn(&T) -> usize) -> Vec<Vec<T>> {
    let (mut pieces, mut piece, mut bytes) = (Vec::new(), Vec::new(), OVERHEAD_BYTES);
    for item in items {
        let more = OVERHEAD_BYTES + text_bytes(&item);
        if piece.len() == REGISTRATIONS_MAX || bytes + more > COMMAND_BYTES_MAX {
            pieces.push(std::mem::take(&mut piece));
            bytes = OVERHEAD_BYTES;
        }
        bytes += more;
        piece.push(item);
    }
    if !piece.is_empty() {
        pieces.push(piece);
    }
    pieces
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::ids::StableKey;

    #[test]
    fn long_identifiers_are_split_into_commands_that_can_be_read() {
        for (bytes, count, commands) in [(512, 500, 2), (512, 0, 0), (20, 500, 1), (20, 501, 2)] {
            let item = NewerRegistration { key: StableKey([7; 16]), text: "x".repeat(bytes) };
            let pieces = pieces(vec![item; count], |item| item.text.len());
            assert_eq!((pieces.len(), pieces.iter().map(Vec::len).sum::<usize>()), (commands, count), "{bytes}");
            for command in pieces.into_iter().map(Command::RegisterNewer) {
                assert_eq!(Command::from_bytes(&command.to_bytes()).unwrap(), command);
            }
        }
    }
}
