//! `booking terms`: what other regions can book of each pool, and what a cancellation costs them.

use super::is_table;
use crate::client::{Client, Extra, encode};
use crate::output::{Column, Kind, Output, column};
use crate::{CliError, Exit};
use clap::Args;
use consensus_base::time::Timestamp;
use consensus_billing::SignedBooking;
use consensus_billing::money::decimal;
use cpi::units::DurationText;
use data_encoding::{BASE64, HEXLOWER};
use node_api::booking_terms::{BookingTermsView, CancellationTermsView, ChangeBookingTerms};
use node_api::time::rfc3339;
use reqwest::Method;
use serde_json::{Value, json};
use std::cell::Cell;
use std::collections::BTreeSet;

const COLUMNS: &[Column] = &[
    column("POOL", "pool", Kind::Text),
    column("BOOKABLE", "bookable", Kind::Text),
    column("CANCELLATION", "fees", Kind::Text),
    column("TERMS OF", "source", Kind::Text),
];

const VERIFIED: &[Column] = &[
    column("ID", "id", Kind::Text),
    column("PROVIDER", "provider_member", Kind::Text),
    column("PROVIDER KEY", "provider_key", Kind::Text),
    column("BUYER", "buyer_member", Kind::Text),
    column("POOL", "pool", Kind::Text),
    column("SERVERS", "servers", Kind::Text),
    column("FROM", "from", Kind::Text),
    column("UNTIL", "until", Kind::Text),
    column("PRICE", "price", Kind::Text),
    column("CANCELLATION", "cancellation", Kind::Text),
    column("FEE", "fee", Kind::Text),
    column("CURRENCY", "currency", Kind::Text),
];

/// The arguments of `booking terms`.
#[derive(Debug, Args)]
pub struct TermsArgs {
    /// The pool. Without it, all are listed.
    pool: Option<String>,
    /// The part of each server class that other regions together can book. With 0 they cannot book.
    #[arg(long, value_name = "PERCENT", value_parser = percent, requires = "pool")]
    share: Option<u32>,
    /// Booked time that follows a cancellation within this time is cancelled late.
    #[arg(long, value_name = "TIME", value_parser = seconds, requires = "pool")]
    notice: Option<u64>,
    /// The part of the price that is charged for time that is cancelled late.
    #[arg(long, value_name = "PERCENT", value_parser = percent, requires = "pool")]
    late_fee: Option<u32>,
    /// The part of the price that is charged for all other cancelled time.
    #[arg(long, value_name = "PERCENT", value_parser = percent, requires = "pool")]
    fee: Option<u32>,
    /// Whether other regions can book servers that have no price.
    #[arg(long, value_name = "BOOL", requires = "pool")]
    allow_unpriced: Option<bool>,
    /// Give the pool the region's terms again, from the configuration's section `bookings`.
    #[arg(long, requires = "pool", conflicts_with_all = ["share", "notice", "late_fee", "fee", "allow_unpriced"])]
    reset: bool,
}

fn percent(text: &str) -> Result<u32, &'static str> {
    let number = text.trim_end_matches('%').parse().ok();
    number.filter(|percent| *percent <= 100).ok_or("expected a whole percentage from 0 to 100")
}

fn seconds(text: &str) -> Result<u64, String> {
    if matches!(text, "0" | "0s") { Ok(0) } else { Ok(crate::duration(text)?.as_secs()) }
}

/// The cost of a cancellation in words: `100% of the next 1d, 10% of the rest`.
pub(super) fn cancellation_text(terms: Option<CancellationTermsView>) -> String {
    let CancellationTermsView { notice_s, late_fee_percent, fee_percent } = terms.unwrap_or_default();

    if notice_s > 0 && late_fee_percent != fee_percent {
        let notice = DurationText { ms: notice_s.saturating_mul(1000) };
        format!("{late_fee_percent}% of the next {notice}, {fee_percent}% of the rest")
    } else if fee_percent > 0 {
        format!("{fee_percent}% of the rest")
    } else {
        "free".to_owned()
    }
}

fn row(output: &Output, view: &BookingTermsView) -> Value {
    let mut row = json!(view);
    if !is_table(output) {
        return row;
    }

    row["bookable"] = json!(match view.share_percent {
        _ if !view.is_bookable => "no: shared, manual or closed to guests".to_owned(),
        0 => "no".to_owned(),
        share if view.allow_unpriced => format!("{share}%"),
        share => format!("{share}%, if priced"),
    });
    row["fees"] = json!(cancellation_text(Some(view.cancellation)));
    row["source"] = json!(if view.is_default { "the region" } else { "the pool" });
    row
}

pub(super) async fn run(arguments: TermsArgs, client: &Client, output: &Output) -> Result<Exit, CliError> {
    let change = ChangeBookingTerms {
        share_percent: arguments.share,
        allow_unpriced: arguments.allow_unpriced,
        notice_s: arguments.notice,
        late_fee_percent: arguments.late_fee,
        fee_percent: arguments.fee,
    };
    if let Some(pool) = &arguments.pool {
        let path = format!("/v1/pools/{}/booking-terms", encode(pool));
        if arguments.reset {
            client.call(Method::DELETE, &path, Extra::default()).await?;
        } else if change != ChangeBookingTerms::default() {
            client.post_as::<BookingTermsView>(&path, &change).await?;
            output.say("existing bookings keep their terms");
        }
    }

    let all = client.list_as::<BookingTermsView>("/v1/booking-terms", Vec::new(), true).await?;
    let is_selected = |view: &&BookingTermsView| arguments.pool.as_ref().is_none_or(|pool| *pool == view.pool);
    let views: Vec<&BookingTermsView> = all.items.iter().filter(is_selected).collect();
    if let Some(pool) = arguments.pool.as_ref().filter(|_| views.is_empty()) {
        return Err(CliError::NotFound(format!("this region has no pool {pool}; see `causeway pool list`")));
    }

    let rows: Vec<Value> = views.iter().map(|view| row(output, view)).collect();
    output.list(&json!({ "items": rows }), COLUMNS, "pool")?;
    if let Some(warning) = blocking_warning(views) {
        output.say(format!("warning: {warning}"));
    }
    Ok(Exit::Ok)
}

/// Names the pools that another region could block for free, if there are any.
fn blocking_warning<'a>(views: impl IntoIterator<Item = &'a BookingTermsView>) -> Option<String> {
    let open = views.into_iter().filter(|view| view.can_be_blocked_for_free);
    let pools: Vec<&str> = open.map(|view| view.pool.as_str()).collect();
    (!pools.is_empty()).then(|| format!("other regions can book servers and pay nothing, in: {}", pools.join(", ")))
}

/// Verifies the `signed_sale` of a saved booking, and prints what its provider signed.
pub(super) fn verify(output: &Output, file: &str, signed_sale: &str, trusted: [&[String]; 2]) -> Result<(), CliError> {
    let invalid =
        |why: &str| CliError::Failed { message: format!("{file} does not verify: {why}"), exit: Exit::Failed };
    let bytes = BASE64.decode(signed_sale.as_bytes()).unwrap_or_default();
    let (federation, signed): ([u8; 32], SignedBooking) =
        serde_json::from_slice(&bytes).map_err(|_| invalid("`signed_sale` is malformed"))?;

    let signer = Cell::new([0; 32]);
    let note_signer = |key: &[u8; 32]| {
        signer.set(*key);
        true
    };
    let sale =
        signed.verified(&federation, note_signer).ok_or_else(|| invalid("the signature does not match the sale"))?;
    let key = HEXLOWER.encode(&signer.get());
    super::receipt::check_keys(&[[key.clone()].into(), BTreeSet::new()], trusted).map_err(|why| invalid(&why))?;

    let item = json!({
        "id": sale.id.to_string(),
        "provider_member": sale.provider.to_string(),
        "provider_key": key,
        "buyer_member": sale.buyer.to_string(),
        "pool": sale.pool,
        "servers": sale.servers.len(),
        "from": rfc3339(sale.from()),
        "until": rfc3339(sale.until()),
        "price": decimal(sale.price_after(Timestamp::default()).into()),
        "cancellation": cancellation_text(sale.terms.map(Into::into)),
        "fee": sale.cancellation.map(|cancellation| decimal(cancellation.fee_micro.into())),
        "currency": sale.currency,
    });
    output.one(&item, VERIFIED, "id")?;
    output.say("the signature is valid, and covers only what is shown here; --provider-key checks who made it");
    Ok(())
}
