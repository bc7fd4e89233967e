//! Tests of periods, retention and the counting of receipts, on a real record store.

use crate::calendar::Calendar;
use crate::collector::Collector;
use crate::query::{Report, Row, Selection};
use crate::rollup::{Additions, Figure, Labels, Rollups, Series};
use crate::rows;
use consensus_base::time::Timestamp;
use consensus_billing::change::Change;
use consensus_billing::measure::{Basis, Figures, METHOD};
use consensus_billing::money::{Currency, Money};
use consensus_billing::rating::{Terms, Usage};
use consensus_billing::receipt::{Kind, Receipt};
use consensus_store::{RecordBatch, Records};
use cpi::dictionary::Dictionary;
use cpi::ids::{Epoch, Fence, LeaseId, MemberId, TaskId};
use cpi::resource::{ComputeClass, Quantity};
use cpi::run::RunId;
use jiff::tz::TimeZone;
use node_api::reports::Interval::{self, Day, Hour, Month};
use node_api::reports::ReportQuery;
use node_http::caller::Caller;
use node_storage::tables::{QUEUED_RECEIPTS, REPORT_QUEUE};
use std::sync::Arc;

const HOUR_MS: u64 = 3_600_000;

fn ms(time: &str) -> u64 {
    time.parse::<jiff::Timestamp>().unwrap().as_millisecond() as u64
}

fn open(folder: &tempfile::TempDir) -> Rollups {
    Rollups {
        records: Records::open(folder.path()).unwrap(),
        calendar: Calendar(TimeZone::get("Asia/Shanghai").unwrap()),
    }
}

fn read(rollups: &Rollups, report: Report, interval: Interval) -> Vec<Row> {
    let query = ReportQuery { interval: Some(interval), from: Some("2026-01".into()), ..ReportQuery::default() };
    let selection = Selection::new(report, query, Caller::operator(), rollups, ms("2026-02-20T00:00:00Z") / 1000);
    selection.unwrap().read(rollups).unwrap().items
}

/// One core of `cpu` for `hours`, at 1 CNY an hour.
fn receipt(cpu: &str, kind: Kind, hours: u64, until: &str, period: &str) -> Receipt {
    let (currency, epoch) = (Currency::new("CNY"), Epoch { counter: 1, member: MemberId(1) });
    let cpu = Figures::of(&Dictionary::first(), cpu);
    Receipt {
        run: RunId { task: TaskId([1; 16]), fence: Fence { epoch, attempt: 1 } },
        sequence: hours,
        kind,
        provider: MemberId(2),
        buyer: MemberId(1),
        amount: Money::new(i128::from(hours) * 1_000_000, currency.clone()).unwrap(),
        terms: Terms {
            lease: LeaseId([1; 16]),
            pool: "p".into(),
            class: "c".into(),
            price_hour_micro: 1_000_000,
            currency,
        },
        quantity: Quantity { cpu_milli: 1000, ..Quantity::default() },
        basis: Some(Arc::new(Basis { method: METHOD, release: 1, class: ComputeClass::General, cpu, chip: None })),
        usage: Usage { running_ms: hours * HOUR_MS, ..Usage::default() },
        until: Timestamp(ms(until)),
        period: period.parse().unwrap(),
        earlier: Vec::new(),
    }
}

/// Queues a change, and counts the queue twice, each time as after a restart.
fn agree(rollups: &Rollups, before: Option<&Receipt>, after: &Receipt) {
    let change = Change {
        project: Some("vision".into()),
        metered_at: None,
        before: before.cloned(),
        after: Some(after.clone()),
    };
    let mut batch = RecordBatch::default();
    batch.put(REPORT_QUEUE, &[QUEUED_RECEIPTS, 0], &Change::encode(&[change]));
    rollups.records.write_blocking(batch).unwrap();
    for _ in 0..2 {
        Collector::open(rollups.clone()).unwrap().count_receipts(false, &|_, _| None).unwrap();
    }
}

#[test]
fn a_run_is_counted_once_and_in_the_months_that_it_is_charged_in() {
    let folder = tempfile::tempdir().unwrap();
    let rollups = open(&folder);
    let interim = receipt("INX8480P", Kind::Interim, 1, "2026-01-31T13:30:00Z", "2026-01");
    let january = receipt("INX8480P", Kind::Interim, 3, "2026-01-31T16:00:00Z", "2026-01");
    let last = Receipt {
        earlier: january.marks().collect(),
        ..receipt("INX8480P", Kind::Final, 5, "2026-01-31T18:00:00Z", "2026-02")
    };
    let refund = Receipt {
        kind: Kind::Correction("slow".into()),
        amount: Money::new(4_500_000, Currency::new("CNY")).unwrap(),
        until: Timestamp(ms("2026-02-03T00:00:00Z")),
        ..last.clone()
    };
    agree(&rollups, None, &interim);
    agree(&rollups, Some(&interim), &last);
    agree(&rollups, Some(&last), &refund);
    let cost = |interval| {
        let rows = read(&rollups, Report::Cost, interval).into_iter().map(rows::cost);
        rows.map(|row| format!("{} {}", row.period.name, row.amount_micro / 1000)).collect::<Vec<_>>().join(", ")
    };
    assert_eq!(cost(Month), "2026-01 3000, 2026-02 1500");
    assert_eq!(cost(Day), "2026-01-31 3000, 2026-02-01 2000, 2026-02-03 -500");
    assert!(cost(Hour).starts_with("2026-01-31T21:00+08:00 1000, 2026-01-31T23:00+08:00 2000, 2026-02-01T02:00+08:00"));

    let unlisted = receipt("ABACUS", Kind::Final, 1, "2026-02-05T00:00:00Z", "2026-02");
    agree(&rollups, None, &unlisted);
    let usage: Vec<_> = read(&rollups, Report::Usage, Month).into_iter().map(rows::usage).collect();
    let figures =
        usage.iter().map(|row| (row.runs, row.core_hours_micro, row.normalised_core_hours_micro, row.energy_mwh));
    assert_eq!(
        figures.collect::<Vec<_>>(),
        [(0, 3_000_000, Some(3_840_000), Some(18_750)), (2, 3_000_000, None, None)]
    );
    assert_eq!((usage[1].known["normalised_core_hours_micro"], usage[1].pflops_hours_fp16_micro), (2_560_000, Some(0)));
    assert_eq!(usage[0].co2e_mg, None, "the site states no carbon intensity");
}

#[test]
fn fine_rollups_expire_and_months_stay() {
    let folder = tempfile::tempdir().unwrap();
    let (rollups, mut additions) = (open(&folder), Additions::default());
    additions.at(Series::Tasks, ms("2026-01-10T00:00:00Z"), Labels::default()).add(Figure::Failed, 1);
    rollups.add(additions, RecordBatch::default()).unwrap();
    for (now, kept) in [("2026-03-01", [1, 1, 1]), ("2026-04-01", [0, 1, 1]), ("2030-01-01", [0, 0, 1])] {
        let now_ms = ms(&format!("{now}T00:00:00Z"));
        Collector::open(rollups.clone()).unwrap().sample(now_ms, 0, &Dictionary::first()).unwrap();
        assert_eq!([Hour, Day, Month].map(|interval| read(&rollups, Report::Tasks, interval).len()), kept, "{now}");
    }
}

#[test]
fn periods_follow_the_time_zone() {
    for (zone, interval, at, name, start, end) in [
        ("Asia/Kathmandu", Hour, "2026-01-01T00:00", "2026-01-01T05:00+05:45", "2025-12-31T23:15", "2026-01-01T00:15"),
        // Clocks go back: the hour from 2:00 occurs twice, and the day has 25 hours.
        ("Europe/Berlin", Hour, "2026-10-25T01:30", "2026-10-25T02:00+01:00", "2026-10-25T01:00", "2026-10-25T02:00"),
        ("Europe/Berlin", Day, "2026-10-25T22:30", "2026-10-25", "2026-10-24T22:00", "2026-10-25T23:00"),
        ("America/New_York", Month, "2027-01-01T04:59", "2026-12", "2026-12-01T05:00", "2027-01-01T05:00"),
    ] {
        let calendar = Calendar(TimeZone::get(zone).unwrap());
        let period = calendar.period(interval, ms(&format!("{at}:00Z")) / 1000);
        let view = calendar.view(interval, period, period);
        assert_eq!([view.name, view.start, view.end], [name.to_owned(), format!("{start}:00Z"), format!("{end}:00Z")]);
        for extreme in [0, u64::MAX].map(|at_s| calendar.period(interval, at_s)) {
            let view = calendar.view(interval, Calendar::shift(interval, extreme, -31), extreme);
            assert!(view.start < view.end);
        }
    }
    let calendar = Calendar(TimeZone::get("Asia/Shanghai").unwrap());
    let first = ms("2026-01-31T16:00:00Z") / 1000;
    for (text, seconds) in
        [("2026-02", 28 * 86_400), ("2026-02-01", 86_400), ("2026-02-01T00:00", 1), ("2026-01-31T16:00:00Z", 1)]
    {
        assert_eq!(calendar.parse(text), Some((first, first + seconds - 1)), "{text}");
    }
    for text in ["", "2026", "2026-13", "2026-02-30", "9999-12", "yesterday", "二月份"] {
        assert_eq!(calendar.parse(text), None, "{text}");
    }
}

#[test]
fn cost_by_user_has_the_same_total_even_if_some_users_are_unknown() {
    let folder = tempfile::tempdir().unwrap();
    let (rollups, mut additions) = (open(&folder), Additions::default());
    for (day, user, micro) in [("05", "ada", 1), ("05", "bob", 2), ("05", "", 4), ("06", "", 8), ("07", "ada", 16)] {
        let labels = Labels { user: user.into(), currency: "CNY".into(), ..Labels::default() };
        additions.at(Series::Bought, ms(&format!("2026-02-{day}T00:00:00Z")), labels).add(Figure::Amount, micro);
    }
    rollups.add(additions, RecordBatch::default()).unwrap();
    let cost = |by: &str| {
        let query = ReportQuery { by: Some(by.into()), total: Some(true), ..ReportQuery::default() };
        let now_s = ms("2026-02-20T00:00:00Z") / 1000;
        let page = Selection::new(Report::Cost, query, Caller::operator(), &rollups, now_s).unwrap().read(&rollups);
        let rows = page.unwrap().items.into_iter().map(rows::cost);
        rows.map(|row| (row.group.into_values().collect::<String>(), row.amount_micro)).collect::<Vec<_>>()
    };
    assert_eq!(cost("user"), [(String::new(), 12), ("ada".into(), 17), ("bob".into(), 2)]);
    assert_eq!(cost(""), [(String::new(), 31)]);
}

#[test]
fn cost_leaves_out_a_region_and_merges_the_smaller_groups_of_each_currency() {
    let folder = tempfile::tempdir().unwrap();
    let rollups = open(&folder);
    let mut additions = Additions::default();
    for (region, currency, micro) in [("a", "CNY", 2), ("b", "CNY", 8), ("c", "CNY", 4), ("c", "EUR", 1)] {
        let labels = Labels { region: region.into(), currency: currency.into(), ..Labels::default() };
        additions.at(Series::Bought, ms("2026-02-05T00:00:00Z"), labels).add(Figure::Amount, micro);
    }
    rollups.add(additions, RecordBatch::default()).unwrap();

    let cost = |query: ReportQuery| {
        let selection =
            Selection::new(Report::Cost, query, Caller::operator(), &rollups, ms("2026-02-20T00:00:00Z") / 1000);
        let rows = selection.unwrap().read(&rollups).unwrap().items.into_iter().map(rows::cost);
        let lines = rows.map(|row| {
            format!("{}:{} {}", row.group.into_values().collect::<String>(), row.amount_micro, row.currency)
        });
        lines.collect::<Vec<_>>()
    };
    assert_eq!(cost(ReportQuery { except_region: Some("b".into()), ..ReportQuery::default() }), [":6 CNY", ":1 EUR"]);

    let largest = ReportQuery { by: Some("region".into()), top: Some(1), ..ReportQuery::default() };
    assert_eq!(cost(largest), [":6 CNY", "b:8 CNY", "c:1 EUR"]);
}
