//! Identifier statistics, from the registry's precomputed totals or from a scan.

use super::error::IdentifierError;
use consensus_core::registry::{RegistryReader, StatisticsDimension, Statuses};
use cpi::dictionary::Dictionary;
use cpi::filter::Filter;
use cpi::identifier::Cpi;
use node_api::identifiers::StatisticsRow;
use std::collections::BTreeMap;

/// Scan limit. A larger query fails instead of returning partial sums.
const SUMMED_MAX: usize = 5_000_000;

/// Returns the totals that the registry maintains on each change.
pub fn over_all(reader: &RegistryReader, name: Option<&str>, dimension: StatisticsDimension) -> Vec<StatisticsRow> {
    let groups = reader.statistics(dimension).into_iter();
    groups
        .map(|group| StatisticsRow {
            group: name.iter().map(|name| ((*name).to_owned(), group.value.clone())).collect(),
            identifiers: group.totals.identifiers,
            servers: group.totals.servers,
            chips: group.totals.chips.values().sum(),
            capacity_gflops: group.totals.gflops,
        })
        .collect()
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
    let mut sums = Sums { names, rows: BTreeMap::new(), open_pools: Vec::new() };
    if !reader.for_each_match(filter, dictionary, statuses, SUMMED_MAX, &mut |cpi| sums.add(cpi)) {
        return Err(IdentifierError::TooMany { max: SUMMED_MAX });
    }
    Ok(sums.rows.into_values().collect())
}

struct Sums<'a> {
    names: &'a [String],
    rows: BTreeMap<Vec<String>, StatisticsRow>,
    /// The counted pools that may still have texts to come. Several are open if one's prefix begins with another's.
    open_pools: Vec<String>,
}

impl Sums<'_> {
    /// Counts an identifier. They must be added in the order of their texts.
    fn add(&mut self, cpi: &Cpi) {
        self.open_pools.retain(|prefix| cpi.as_str().starts_with(prefix.as_str()));
        let is_new_pool = self.open_pools.iter().all(|prefix| prefix != cpi.prefix());
        if is_new_pool {
            self.open_pools.push(cpi.prefix().to_owned());
        }
        // An identifier with several chip models belongs to one group per model.
        let mut groups: Vec<Vec<String>> = vec![Vec::new()];
        for name in self.names {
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
        let chip_at = self.names.iter().position(|name| name == "chip");
        for group in groups {
            let row = self.rows.entry(group.clone()).or_insert_with(|| StatisticsRow {
                group: self.names.iter().cloned().zip(group.iter().cloned()).collect(),
                identifiers: 0,
                servers: 0,
                chips: 0,
                capacity_gflops: BTreeMap::new(),
            });
            row.identifiers += 1;
            if !is_new_pool {
                continue;
            }
            row.servers += u64::from(cpi.servers());
            let counted = |model: &str| chip_at.is_none_or(|at| model == group[at]);
            row.chips +=
                cpi.chips().filter(|(model, _)| counted(model)).map(|(_, count)| u64::from(count)).sum::<u64>();
            if let Some((gflops, precision)) = cpi.capacity().stated() {
                *row.capacity_gflops.entry(precision.code().to_owned()).or_default() += gflops;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_made_of_all_its_dimensions() {
        let names = ["class", "chip"].map(str::to_owned);
        let mut sums = Sums { names: &names, rows: BTreeMap::new(), open_pools: Vec::new() };
        for serial in ["S000000000001", "S000000000002"] {
            let pool = "cpi:1:PTESTR000-GI6450-G110100-B01.IC-CT-1010PF16-8P-800G-NVH800S80_1024.GP-INX8480P-112-2048G-30T-128";
            let cpi =
                Cpi::seal(&format!("{pool}/N0A0/GPU/NVH800S80/{serial}")).expect("the text is a valid identifier");
            sums.add(&cpi);
        }
        let rows: Vec<StatisticsRow> = sums.rows.into_values().collect();
        assert_eq!(rows.len(), 1);
        let group = [("class", "IC"), ("chip", "NVH800S80")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(rows[0].group, group.into());
        assert_eq!((rows[0].identifiers, rows[0].servers, rows[0].chips), (2, 128, 1024), "a pool counts once");
    }

    #[test]
    fn a_pool_counts_once_if_another_sorts_between_its_texts() {
        let mut sums = Sums { names: &[], rows: BTreeMap::new(), open_pools: Vec::new() };
        let pool =
            "cpi:1:PTESTR000-GI6450-G110100-B01.IC-CT-1010PF16-8P-800G-NVH800S80_1024.GP-INX8480P-112-2048G-30T-";
        let ends = ["12/N1/GPU/ANY/ANY", "128/N1/GPU/ANY/ANY", "128", "12", "13"];
        let texts = ends.map(|end| Cpi::seal(&format!("{pool}{end}")).expect("the text is a valid identifier"));
        assert!(texts.is_sorted());
        texts.iter().for_each(|cpi| sums.add(cpi));
        let row = sums.rows.into_values().next().expect("one group");
        assert_eq!((row.identifiers, row.servers), (5, 12 + 128 + 13));
    }
}
