//! Reads a CSV file with a header. Cells are accessed by column name, and errors give the file, line and column.

use std::collections::BTreeMap;
use std::path::Path;
use std::str::FromStr;

/// Maximum rows per file: ten times the largest trace tested.
const ROWS_MAX: usize = 20_000_000;

/// An error in an input file.
#[derive(Debug, thiserror::Error)]
pub enum InputError {
    /// The file cannot be read.
    #[error("cannot read {file}")]
    Open {
        /// Path of the file.
        file: String,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// The file is not valid CSV, has too many rows, or has a misspelt column name.
    #[error("{file}, line {line}: {what}")]
    Csv {
        /// Path of the file.
        file: String,
        /// Line number, from 1.
        line: u64,
        /// Description of the problem.
        what: String,
    },
    /// A column is missing.
    #[error("{file}, line 1: column `{column}` is missing; found {have}")]
    Column {
        /// Path of the file.
        file: String,
        /// The missing column.
        column: String,
        /// The columns present, and any other missing ones.
        have: String,
    },
    /// A cell has an invalid value.
    #[error("{file}, line {line}, column `{column}`: expected {expected}, found `{found}`")]
    Cell {
        /// Path of the file.
        file: String,
        /// Line number; the header is line 1.
        line: u64,
        /// Column name.
        column: String,
        /// What was expected.
        expected: String,
        /// The cell's content.
        found: String,
    },
    /// The policy file is invalid.
    #[error("{file}, line {line}, column {column}: {what}")]
    Policy {
        /// Path of the file.
        file: String,
        /// Line number, from 1.
        line: u64,
        /// Column in characters, from 1.
        column: usize,
        /// The TOML parser's message.
        what: String,
    },
}

/// A file's columns and rows.
#[derive(Debug)]
pub struct Table {
    file: String,
    columns: BTreeMap<String, usize>,
    rows: Vec<csv::StringRecord>,
}

/// One row.
#[derive(Debug, Clone, Copy)]
pub struct Row<'a> {
    table: &'a Table,
    record: &'a csv::StringRecord,
}

impl Table {
    /// Reads a file. All of `columns` are required; other columns are allowed.
    pub fn read(path: &Path, columns: &[&str]) -> Result<Self, InputError> {
        let file = path.display().to_string();
        let text = std::fs::read(path).map_err(|source| InputError::Open { file: file.clone(), source })?;
        Self::parse(&file, &text, columns)
    }

    /// Like `read`, but from bytes. `file` is the name to use in errors.
    pub fn parse(file: &str, text: &[u8], columns: &[&str]) -> Result<Self, InputError> {
        let mut reader = csv::ReaderBuilder::new().trim(csv::Trim::All).from_reader(text);
        let broken = |error: &csv::Error| InputError::Csv {
            file: file.to_owned(),
            line: error.position().map_or(1, csv::Position::line),
            what: error.to_string(),
        };
        let header = reader.headers().map_err(|error| broken(&error))?.clone();
        let named: BTreeMap<String, usize> =
            header.iter().enumerate().map(|(i, name)| (name.trim_start_matches('\u{feff}').to_owned(), i)).collect();
        let missing: Vec<&str> = columns.iter().copied().filter(|column| !named.contains_key(*column)).collect();
        if let Some((column, others)) = missing.split_first() {
            let mut have = header.iter().collect::<Vec<_>>().join(", ");
            if !others.is_empty() {
                have = format!("{have}; missing as well: {}", others.join(", "));
            }
            return Err(InputError::Column { file: file.to_owned(), column: (*column).to_owned(), have });
        }
        let mut rows = Vec::new();
        for record in reader.records() {
            let record = record.map_err(|error| broken(&error))?;
            if rows.len() >= ROWS_MAX {
                let line = record.position().map_or(0, csv::Position::line);
                let what = format!("more than {ROWS_MAX} rows");
                return Err(InputError::Csv { file: file.to_owned(), line, what });
            }
            rows.push(record);
        }
        Ok(Self { file: file.to_owned(), columns: named, rows })
    }

    /// Like `read`, for a file that may have passed through a spreadsheet. Accepts other encodings and separators, titles
    /// above the header, empty rows, and column names with capitals or spaces.
    pub(crate) fn read_exported(path: &Path, columns: &[&str]) -> Result<Self, InputError> {
        let file = path.display().to_string();
        let bytes = std::fs::read(path).map_err(|source| InputError::Open { file: file.clone(), source })?;
        let text = cpi::text::decode(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into_owned());
        let text = text.replace("\r\n", "\n").replace('\r', "\n");

        let name_of = |cell: &str| cell.to_lowercase().replace([' ', '-'], "_");
        let count_in =
            |row: &csv::StringRecord, column: &str| row.iter().filter(|cell| name_of(cell) == column).count();
        let broken = |row: &csv::StringRecord, what: String| InputError::Csv {
            file: file.clone(),
            line: row.position().map_or(1, csv::Position::line),
            what,
        };

        for separator in *b",;\t|" {
            let mut builder = csv::ReaderBuilder::new();
            builder.delimiter(separator).has_headers(false).flexible(true).trim(csv::Trim::All);
            // Reading valid text from memory into rows of any length cannot fail.
            let mut records = builder.from_reader(text.as_bytes()).into_records().flatten();

            let Some(header) = records.find(|row| columns.iter().all(|column| count_in(row, column) > 0)) else {
                continue;
            };
            if let Some(column) = columns.iter().find(|column| count_in(&header, column) > 1) {
                return Err(broken(&header, format!("column `{column}` appears twice")));
            }

            let rows: Vec<_> = records.filter(|row| !row.as_slice().is_empty() && *row != header).collect();
            if let Some(row) = rows.iter().find(|row| row.iter().skip(header.len()).any(|cell| !cell.is_empty())) {
                return Err(broken(row, format!("the row has more cells than the header's {}", header.len())));
            }
            return Ok(Self { file, columns: header.iter().map(name_of).zip(0..).collect(), rows });
        }

        // This names the missing columns.
        Self::parse(&file, text.as_bytes(), columns)
    }

    /// Rejects a column whose name is one typo away from an `optional` one. Ignoring it would silently change the
    /// results.
    ///
    /// # Errors
    /// [`InputError::Csv`] with both names.
    pub fn refuse_misspelt(&self, optional: &[&str]) -> Result<(), InputError> {
        for meant in optional.iter().filter(|meant| !self.has(meant)) {
            let near = |name: &&String| strsim::damerau_levenshtein(&name.to_lowercase(), meant) <= 1;
            if let Some(name) = self.columns.keys().find(near) {
                let what = format!("column `{name}` is unknown; did you mean `{meant}`?");
                return Err(InputError::Csv { file: self.file.clone(), line: 1, what });
            }
        }
        Ok(())
    }

    /// Its rows in order.
    pub fn rows(&self) -> impl Iterator<Item = Row<'_>> {
        self.rows.iter().map(move |record| Row { table: self, record })
    }

    /// Returns `first` if that column exists, otherwise `second`.
    ///
    /// # Errors
    /// [`InputError::Column`] for `first` if neither exists.
    pub fn one_of<'a>(&self, first: &'a str, second: &'a str) -> Result<&'a str, InputError> {
        if let Some(name) = [first, second].into_iter().find(|name| self.has(name)) {
            return Ok(name);
        }
        let mut have: Vec<(usize, &str)> = self.columns.iter().map(|(name, at)| (*at, name.as_str())).collect();
        have.sort_unstable();
        let have = have.into_iter().map(|(_, name)| name).collect::<Vec<_>>().join(", ");
        Err(InputError::Column { file: self.file.clone(), column: first.to_owned(), have })
    }

    /// Whether there is such a column.
    pub fn has(&self, column: &str) -> bool {
        self.columns.contains_key(column)
    }
}

impl Row<'_> {
    /// The text of a cell; empty if the column does not exist.
    pub fn text(&self, column: &str) -> &str {
        self.table.columns.get(column).and_then(|index| self.record.get(*index)).unwrap_or("")
    }

    /// Builds an error for an invalid cell of this row.
    pub fn wrong(&self, column: &str, expected: impl Into<String>) -> InputError {
        InputError::Cell {
            file: self.table.file.clone(),
            line: self.record.position().map_or(0, csv::Position::line),
            column: column.to_owned(),
            expected: expected.into(),
            found: self.text(column).to_owned(),
        }
    }

    /// Parses a required number.
    pub fn number<T: FromStr>(&self, column: &str, expected: &str) -> Result<T, InputError> {
        self.text(column).parse().map_err(|_| self.wrong(column, expected))
    }

    /// Parses an optional number; `None` if the cell is empty.
    pub fn optional<T: FromStr>(&self, column: &str, expected: &str) -> Result<Option<T>, InputError> {
        if self.text(column).is_empty() { Ok(None) } else { self.number(column, expected).map(Some) }
    }

    /// Parses a required number from `least` to `most`, inclusive.
    pub fn within(&self, column: &str, least: f64, most: f64) -> Result<f64, InputError> {
        let expected = format!("a number from {least} to {most}");
        let value: f64 = self.number(column, &expected)?;
        if (least..=most).contains(&value) { Ok(value) } else { Err(self.wrong(column, expected)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_missing_columns_are_named_and_a_misspelt_one_is_not_ignored() {
        let parse = |columns: &[&str]| Table::parse("v.csv", b"acess,country\n", columns);
        let error = parse(&["site", "chips"]).unwrap_err().to_string();
        assert!(error.contains("`site` is missing") && error.ends_with("missing as well: chips"), "{error}");
        let table = parse(&[]).unwrap();
        assert!(table.refuse_misspelt(&["count"]).is_ok());
        assert!(table.refuse_misspelt(&["access"]).unwrap_err().to_string().contains("did you mean `access`"));
    }
}
