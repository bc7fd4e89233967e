//! Lists a month's charges in pages: first a row for each part of each run's charge, and then the rows that its statements add.

use super::detail::chip_model;
use super::parts::{ChargeFacts, Part};
use super::{Selection, Settlements};
use crate::labels;
use crate::service::{SCAN_ROWS, bad_token, internal};
use consensus_billing::money::Currency;
use consensus_billing::month::{Month, MonthKey};
use consensus_billing::period::{Charge, Period};
use consensus_billing::receipt::Receipt;
use consensus_billing::rounding::divide;
use consensus_billing::run::{Run, Side};
use consensus_billing::statement::Item;
use consensus_billing::store::{self, Key};
use cpi::ids::TaskId;
use node_api::billing::invoice::{ChargeKind, ChargeView, ChargedRun};
use node_api::billing::receipt_id;
use node_api::billing::statement::{free_time, saturate};
use node_api::page::{Page, PageRequest};
use node_api::problem::ApiError;
use node_api::products::{Pricing, Product};
use node_api::time::rfc3339;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// Where a page starts. The two encodings differ in length.
enum Cursor {
    AfterRun(Option<Key>),
    /// The number of statement rows on earlier pages.
    Statements(usize),
}

impl Cursor {
    fn parse(bytes: Option<&[u8]>) -> Result<Self, ApiError> {
        let Some(bytes) = bytes else { return Ok(Self::AfterRun(None)) };
        match <[u8; 4]>::try_from(bytes) {
            Ok(count) => Ok(Self::Statements(u32::from_be_bytes(count) as usize)),
            Err(_) => store::parse_key(bytes).map(|key| Self::AfterRun(Some(key))).map_err(|_| bad_token()),
        }
    }
}

impl Settlements {
    /// With `projects`, lists only the runs that they pay for. A page can be short although more rows follow.
    pub(super) fn charges(
        &self,
        (period, selection): (Period, &Selection),
        projects: Option<&[String]>,
        page: &PageRequest,
    ) -> Result<Page<ChargeView>, ApiError> {
        let mut items = Vec::new();
        let skipped = match Cursor::parse(page.after.as_deref())? {
            Cursor::Statements(skipped) => skipped,
            Cursor::AfterRun(after) => match self.run_rows((period, selection), projects, after, page, &mut items)? {
                Some(last) => {
                    let next_page_token = Some(page.token(&store::key_bytes(&[], last)));
                    return Ok(Page { items, next_page_token, total: None });
                }
                None => 0,
            },
        };
        let months = if projects.is_none() { self.months()? } else { BTreeMap::new() };
        let selected = months.iter().filter(|(key, _)| self.selects(selection, **key));
        let rows = selected.flat_map(|(key, month)| self.statement_rows(*key, month));
        let mut rows = rows.skip(skipped);
        let room = page.limit.saturating_sub(items.len());
        items.extend(rows.by_ref().take(room));
        let next_page_token = rows.next().map(|_| page.token(&((skipped + room) as u32).to_be_bytes()));
        Ok(Page { items, next_page_token, total: None })
    }

    /// Fills `items`, and returns the last key read if more runs may follow.
    fn run_rows(
        &self,
        (period, selection): (Period, &Selection),
        projects: Option<&[String]>,
        mut after: Option<Key>,
        page: &PageRequest,
        items: &mut Vec<ChargeView>,
    ) -> Result<Option<Key>, ApiError> {
        let (records, mut months) = (&self.accounts.store, BTreeMap::new());
        for _ in 0..SCAN_ROWS.1 / SCAN_ROWS.0 {
            // A project's own index keeps the ids of other projects' tasks out of its page tokens.
            let start = after;
            let newest = || store::keys_of(TaskId([u8::MAX; 16])).1;
            let rows = match projects {
                Some(projects) => store::purchases(records, projects, start.unwrap_or_else(newest), SCAN_ROWS.0),
                None => store::charged_runs(records, period, start, SCAN_ROWS.0),
            };
            let rows = rows.map_err(internal)?;
            for (run_key, run) in rows.iter().filter(|(key, _)| Some(*key) != start) {
                if items.len() >= page.limit {
                    return Ok(after);
                }
                let previous = after.replace(*run_key);

                let Some(receipt) = run.receipts().agreed() else { continue };
                let partner = if run_key.1 == Side::Buyer { receipt.provider } else { receipt.buyer };
                let key = MonthKey { side: run_key.1, partner, period };
                let charge = receipt.charges().find(|charge| charge.period == period);
                let Some(charge) = charge.filter(|_| self.selects(selection, key)) else { continue };

                let (month, discounts) = match months.entry(key) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(new) => {
                        let month = store::month(records, key).map_err(internal)?.unwrap_or_default();
                        new.insert((month, self.accounts.discounts(key.side, partner).map_err(internal)?))
                    }
                };
                let parts =
                    ChargeFacts::read(records, *run_key, run, receipt, &charge)?.parts(receipt, &charge, discounts);

                // A run's rows stay on one page.
                if !items.is_empty() && items.len() + parts.len() > page.limit {
                    return Ok(previous);
                }

                let labels = match key.side {
                    Side::Buyer => labels::of_purchase(records, receipt).map_err(internal)?,
                    Side::Provider => None,
                };
                for part in &parts {
                    let mut row = self.run_row((key, month), run, receipt, &charge, part);
                    row.user = labels.as_ref().map(|labels| labels.user.clone());
                    row.task_name = labels.as_ref().and_then(|labels| labels.name.clone());
                    items.push(row);
                }
            }
            if rows.len() < SCAN_ROWS.0 {
                return Ok(None);
            }
        }
        Ok(after)
    }

    /// A row that covers the whole month.
    fn row(&self, key: MonthKey, month: &Month, kind: ChargeKind, micro: i128, currency: &Currency) -> ChargeView {
        let id = self.id_of(key);
        let (from, until) = match &month.statement {
            Some(signed) => (signed.statement.from, signed.statement.until),
            None => (self.calendar.start(key.period), self.calendar.end(key.period)),
        };
        let signed_zone = month.statement.as_ref().map(|signed| signed.statement.time_zone.as_str());
        ChargeView {
            kind,
            period: key.period.to_string(),
            period_from: rfc3339(from),
            period_until: rfc3339(until),
            from: rfc3339(from),
            until: rfc3339(until),
            invoice: month.agreed().map(|_| format!("{id}-{currency}")),
            provider: self.region(id.provider),
            provider_member: id.provider.to_string(),
            buyer: self.region(id.buyer),
            buyer_member: id.buyer.to_string(),
            pool: None,
            class: None,
            amount_micro: saturate(micro),
            currency: currency.to_string(),
            run: None,
            time_zone: signed_zone.or(self.calendar.0.iana_name()).map(str::to_owned),
            user: None,
            task_name: None,
            chip_model: None,
            chip_hours_micro: None,
            discount_percent_micro: None,
            list_amount_micro: None,
            pricing: None,
        }
    }

    fn run_row(
        &self,
        (key, month): (MonthKey, &Month),
        run: &Run,
        receipt: &Receipt,
        charge: &Charge,
        part: &Part,
    ) -> ChargeView {
        let kind = if part.is_revision { ChargeKind::Correction } else { ChargeKind::Usage };

        // Each hour is in one row only.
        let (billed_ms, free_ms) = match part.product {
            Product::Egress | Product::CancellationFee => (0, BTreeMap::new()),
            Product::BookedRun => {
                let mut free_ms = free_time(&charge.sums);
                free_ms.insert("booked".to_owned(), saturate(charge.sums.billed_ms));
                (0, free_ms)
            }
            _ => (saturate(charge.sums.billed_ms), free_time(&charge.sums)),
        };

        let measure = receipt.basis.as_ref().map(|basis| basis.measure(&receipt.quantity, billed_ms.unsigned_abs()));
        let run = ChargedRun {
            kind: consensus_billing::rental::kind_of(receipt.run).to_owned(),
            measure_unit: measure.map(|measure| measure.unit.name().to_owned()),
            measure_micro: measure.and_then(|it| it.micro).map(|micro| saturate(micro.into()) * billed_ms.signum()),
            receipt: receipt_id(receipt.run),
            task: receipt.run.task.to_string(),
            project: if let Run::Purchase(purchase) = run { Some(purchase.project.to_string()) } else { None },
            billed_ms,
            free_ms,
            cpu_milli: receipt.quantity.cpu_milli,
            memory_bytes: receipt.quantity.memory_bytes,
            chip_milli: receipt.quantity.chip_milli,
            note: receipt.kind.note().filter(|_| receipt.period == key.period).map(str::to_owned),
        };

        // Thousandths times milliseconds are 3600 times the millionths of an hour.
        let chip_milli_ms = i128::from(receipt.quantity.chip_milli) * i128::from(billed_ms);
        ChargeView {
            from: rfc3339(if part.product == Product::CancellationFee { charge.until } else { charge.from }),
            until: rfc3339(charge.until),
            pool: Some(receipt.terms.pool.to_string()),
            class: Some(receipt.terms.class.to_string()),
            run: Some(run),
            chip_hours_micro: Some(saturate(divide(chip_milli_ms, 3_600))),
            chip_model: chip_model(receipt),
            discount_percent_micro: Some(part.discount.0),
            list_amount_micro: part.discount.undo(part.amount_micro + part.credit_micro).map(saturate),
            pricing: Some(Pricing {
                product: part.product,
                unit: part.unit,
                quantity_nano: saturate(part.quantity_nano),
                unit_price_micro: part.price().map(saturate),
                is_average: part.is_average(),
                credit_micro: saturate(part.credit_micro),
            }),
            ..self.row(key, month, kind, part.amount_micro, receipt.amount.currency())
        }
    }

    /// The rows that take the sum of the month's runs to the totals of its invoices.
    fn statement_rows(&self, key: MonthKey, month: &Month) -> Vec<ChargeView> {
        let Some(statement) = month.agreed() else { return Vec::new() };
        let mut differences: BTreeMap<Currency, i128> = BTreeMap::new();
        for (summary, sign) in [(&statement.summary, 1), (&month.summary(), -1)] {
            for line in &summary.lines {
                *differences.entry(line.item.currency.clone()).or_default() += sign * line.sums.amount_micro;
            }
        }
        let row = |kind, micro, currency: &Currency| self.row(key, month, kind, micro, currency);
        let mut rows: Vec<_> =
            differences.iter().map(|(currency, micro)| row(ChargeKind::Adjustment, *micro, currency)).collect();
        for line in statement.summary.lines.iter().filter(|line| line.rebate_micro > 0) {
            let Item { currency, pool, class, .. } = &line.item;
            let rebate = row(ChargeKind::Rebate, -i128::from(line.rebate_micro), currency);
            rows.push(ChargeView { pool: Some(pool.to_string()), class: Some(class.to_string()), ..rebate });
        }
        rows.extend(statement.invoices().iter().map(|it| row(ChargeKind::Tax, it.tax_micro, &it.currency)));
        rows.retain(|row| row.amount_micro != 0);
        rows
    }
}
