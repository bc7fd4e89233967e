//! Tests of searches by prefix, filter and time, and of statistics.

use super::*;
use cpi::dictionary::Dictionary;
use cpi::filter::Filter;
use cpi::identifier::Cpi;

#[test]
fn history_search_and_statistics_follow_each_change() {
    let mut world = World::new();
    let founder = world.founder.clone();
    world.register(&founder, BEIJING);
    let key = Cpi::parse(BEIJING).unwrap().stable_key();
    let larger = BEIJING.rsplit_once('~').unwrap().0.replace("-400G-INX8480P_800", "-800G-INX8480P_900");
    let larger = Cpi::seal(&larger).unwrap();
    let revise = Command::Revise { key, expected_revision: 1, text: larger.as_str().to_owned(), release: 1 };
    assert_eq!(world.command(&founder, &revise), Response::IdentifierChanged { key, revision: 2 });
    let reader = world.reader();
    assert_eq!(reader.identifier_at(&key, Timestamp(2000)).unwrap().revision, 1);
    assert_eq!(reader.identifier(&key).unwrap().revision, 2);
    let dictionary = Dictionary::first();
    let search = |world: &World, filter: &str| {
        let query = SearchQuery { filter: Some(Filter::parse(filter).unwrap()), limit: 10, ..SearchQuery::default() };
        world.reader().search(&query, &dictionary).items.len()
    };
    assert_eq!(search(&world, "class = GC"), 1);
    assert_eq!(search(&world, "class = SC"), 0);
    assert_eq!(search(&world, "chip = INX8480P"), 1);
    assert_eq!(search(&world, "state = active"), 1);
    let prefix = SearchQuery { prefix: Some("c91110108".to_owned()), limit: 10, ..SearchQuery::default() };
    assert_eq!(world.reader().search(&prefix, &dictionary).items.len(), 1);
    let all = world.reader().statistics(StatisticsDimension::All).remove(0);
    assert_eq!((all.totals.identifiers, all.totals.pools, all.totals.chips["INX8480P"]), (1, 1, 900));
    assert_eq!(all.totals.gflops["F64"], 2_870_000);
    let retire = Command::Retire { key, expected_revision: 2, successor: None };
    assert_eq!(world.command(&founder, &retire), Response::IdentifierChanged { key, revision: 3 });
    assert!(world.reader().statistics(StatisticsDimension::All).is_empty());
    assert_eq!(search(&world, "class = GC"), 0);
    assert!(matches!(world.reader().identifier(&key).unwrap().state, IdentifierState::Retired { .. }));
    let filter = Some(Filter::parse("state = retired").unwrap());
    let retired = SearchQuery { filter, retired: true, limit: 10, ..SearchQuery::default() };
    assert_eq!(world.reader().search(&retired, &dictionary).items.len(), 1);
    assert_eq!(world.reader().history(&key).len(), 3);
}

#[test]
fn pages_give_each_identifier_once() {
    let mut world = World::new();
    let founder = world.founder.clone();
    let stem = BEIJING.rsplit_once('~').unwrap().0;
    let items: Vec<_> = (0..25)
        .map(|n| Registration {
            text: Cpi::seal(&stem.replace("-A01.", &format!("-A{n:02}."))).unwrap().as_str().to_owned(),
        })
        .collect();
    world.command(&founder, &Command::Register { items, release: 1 });
    for (prefix, filter) in [(None, None), (Some("cpi:1:C911"), None), (None, Some("class in (GC, SC)"))] {
        let mut query = SearchQuery {
            prefix: prefix.map(str::to_owned),
            filter: filter.map(|text| Filter::parse(text).unwrap()),
            limit: 10,
            ..SearchQuery::default()
        };
        let mut seen = std::collections::BTreeSet::new();
        loop {
            let page = world.reader().search(&query, &Dictionary::first());
            assert!(page.items.iter().all(|item| seen.insert(item.key)));
            query.after = page.next;
            if query.after.is_none() {
                break;
            }
        }
        assert_eq!(seen.len(), 25);
    }
}

#[test]
fn identifiers_are_found_by_their_pools_attributes() {
    let mut world = World::new();
    let founder = world.founder.clone();
    let (owner, _) = world.admit("dalian", 2, &["C91210231MA00CP027A"]);
    let (stem, chip) = DALIAN.rsplit_once('~').unwrap().0.split_once('/').unwrap();
    let with_check = |text: &str| Cpi::seal(text).unwrap().as_str().to_owned();
    // one pool without a path, its chips, and pools whose prefixes begin alike
    let mut texts = vec![
        with_check(stem),
        with_check(&format!("{stem}0/{chip}")),
        with_check(&format!("{stem}5/{}", chip.replace("5F0C", "5F0D"))),
    ];
    texts.extend((0..20).map(|n| with_check(&format!("{stem}/{}", chip.replace("5F0C", &format!("{n:04}"))))));
    let items = texts.iter().map(|text| Registration { text: text.clone() }).collect();
    let Response::Registered(outcomes) = world.command(&owner, &Command::Register { items, release: 1 }) else {
        panic!("registered")
    };
    assert!(outcomes.iter().all(|outcome| matches!(outcome, ItemOutcome::Registered { .. })));
    world.register(&founder, BEIJING);
    let found = |world: &World, filter: &str, limit: usize| {
        let filter = Some(Filter::parse(filter).unwrap());
        let mut query = SearchQuery { filter, limit, ..SearchQuery::default() };
        let mut found = Vec::new();
        loop {
            let page = world.reader().search(&query, &Dictionary::first());
            assert!(page.items.len() <= limit);
            found.extend(page.items.into_iter().map(|item| item.text));
            query.after = page.next;
            if query.after.is_none() {
                return found;
            }
        }
    };
    for limit in [1, 2, 7, 23, 100] {
        for filter in ["class = IC", "chip = NVH800S80", "enterprise = C91210231MA00CP027A"] {
            let mut all = found(&world, filter, limit);
            all.sort();
            let mut wanted = texts.clone();
            wanted.sort();
            assert_eq!(all, wanted, "{filter}, {limit} a page");
        }
        assert_eq!(found(&world, "class in (GC, IC)", limit).len(), 24);
    }
    let entries = |world: &World| world.kv.0.keys().filter(|key| key[0] == keys::INDEX).count();
    let pools = || world.reader().statistics(StatisticsDimension::Class).into_iter().map(|one| one.totals.pools);
    assert_eq!(pools().collect::<Vec<_>>(), [1, 3]);
    // 24 texts, 4 pools, each found by 5 values and counted once
    assert_eq!(entries(&world), 24 + 4 * 6);
    for text in &texts {
        let key = Cpi::parse(text).unwrap().stable_key();
        assert!(
            world.command(&owner, &Command::Retire { key, expected_revision: 1, successor: None }).refusal().is_none()
        );
    }
    assert_eq!(found(&world, "class = IC", 10), Vec::<String>::new());
    assert_eq!(entries(&world), 1 + 6, "nothing is left of a pool without identifiers");
}
