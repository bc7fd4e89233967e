//! The `doctor` check for pools that other regions can block for free.

use super::Findings;
use crate::Client;
use crate::billing::booking_terms::blocking_warning;
use node_api::booking_terms::BookingTermsView;

const ADVICE: &str = "set `bookings.fee_percent = 10` and `bookings.allow_unpriced = false` for all pools, or run \
    `causeway booking terms POOL --fee 10 --allow-unpriced false`";

pub(super) async fn check(findings: &mut Findings, client: &Client) {
    let Ok(terms) = client.list_as::<BookingTermsView>("/v1/booking-terms", Vec::new(), true).await else { return };

    if let Some(warning) = blocking_warning(&terms.items) {
        findings.add("booking terms", None, warning, ADVICE);
    }
}
