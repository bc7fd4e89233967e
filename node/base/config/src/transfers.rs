//! The `[transfers]` section.

use crate::section::section;
use crate::validate::Check;

section! {
    /// How files travel between regions. See docs/data/transfers.md.
    #[derive(Eq)]
    pub struct TransfersSection {
        /// Cap on all that this node sends; 0 for none, or at least 100000.
        pub send_bytes_per_second: u64 = 0,
        /// Cap on all that this node fetches; 0 for none, or at least 100000.
        pub receive_bytes_per_second: u64 = 0,
        /// Parallel streams from each region for one file, 1 to 32.
        pub streams: usize = 8,
        /// Bytes that are requested and not yet written, for all files together, 8 MiB to 4 GiB.
        pub window_bytes: u64 = 128 << 20,
        /// Whether a fetch opens TCP connections of its own. If false, it uses only the mesh's connection.
        pub direct: bool = true,
        /// The algorithm with which this node sends on such connections, if the kernel allows it. Empty: the kernel's
        /// default.
        pub congestion_control: String = "bbr".to_owned(),
    }
}

impl Check {
    pub(super) fn transfers(&mut self, section: &TransfersSection) {
        for (key, rate) in [
            ("transfers.send_bytes_per_second", section.send_bytes_per_second),
            ("transfers.receive_bytes_per_second", section.receive_bytes_per_second),
        ] {
            // TOML's integers are signed.
            self.require(key, matches!(i64::try_from(rate), Ok(0 | 100_000..)), "0, or at least 100000");
        }

        self.range("transfers.streams", section.streams, 1..=32);
        self.range("transfers.window_bytes", section.window_bytes, 8 << 20..=4 << 30);

        let is_name = section.congestion_control.len() < 16;
        self.require("transfers.congestion_control", is_name, "a name such as `bbr` or `cubic`");
    }
}

#[cfg(test)]
mod tests {
    use crate::Detail;
    use crate::tests::{load, load_file};

    #[test]
    fn transfers_are_checked_and_survive_printing_and_backups() {
        let env = [("CAUSEWAY_TRANSFERS__DIRECT", "false")];
        let loaded = load("[transfers]\nstreams = 2\n", &env, &["transfers.streams=3"]).unwrap();
        assert_eq!((loaded.config.transfers.streams, loaded.config.transfers.direct), (3, false));
        for text in [crate::print(&loaded, Detail::Plain), loaded.config.to_toml()] {
            assert_eq!(load_file(&text).unwrap().config, loaded.config);
        }
        for (line, cause) in
            [("stream = 2", "`transfers.stream`: there is no such key"), ("streams = 0", "expected 1 to 32")]
        {
            let error = load_file(&format!("[transfers]\n{line}")).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}
