//! Generates varied identifiers, and keeps their attributes so that search results can be checked without the filter
//! language.

use crate::bench::resolve::scattered;
use crate::ring::{self, identifier};
use anyhow::Context as _;
use cpi::dictionary::{Chip, City, Dictionary};
use cpi::identifier::Cpi;
use cpi::measures::Precision;
use cpi::resource::ChipKind;

/// Number of enterprises: the most that one vote can grant to a member.
pub const ENTERPRISES: usize = 64;
/// Consecutive numbers whose chips belong to one pool.
const POOL_SPAN: u64 = 512;

/// The code of an enterprise. Only the first is that of a node.
pub fn enterprise(number: usize) -> String {
    if number == 0 { ring::enterprise(0) } else { format!("PCORP{number:04}") }
}

/// One identifier and the attributes that it was generated from.
#[derive(Debug, Clone)]
pub struct Item<'d> {
    pub text: String,
    pub number: u64,
    pub enterprise: usize,
    pub city: &'d City,
    pub class: &'static str,
    pub chip: &'d Chip,
    pub chips: u64,
    pub servers: u64,
    pub memory_gib: u64,
    /// The server's number and the chip's unique id, if the identifier names a chip.
    pub path: Option<(u64, String)>,
    /// Whether it describes the node's own pool, which has a price.
    pub has_status: bool,
}

impl Item<'_> {
    pub fn fp16_gflops(&self) -> u64 {
        self.chip.peaks.gflops(Precision::Fp16).unwrap_or(0) * self.chips
    }
}

/// Generates `count` identifiers. `pool_percent` of them describe a pool of their own; the others are chips of large
/// pools. The first describes the pool of node 0.
pub fn generate(dictionary: &Dictionary, count: u64, pool_percent: u64) -> anyhow::Result<Vec<Item<'_>>> {
    // A city with codes in two schemes is used under one of them.
    let is_used =
        |city: &&City| city.code.valid_to.is_none() && (city.code.code.starts_with('G') || city.same_as.is_none());
    let cities: Vec<&City> = dictionary.cities.iter().filter(is_used).collect();
    let chips = dictionary.chips.iter().filter(|chip| chip.code.valid_to.is_none());
    let (cpus, mut accelerators): (Vec<&Chip>, Vec<&Chip>) = chips.partition(|chip| chip.kind == ChipKind::Cpu);
    accelerators.retain(|chip| chip.peaks.gflops(Precision::Fp16).is_some());
    let mut items = vec![Item {
        text: identifier(0, 0),
        number: 0,
        enterprise: 0,
        city: dictionary.cities.get("G110100").context("the dictionary lacks Beijing")?,
        class: "IC",
        chip: dictionary.chips.get("NVH800S80").context("the dictionary lacks the H800")?,
        chips: 1024,
        servers: 128,
        memory_gib: 2048,
        path: Some((u64::MAX, "S000000000000".to_owned())),
        has_status: true,
    }];
    for number in 1..count {
        let is_pool = number % 100 < pool_percent;
        let mut seed = scattered(if is_pool { number } else { count + number / POOL_SPAN });
        let mut draw = |choices: usize| {
            seed = scattered(seed);
            (seed % choices as u64) as usize
        };
        // The smaller of two draws: early cities and enterprises are the most common.
        let (owner, city) =
            (draw(ENTERPRISES).min(draw(ENTERPRISES)), cities[draw(cities.len()).min(draw(cities.len()))]);
        let class = ["IC", "IC", "IC", "GC", "GC", "SC", "EC", "HC"][draw(8)];
        let (cpu, servers) = (cpus[draw(cpus.len())], if is_pool { 1 + draw(512) as u64 } else { POOL_SPAN / 8 });
        let chip = if class == "GC" { cpu } else { accelerators[draw(accelerators.len())] };
        let (chips, memory_gib) = (servers * if class == "GC" { 2 } else { 8 }, 256_u64 << draw(4));
        let capacity = match chip.peaks.gflops(Precision::Fp16).unwrap_or(0) * chips / 1000 {
            0 => "U".to_owned(),
            tflops @ ..1000 => format!("{tflops}TF16"),
            tflops => format!("{}PF16", tflops / 1000),
        };
        let (model, service) = (&chip.code.code, ["VM", "BM", "CT", "JB"][draw(4)]);
        let site =
            format!("{}-GI6450-{}-{}{:02}", enterprise(owner), city.code.code, ["A", "B", "C"][draw(3)], draw(20));
        let pool = format!("{class}-{service}-{capacity}-{}T-{}G-{model}_{chips}", 1 + draw(900), 100_u64 << draw(4));
        let server = format!("RS-{}-{}-{memory_gib}G-{}T-{servers}", cpu.code.code, 32 * (1 + draw(6)), 2 + draw(30));
        let path = (!is_pool).then(|| (number / 8, format!("U{:016X}{:016X}", scattered(number), scattered(!number))));
        let tail = match &path {
            Some((host, uid)) => format!("/N{host}/{}/{model}/{uid}", chip.kind.code()),
            None => format!("~PNP{number}"),
        };
        let text = Cpi::seal(&format!("cpi:1:{site}.{pool}.{server}{tail}"))?.as_str().to_owned();
        let (enterprise, has_status) = (owner, false);
        items.push(Item { text, number, enterprise, city, class, chip, chips, servers, memory_gib, path, has_status });
    }
    Ok(items)
}
