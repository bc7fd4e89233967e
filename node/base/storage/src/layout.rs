//! The one declaration of what is in a backup, on the standby, and in escrow at other members.
//!
//! A file follows the longest entry of `ENTRIES` that names it or a folder above it. Every table is backed up and
//! mirrored with `records`; [`crate::tables`] says whose later changes also survive a restore.

use crate::tables::{ESCROWS, Escrow};
use consensus_store::Table;

/// Whether a backup has a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Backup {
    /// Every backup has it.
    Always,
    /// A backup has it if it takes users' files, as it does by default.
    WithArtifacts,
    /// Only a backup with `--artifacts` has it.
    OnRequest,
    /// A backup has a consistent copy or a selection, in place of the files.
    Separately,
    /// The node recreates it, or it belongs to one machine.
    Never,
}

/// Whether and how the standby gets a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mirror {
    /// Its files are only created or appended to. Writes of the records wait for them.
    Appended,
    /// Its files may change anywhere. Writes of the records wait for them.
    Rewritten,
    /// It is copied early, so that little is left when it is complete or needed. No write waits for it.
    Background,
    /// The standby gets its content in another way than as files.
    Separately,
    /// The node recreates it, or it belongs to one machine.
    Never,
}

/// A file or folder below the data folder.
#[derive(Debug, Clone, Copy)]
pub struct Entry {
    /// With slashes. A `*` at the end of a name stands for its rest.
    pub path: &'static str,
    /// Whether a backup has it.
    pub backup: Backup,
    /// Whether and how the standby gets it.
    pub mirror: Mirror,
}

const fn entry(path: &'static str, backup: Backup, mirror: Mirror) -> Entry {
    Entry { path, backup, mirror }
}

/// Present from a restore until the node owns its storage engine.
pub const RESTORED_MARKER: &str = "artifacts/restored";

/// The configuration's defaults from before an upgrade.
pub const KEPT_DEFAULTS: &str = "kept-defaults.toml";

/// The lasting volumes and homes on the node's own machine.
pub const VOLUMES_FOLDER: &str = "runs/volumes";

/// A file that the operator has put into the data folder, such as a certificate.
const UNDECLARED: Entry = entry("", Backup::Always, Mirror::Never);

const ENTRIES: &[Entry] = &[
    // The region's identity and databases.
    entry("api.key", Backup::Always, Mirror::Rewritten),
    entry("audit.*", Backup::Always, Mirror::Appended),
    entry("clock.json", Backup::Never, Mirror::Rewritten),
    entry(KEPT_DEFAULTS, Backup::Always, Mirror::Rewritten),
    entry("keys", Backup::Always, Mirror::Rewritten),
    entry("last-backup.*", Backup::Never, Mirror::Rewritten),
    entry("membership.json", Backup::Always, Mirror::Rewritten),
    entry("records", Backup::Separately, Mirror::Separately),
    entry("registry", Backup::Separately, Mirror::Separately),
    entry("standby/registry", Backup::Never, Mirror::Appended),
    entry("upgrade-dictionary", Backup::Always, Mirror::Rewritten),
    entry("vault", Backup::Always, Mirror::Rewritten),
    // Users' files.
    entry("artifacts", Backup::Always, Mirror::Appended),
    entry("artifacts/*", Backup::WithArtifacts, Mirror::Appended),
    entry("artifacts/chunks", Backup::Never, Mirror::Appended),
    entry("artifacts/damage", Backup::WithArtifacts, Mirror::Rewritten),
    entry("artifacts/engines.json", Backup::Always, Mirror::Rewritten),
    entry("artifacts/inputs", Backup::Never, Mirror::Background),
    entry("artifacts/objects", Backup::Separately, Mirror::Appended),
    entry("artifacts/ownership.json", Backup::Never, Mirror::Rewritten),
    entry("artifacts/partial", Backup::Never, Mirror::Background),
    entry("artifacts/pins", Backup::WithArtifacts, Mirror::Rewritten),
    entry(RESTORED_MARKER, Backup::Never, Mirror::Rewritten),
    entry("artifacts/sha256", Backup::Separately, Mirror::Appended),
    entry("artifacts/waiting", Backup::Never, Mirror::Background),
    entry(VOLUMES_FOLDER, Backup::Separately, Mirror::Never),
    // Backends. A run's folder holds its state, and files in transit that are not encrypted.
    entry("plugins", Backup::Always, Mirror::Appended),
    entry("plugins/desk/*/checkpoint*", Backup::Never, Mirror::Appended),
    entry("plugins/desk/*/checkpoint-ranks.json", Backup::Always, Mirror::Appended),
    entry("plugins/desk/*/output-*", Backup::OnRequest, Mirror::Appended),
    entry("plugins/desk/*/rank-*/checkpoint*", Backup::Never, Mirror::Appended),
    entry("plugins/desk/*/rank-*/output-*", Backup::OnRequest, Mirror::Appended),
    entry("plugins/files", Backup::Always, Mirror::Background),
    entry("plugins/files/*/*/*", Backup::Never, Mirror::Background),
    entry("plugins/files/*/*/checkpoint-interval", Backup::Always, Mirror::Background),
    entry("plugins/files/*/*/checkpoint-ranks.json", Backup::Always, Mirror::Background),
    entry("plugins/files/*/*/journal.json", Backup::Always, Mirror::Background),
    entry("plugins/logs", Backup::Always, Mirror::Never),
    entry("plugins/remote", Backup::Always, Mirror::Rewritten),
    entry("plugins/trial", Backup::Never, Mirror::Never),
    // This machine's own.
    entry(".clock.json.new", Backup::Never, Mirror::Never),
    entry("ballast", Backup::Never, Mirror::Never),
    entry("cache", Backup::Never, Mirror::Never),
    entry("checkpoints", Backup::Never, Mirror::Never),
    entry("first-start", Backup::Never, Mirror::Never),
    entry("gateway.host", Backup::Never, Mirror::Never),
    entry("http.pem", Backup::Never, Mirror::Never),
    entry("lock", Backup::Never, Mirror::Never),
    entry("lost+found", Backup::Never, Mirror::Never),
    entry("node.json", Backup::Never, Mirror::Never),
    entry("node.log", Backup::Never, Mirror::Never),
    entry("records.migration", Backup::Never, Mirror::Never),
    entry("registry.*", Backup::Never, Mirror::Never),
    entry("restore.partial", Backup::Never, Mirror::Never),
    entry("runs", Backup::Never, Mirror::Never),
    entry("seat", Backup::Never, Mirror::Never),
    entry("seated", Backup::Never, Mirror::Never),
    entry("standby", Backup::Never, Mirror::Never),
    entry("superseded", Backup::Never, Mirror::Never),
];

/// The tables of which other members keep an encrypted copy, whole or in part.
pub const ESCROWED: &[Table] = PADDED_ESCROWED.0.split_at(PADDED_ESCROWED.1).0;

/// Those tables at the start of an array that could hold all, and their number.
const PADDED_ESCROWED: &([Table; ESCROWS.len()], usize) = &{
    let mut tables = [Table(0); ESCROWS.len()];
    let mut count = 0;

    let mut rest = ESCROWS;
    while let [(table, escrow), others @ ..] = rest {
        if !matches!(escrow, Escrow::Omitted(_)) {
            tables[count] = *table;
            count += 1;
        }
        rest = others;
    }
    (tables, count)
};

/// The small files that are in escrow too. A `*` stands for any name.
pub const ESCROWED_FILES: &[&str] = &[
    "keys/vault.key",
    "plugins/files/*/*/checkpoint-interval",
    "plugins/files/*/*/journal.json",
    "plugins/remote/passes.json",
    "vault",
];

impl Entry {
    fn covers(&self, path: &str) -> bool {
        let mut names = path.split('/');
        self.path.split('/').all(|pattern| {
            names.next().is_some_and(|name| match pattern.strip_suffix('*') {
                Some(start) => name.starts_with(start),
                None => name == pattern,
            })
        })
    }
}

/// The entry that applies to `path`, which is relative to the data folder.
pub fn entry_of(path: &str) -> Entry {
    let covering = ENTRIES.iter().filter(|entry| entry.covers(path));
    covering.max_by_key(|entry| entry.path.len()).copied().unwrap_or(UNDECLARED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_entry_applies() {
        for (path, declared) in [
            ("plugins/files/worker/run/checkpoint.tar", "plugins/files/*/*/*"),
            ("plugins/filesystem", "plugins"),
            ("registry.before-1/state", "registry.*"),
            ("registry/log", "registry"),
            ("standby", "standby"),
            ("site.pem", ""),
        ] {
            assert_eq!(entry_of(path).path, declared, "{path}");
        }
    }

    #[test]
    fn a_backup_reaches_every_folder_that_it_includes() {
        for entry in ENTRIES.iter().filter(|entry| ![Backup::Never, Backup::Separately].contains(&entry.backup)) {
            let Some((parent, _)) = entry.path.rsplit_once('/') else { continue };
            assert!([Backup::Always, entry.backup].contains(&entry_of(parent).backup), "{}", entry.path);
        }
    }
}
