//! The `[billing]` section and its validation.

use crate::config::Config;
use crate::section::section;
use crate::validate::Check;
use jiff::tz::TimeZone;

section! {
    /// Metering, receipts and the ledger. See docs/sell/billing.md.
    pub struct BillingSection {
        /// Whether the node meters runs and signs receipts. If not, its partners show its runs as unconfirmed.
        pub enabled: bool = true,
        /// Seconds of running time between a run's interim receipts, 1 to 86400.
        pub interim_every_s: u64 = 300,
        /// Milliseconds per run that this region accepts as a buyer beyond what its own record allows, 0 to 600000.
        pub tolerance_ms: u64 = 5_000,
        /// Seconds after which a receipt that its buyer has not answered counts as a dispute, 1 to 31536000. It does
        /// not apply to regions that have never signed a receipt.
        pub answer_within_s: u64 = 86_400,
        /// The IANA time zone of this region's billing months, tariffs and working hours, such as `Asia/Shanghai`.
        /// Empty: that of `region.city`, or this machine's if the city's is not known.
        pub time_zone: String = String::new(),
        /// Days for which an ended month stays open for late receipts before its statement is issued, 0 to 28.
        pub grace_days: u64 = 3,
        /// Days from a statement to the due date of its invoices, 0 to 365.
        pub payment_days: u64 = 30,
        /// The tax that is added to sales to other regions, in percent, 0 to 100. Prices do not include it.
        pub tax_percent: f64 = 0.0,
        /// The highest tax rate that this region accepts as a buyer without `causeway statement approve`, 0 to 100.
        pub tax_percent_max: f64 = 27.0,
        /// This region's legal name on invoices. This and the next three keys take up to 400 bytes.
        pub legal_name: String = String::new(),
        /// Its tax number.
        pub tax_id: String = String::new(),
        /// Its postal address.
        pub address: String = String::new(),
        /// The bank account that it is paid into.
        pub bank_account: String = String::new(),
        /// Whether to take part in multilateral netting. Members that do learn what each owes the others.
        pub netting: bool = false,
    }
}

impl Check {
    pub(super) fn billing(&mut self, config: &Config) {
        let billing = &config.billing;
        self.range("billing.interim_every_s", billing.interim_every_s, 1..=86_400);
        self.range("billing.tolerance_ms", billing.tolerance_ms, 0..=600_000);
        self.range("billing.answer_within_s", billing.answer_within_s, 1..=31_536_000);
        self.range("billing.grace_days", billing.grace_days, 0..=28);
        self.range("billing.payment_days", billing.payment_days, 0..=365);
        self.range("billing.tax_percent", billing.tax_percent, 0.0..=100.0);
        self.range("billing.tax_percent_max", billing.tax_percent_max, 0.0..=100.0);
        if !billing.time_zone.is_empty() && TimeZone::get(&billing.time_zone).is_err() {
            let hint = "use an IANA name, such as `Asia/Shanghai`";
            self.refuse("billing.time_zone", format!("{:?} is not a time zone", billing.time_zone), Some(hint));
        }
        let BillingSection { legal_name, tax_id, address, bank_account, .. } = billing;
        let details =
            [("legal_name", legal_name), ("tax_id", tax_id), ("address", address), ("bank_account", bank_account)];
        for (key, text) in details.into_iter().filter(|(_, text)| text.len() > 400) {
            self.refuse(&format!("billing.{key}"), format!("has {} bytes; the limit is 400", text.len()), None);
        }
    }
}
