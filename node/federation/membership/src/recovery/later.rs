//! Returns to a restored only voter the registry's entries that are newer than its backup. Its learners have them.

use consensus_raft::{LaterEntries, RegistryHandle};
use cpi::ids::MemberId;
use node_mesh::{Endpoint, MeshHandle};
use node_telemetry::spawn::spawn_blocking;
use serde::{Deserialize, Serialize};

/// For a member that cannot be dialled. The others get the same request over the join protocol.
const ENTRIES: Endpoint<u64, Page> = Endpoint::new("registry.later_entries").bytes_max(1 << 10, 2 << 20);
const ATTEMPTS_MAX: u32 = 3;
/// Bounds the memory that a member can make this node use.
const BYTES_MAX: usize = 512 << 20;
const ENTRY_OVERHEAD_BYTES: usize = 1 << 10;

/// The entries from the requested index. Empty at the end of the log.
#[derive(Serialize, Deserialize)]
pub(super) struct Page(Vec<Command>);

#[derive(Serialize, Deserialize)]
struct Command(#[serde(with = "node_mesh::base64")] Vec<u8>);

pub(super) async fn page(registry: RegistryHandle, first: u64) -> Result<Page, String> {
    let read = spawn_blocking(move || registry.applied_commands(first)).await.map_err(|error| error.to_string())?;
    let commands = read.map_err(|error| error.to_string())?.ok_or("its log no longer reaches back to the backup")?;
    Ok(Page(commands.into_iter().map(Command).collect()))
}

pub(super) fn serve(mesh: &MeshHandle, registry: RegistryHandle) {
    mesh.serve(ENTRIES, registry, |registry, _, first| page(registry, first));
}

pub(super) async fn page_at(mesh: &MeshHandle, member: MemberId, first: u64) -> Result<Page, String> {
    mesh.call(ENTRIES, member, &first).await.map_err(|error| error.to_string())
}

/// What the members have returned.
pub(super) struct Collected {
    /// The longest sequence.
    pub entries: LaterEntries,
    /// Each region that may have further entries, with the cause.
    pub failures: Vec<String>,
}

impl Collected {
    pub fn new(first: u64) -> Self {
        Self { entries: LaterEntries { first, commands: Vec::new() }, failures: Vec::new() }
    }

    /// Adds the entries that `region` has beyond those collected so far. `fetch` gets the index of a page's first.
    pub async fn extend<F: Future<Output = Result<Page, String>>>(&mut self, region: &str, fetch: impl Fn(u64) -> F) {
        let mut bytes = 0;
        let mut attempts = 0;

        let cause = loop {
            match fetch(self.entries.first + self.entries.commands.len() as u64).await {
                Ok(Page(page)) if page.is_empty() => return,
                Ok(Page(page)) => {
                    bytes += page.iter().map(|command| ENTRY_OVERHEAD_BYTES + command.0.len()).sum::<usize>();
                    self.entries.commands.extend(page.into_iter().map(|command| command.0));
                }
                Err(error) if attempts + 1 == ATTEMPTS_MAX => break error,
                Err(_) => attempts += 1,
            }
            if bytes > BYTES_MAX {
                break "it has too many".to_owned();
            }
        };
        self.failures.push(format!("{region}: {cause:.200}"));
    }
}

#[cfg(test)]
golden::calls!(ENTRIES);
