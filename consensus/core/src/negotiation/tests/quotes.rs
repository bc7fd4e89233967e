//! A task's total, and that it covers every offer.

use super::net::Net;
use super::{submission, task_id};
use crate::admission::Quote;
use crate::catalogue::Update;
use crate::negotiation::*;
use consensus_base::time::Timestamp;
use cpi::resource::{GIB, MissingPrices, PriceList, Quantity, VolumePlace};
use cpi::task::TaskDocument;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use std::sync::Arc;

/// Each price applies for one hour, and the last for ever. A GiB of egress costs 50.
#[derive(Debug)]
struct Hourly(Vec<ClassPrice>, PriceList);

impl PriceSchedule for Hourly {
    fn currency(&self) -> &str {
        "CNY"
    }

    fn rate_at(&self, at: Timestamp) -> (Option<&PriceList>, Timestamp) {
        let next = at.0 / HOUR_MS + 1;
        (Some(&self.1), Timestamp(if next < self.0.len() as u64 { next * HOUR_MS } else { u64::MAX }))
    }

    fn quote(&self, request: &QuoteRequest<'_>) -> u64 {
        self.quote_class(request, "", request.quantity)
    }

    fn egress_gib_micro(&self, _: &str, _: Timestamp) -> u64 {
        50
    }

    fn class_rate_at(&self, _: &str, at: Timestamp, _: bool) -> Option<ClassPrice> {
        self.0.get((at.0 / HOUR_MS) as usize).or(self.0.last()).copied()
    }

    fn quote_class(&self, request: &QuoteRequest<'_>, class: &str, server: &Quantity) -> u64 {
        let hours = request.from.0 / HOUR_MS..=(request.from.0 + request.duration_ms.max(1) - 1) / HOUR_MS;
        let prices = hours.filter_map(|hour| self.class_rate_at(class, Timestamp(hour * HOUR_MS), false));
        prices.map(|price| price.signalled(request.signal, server).hour_micro(server, request.quantity)).max().unwrap()
    }
}

fn document(mut fields: Value) -> TaskDocument {
    fields["name"] = json!("quoted");
    fields["command"] = json!(["true"]);
    fields["placement"] = json!({ "regions": ["region-1"] });
    serde_json::from_value(fields).unwrap()
}

/// A buyer without servers, and a seller with these prices.
fn market(prices: Vec<ClassPrice>) -> Net {
    let mut net = Net::of(&[(0, 0), (2, 8)], NegotiationConfig::default());
    net.nodes[1].pools[0].gangs = true;
    net.nodes[1].pools[0].volumes = VolumePlace::Server;

    let pools = net.nodes[1].pools.clone();
    net.feed(1, Input::Pools(pools));
    net.feed(1, Input::PriceSchedule("p".to_owned(), Some(Arc::new(Hourly(prices, PriceList::default())))));
    publish(&mut net, 100);
    net
}

fn publish(net: &mut Net, sequence: u64) {
    let listing = net.provider(1).listing(sequence, 60_000);
    net.update(0, |machine, now| machine.handle_catalogue(now, Update::Listed(listing)));
}

/// The submission of `task` with its default amounts, and its list prices.
fn priced(net: &Net, task: &TaskDocument) -> (Submission, Vec<ListPrice>) {
    let buyer = net.provider(0);
    let mut new = submission(1, task);
    new.document = serde_json::to_vec(task).unwrap().into();
    new.need = buyer.with_shares("default", task, (&new.need, &new.wishes), &[].into());

    let prices = buyer.list_prices("default", task, (&new.need, &new.wishes));
    (new, prices)
}

fn per_core(cpu_core_hour_micro: u64) -> ClassPrice {
    ClassPrice { cpu_core_hour_micro, ..ClassPrice::default() }
}

fn random_price(rng: &mut ChaCha8Rng) -> ClassPrice {
    let storage = ClassPrice { storage_tib_hour_micro: rng.random_range(0..9_000_000), ..ClassPrice::default() };
    if rng.random_bool(0.3) {
        return ClassPrice { server_hour_micro: rng.random_range(1..90_000_000), ..storage };
    }

    ClassPrice {
        cpu_core_hour_micro: rng.random_range(1..900_000),
        memory_gib_hour_micro: rng.random_range(0..90_000),
        chip_hour_micro: rng.random_range(1..9_000_000),
        ..storage
    }
}

#[test]
fn no_offer_exceeds_the_list_price() {
    let mut placed = 0;
    for seed in 0..100 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut net = market((0..40).map(|_| random_price(&mut rng)).collect());
        if rng.random_bool(0.2) {
            let series = (0..6).map(|hour| {
                (hour, Signal { chip_hour_micro: Some(rng.random_range(1..9_000_000)), ..Signal::default() })
            });
            let series: Series = series.collect();
            net.update(1, |machine, now| machine.set_series(now, "p", series));
            publish(&mut net, 101);
        }

        let mut fields = json!({ "max_runtime": format!("{}m", rng.random_range(1..1800)) });
        if rng.random_bool(0.7) {
            fields["resources"] = json!({ "chips": { "kind": "GPU", "count": rng.random_range(1..=8) } });
        }
        if rng.random_bool(0.2) {
            fields["ranks"] = json!(2);
        }
        let task = document(fields);

        let (new, prices) = priced(&net, &task);
        net.feed(0, Input::Submit(Box::new(new)));
        net.settle();
        let Some(binding) = net.nodes[0].disk.custody[&task_id(1)].binding.as_ref() else { continue };

        let totals: Vec<TaskPrice> = prices.iter().map(|price| TaskPrice::of(&task, price)).collect();
        let offered = TaskPrice::of(&task, &ListPrice::offered("CNY", binding.price_hour_micro, 0));
        assert!(Quote::of(&totals).total_micro("CNY") >= Some(offered.total_micro), "seed {seed}: {prices:?}");
        placed += 1;
    }
    assert!(placed >= 50, "only {placed} tasks were placed");
}

#[test]
fn a_rate_counts_only_if_the_task_can_reach_it() {
    let net = market(vec![per_core(100), per_core(100), per_core(900), per_core(100)]);
    let rates = |fields: Value| {
        let (_, prices) = priced(&net, &document(fields));
        (prices[0].current_hour_micro, prices[0].hour_micro)
    };

    assert_eq!(rates(json!({ "max_runtime": "1h" })), (100, 100));
    assert_eq!(rates(json!({ "max_runtime": "3h" })), (100, 900));
    assert_eq!(rates(json!({ "max_runtime": "1h", "deadline": "5h" })), (100, 900));
    assert_eq!(rates(json!({ "max_runtime": "1h", "retry": { "max_attempts": 3, "on_exit": [75] } })), (100, 900));
}

#[test]
fn egress_is_quoted_before_any_offer_and_only_for_a_task_with_outputs() {
    let net = market(vec![per_core(100)]);
    let egress = |outputs: Value| {
        let fields = json!({ "outputs": outputs, "resources": { "storage": "4 GiB" } });
        priced(&net, &document(fields)).1[0].egress_micro
    };

    assert_eq!([egress(json!([])), egress(json!([{ "path": "out" }]))], [0, 200]);
}

/// The quote of a task for the seller, whose only servers are free. Region `empty` also has a pool without servers.
fn quote_beside_empty_pool(is_cordoned: bool, empty: usize) -> Quote {
    let mut net = Net::of(&[(0, 0), (2, 8)], NegotiationConfig::default());
    let mut new = net.nodes[1].pools[0].clone();
    new.spec.name = "new".to_owned();
    new.spec.classes.clear();

    net.nodes[1].pools[0].spec.price = PriceList::default();
    net.nodes[empty].pools.push(new);
    for index in 0..2 {
        let pools = net.nodes[index].pools.clone();
        net.feed(index, Input::Pools(pools));
    }
    net.feed(1, Input::Cordon { pool: "p".to_owned(), cordoned: is_cordoned });
    net.gossip();

    let task = document(json!({}));
    let (_, prices) = priced(&net, &task);
    Quote::of(&prices.iter().map(|price| TaskPrice::of(&task, price)).collect::<Vec<_>>())
}

#[test]
fn a_task_that_must_wait_for_a_pool_without_servers_is_not_quoted_as_free() {
    assert_eq!(quote_beside_empty_pool(true, 1).total_micro("CNY"), None);
    assert_eq!(quote_beside_empty_pool(false, 1).total_micro("CNY"), Some(0), "it can run free of charge");
    assert_eq!(quote_beside_empty_pool(true, 0).total_micro("CNY"), Some(0), "it may not use that region");
}

#[test]
fn a_task_that_must_wait_for_a_pools_price_is_not_quoted_as_free() {
    let mut net = Net::of(&[(0, 0), (2, 8)], NegotiationConfig::default());
    let mut pools = net.nodes[1].pools.clone();
    pools[0].spec.price = PriceList::default();
    net.feed(1, Input::Pools(pools));

    let missing_prices = [("p".to_owned(), MissingPrices { cores: true, chips: true })].into();
    net.feed(1, Input::Restrict(Restrictions { missing_prices, ..Restrictions::default() }));
    net.update(1, |machine, _| machine.restore_members_charge());
    publish(&mut net, 100);
    assert_eq!(priced(&net, &document(json!({}))).1, []);

    net.feed(1, Input::Restrict(Restrictions::default()));
    publish(&mut net, 101);
    assert_eq!(priced(&net, &document(json!({}))).1.len(), 1, "a stated price of zero is a price");
}

#[test]
fn each_checkpoint_counts_if_the_terms_charge_for_it() {
    let task = document(json!({ "max_runtime": "1h", "checkpoint": { "path": "state", "every": "30m" } }));
    let mut terms = ChargingTerms::default().with_egress(50, GIB);
    assert_eq!(TaskPrice::egress_micro(&task, &terms), 0);

    terms.charges_checkpoints = true;
    assert_eq!(TaskPrice::egress_micro(&task, &terms), 150);
}

#[test]
fn with_default_settings_the_total_is_between_one_run_and_a_quarter_more() {
    let mut rng = ChaCha8Rng::seed_from_u64(7);
    for _ in 0..500 {
        let seconds_max = 10_u64.pow(rng.random_range(1..7));
        let mut fields = json!({ "max_runtime": format!("{}s", rng.random_range(1..=seconds_max)) });
        if rng.random_bool(0.5) {
            fields["checkpoint"] = json!({ "path": "state" });
        }

        let list = ListPrice::offered("CNY", rng.random_range(1_000_000..1_000_000_000), rng.random_range(0..900_000));
        let price = TaskPrice::of(&document(fields), &list);
        assert!((price.run_micro..=price.run_micro * 5 / 4).contains(&price.total_micro), "{price:?}");
        assert!(price.expected_micro < price.run_micro, "{price:?}");
    }
}

#[test]
fn a_total_counts_the_restarts_that_the_document_asks_for_and_ends_at_its_budget() {
    // A millionth for each second. A whole run takes 1,008 s.
    let total = |mut fields: Value| {
        fields["max_runtime"] = json!("1000s");
        TaskPrice::of(&document(fields), &ListPrice::offered("CNY", 3_600, 0)).total_micro
    };

    assert_eq!(total(json!({})), 1_200);
    assert_eq!(total(json!({ "retry": { "max_attempts": 3, "on_exit": [75] } })), 1_200 + 2 * 1_008);
    assert_eq!(total(json!({ "stall_timeout": "5m" })), 1_200 + 2 * 1_008);

    let retry = json!({ "max_attempts": 20, "on_exit": [75] });
    assert_eq!(total(json!({ "retry": retry, "budget": { "amount_minor": 1, "currency": "CNY" } })), 10_000);
}

#[test]
fn a_quote_has_the_highest_total_of_each_currency() {
    let price =
        |currency: &str, total_micro| TaskPrice { currency: currency.into(), total_micro, ..Default::default() };
    let quote = Quote::of(&[price("CNY", 5), price("CNY", 9), price("EUR", 2), price("", 0)]);

    assert_eq!(["CNY", "EUR", "USD"].map(|currency| quote.total_micro(currency)), [Some(9), Some(2), Some(0)]);
    assert_eq!(Quote::of(&[]).total_micro("CNY"), None);
}
