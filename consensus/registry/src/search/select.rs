//! Evaluates a filter on the catalog's rows, a chunk at a time, to find the ranges of the text index that may match.

use super::ranges::{self, KeyRange};
use super::table::{PARTITION, PoolTable, Row, column_of, partition_stem};
use crate::index;
use crate::read::SCANNED_MAX;
use cpi::dictionary::Dictionary;
use cpi::filter::{Condition, FilterField, IdentifierSource, Literal, StatusSource};

/// Maximum number of ranges for one page. Each costs a seek in the store. More than the largest page has items.
const RANGES_MAX: usize = 1200;

/// The ranges to scan for one page.
pub(super) struct Candidates {
    /// Sorted and disjoint.
    pub ranges: Vec<KeyRange>,
    /// The key at which the selection stopped, if there may be more ranges after it.
    pub resume: Option<Vec<u8>>,
}

/// A condition that is true for every row that has a matching identifier without a pool status.
enum Predicate<'a> {
    Constant(bool),
    All(Vec<Self>),
    Any(Vec<Self>),
    /// A literal that one column decides. It is evaluated at most once per distinct value.
    Column {
        literal: Literal<'a>,
        column: usize,
        results: Vec<Option<bool>>,
    },
    /// The result for each row id.
    Rows(Vec<bool>),
}

impl<'a> Predicate<'a> {
    fn new(condition: &Condition<'a>, table: &PoolTable) -> Self {
        use FilterField as F;
        let operands = |operands: &[Condition<'a>]| operands.iter().map(|one| Self::new(one, table)).collect();
        let literal = match condition {
            Condition::All(all) => return Self::All(operands(all)),
            Condition::Any(any) => return Self::Any(operands(any)),
            Condition::Literal(literal) => *literal,
        };
        let field = literal.field();
        if let Some(column) = column_of(field) {
            return Self::Column { literal, column, results: vec![None; table.distinct(column)] };
        }
        if field == F::State || field.is_status() {
            return Self::Constant(literal.matches(&StatusSource { state: Some("active"), ..StatusSource::default() }));
        }
        if field == PARTITION
            && literal.one_of().is_none()
            && let Some(&[(first, last)]) = literal.text_bounds().as_deref()
            && let Some(stem) = partition_stem(first).filter(|_| first == last)
        {
            return Self::Rows(table.rows_with(field, [Some(stem)]));
        }
        match (field, literal.one_of()) {
            (F::Address | F::PathChipType | F::PathChipModel | F::ChipUid | F::Extension(_), Some(texts)) => {
                Self::Rows(table.rows_with(field, texts.iter().map(|text| Some(text.as_str()))))
            }
            (F::Extension(_), None) if literal.needs_value() => Self::Rows(table.rows_with(field, [None])),
            _ => Self::Constant(true),
        }
    }

    /// Clears the bits of `mask` whose rows fail the predicate.
    fn select(&mut self, table: &PoolTable, dictionary: &Dictionary, rows: &[Row], mask: u64) -> u64 {
        match self {
            _ if mask == 0 => 0,
            Self::Constant(true) => mask,
            Self::Constant(false) => 0,
            Self::All(all) => all.iter_mut().fold(mask, |mask, one| one.select(table, dictionary, rows, mask)),
            Self::Any(any) => {
                any.iter_mut().fold(0, |found, one| found | one.select(table, dictionary, rows, mask & !found))
            }
            Self::Column { literal, column, results } => retain(rows, mask, |row| {
                let value = row.values[*column] as usize;
                let evaluate = || literal.matches(&IdentifierSource { cpi: table.sample(*column, value), dictionary });
                *results[value].get_or_insert_with(evaluate)
            }),
            Self::Rows(results) => retain(rows, mask, |row| results[row.id as usize]),
        }
    }
}

/// The positions of the bits that are set, in ascending order.
fn bits(mut mask: u64) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let bit = (mask != 0).then(|| mask.trailing_zeros() as usize)?;
        mask &= mask - 1;
        Some(bit)
    })
}

fn retain(rows: &[Row], mask: u64, mut keep: impl FnMut(&Row) -> bool) -> u64 {
    bits(mask).fold(0, |kept, bit| kept | (u64::from(keep(&rows[bit])) << bit))
}

/// Narrows `domain`, which is sorted and disjoint, to the pools that may satisfy `condition`.
pub(super) fn select(
    table: &PoolTable,
    condition: &Condition<'_>,
    dictionary: &Dictionary,
    domain: &[KeyRange],
) -> Candidates {
    let mut predicate = Predicate::new(condition, table);
    let (mut found, mut selected) = (Vec::new(), 0);
    for allowed in domain {
        let (first, last) =
            (table.seek(index::text_bound(&allowed.start)), table.seek(index::text_bound(&allowed.end)));
        // The first and last row of each run of adjacent rows. A run is scanned with one seek.
        let mut runs: Vec<(&Row, &Row)> = Vec::new();
        let (mut adjacent, mut is_full) = (None, false);
        for (chunk, rows) in table.chunks().iter().enumerate().take(last.0 + 1).skip(first.0) {
            let from = if chunk == first.0 { first.1 } else { 0 };
            let to = if chunk == last.0 { last.1 } else { rows.len() - 1 };
            let mask = (u64::MAX << from) & (u64::MAX >> (63 - to));
            for offset in bits(predicate.select(table, dictionary, rows, mask)) {
                let row = &rows[offset];
                match runs.last_mut() {
                    Some(run) if adjacent == Some((chunk, offset)) => run.1 = row,
                    _ => runs.push((row, row)),
                }
                adjacent = Some(if offset + 1 == rows.len() { (chunk + 1, 0) } else { (chunk, offset + 1) });
                selected += 1;
            }
            is_full = selected >= SCANNED_MAX || found.len() + runs.len() >= RANGES_MAX;
            if is_full {
                break;
            }
        }
        let range = |(first, last): &(&Row, &Row)| ranges::between(&table.start_of(first), &table.start_of(last));
        found.extend(runs.iter().filter_map(|run| ranges::overlap(&range(run), allowed)));
        if is_full && let Some(run) = runs.last() {
            let resume = range(run).end.min(allowed.end.clone());
            return Candidates { ranges: found, resume: Some(resume) };
        }
    }
    Candidates { ranges: found, resume: None }
}
