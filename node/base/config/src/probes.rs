//! The `[probes]` section and its validation.

use crate::config::Config;
use crate::section::section;
use crate::validate::Check;

section! {
    /// Verification probes: short tasks that check the capacity of other regions and of partners. They are billed like
    /// any task. See docs/sell/credit.md.
    pub struct ProbesSection {
        /// Each server class is probed at most once in this many seconds, at a random moment. 0: only on request.
        pub interval_s: u64 = 21_600,
        /// Seconds after the node starts before the first scheduled probe.
        pub start_delay_s: u64 = 3_600,
        /// The most scheduled probes in 24 hours.
        pub daily_count_max: u32 = 48,
        /// The most that all probes may cost in 24 hours, in millionths, in each currency. 0: only free pools are probed.
        pub daily_cost_micro_max: u64 = 10_000_000,
        /// Seconds after which a probe is given up, 60 to 2592000. A pool with a longer lead time declines it, so by
        /// default no engineer is called for a probe.
        pub deadline_s: u64 = 900,
        /// The user that probes are submitted as. The task's custodians see it.
        pub user: String = "operator".to_owned(),
        /// The project that pays for probes. Its quotas and budgets apply, and the task's custodians see its name.
        pub project: String = "default".to_owned(),
    }
}

impl Check {
    pub(super) fn probes(&mut self, config: &Config) {
        let ProbesSection { interval_s, start_delay_s, deadline_s, user, project, .. } = &config.probes;
        self.range("probes.interval_s", *interval_s, 0..=31_536_000);
        self.range("probes.start_delay_s", *start_delay_s, 0..=31_536_000);
        self.range("probes.deadline_s", *deadline_s, 60..=2_592_000);
        for (key, name) in [("probes.user", user), ("probes.project", project)] {
            if name.is_empty() || name.len() > 63 || name.contains(['/', '@']) {
                self.refuse(key, format!("{name:?} is not a name: expected 1 to 63 bytes without / or @"), None);
            }
        }
    }
}
