//! The `[audit]` section and its validation.

use crate::config::Config;
use crate::section::section;
use crate::validate::Check;

section! {
    /// Retention of the audit log, and its checkpoints. See docs/operate/security.md.
    pub struct AuditSection {
        /// Bytes at which `audit.log` is rotated, 4096 to 4294967296. A record takes about 550 bytes.
        pub file_bytes_max: u64 = 32 << 20,
        /// Files to keep, including the current one, 2 to 100. Older ones expire, and the log records that.
        pub files_max: u32 = 32,
        /// Days after its last record at which a rotated file expires, 0 to 36500. 0: only `files_max` applies.
        pub retention_days: u32 = 0,
        /// Minimum milliseconds between signed checkpoints, 100 to 3600000. Records that no checkpoint covers yet can
        /// be cut off unnoticed.
        pub checkpoint_interval_ms: u64 = 10_000,
        /// Days for which this node keeps each member's checkpoints, 1 to 3650.
        pub checkpoint_retention_days: u32 = 400,
    }
}

impl Check {
    pub(super) fn audit(&mut self, config: &Config) {
        let audit = &config.audit;
        self.range("audit.file_bytes_max", audit.file_bytes_max, 4096..=4 << 30);
        self.range("audit.files_max", audit.files_max, 2..=100);
        self.range("audit.retention_days", audit.retention_days, 0..=36_500);
        self.range("audit.checkpoint_interval_ms", audit.checkpoint_interval_ms, 100..=3_600_000);
        self.range("audit.checkpoint_retention_days", audit.checkpoint_retention_days, 1..=3650);
    }
}
