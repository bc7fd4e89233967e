//! NCCL's settings as NCCL itself reads them: variables, then the user's file, then `/etc/nccl.conf`.

use crate::command::variables::{Variables, text};
use adapter_machine::RdmaPort;
use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::Path;

const FILE_BYTES_MAX: u64 = 64 << 10;

#[derive(Default)]
pub(super) struct NcclSettings {
    values: BTreeMap<String, String>,
    /// For each file, the first line that does not do what its author meant.
    pub mistakes: Vec<String>,
}

impl NcclSettings {
    pub fn read(variables: &Variables, root: &Path) -> Self {
        let mut settings = Self::default();
        for (name, value) in variables.iter().filter(|(name, _)| name.starts_with("NCCL_")) {
            settings.values.insert(name.clone(), String::from_utf8_lossy(value).into_owned());
        }

        let folder = |name| Path::new(text(variables, name).unwrap_or_default());
        match text(variables, "NCCL_CONF_FILE").filter(|path| !path.is_empty()) {
            Some(path) => settings.add_file(&folder("PWD").join(path)),
            None => settings.add_file(&folder("HOME").join(".nccl.conf")),
        }
        settings.add_file(&root.join("etc/nccl.conf"));
        settings
    }

    /// NCCL splits each line at its first `=` and trims nothing. The first value of a name counts.
    fn add_file(&mut self, path: &Path) {
        let mut bytes = Vec::new();
        // Opening a pipe would block.
        if path.is_file() {
            let _ = std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
        }

        let mut mistake = None;
        for (index, line) in String::from_utf8_lossy(&bytes).split('\n').enumerate() {
            let is_comment = line.trim_start_matches(['\u{feff}', ' ', '\t']).starts_with('#');
            let Some((name, value)) = line.split_once('=').filter(|_| !is_comment || line.trim_end().contains('\r'))
            else {
                continue;
            };
            self.values.entry(name.to_owned()).or_insert_with(|| value.to_owned());

            let is_name = name.chars().all(|c| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_');
            if !is_name || value != value.trim() || value.contains(['"', '\'', '#', '\r']) {
                mistake.get_or_insert(index + 1);
            }
        }

        self.mistakes.extend(mistake.map(|line| {
            format!(
                "NCCL may misread line {line} of {}: it takes only NAME=VALUE in ASCII with Unix line ends, without \
                `export`, spaces, quotes or a comment",
                path.display()
            )
        }));
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    /// Whether `NCCL_IB_HCA` allows a port. It lists prefixes, or whole names after `=`; a leading `^` excludes them.
    pub fn selects(&self, port: &RdmaPort) -> bool {
        let Some(list) = self.get("NCCL_IB_HCA").filter(|list| !list.is_empty()) else { return true };
        let is_excluding = list.starts_with('^');
        let list = list.trim_start_matches('^');
        let is_exact = list.starts_with('=');

        let is_listed = list.trim_start_matches('=').split(',').filter(|entry| !entry.is_empty()).any(|entry| {
            let mut parts = entry.split(':');
            let name = parts.next().unwrap_or_default();
            let is_device = if is_exact { port.device == name } else { port.device.starts_with(name) };
            is_device && parts.next().is_none_or(|number| number.is_empty() || number == port.number)
        });
        is_listed != is_excluding
    }
}
