//! One row as its columns see it, after the options, with a place to report on each cell.

use crate::columns::Column;
use crate::findings::Findings;
use crate::grid::Row;
use crate::header::Header;
use crate::options::Rules;
use crate::values::is_blank;

pub(crate) struct Record<'a, 'f> {
    pub(crate) header: &'a Header,
    pub(crate) rules: &'a Rules,
    pub(crate) number: usize,
    pub(crate) row: &'a Row,
    /// The row whose servers this one gives another price for. It fills the empty cells.
    pub(crate) above: Option<&'a Row>,
    pub(crate) findings: &'f mut Findings,
}

impl<'a> Record<'a, '_> {
    pub(crate) fn at(&self, index: usize) -> &'a str {
        Some(self.row.get(index)).filter(|own| !own.is_empty()).or(self.above.map(|row| row.get(index))).unwrap_or("")
    }

    /// The file's value, unless it is blank.
    pub(crate) fn cell(&self, column: Column) -> Option<&'a str> {
        let text = self.at(self.header.index(column)?);
        Some(self.rules.replaced(column, text)).filter(|text| !is_blank(text))
    }

    /// The file's value, or else the one that was set.
    pub(crate) fn text(&self, column: Column) -> Option<&'a str> {
        self.cell(column).or_else(|| self.rules.default_for(column, self.row, self.above))
    }

    /// Whether the cell is shared with an earlier row that describes other servers.
    pub(crate) fn is_shared(&self, column: Column) -> bool {
        self.above.is_none() && self.header.index(column).is_some_and(|index| self.row.is_merged(index))
    }

    /// Reports an error.
    pub(crate) fn check<T>(&mut self, column: Column, result: Result<T, String>) -> Option<T> {
        result.map_err(|message| self.refuse(column, message)).ok()
    }

    /// Parses a value. `None` if it is blank or invalid.
    pub(crate) fn value<T>(&mut self, column: Column, parse: impl FnOnce(&str) -> Result<T, String>) -> Option<T> {
        let parsed = parse(self.text(column)?);
        self.check(column, parsed)
    }

    pub(crate) fn refuse(&mut self, column: Column, message: impl Into<String>) {
        self.findings.refuse(Some(column), self.header.place(self.number, column), message.into());
    }

    /// Refuses an implausible value, unless the user has confirmed the file.
    pub(crate) fn question(&mut self, column: Column, doubt: String, remedy: &str) {
        match self.rules.confirm {
            true => self.note(column, doubt),
            false => self.refuse(column, format!("{doubt}: {remedy}, or accept it with --confirm")),
        }
    }

    pub(crate) fn note(&mut self, column: Column, message: String) {
        self.findings.note(self.header.place(self.number, column), message);
    }

    pub(crate) fn converted(&mut self, column: Column, message: String) {
        self.findings.converted(column, self.header.place(self.number, column), message);
    }
}
