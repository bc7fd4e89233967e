//! Keeps the configuration's defaults that a region has been running with.
//!
//! The operator's file may be read-only, so they go into a file of the data folder, which the configuration's loader
//! places below every other source. Backups and the standby have that file. It is written only during a migration, so
//! what the operator changes or deletes stays so.

use crate::error::{MigrateError, cannot};
use consensus_store::Format;
use node_storage::layout::KEPT_DEFAULTS;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;

const UP_TO_0_5: &str = r#"# This region ran on Causeway 0.5.0 or earlier, and keeps those releases' defaults. A key that the configuration sets
# takes precedence. To get today's safer default, delete its line, or this whole file, and restart the node.
adapters.host.require_devices = false
adapters.local.devices.required = false
adapters.local.filter_syscalls = false
adapters.local.prefer_outbound = false
adapters.local.require_isolation = false
billing.time_zone = "UTC"
bookings.allow_unpriced = true
bookings.fee_percent = 0
bookings.late_fee_percent = 0
bookings.notice_s = 0
bookings.share_percent = 100
identifiers.automatic = false
"#;

/// Only for a region that has such a schedule, because one that it adds later needs a recipient.
const UNENCRYPTED_SCHEDULE: &str = "backup.allow_unencrypted = true\n";

/// What the region's configuration has at the time of a migration.
#[derive(Debug, Clone, Copy, Default)]
pub struct Configured {
    /// `backup.dir` without `backup.recipient`.
    pub has_unencrypted_schedule: bool,
}

/// Writes the defaults that go with `format` next to the folder `records`, durably. Call it before the migration commits.
pub(crate) fn keep(records: &Path, format: &Format, configured: Configured) -> Result<(), MigrateError> {
    let path = records.with_file_name(KEPT_DEFAULTS);
    if format.number > Format::UNMARKED.number || path.exists() {
        return Ok(());
    }

    let partial = path.with_added_extension("new");
    let folder = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let write = || {
        let mut file = File::create(&partial)?;
        file.write_all(UP_TO_0_5.as_bytes())?;
        if configured.has_unencrypted_schedule {
            file.write_all(UNENCRYPTED_SCHEDULE.as_bytes())?;
        }
        file.sync_all()?;

        fs::rename(&partial, &path)?;
        File::open(folder)?.sync_all()
    };
    write().map_err(cannot("write", &path))
}
