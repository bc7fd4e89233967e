//! Identifier statistics, from the registry's precomputed totals or from a scan.
//!
//! Both count servers once for each distinct prefix. That is wrong for derived identifiers: a class has a prefix for
//! each service type, and equal classes share one. The totals are part of the replicated state, which all releases must
//! compute alike, so [`DerivedClasses`] corrects the result of each query instead.

use super::derived::{CONFIGURED_PREFIX, STORED_PREFIX, is_whole_pool, primary_partition};
use super::error::IdentifierError;
use consensus_registry::{RegistryReader, StatisticsDimension, Statuses};
use cpi::dictionary::Dictionary;
use cpi::filter::Filter;
use cpi::identifier::Cpi;
use node_api::identifiers::StatisticsRow;
use std::collections::BTreeMap;

/// Scan limit. A larger query fails instead of returning partial sums.
const SUMMED_MAX: usize = 5_000_000;

/// Rows by the values of their dimensions.
type Rows = BTreeMap<Vec<String>, StatisticsRow>;

/// Returns the totals that the registry maintains on each change. `names` is empty, or names `dimension`.
///
/// # Errors
/// [`IdentifierError::TooMany`].
pub fn over_all(
    reader: &RegistryReader,
    dictionary: &Dictionary,
    names: &[String],
    dimension: StatisticsDimension,
) -> Result<Vec<StatisticsRow>, IdentifierError> {
    let mut rows = Rows::new();
    for group in reader.statistics(dimension) {
        let row = StatisticsRow {
            group: names.iter().map(|name| (name.clone(), group.value.clone())).collect(),
            identifiers: group.totals.identifiers,
            servers: group.totals.servers,
            chips: group.totals.chips.values().sum(),
            capacity_gflops: group.totals.gflops,
        };
        rows.insert(row.group.values().cloned().collect(), row);
    }

    // The catalog narrows this scan to the derived identifiers.
    let filter = Filter::parse(&format!("ext.PN ^= {CONFIGURED_PREFIX} or ext.PN ^= {STORED_PREFIX}"))?;
    let mut derived = DerivedClasses::default();
    if !reader.for_each_match(Some(filter), dictionary, &Statuses::new(), SUMMED_MAX, &mut |cpi| derived.add(cpi)) {
        return Err(IdentifierError::TooMany { max: SUMMED_MAX });
    }

    derived.correct(names, &mut rows);
    Ok(rows.into_values().collect())
}

/// Scans the identifiers that match `filter` and groups them by all dimensions in `names`. A pool's servers count once
/// per group, however many identifiers the pool has.
///
/// # Errors
/// [`IdentifierError::TooMany`].
pub fn over_filter(
    reader: &RegistryReader,
    dictionary: &Dictionary,
    names: &[String],
    filter: Option<Filter>,
    statuses: &Statuses<'_>,
) -> Result<Vec<StatisticsRow>, IdentifierError> {
    let mut sums = Sums::new(names);
    if !reader.for_each_match(filter, dictionary, statuses, SUMMED_MAX, &mut |cpi| sums.add(cpi)) {
        return Err(IdentifierError::TooMany { max: SUMMED_MAX });
    }
    Ok(sums.finish())
}

/// The groups that `cpi` belongs to. An identifier with several chip models belongs to one group per model.
fn groups(names: &[String], cpi: &Cpi) -> Vec<Vec<String>> {
    let mut groups: Vec<Vec<String>> = vec![Vec::new()];
    for name in names {
        let values: Vec<String> = match name.as_str() {
            "class" => vec![cpi.resource_type().to_owned()],
            "city" => vec![cpi.city().to_owned()],
            "enterprise" => vec![cpi.enterprise().to_owned()],
            "service" => vec![cpi.service_type().to_owned()],
            _ => cpi.chips().map(|(model, _)| model.to_owned()).collect(),
        };
        let longer = |group: &Vec<String>, value: &String| [group.as_slice(), std::slice::from_ref(value)].concat();
        groups = groups.iter().flat_map(|group| values.iter().map(move |value| longer(group, value))).collect();
    }
    groups
}

/// Applies the servers, chips and capacity of `cpi` to `row` with `operation`, which adds or subtracts.
fn count(row: &mut StatisticsRow, cpi: &Cpi, operation: fn(u64, u64) -> u64) {
    let chip = row.group.get("chip");
    let counted = cpi.chips().filter(|(model, _)| chip.is_none_or(|chip| chip == model));
    let chips = counted.map(|(_, count)| u64::from(count)).sum();

    row.chips = operation(row.chips, chips);
    row.servers = operation(row.servers, u64::from(cpi.servers()));
    if let Some((gflops, precision)) = cpi.capacity().stated() {
        let sum = row.capacity_gflops.entry(precision.code().to_owned()).or_default();
        *sum = operation(*sum, gflops);
    }
}

/// The derived identifiers of a query, by enterprise and primary partition, and then by prefix.
#[derive(Default)]
struct DerivedClasses(BTreeMap<(String, String), BTreeMap<String, Cpi>>);

impl DerivedClasses {
    fn add(&mut self, cpi: &Cpi) {
        let Some(partition) = primary_partition(cpi) else { return };
        let prefixes = self.0.entry((cpi.enterprise().to_owned(), partition.to_owned())).or_default();

        if is_whole_pool(cpi) || !prefixes.contains_key(cpi.prefix()) {
            prefixes.insert(cpi.prefix().to_owned(), cpi.clone());
        }
    }

    /// Makes `rows`, which count each prefix once, count each derived class once.
    fn correct(&self, names: &[String], rows: &mut Rows) {
        let by_prefix: BTreeMap<&String, &Cpi> = self.0.values().flatten().collect();
        for cpi in by_prefix.into_values() {
            for group in groups(names, cpi) {
                rows.entry(group).and_modify(|row| count(row, cpi, u64::saturating_sub));
            }
        }

        for prefixes in self.0.values() {
            // A chip that was registered by hand may state older quantities than its pool.
            let mut by_group: BTreeMap<Vec<String>, &Cpi> = BTreeMap::new();
            for cpi in prefixes.values() {
                for group in groups(names, cpi) {
                    let chosen = by_group.entry(group).or_insert(cpi);
                    if !is_whole_pool(chosen) {
                        *chosen = cpi;
                    }
                }
            }

            for (group, cpi) in by_group {
                rows.entry(group).and_modify(|row| count(row, cpi, u64::saturating_add));
            }
        }
    }
}

struct Sums<'a> {
    names: &'a [String],
    rows: Rows,
    /// The counted pools that may still have texts to come. Several are open if one's prefix begins with another's.
    open_pools: Vec<String>,
    derived: DerivedClasses,
}

impl<'a> Sums<'a> {
    fn new(names: &'a [String]) -> Self {
        Self { names, rows: Rows::new(), open_pools: Vec::new(), derived: DerivedClasses::default() }
    }

    /// Counts an identifier. They must be added in the order of their texts.
    fn add(&mut self, cpi: &Cpi) {
        self.derived.add(cpi);

        self.open_pools.retain(|prefix| cpi.as_str().starts_with(prefix.as_str()));
        let is_new_pool = self.open_pools.iter().all(|prefix| prefix != cpi.prefix());
        if is_new_pool {
            self.open_pools.push(cpi.prefix().to_owned());
        }

        for group in groups(self.names, cpi) {
            let row = self.rows.entry(group.clone()).or_insert_with(|| StatisticsRow {
                group: self.names.iter().cloned().zip(group.iter().cloned()).collect(),
                identifiers: 0,
                servers: 0,
                chips: 0,
                capacity_gflops: BTreeMap::new(),
            });
            row.identifiers += 1;
            if is_new_pool {
                count(row, cpi, u64::saturating_add);
            }
        }
    }

    fn finish(mut self) -> Vec<StatisticsRow> {
        self.derived.correct(self.names, &mut self.rows);
        self.rows.into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_made_of_all_its_dimensions() {
        let names = ["class", "chip"].map(str::to_owned);
        let mut sums = Sums::new(&names);
        for serial in ["S000000000001", "S000000000002"] {
            let pool = "cpi:1:PTESTR000-GI6450-G110100-B01.IC-CT-1010PF16-8P-800G-NVH800S80_1024.GP-INX8480P-112-2048G-30T-128";
            let cpi =
                Cpi::seal(&format!("{pool}/N0A0/GPU/NVH800S80/{serial}")).expect("the text is a valid identifier");
            sums.add(&cpi);
        }
        let rows: Vec<StatisticsRow> = sums.finish();
        assert_eq!(rows.len(), 1);
        let group = [("class", "IC"), ("chip", "NVH800S80")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(rows[0].group, group.into());
        assert_eq!((rows[0].identifiers, rows[0].servers, rows[0].chips), (2, 128, 1024), "a pool counts once");
    }

    #[test]
    fn a_pool_counts_once_if_another_sorts_between_its_texts() {
        let mut sums = Sums::new(&[]);
        let pool =
            "cpi:1:PTESTR000-GI6450-G110100-B01.IC-CT-1010PF16-8P-800G-NVH800S80_1024.GP-INX8480P-112-2048G-30T-";
        let ends = ["12/N1/GPU/ANY/ANY", "128/N1/GPU/ANY/ANY", "128", "12", "13"];
        let texts = ends.map(|end| Cpi::seal(&format!("{pool}{end}")).expect("the text is a valid identifier"));
        assert!(texts.is_sorted());
        texts.iter().for_each(|cpi| sums.add(cpi));
        let row = sums.finish().pop().expect("one group");
        assert_eq!((row.identifiers, row.servers), (5, 12 + 128 + 13));
    }

    /// The servers in each group of `names`, for derived pools of 4 servers with these service types and extensions.
    fn servers(names: &[&str], identifiers: &[(&str, &str)]) -> Vec<u64> {
        let seal = |(service, extensions): &(&str, &str)| {
            let text =
                format!("cpi:1:PTESTR000-GI6450-G110100-B01.IC-{service}-U-U-U-NVH800S80_32.GP-INX8480P-8-8G-U-4");
            Cpi::seal(&format!("{text}{extensions}")).expect("the text is a valid identifier")
        };
        let mut texts: Vec<Cpi> = identifiers.iter().map(seal).collect();
        texts.sort();

        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut sums = Sums::new(&names);
        texts.iter().for_each(|cpi| sums.add(cpi));
        sums.finish().iter().map(|row| row.servers).collect()
    }

    #[test]
    fn a_derived_pool_counts_once_whatever_its_service_types() {
        let pool = [
            ("JB", "~PNPOOL000000000001"),
            ("VM", "~PNPOOL000000000001"),
            ("BM", "~PNPOOL000000000002~XPPOOL000000000001"),
            ("JB", "/N1/GPU/NVH800S80/S1"),
        ];
        assert_eq!(servers(&[], &pool), [4]);
        assert_eq!(servers(&["chip"], &pool), [4]);
        assert_eq!(servers(&["service"], &pool), [4, 4, 4]);
    }

    #[test]
    fn derived_pools_with_equal_hardware_each_count() {
        assert_eq!(servers(&[], &[("JB", "~PNPOOL000000000001"), ("JB", "~PNAUTO000000000002")]), [8]);
    }
}
