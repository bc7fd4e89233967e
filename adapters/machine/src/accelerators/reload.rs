//! Reads `devices.chips` again from the configuration file of a node or a worker, so that a new chip needs no restart.

use super::checks::Checks;
use super::options::{ChipSet, DeviceOptions};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// A changed file is read again after this time, and counts only if it is the same. It may have been half written.
const SETTLE_TIME: Duration = Duration::from_millis(500);

/// A TOML file with a `devices` table.
#[derive(Debug, Clone)]
pub struct ChipsFile {
    /// The file.
    pub path: PathBuf,
    /// The table's dotted key, such as `local.devices`.
    pub table: &'static str,
}

impl ChipsFile {
    /// `None` if the file is missing or is not UTF-8.
    pub(super) async fn read(&self) -> Option<String> {
        let path = self.path.clone();
        tokio::task::spawn_blocking(move || std::fs::read_to_string(path)).await.ok()?.ok()
    }

    /// The chips that the file's `text` describes.
    pub(super) fn parse(&self, text: &str) -> Result<Vec<ChipSet>, String> {
        let message = |error: toml::de::Error| error.message().to_owned();
        let root: toml::Table = toml::from_str(text.trim_start_matches('\u{feff}')).map_err(message)?;
        let root = toml::Value::Table(root);

        let table = self.table.split('.').try_fold(&root, |value, key| value.get(key));
        let Some(chips) = table.and_then(|table| table.get("chips")) else { return Ok(Vec::new()) };

        let mut options = DeviceOptions::default();
        options.chips = chips.clone().try_into().map_err(message)?;
        options.check()?;
        Ok(options.chips)
    }
}

/// Applies each change of the file, whose text was `applied` at the start. Never returns.
pub(super) async fn follow_file(checks: Arc<Checks>, file: ChipsFile, mut applied: Option<String>) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Some(text) = file.read().await else { continue };
        if applied.as_ref() == Some(&text) {
            continue;
        }

        tokio::time::sleep(SETTLE_TIME).await;
        if file.read().await.as_ref() != Some(&text) {
            continue;
        }

        checks.load_chips(&file, &text);
        checks.reconcile();
        applied = Some(text);
    }
}

#[cfg(test)]
mod tests {
    use super::super::{AcceleratorOptions, Accelerators};
    use super::*;
    use tokio_util::sync::CancellationToken;

    fn described(model: &str, node: &str) -> String {
        format!("[[local.devices.chips]]\nmodel = '{model}'\nkind = 'GPU'\nnodes = {{ 0 = ['{node}'] }}\n")
    }

    #[tokio::test]
    async fn described_chips_follow_the_file_and_survive_an_invalid_edit() {
        let folder = tempfile::tempdir().unwrap();
        let file = ChipsFile { path: folder.path().join("worker.toml"), table: "local.devices" };
        std::fs::write(&file.path, described("MTS5000", "/dev/null")).unwrap();

        let options = AcceleratorOptions {
            detect: true,
            tools_dir: folder.path().to_owned(),
            chips_file: Some(file.clone()),
            ..AcceleratorOptions::default()
        };
        let stop = CancellationToken::new();
        let accelerators = Accelerators::detect(&options, &stop).await;

        let ids = || accelerators.report().chips.into_iter().map(|chip| chip.id).collect::<Vec<_>>();
        let edit = async |text: String| {
            accelerators.checks.load_chips(&file, &text);
            accelerators.checks.reconcile();
            accelerators.recheck().await;
        };
        assert_eq!(ids(), ["MTS5000-0"]);

        edit(described("MTS7000", "/dev/zero")).await;
        assert_eq!(ids(), ["MTS7000-0"]);

        edit(described("MTS9000", "relative")).await;
        assert_eq!(ids(), ["MTS7000-0"]);
        assert!(accelerators.notes(Vec::new()).iter().any(|note| note.contains("not an absolute path")));

        edit(String::new()).await;
        assert!(ids().is_empty());
        assert!(accelerators.notes(Vec::new()).is_empty());
    }
}
