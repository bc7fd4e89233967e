//! Renders an invoice as one self-contained HTML page. The template escapes every value, and the policy allows nothing
//! but the page's own style sheet.

use consensus_billing::debt::PAYABLE_MICRO_MIN;
use consensus_billing::money::decimal;
use data_encoding::BASE64;
use jiff::tz::TimeZone;
use minijinja::{Environment, Value, context};
use node_api::billing::invoice::{InvoiceLanguage, InvoiceState, InvoiceView};
use node_api::billing::statement::{PartyView, StatementLine};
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

/// An amount that is not negative, rounded half up to two places.
fn rounded(micro: i64) -> String {
    let cents = (i128::from(micro) + PAYABLE_MICRO_MIN / 2) / PAYABLE_MICRO_MIN;
    format!("{}.{:02}", cents / 100, cents % 100)
}

fn party(region: &str, party: PartyView) -> Value {
    let PartyView { name, tax_id, address, bank_account } = party;
    context! { region => region, name => name, tax_id => tax_id, address => address, bank_account => bank_account }
}

fn line(line: &StatementLine) -> Value {
    context! {
        pool => line.pool.as_str(),
        class => line.class.as_str(),
        runs => line.runs,
        billed => duration(line.billed_ms.into()),
        free => duration(line.free_ms.values().map(|ms| i128::from(*ms)).sum()),
        amount => decimal(line.amount_micro.into()),
        rebate => decimal(-i128::from(line.rebate_micro)),
    }
}

pub(super) fn render(invoice: &InvoiceView, language: InvoiceLanguage) -> Result<String, minijinja::Error> {
    let InvoiceView { total, terms, state, .. } = invoice;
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
        lines => invoice.lines.iter().map(line).collect::<Vec<_>>(),
        free => free.collect::<Vec<_>>(),
        currency => total.currency.as_str(),
        usage => decimal(total.usage_micro.into()),
        rebate => (total.rebate_micro != 0).then(|| decimal(-i128::from(total.rebate_micro))),
        tax_percent => (f64::from(terms.tax_ppm) / 1e4).to_string(),
        tax => decimal(total.tax_micro.into()),
        total => decimal(total.total_micro.into()),
        rounded => rounded(total.total_micro),
    };
    // The name's extension turns HTML escaping on.
    Environment::new().render_named_str("invoice.html", TEMPLATE, values)
}

#[cfg(test)]
mod tests {
    use super::*;
    use consensus_billing::rating::FreeReason;
    use serde_json::json;

    const MARKUP: &str = "</td><script>\"&";

    fn invoice(text: &str, state: &str, total_micro: i64) -> InvoiceView {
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
        serde_json::from_value(invoice).unwrap()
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
        for text in ["2026-02-01", "100:02:03.450", "(6.5%)", "-1.000000", ">12.005000 x<", ">12.01 x<"] {
            assert!(english.contains(text), "{text}");
        }
        assert!(english.is_ascii() && english.contains(&format!("<style>{STYLE}</style>")));
        assert!(FreeReason::ALL.iter().all(|reason| !english.contains(&format!(">{}<", reason.name()))));
        let chinese = page("credit_note", -1, InvoiceLanguage::Zh);
        assert!(chinese.contains("贷项通知单") && chinese.contains("不是增值税发票"));
        assert!(!chinese.contains("应付金额") && !chinese.contains("lang=\"en\""));
    }
}
