//! Reading tariffs, and the prices and rebates that follow from them.

use super::*;
use crate::period::Sums;
use crate::statement::Item;
use consensus_core::negotiation::Signal;
use cpi::resource::GIB;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

const HOUR_MS: u64 = 3_600_000;
const FILE: &str = r#"name = "a"
pool = "main"
currency = "CNY"
time_zone = "Europe/Berlin"
first_day = 2027-01-01
last_day = 2027-12-31
price = { cpu_core_hour = 0.1, memory_gib_hour = 0, chip_hour = "28.00" }
rate = [
  { name = "night", from = "22:00", to = "02:30", chip_hour = 14 },
  { name = "peak", days = ["mon", "Tuesday"], from = 09:00:00, to = "12:00", chip_hour = 40 },
]
discount_percent = { dalian = 12.5 }
rebate = [{ above_per_month = 1000, percent = 10 }, { above_per_month = 100, percent = 5 }]
"#;

fn parse(changes: &[(&str, &str)]) -> Result<Tariff, TariffError> {
    Tariff::parse(&changes.iter().fold(FILE.to_owned(), |text, (old, new)| text.replacen(old, new, 1)), &TimeZone::UTC)
}

fn tariffs() -> Tariffs {
    let mut tariffs = Tariffs::default();
    tariffs.set(parse(&[]).unwrap()).unwrap();
    tariffs
}

fn at(time: &str) -> Timestamp {
    Timestamp(time.parse::<jiff::Timestamp>().unwrap().as_millisecond() as u64)
}

/// The price of one chip in a pool that declares 30.
fn quote(schedule: &Schedule, from: Timestamp, duration_ms: u64, partner: &str, signal: Option<u64>) -> u64 {
    let declared = &PriceList { chip_hour_micro: 30_000_000, ..PriceList::default() };
    let quantity = &Quantity { chip_milli: 1000, ..Quantity::default() };
    let signal = Signal { chip_hour_micro: signal, ..Signal::default() };
    schedule.quote(&QuoteRequest { declared, signal, partner, quantity, from, duration_ms })
}

#[test]
fn an_offer_has_the_highest_rate_that_the_run_can_reach() {
    let schedule = tariffs().schedule("main").unwrap();
    let cases = [
        ("2027-01-03T23:30+01", 3, "", None, 14_000_000),
        ("2027-01-03T23:31+01", 3, "", None, 28_000_000),
        ("2027-01-03T23:30+01", 10, "", None, 40_000_000),
        ("2027-01-06T10:00+01", 2_000, "dalian", None, 35_000_000),
        ("2027-01-06T10:00+01", 1, "dalian", Some(8_000_000), 7_000_000),
        ("2026-12-31T23:30+01", 1, "dalian", None, 30_000_000),
        ("2027-12-31T23:00+01", 1, "", None, 14_000_000),
        ("2027-12-31T23:00+01", 2, "", None, 30_000_000),
        // The clocks skip from 02:00 to 03:00.
        ("2027-03-28T01:00+01", 1, "", None, 14_000_000),
        ("2027-03-28T01:01+01", 1, "", None, 28_000_000),
    ];
    for (from, hours, partner, signal, price) in cases {
        assert_eq!(quote(&schedule, at(from), hours * HOUR_MS, partner, signal), price, "{from} for {hours} h");
    }
}

#[test]
fn a_quote_equals_the_highest_listed_rate_of_any_minute() {
    let (schedule, mut rng) = (tariffs().schedule("main").unwrap(), ChaCha8Rng::seed_from_u64(1));
    for day in ["2026-12-31", "2027-03-27", "2027-10-30", "2027-12-30"] {
        for _ in 0..200 {
            let from = at(&format!("{day}T00:00Z")).0 + rng.random_range(0..72 * HOUR_MS);
            let until = from + rng.random_range(1..6 * HOUR_MS);
            let listed = |ms| schedule.rate_at(Timestamp(ms)).0.map_or(30_000_000, |price| price.chip_hour_micro);
            let highest = (from..until).step_by(60_000).chain([until - 1]).map(listed).max();
            assert_eq!(Some(quote(&schedule, Timestamp(from), until - from, "", None)), highest, "{from} to {until}");
        }
    }
}

#[test]
fn bad_values_are_refused_with_their_cause() {
    let cases = [
        ("0.1", "-0.1", "line 7, `price = {"),
        ("0.1", "-0.1", "negative"),
        ("0.1", "0.0000001", "at most six places"),
        ("0.1", "nan", "expected a decimal"),
        ("0.1", "1000000001", "expected at most 1000000000"),
        ("= 1000,", "= 9223372036854775807,", "exceeds the maximum"),
        ("= 1000,", "= 123456789012.123456,", "in quotes"),
        ("cpu_core_hour = 0.1, ", "", "missing field `cpu_core_hour`"),
        ("chip_hour = 14", "chip_year = 14", "unknown field `chip_year`"),
        ("chip_hour = 14", "chip_hour = 14, chip_day = 300", "the chip price is given twice"),
        ("chip_hour = 14", "chip_hour = 14, server_day = 300", "rate night: a server's price includes"),
        ("chip_hour = 14", "egress_gb = 1", "egress has one price"),
        ("discount_percent", "class.a = {}\ndiscount_percent", "at least one price"),
        ("chip_hour = 14", "server_hour = 1, class.a.chip_hour = 1", "class \"a\" at the rate night: missing field"),
        ("12.5", "100.1", "expected at most 100"),
        ("CNY", "yuan", "ISO 4217"),
        ("Europe/Berlin", "CST+8", "IANA"),
        ("2027-12-31", "2026-12-31", "before `first_day`"),
        ("2027-01-01", "2027-01-01T08:00:00", "without a time"),
        ("02:30", "09:01", "rates night and peak overlap on monday at 09:00"),
        ("02:30", "22:00", "two different times"),
        ("02:30", "24:01", "expected a time"),
        ("= 1000,", "= 100,", "two rebates"),
    ];
    for (old, new, cause) in cases {
        let error = parse(&[(old, new)]).unwrap_err().to_string();
        assert!(error.contains(cause), "{new}: {error}");
    }
}

#[test]
fn tariffs_of_a_pool_share_a_currency_and_no_day() {
    let mut all = tariffs();
    let next = |first_day, currency| {
        parse(&[("\"a\"", "\"b\""), ("last_day = 2027-12-31", ""), ("2027-01-01", first_day), ("CNY", currency)])
            .unwrap()
    };
    let error = all.set(next("2027-12-31", "CNY")).unwrap_err().to_string();
    assert!(error.contains("a and b of pool main overlap from 2027-12-31"), "{error}");
    assert!(matches!(all.set(next("2028-01-01", "EUR")), Err(TariffError::Currency { .. })));
    assert_eq!(all.iter().count(), 1);
    all.set(next("2028-01-01", "CNY")).unwrap();
    all.set(parse(&[]).unwrap()).unwrap();
    assert_eq!(quote(&all.schedule("main").unwrap(), at("2027-12-31T23:00+01"), 2 * HOUR_MS, "", None), 14_000_000);
}

#[test]
fn rebates_are_graduated_and_divided_among_a_pools_lines() {
    let line = |(pool, units): (&str, i128)| Line {
        item: Item { currency: Currency::new("CNY"), pool: pool.into(), class: "c".into() },
        sums: Sums { amount_micro: units * 1_000_000, ..Sums::default() },
        rebate_micro: 0,
    };
    let rebates = |from, until| {
        let mut lines = [("main", 1000), ("main", -1000), ("main", 2000), ("other", 5000)].map(line);
        tariffs().grant_rebates(&mut lines, &(at(from)..at(until)));
        lines.map(|line| line.rebate_micro)
    };
    // 5 % of 900 and 10 % of 1000.
    assert_eq!(rebates("2027-05-01T00:00Z", "2027-06-01T00:00Z"), [48_333_333, 0, 96_666_667, 0]);
    assert_eq!(rebates("2028-01-01T00:00Z", "2028-02-01T00:00Z"), [0; 4]);
}

const SERVER: Quantity = Quantity { cpu_milli: 112_000, memory_bytes: 2048 * GIB, storage_bytes: 0, chip_milli: 8000 };

/// The public price on a class of servers of the size [`SERVER`].
fn class_quote(
    schedule: &Schedule,
    declared: &PriceList,
    class: &str,
    quantity: Quantity,
    from: &str,
    hours: u64,
) -> u64 {
    let (signal, from, duration_ms) = (Signal::default(), at(from), hours * HOUR_MS);
    let request = QuoteRequest { declared, signal, partner: "", quantity: &quantity, from, duration_ms };
    schedule.quote_class(&request, class, &SERVER)
}

fn schedule(changes: &[(&str, &str)]) -> Schedule {
    Schedule(vec![Arc::new(parse(changes).unwrap())])
}

fn chips(count: u64) -> Quantity {
    Quantity { chip_milli: count * 1000, ..Quantity::default() }
}

#[test]
fn outside_its_days_a_tariffs_rates_stand_in_for_a_missing_chip_price() {
    let schedule = schedule(&[]);
    let cores_only = PriceList { cpu_core_hour_micro: 1, ..PriceList::default() };
    for declared in [PriceList::default(), cores_only] {
        for (from, hours, price) in [
            ("2027-12-31T23:00+01", 14 * 24, 40),
            ("2028-01-01T00:00+01", 1, 14),
            ("2028-06-01T12:00+02", 1, 28),
            ("2026-06-04T12:00+02", 1, 28),
        ] {
            assert_eq!(class_quote(&schedule, &declared, "", chips(1), from, hours), price * 1_000_000, "{from}");
        }
    }
    assert_eq!(schedule.rate_at(at("2028-01-01T00:00+01")), (None, at("2028-01-01T02:30+01")));
    assert_eq!(schedule.next_gap(at("2027-05-01T00:00Z")), Some(at("2028-01-01T00:00+01")));
}

#[test]
fn a_class_pays_its_own_price_and_a_servers_is_shared_by_the_largest_part() {
    let schedule = schedule(&[
        ("discount_percent", "class = { big = { server_month = 65000 }, small = { chip_day = 48 } }\ndiscount_percent"),
        ("chip_hour = 14", "chip_hour = 14, class.small.chip_hour = 1"),
    ]);
    let price = |class, quantity, time| class_quote(&schedule, &PriceList::default(), class, quantity, time, 1);
    let (noon, night) = ("2027-01-07T12:00+01", "2027-01-07T23:00+01");
    assert_eq!([noon, night].map(|time| price("small", chips(2), time)), [4_000_000, 2_000_000]);
    assert_eq!([noon, night].map(|time| price("other", chips(2), time)), [56_000_000, 28_000_000]);
    // 65,000 / 730 is 89.0410958...
    assert_eq!([noon, night].map(|time| price("big", SERVER, time)), [89_041_096; 2]);
    assert_eq!(price("big", chips(64), noon), 8 * 89_041_096);
    assert_eq!(price("big", Quantity { cpu_milli: 14_000, ..chips(4) }, noon), 89_041_096 / 2);
    assert_eq!(price("big", Quantity { cpu_milli: 112_000, ..chips(0) }, noon), 89_041_096);
}

#[test]
fn storage_and_egress_are_converted_from_their_units() {
    let terabyte = Quantity { storage_bytes: 1_000_000_000_000, ..Quantity::default() };
    for key in ["storage_tb_month = 200", "storage_gb_month = 0.2"] {
        let schedule = schedule(&[("memory_gib_hour = 0", &format!("memory_gib_day = 0, egress_gb = 0.8, {key}"))]);
        let month = 730 * class_quote(&schedule, &PriceList::default(), "", terabyte, "2027-01-07T12:00+01", 1);
        assert!((200_000_000..200_002_000).contains(&month), "{key}: {month}");
        let egress = |partner, time| schedule.egress_gib_micro(partner, at(time));
        assert_eq!([egress("", "2027-05-01T00:00Z"), egress("dalian", "2027-05-01T00:00Z")], [858_994, 751_620]);
    }
}

#[test]
fn a_file_from_a_word_processor_or_a_chinese_keyboard_gives_the_same_tariff() {
    let expected = format!("{:?}", parse(&[]).unwrap());
    for (old, new) in [
        (" = ", "\u{a0}=\u{a0}"),
        ("\"main\"", "\"main\u{a0}\""),
        ("\"main\"", "“main”"),
        ("pool = ", "\u{200b}pool\u{3000}＝ "),
        ("= 14", "= １４"),
        ("22:00", "22：00"),
        ("2027-01-01", "2027–01–01"),
    ] {
        assert_eq!(format!("{:?}", parse(&[(old, new)]).unwrap()), expected, "{new}");
    }
}

#[test]
fn the_starts_of_coming_rates_include_each_rate_and_the_end_of_the_tariff() {
    let schedule = tariffs().schedule("main").unwrap();
    let now = at("2027-01-06T10:00+01");
    let starts = schedule.rate_starts(now..Timestamp(u64::MAX));

    assert_eq!(starts[..4], [now, at("2027-01-06T22:00+01"), at("2027-01-11T09:00+01"), at("2028-01-01T00:00+01")]);
    assert_eq!(schedule.rate_starts(now..at("2027-01-06T22:00+01")), [now]);
}

#[test]
fn a_missing_first_day_is_today_in_the_tariffs_zone_and_is_written_into_the_file() {
    // Half past midnight on 2027-03-02 in Berlin.
    let now = Timestamp("2027-03-01T23:30:00Z".parse::<jiff::Timestamp>().unwrap().as_millisecond() as u64);
    let undated = format!("\u{feff}{}", FILE.replace("first_day = 2027-01-01\n", ""));

    let (tariff, text) = Tariff::complete(&undated, &TimeZone::UTC, now).unwrap();
    assert_eq!(tariff.first_day.to_string(), "2027-03-02");
    assert!(tariff.span.contains(&now));
    assert_eq!(Tariff::parse(&text, &TimeZone::UTC).unwrap().span, tariff.span);

    assert_eq!(Tariff::complete(FILE, &TimeZone::UTC, now).unwrap().1, FILE);
}
