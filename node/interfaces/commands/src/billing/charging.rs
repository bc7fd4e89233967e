//! Says in words what a receipt charges, what is free, and why.

use consensus_billing::money::decimal;
use node_api::billing::charging::ChargingView;
use node_api::billing::{FreeTimeView, ReceiptView};
use serde_json::{Value, json};

/// Adds the lines `charged`, `free_time`, `rates` and `devices` to a receipt.
pub(super) fn describe(item: &mut Value, receipt: &ReceiptView) {
    let charging = receipt.charging.as_ref();
    let interrupted_at = charging.and_then(|charging| charging.interrupted_at.as_ref());
    let lost = interrupted_at.filter(|_| receipt.billed_ms > 0);
    let lost = lost.map(|at| format!("everything from that checkpoint to the interruption at {at}"));
    item["free_time"] =
        json!(receipt.free.iter().map(|time| free(receipt, time)).chain(lost).collect::<Vec<_>>().join(", "));
    if charging.is_some_and(|charging| charging.terms.declared_chips) {
        item["devices"] = json!("none; the chips were only declared");
    }
    if let Some(charging) = charging.filter(|_| receipt.correction.is_none()) {
        item["charged"] = json!(charged(receipt, charging));
        let rates = || charging.terms.rates.iter().map(|period| period.price_hour_micro);
        let range = rates().min().zip(rates().max()).filter(|(lowest, highest)| lowest < highest);
        item["rates"] = json!(range.map(|(lowest, highest)| {
            let (lowest, highest) = (decimal(lowest.into()), decimal(highest.into()));
            format!("{lowest} to {highest} {} an hour, each period at its own rate", receipt.currency)
        }));
    }
}

fn seconds(ms: u64) -> String {
    format!("{}.{:03} s", ms / 1000, ms % 1000)
}

fn free(receipt: &ReceiptView, time: &FreeTimeView) -> String {
    let why = match time.reason.as_str() {
        "frozen" if receipt.kind == "reservation" => " (the share of its servers that were out of service)",
        "frozen" => " (its lease had expired)",
        "unmetered" => " (the provider's node was down, or a cancellation had not arrived)",
        "superseded" => " (the run was given up)",
        "provider_fault" => " (the provider ended the run)",
        _ => "",
    };
    format!("{} {}{why}", time.reason, seconds(time.duration_ms))
}

fn charged(receipt: &ReceiptView, charging: &ChargingView) -> String {
    let time = seconds(receipt.billed_ms);
    let mut text = match (&charging.interrupted_at, &receipt.metered) {
        (Some(_), _) if receipt.billed_ms == 0 && receipt.amount_micro != 0 => {
            "only what a closed month has invoiced, until a credit note refunds it; see `causeway credit-note list`"
                .into()
        }
        (Some(_), _) if receipt.billed_ms == 0 => {
            "nothing: the run was interrupted before it saved a checkpoint".into()
        }
        (Some(_), Some(metered)) => {
            format!("{time} of running time, up to the last saved checkpoint at {}", metered.until)
        }
        (Some(_), None) => format!("about {time} of running time, up to the last saved checkpoint"),
        _ if charging.ended_by_buyer => format!("all {time} of running time, because the buyer's side ended the run"),
        _ => format!("{time} of running time"),
    };
    if charging.egress_bytes > 0 {
        let (amount, price) = (decimal(charging.egress_micro.into()), decimal(charging.terms.egress_gib_micro.into()));
        text += &format!(", and {amount} for {} bytes of results at {price} a GiB", charging.egress_bytes);
    }
    text
}
