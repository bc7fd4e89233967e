//! The catalog's data: one dictionary-encoded row per pool, in the order of the text index.
//!
//! A row stands for the texts that begin with a pool's prefix and one more character: `/` if they have a path, `~` if
//! not. No such string is a prefix of another, so each row is one contiguous range of the text index.

use consensus_base::table::Table;
use cpi::filter::FilterField;
use cpi::identifier::Cpi;
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::hash::BuildHasher as _;
use std::sync::Arc;

/// Columns that hold the fields of the prefix in written order, each with the separator that follows it.
const WRITTEN: usize = 16;
const CAPACITY: usize = 6;
const CHIPS: usize = 9;
/// The column that holds capacity and chips together, because a measure depends on both.
const MEASURE: usize = WRITTEN;
const COLUMNS: usize = WRITTEN + 1;
/// Maximum number of rows in a chunk: one for each bit of a selection mask.
const CHUNK_ROWS: usize = u64::BITS as usize;

/// The column that determines `field`; `None` if the field is not part of the pool's prefix.
pub(super) fn column_of(field: FilterField) -> Option<usize> {
    use FilterField as F;
    Some(match field {
        F::Enterprise => 0,
        F::Industry => 1,
        F::City | F::Country => 2,
        F::Zone => 3,
        F::Class => 4,
        F::Service => 5,
        F::Storage => 7,
        F::Bandwidth => 8,
        F::Chip | F::ChipKind | F::Vendor | F::ChipMemory | F::ChipCount | F::ChipMeasure(_) => CHIPS,
        F::ServerType => 10,
        F::CpuModel => 11,
        F::Cores => 12,
        F::Memory => 13,
        F::ServerStorage => 14,
        F::Servers => 15,
        F::Measure(_) => MEASURE,
        _ => return None,
    })
}

/// The extension that holds the partition.
pub(super) const PARTITION: FilterField = FilterField::Extension(*b"PN");

/// The start of a partition, which is a term too, so that a test of a prefix finds the derived identifiers.
pub(super) fn partition_stem(partition: &str) -> Option<&str> {
    partition.get(..4)
}

/// Hashes a value of a path field or an extension. With `None`, hashes the fact that the field has a value.
fn term(field: FilterField, value: Option<&str>) -> u32 {
    foldhash::quality::FixedState::default().hash_one((field, value)) as u32
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Row {
    /// Never reused, so that the terms of a removed row select nothing.
    pub id: u32,
    /// For each column, the number that identifies the row's value.
    pub values: [u32; COLUMNS],
}

/// A chunk, and an offset within it.
pub(super) type Position = (usize, usize);

/// The pools that have active identifiers.
#[derive(Debug, Default)]
pub(super) struct PoolTable {
    /// Each column's distinct values, with one identifier that has the value.
    columns: [Table<Box<str>, Arc<Cpi>>; COLUMNS],
    /// The sorted rows. No chunk is empty.
    chunks: Vec<Vec<Row>>,
    /// An inverted index of paths and extensions: a term, and the id of a row with an identifier that has or had it.
    terms: BTreeSet<(u32, u32)>,
    next_id: u32,
}

impl PoolTable {
    /// Adds an identifier. Idempotent. A text that cannot be decoded is skipped, because it matches no filter.
    pub fn add(&mut self, text: &str) {
        let Ok(cpi) = Cpi::parse(text) else { return };
        let start = &cpi.as_str()[..=cpi.prefix().len()];
        let position = self.seek(start.as_bytes());
        let id = match self.row_at(position, start) {
            Some(row) => row.id,
            None => self.insert(position, start, &cpi),
        };
        if let Some(path) = cpi.path() {
            let values = [
                (FilterField::Address, path.address),
                (FilterField::PathChipType, path.chip_type),
                (FilterField::PathChipModel, path.chip_model),
                (FilterField::ChipUid, path.chip_uid),
            ];
            self.terms.extend(values.map(|(field, value)| (term(field, Some(value)), id)));
        }
        for (key, value) in cpi.extensions() {
            let field = FilterField::Extension([key.as_bytes()[0], key.as_bytes()[1]]);
            self.terms.extend([Some(value), None].map(|value| (term(field, value), id)));
        }
        if let Some(stem) = cpi.extension("PN").and_then(partition_stem) {
            self.terms.insert((term(PARTITION, Some(stem)), id));
        }
    }

    /// Removes the rows of the pool with this prefix, if any. Its values and terms stay.
    pub fn remove_pool(&mut self, prefix: &str) {
        for start in ['/', '~'].map(|next| format!("{prefix}{next}")) {
            let (chunk, offset) = self.seek(start.as_bytes());
            if self.row_at((chunk, offset), &start).is_some() {
                self.chunks[chunk].remove(offset);
                if self.chunks[chunk].is_empty() {
                    self.chunks.remove(chunk);
                }
            }
        }
    }

    fn insert(&mut self, (mut chunk, mut offset): Position, start: &str, cpi: &Cpi) -> u32 {
        let mut texts: Vec<&str> = start.split_inclusive(['-', '.']).collect();
        let measure = [texts[CAPACITY], texts[CHIPS]].concat();
        texts.push(&measure);
        let mut row = Row { id: self.next_id, values: [0; COLUMNS] };
        self.next_id += 1;
        let mut sample = None;
        for ((column, value), text) in self.columns.iter_mut().zip(&mut row.values).zip(texts) {
            *value = column.get_index_of(text).unwrap_or_else(|| {
                let sample = sample.get_or_insert_with(|| Arc::new(cpi.clone()));
                column.insert_full(text.into(), Arc::clone(sample)).0
            }) as u32;
        }
        if chunk == self.chunks.len() {
            // Appending fills each chunk, so a table that is loaded in order has no unused space.
            if self.chunks.last().is_none_or(|last| last.len() == CHUNK_ROWS) {
                self.chunks.push(Vec::with_capacity(CHUNK_ROWS));
            }
            chunk = self.chunks.len() - 1;
            offset = self.chunks[chunk].len();
        } else if self.chunks[chunk].len() == CHUNK_ROWS {
            let mut upper = Vec::with_capacity(CHUNK_ROWS);
            upper.extend(self.chunks[chunk].drain(CHUNK_ROWS / 2..));
            self.chunks.insert(chunk + 1, upper);
            if offset >= CHUNK_ROWS / 2 {
                (chunk, offset) = (chunk + 1, offset - CHUNK_ROWS / 2);
            }
        }
        self.chunks[chunk].insert(offset, row);
        row.id
    }

    /// The row at `position`, if it stands for the texts that begin with `start`.
    fn row_at(&self, (chunk, offset): Position, start: &str) -> Option<&Row> {
        self.chunks.get(chunk)?.get(offset).filter(|row| self.compare(row, start.as_bytes()).is_eq())
    }

    /// The position of the first row whose texts are not all less than `text`; past the last chunk if there is none.
    pub fn seek(&self, text: &[u8]) -> Position {
        let is_before = |row: &Row| self.compare(row, text).is_lt();
        // Texts arrive in order while the table is loaded, so try the last row first.
        if let Some(last) = self.chunks.last() {
            match self.compare(&last[last.len() - 1], text) {
                Ordering::Less => return (self.chunks.len(), 0),
                Ordering::Equal => return (self.chunks.len() - 1, last.len() - 1),
                Ordering::Greater => {}
            }
        }
        let chunk = self.chunks.partition_point(|rows| is_before(&rows[rows.len() - 1]));
        (chunk, self.chunks.get(chunk).map_or(0, |rows| rows.partition_point(is_before)))
    }

    /// Orders a row's texts relative to `text`. They are equal if `text` could be one of them.
    fn compare(&self, row: &Row, mut text: &[u8]) -> Ordering {
        for written in self.written(row) {
            let (head, rest) = text.split_at(written.len().min(text.len()));
            match written.as_bytes().cmp(head) {
                Ordering::Equal => text = rest,
                other => return other,
            }
        }
        Ordering::Equal
    }

    fn written<'a>(&'a self, row: &'a Row) -> impl Iterator<Item = &'a str> {
        let values = self.columns[..WRITTEN].iter().zip(&row.values);
        values.map(|(column, value)| &**column.get_index(*value as usize).expect("values are never removed").0)
    }

    /// The string with which all of a row's texts begin.
    pub fn start_of(&self, row: &Row) -> String {
        self.written(row).collect()
    }

    pub fn chunks(&self) -> &[Vec<Row>] {
        &self.chunks
    }

    /// Number of distinct values in a column.
    pub fn distinct(&self, column: usize) -> usize {
        self.columns[column].len()
    }

    /// An identifier that has this value in this column.
    pub fn sample(&self, column: usize, value: usize) -> &Cpi {
        &self.columns[column][value]
    }

    /// Marks, by id, the rows that may have an identifier with one of `values` in a path field or an extension. For an
    /// extension, `None` stands for any value.
    pub fn rows_with<'v>(&self, field: FilterField, values: impl IntoIterator<Item = Option<&'v str>>) -> Vec<bool> {
        let mut marked = vec![false; self.next_id as usize];
        for value in values {
            let term = term(field, value);
            self.terms.range((term, 0)..=(term, u32::MAX)).for_each(|(_, id)| marked[*id as usize] = true);
        }
        marked
    }
}
