//! Seeded property tests: a search through the catalog returns what evaluating the filter on every record returns.

use super::*;
use crate::kv::{KvRead, KvWrite as _, Overlay};
use crate::read::SCANNED_MAX;
use crate::row::rows;
use cpi::dictionary::Dictionary;
use cpi::filter::{Filter, IdentifierSource, StatusSource};
use cpi::identifier::Cpi;
use cpi::ids::StableKey;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use std::collections::BTreeMap;

const ENTERPRISE: &str = "C91110108MA00CP019A";
/// One clause for each column and each kind of index.
const CLAUSES: &[&str] = &[
    "enterprise ^= C911",
    "industry = GI6410",
    "city = G110100",
    "city = UCNBJS",
    "country != CN",
    "zone > A01",
    "class in (IC, SC)",
    "service = CT",
    "storage >= 10 PB",
    "bandwidth < 800 Gbps",
    "chip = NVT4",
    "chip != NVH800S80",
    "vendor = NVIDIA",
    "chip_kind = GPU",
    "chip_memory > 20 GiB",
    "chip_count > 8",
    "chip_fp16_tflops > 100",
    "fp16_pflops >= 1",
    "has fp64",
    "server_type = GP",
    "cpu_model = AMEP9654",
    "cores = 64",
    "memory >= 1024 GiB",
    "server_storage < 20 TB",
    "servers in (1, 128)",
    "address = N1",
    "address ^= N2",
    "chip_type = GPU",
    "chip_model in (NVT4, NVA10)",
    "chip_uid = S3",
    "chip_uid != S3",
    "has chip_uid",
    "has ext.PN",
    "ext.PN = P1",
    "ext.PN != P1",
    "state = active",
    "state = retired",
    "chip_hour_price <= 2",
    "has chip_hour_price",
];

/// A store with a catalog.
struct Indexed {
    kv: MemoryKv,
    catalog: Arc<Catalog>,
}

impl KvRead for Indexed {
    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.kv.get(key)
    }

    fn scan(&self, from: &[u8], until: &[u8], visit: &mut dyn FnMut(&[u8], &[u8]) -> bool) {
        self.kv.scan(from, until, visit);
    }

    fn last(&self, from: &[u8], until: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
        self.kv.last(from, until)
    }

    fn catalog(&self) -> Option<&Catalog> {
        Some(&self.catalog)
    }
}

struct Fixture {
    world: World,
    catalog: Arc<Catalog>,
}

impl Fixture {
    fn new() -> Self {
        Self { world: World::new(), catalog: Arc::default() }
    }

    /// Applies the founder's commands as one write, which the catalog records.
    fn write(&mut self, commands: &[Command]) {
        let World { kv, index, sequence, founder, federation, .. } = &mut self.world;
        let mut overlay = Overlay::new(&*kv);
        for command in commands {
            (*index, *sequence) = (*index + 1, *sequence + 1);
            let kind = StatementKind::RegistryCommand;
            let envelope = Envelope::seal(kind, *federation, founder, *sequence, command.to_bytes());
            let statement = Statement::open(envelope.to_bytes(), federation).unwrap();
            let entry = Entry { stamp: Timestamp(2000), body: EntryBody::Statement(Box::new(statement)) };
            let mut summary = RegistryState::summary(&overlay);
            RegistryState::apply(&mut overlay, &mut summary, *index, &entry);
        }
        let changes = overlay.into_changes();
        for (key, value) in changes.clone() {
            match value {
                Some(value) => kv.put(key, value),
                None => kv.delete(key),
            }
        }
        self.catalog.record(&changes);
    }

    fn register(&mut self, texts: impl Iterator<Item = String>) {
        let items: Vec<Registration> = texts.map(|text| Registration { text }).collect();
        let command = |items: &[Registration]| Command::Register { items: items.to_vec(), release: 1 };
        self.write(&items.chunks(500).map(command).collect::<Vec<_>>());
    }

    fn active(&self) -> Vec<IdentifierRecord> {
        let mut all: Vec<IdentifierRecord> = rows(&self.world.kv, keys::IDENTIFIERS);
        all.retain(|record| record.state == IdentifierState::Registered);
        all.sort_by(|a, b| a.text.cmp(&b.text));
        all
    }

    fn reader(&self) -> RegistryReader {
        RegistryReader::new(Arc::new(Indexed { kv: self.world.kv.clone(), catalog: Arc::clone(&self.catalog) }))
    }
}

fn with_check(text: &str) -> String {
    Cpi::seal(text).unwrap().as_str().to_owned()
}

/// A few identifiers of one random pool, and of pools whose prefixes begin with its prefix.
fn random_texts(random: &mut ChaCha8Rng) -> Vec<String> {
    let mut pick = |values: &[&'static str]| *values.choose(random).unwrap();
    let fields = [
        &["-GI6450", "-GI6410"][..],
        &["-G110100", "-G210200", "-UDEFRA"],
        &["-A01", "-B01"],
        &[".GC", ".IC", ".SC"],
        &["-VM", "-CT"],
        &["-U", "-20TF64", "-10PF16"],
        &["-8P", "-20P"],
        &["-400G", "-800G"],
        &["-0", "-NVT4_8", "-NVH800S80_1024", "-HWA910C_4_NVT4_8"],
        &[".GP", ".RS"],
        &["-INX8480P", "-AMEP9654"],
        &["-64", "-112"],
        &["-512G", "-2048G"],
        &["-15T", "-30T"],
    ];
    let pool: String = fields.into_iter().map(&mut pick).collect();
    let one = |_| {
        let servers = pick(&["1", "12", "128"]);
        let path = pick(&["", "", "/N1/GPU/NVT4/S3", "/N2/GPU/NVA10/S4", "/N22/NPU/HWA910C/S5", "/N1/ANY/ANY/ANY"]);
        with_check(&format!("cpi:1:{ENTERPRISE}{pool}-{servers}{path}{}", pick(&["", "~PNP1", "~PNP2"])))
    };
    (0..4).map(one).collect()
}

fn random_filter(random: &mut ChaCha8Rng, records: &[IdentifierRecord], depth: u32) -> String {
    let record = records.choose(random).unwrap();
    let head = &record.text[..random.random_range(20..=record.text.len())];
    let operand = |random: &mut ChaCha8Rng| random_filter(random, records, depth - 1);
    match random.random_range(if depth == 0 { 3 } else { 0 }..8) {
        0 => format!("({} and {})", operand(random), operand(random)),
        1 => format!("({} or {})", operand(random), operand(random)),
        2 => format!("(not ({}))", operand(random)),
        3 => match random.random_range(0..6) {
            0 => format!("key = \"{}\"", record.key),
            1 => format!("cpi in (\"{}\", \"{head}\")", record.text),
            _ => format!("cpi {} \"{head}\"", ["^=", "<", "<=", ">", ">="].choose(random).unwrap()),
        },
        _ => (*CLAUSES.choose(random).unwrap()).to_owned(),
    }
}

/// Follows the cursor to the end. Returns the keys and the number of rows scanned.
fn all_pages(reader: &RegistryReader, mut query: SearchQuery, statuses: &Statuses<'_>) -> (Vec<StableKey>, usize) {
    let (mut found, mut scanned) = (Vec::new(), 0);
    loop {
        let page = reader.search_with_status(&query, &Dictionary::first(), statuses);
        assert!(page.items.len() <= query.limit && page.scanned <= SCANNED_MAX);
        found.extend(page.items.iter().map(|record| record.key));
        scanned += page.scanned;
        query.after = page.next;
        if query.after.is_none() {
            return (found, scanned);
        }
    }
}

fn query(filter: &str, limit: usize) -> SearchQuery {
    SearchQuery { filter: Some(Filter::parse(filter).unwrap()), limit, ..SearchQuery::default() }
}

#[test]
fn searches_equal_a_plain_scan_while_identifiers_change() {
    let dictionary = Dictionary::first();
    for seed in 0..4 {
        let (mut random, mut fixture) = (ChaCha8Rng::seed_from_u64(seed), Fixture::new());
        for _ in 0..4 {
            fixture.register((0..50).flat_map(|_| random_texts(&mut random)));
            let change = |record: &IdentifierRecord| {
                let (key, expected_revision) = (record.key, record.revision);
                let text = with_check(&record.text[..record.text.len() - 8].replace("-400G-", "-800G-"));
                match random.random_range(0..8) {
                    0 => Some(Command::Retire { key, expected_revision, successor: None }),
                    1 => Some(Command::Revise { key, expected_revision, text, release: 1 }),
                    _ => None,
                }
            };
            let changes: Vec<Command> = fixture.active().iter().take(300).filter_map(change).collect();
            changes.chunks(10).for_each(|commands| fixture.write(commands));

            let (records, reader) = (fixture.active(), fixture.reader());
            let price = |whole: u64| StatusSource { chip_hour_micro: Some(whole * 1_000_000), ..Default::default() };
            let statuses: Statuses<'_> =
                records.iter().step_by(9).zip(0..).map(|(record, at)| (record.key, price(at % 5))).collect();
            let filters: Vec<String> = (0..60).map(|_| random_filter(&mut random, &records, 3)).collect();
            for text in filters.iter().map(String::as_str).chain(CLAUSES.iter().copied()) {
                let mut query = query(text, *[7, 100, 1000].choose(&mut random).unwrap());
                let filter = query.filter.clone().unwrap();
                let matches = |record: &&IdentifierRecord| {
                    let status = statuses.get(&record.key).copied().unwrap_or_default();
                    let source = IdentifierSource { cpi: &Cpi::parse(&record.text).unwrap(), dictionary: &dictionary };
                    filter.matches(&(source, StatusSource { state: Some("active"), ..status }))
                };
                let mut expected: Vec<&IdentifierRecord> = records.iter().filter(matches).collect();
                let mut visited = Vec::new();
                let mut visit = |cpi: &Cpi| visited.push(cpi.as_str().to_owned());
                assert!(reader.for_each_match(Some(filter.clone()), &dictionary, &statuses, usize::MAX, &mut visit));
                assert!(visited.iter().eq(expected.iter().map(|record| &record.text)), "seed {seed}: {text}");
                if random.random_bool(0.3) {
                    let prefix = &records.choose(&mut random).unwrap().text[..random.random_range(30..60)];
                    expected.retain(|record| record.text.starts_with(prefix));
                    query.prefix = Some(prefix.to_owned());
                }
                let expected: Vec<StableKey> = expected.iter().map(|record| record.key).collect();
                assert_eq!(all_pages(&reader, query, &statuses).0, expected, "seed {seed}: {text}");
            }
        }
    }
}

/// A pool of its own for each number. Even and odd numbers alternate in the text index.
fn numbered(number: usize) -> String {
    let (class, zone) = (["GC", "IC"][number % 2], number / 2);
    let site = format!("{ENTERPRISE}-GI6450-G11{:02}00-{:03}", zone / 1000, zone % 1000);
    with_check(&format!("cpi:1:{site}.{class}-VM-U-8P-400G-0.RS-INX8480P-64-512G-15T-1/N1/GPU/NVT4/S{number}"))
}

#[test]
fn only_candidates_are_read_and_a_long_selection_continues_on_the_next_page() {
    let mut fixture = Fixture::new();
    fixture.register((0..3000).map(numbered));
    let (reader, records) = (fixture.reader(), fixture.active());
    let counts = |filter: &str, statuses: &Statuses<'_>| {
        let (found, scanned) = all_pages(&reader, query(filter, 1000), statuses);
        (found.len(), scanned)
    };
    let none = Statuses::new();
    assert_eq!(counts("class = IC and cores > 64", &none), (0, 0));
    assert_eq!(counts("chip_uid = S1234", &none), (1, 1));
    assert_eq!(counts(&format!("key = \"{}\"", records[5].key), &none), (1, 1));
    // 1,500 separate ranges are more than one selection returns, and no index serves `^=` on a path field.
    assert_eq!(counts("class = IC and chip_uid ^= S299", &none), (6, 1500));
    let cordoned = StatusSource { cordoned: Some(true), ..StatusSource::default() };
    let statuses = BTreeMap::from([(records[0].key, cordoned), (records[2998].key, cordoned)]);
    assert_eq!(counts("cordoned = true or class = IC and chip_uid ^= S299", &statuses), (8, 1502));
    assert!(!reader.for_each_match(None, &Dictionary::first(), &none, 2999, &mut |_| ()));
}

#[test]
fn the_catalog_is_dropped_once_it_is_mostly_garbage() {
    let mut fixture = Fixture::new();
    fixture.register((0..2).map(numbered));
    fixture.reader().load_catalog();
    let removal = |number: u32| (index::text_key(&format!("{number}\0{:16}", "")), None);
    fixture.catalog.record(&(0..100).map(removal).collect());
    assert!(fixture.catalog.is_loaded());
    fixture.catalog.record(&(0..10_000).map(removal).collect());
    assert!(!fixture.catalog.is_loaded());
    assert_eq!(all_pages(&fixture.reader(), query("class = IC", 10), &Statuses::new()).0.len(), 1);
}
