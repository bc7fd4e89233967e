//! Renders an invoice as one self-contained HTML page. The template escapes every value, and the policy allows nothing
//! but the page's own style sheet.

use super::detail::{DetailedInvoice, InvoiceItem};
use consensus_billing::money::{Currency, decimal};
use consensus_billing::rounding::shortest;
use data_encoding::BASE64;
use jiff::tz::TimeZone;
use minijinja::{Environment, Value, context};
use node_api::billing::invoice::{InvoiceLanguage, InvoiceState, InvoiceView};
use node_api::billing::statement::PartyView;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;

const TEMPLATE: &str = include_str!("invoice.html");
const STYLE: &str = include_str!("invoice.css");

/// The page's content security policy.
pub(super) fn policy() -> String {
    let hash = BASE64.encode(&Sha256::digest(STYLE));
    format!("default-src 'none'; style-src 'sha256-{hash}'; base-uri 'none'; form-action 'none'")
}

/// Hours, minutes and seconds, as in `100:02:03.450`.
fn duration(ms: i128) -> String {
    let (sign, ms) = (if ms < 0 { "-" } else { "" }, ms.unsigned_abs());
    format!("{sign}{}:{:02}:{:02}.{:03}", ms / 3_600_000, ms / 60_000 % 60, ms / 1000 % 60, ms % 1000)
}

fn party(region: &str, party: PartyView) -> Value {
    let PartyView { name, tax_id, address, bank_account } = party;
    context! { region => region, name => name, tax_id => tax_id, address => address, bank_account => bank_account }
}

/// The name of a unit variant in the API.
fn word(variant: &impl serde::Serialize) -> Option<String> {
    serde_json::to_value(variant).ok()?.as_str().map(str::to_owned)
}

fn item(item: &InvoiceItem, currency: &Currency) -> Value {
    let has_quantity = item.unit.is_some() && item.quantity_micro != 0;
    context! {
        kind => word(&item.kind),
        product => word(&item.product),
        pool => item.pool.as_str(),
        class => item.class.as_str(),
        chip => item.chip_name.as_deref(),
        runs => (item.runs != 0).then_some(item.runs),
        quantity => has_quantity.then(|| shortest(item.quantity_micro.into(), 0)),
        unit => word(&item.unit),
        price => item.unit_price_micro.map(|micro| shortest(micro.into(), currency.places())),
        is_average => item.is_average,
        discount => (item.discount_percent_micro != 0).then(|| shortest(item.discount_percent_micro.into(), 0)),
        credit => (item.credit_micro != 0).then(|| currency.rounded(item.credit_micro.into())),
        amount => currency.rounded(item.amount_micro.into()),
    }
}

pub(super) fn render(detailed: &DetailedInvoice, language: InvoiceLanguage) -> Result<String, minijinja::Error> {
    let DetailedInvoice { invoice, detail } = detailed;
    let InvoiceView { total, terms, state, .. } = invoice;
    let currency = Currency::new(&total.currency);
    let money = |micro: i64| currency.rounded(micro.into());
    let zone = TimeZone::get(&terms.time_zone).unwrap_or(TimeZone::UTC);
    let date = |at: &str| at.parse().map_or_else(|_| at.to_owned(), |at| zone.to_datetime(at).date().to_string());
    let mut free: BTreeMap<&str, i128> = BTreeMap::new();
    for (reason, ms) in invoice.lines.iter().flat_map(|line| &line.free_ms) {
        *free.entry(reason).or_default() += i128::from(*ms);
    }
    let free = free.into_iter().map(|(reason, ms)| context! { reason => reason, time => duration(ms) });
    let values = context! {
        zh => language != InvoiceLanguage::En,
        en => language != InvoiceLanguage::Zh,
        policy => policy(),
        style => STYLE,
        number => invoice.number.as_str(),
        statement => invoice.statement.as_str(),
        period => invoice.period.as_str(),
        time_zone => terms.time_zone.as_str(),
        issued => date(&terms.issued_at),
        due => date(&terms.due_at),
        is_credit => total.total_micro < 0,
        is_internal => *state == InvoiceState::Internal,
        is_payable => matches!(state, InvoiceState::Open | InvoiceState::Overdue),
        provider => party(&invoice.provider, terms.issuer.clone()),
        buyer => party(&invoice.buyer, terms.recipient.clone().unwrap_or_default()),
        items => detail.items.iter().map(|each| item(each, &currency)).collect::<Vec<_>>(),
        has_average => detail.items.iter().any(|item| item.is_average),
        discounts_known => detail.discounts_known,
        free => free.collect::<Vec<_>>(),
        currency => total.currency.as_str(),
        subtotal => money(detail.subtotal_micro),
        rebate => (detail.rebate_micro != 0).then(|| money(-detail.rebate_micro)),
        tax_percent => (f64::from(terms.tax_ppm) / 1e4).to_string(),
        tax => money(detail.tax_micro),
        rounding => (detail.rounding_micro != 0).then(|| money(detail.rounding_micro)),
        total => money(detail.total_micro),
        signed_total => decimal(total.total_micro.into()),
    };
    // The name's extension turns HTML escaping on.
    Environment::new().render_named_str("invoice.html", TEMPLATE, values)
}

#[cfg(test)]
mod tests {
    use super::super::detail::{Itemiser, tests::receipt};
    use super::super::parts::ChargeFacts;
    use super::*;
    use consensus_billing::rating::FreeReason;
    use serde_json::json;

    const MARKUP: &str = "</td><script>\"&";

    fn invoice(text: &str, state: &str, total_micro: i64) -> DetailedInvoice {
        let party = json!({ "name": text, "tax_id": text, "address": text, "bank_account": text });
        let free: BTreeMap<_, _> = FreeReason::ALL.iter().map(|reason| (reason.name(), 61_000)).collect();
        let at = "2026-01-31T16:00:00Z";
        let invoice = json!({
            "number": text, "statement": text, "period": "2026-01", "side": "buyer", "state": state, "provider": text,
            "buyer": text, "currency": text, "usage_micro": 13_000_000, "rebate_micro": 1_000_000, "tax_micro": 5000,
            "total_micro": total_micro, "outstanding_micro": 0,
            "terms": {
                "time_zone": "Asia/Shanghai", "from": at, "until": at, "issued_at": at, "due_at": at, "tax_ppm": 65_000,
                "issuer": party, "recipient": party,
            },
            "lines": [{
                "pool": text, "class": text, "runs": 2, "billed_ms": 360_123_450, "free_ms": free,
                "amount_micro": 13_000_000, "rebate_micro": 1_000_000, "currency": text,
            }],
        });
        let invoice: InvoiceView = serde_json::from_value(invoice).unwrap();
        let (mut itemiser, run) = (Itemiser::default(), receipt(text, 8000, 26_000_000, (0, 1_800_000)));
        let parts = ChargeFacts::default().parts(&run, &run.charges().next().unwrap(), &Default::default());
        itemiser.add(&run, &parts[0]);
        DetailedInvoice { detail: itemiser.finish(&invoice.total, true), invoice }
    }

    #[test]
    fn names_stay_text() {
        let page = |text| render(&invoice(text, "open", 12_005_000), InvoiceLanguage::Both).unwrap();
        let (hostile, plain) = (page(MARKUP), page("plain"));
        for special in ['<', '>', '"'] {
            assert_eq!(hostile.matches(special).count(), plain.matches(special).count(), "{special}");
        }
        assert_eq!(hostile.matches("&lt;script&gt;&quot;&amp;").count(), plain.matches("plain").count());
    }

    #[test]
    fn a_page_has_its_language_and_explains_all_free_time() {
        let page = |state, total_micro, language| render(&invoice("x", state, total_micro), language).unwrap();
        let english = page("open", 12_005_000, InvoiceLanguage::En);
        for text in
            ["2026-02-01", "0:01:01.000", "H800", ">4<", ">3.25<", "(6.5%)", ">-1.00<", "12.005000 x", ">12.01 x<"]
        {
            assert!(english.contains(text), "{text}");
        }
        assert!(english.is_ascii() && english.contains(&format!("<style>{STYLE}</style>")));
        assert!(FreeReason::ALL.iter().all(|reason| !english.contains(&format!(">{}<", reason.name()))));
        let chinese = page("credit_note", -1, InvoiceLanguage::Zh);
        assert!(chinese.contains("贷项通知单") && chinese.contains("不是增值税发票"));
        assert!(!chinese.contains("付款期限") && !chinese.contains("lang=\"en\""));
    }
}
