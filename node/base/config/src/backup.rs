//! The `[backup]` section.

use crate::section::section;
use crate::validate::Check;
use std::path::{Path, PathBuf};
use toml::Value;

section! {
    /// Scheduled backups, and what other members keep for a restore. See docs/operate/backup.md.
    pub struct BackupSection {
        /// Folder for scheduled backups, on another machine or disk. It must exist. Empty: no schedule.
        pub dir: PathBuf = PathBuf::new(),
        /// The public key, "age1pq1...", to which they are encrypted. `causeway backup --new-key` makes one.
        pub recipient: String = String::new(),
        /// Whether a schedule may run without `recipient`. Whoever reads `dir` can then act as this region, so `doctor` fails.
        pub allow_unencrypted: bool = false,
        /// Seconds between scheduled backups, 1 to 2592000. One is also made when new keys or members outdate the last.
        pub every_s: u64 = 21_600,
        /// How many scheduled backups are kept, 1 to 10000.
        pub keep: u32 = 28,
        /// Which datasets, tasks' files and volumes they take. "auto": whatever has no other copy. true: all. false: none.
        pub artifacts: BackupArtifacts = BackupArtifacts::Auto,
        /// Age in seconds at which the newest backup raises an alert. 0: twice `every_s`, or 8 days without a schedule.
        pub alert_after_s: u64 = 0,
        /// Whether two members in this region's country keep an encrypted copy of its objects, for a restore.
        pub escrow: bool = true,
    }
}

/// Which of users' files a backup takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(try_from = "Value", into = "Value")]
pub enum BackupArtifacts {
    /// Whatever has no other copy, except the checkpoints of running tasks.
    Auto,
    /// Also those checkpoints, caches, and what other regions have too.
    All,
    /// Only what is needed to read the chunks in a storage engine.
    None,
}

impl TryFrom<Value> for BackupArtifacts {
    type Error = String;

    /// A variable or a flag gives `true` and `false` as text.
    fn try_from(value: Value) -> Result<Self, String> {
        match value.as_str().map_or_else(|| value.to_string(), str::to_owned).as_str() {
            "auto" => Ok(Self::Auto),
            "true" => Ok(Self::All),
            "false" => Ok(Self::None),
            _ => Err(format!("expected \"auto\", true or false, found {value}")),
        }
    }
}

impl From<BackupArtifacts> for Value {
    fn from(artifacts: BackupArtifacts) -> Self {
        match artifacts {
            BackupArtifacts::Auto => "auto".into(),
            BackupArtifacts::All => true.into(),
            BackupArtifacts::None => false.into(),
        }
    }
}

impl BackupSection {
    /// Whether the node makes backups by itself.
    pub fn is_scheduled(&self) -> bool {
        !self.dir.as_os_str().is_empty()
    }

    /// Whether there is a schedule, but no key to encrypt to.
    pub fn lacks_recipient(&self) -> bool {
        self.is_scheduled() && self.recipient.is_empty()
    }
}

impl Check {
    pub(super) fn backup(&mut self, section: &BackupSection, data_dir: &Path) {
        self.range("backup.every_s", section.every_s, 1..=2_592_000);
        self.range("backup.keep", section.keep, 1..=10_000);

        let is_inside = section.is_scheduled() && section.dir.starts_with(data_dir);
        self.require("backup.dir", !is_inside, "a folder outside `data.dir`");

        // The node decodes it when it starts.
        let is_public_key = section.recipient.is_empty() || section.recipient.trim().starts_with("age1pq1");
        let expected = "a public key that starts with age1pq1, from `causeway backup --new-key` or `age-keygen -pq`";
        self.require("backup.recipient", is_public_key, expected);
    }
}
