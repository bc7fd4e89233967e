//! The `[traces]` section and its validation.

use crate::section::section;
use crate::validate::Check;
use std::path::PathBuf;

section! {
    /// OpenTelemetry traces of tasks. The OTEL_EXPORTER_OTLP_* variables override these keys. See docs/operate/monitoring.md.
    pub struct TracesSection {
        /// Base URL of a collector's OTLP/HTTP receiver, such as http://127.0.0.1:4318. Empty: no traces.
        pub endpoint: String = String::new(),
        /// PEM file with the only certificate authorities to trust for the collector. Empty: the system's.
        pub ca_file: PathBuf = PathBuf::new(),
        /// Share of tasks that are traced, 0 to 1000. Regions with the same value trace the same tasks.
        pub sample_permille: u32 = 1_000,
    }
}

impl Check {
    pub(super) fn traces(&mut self, traces: &TracesSection) {
        self.range("traces.sample_permille", traces.sample_permille, 0..=1_000);
        let is_base_url = reqwest::Url::parse(&traces.endpoint)
            .is_ok_and(|url| matches!(url.scheme(), "http" | "https") && url.query().is_none());
        if !traces.endpoint.is_empty() && !is_base_url {
            let message = "expected an http or https URL without a query";
            self.refuse("traces.endpoint", message, Some("a collector on this machine is http://127.0.0.1:4318"));
        }
    }
}
