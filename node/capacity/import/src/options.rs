//! What the user adds to a file: the meaning of its headers, missing values, and which rows to take.

use crate::columns::{Column, split_unit};
use crate::grid::Row;
use crate::units::Unit;
use crate::values::normalize;
use crate::{Problem, quote};
use std::cell::Cell;

const RULES_MAX: usize = 100;

/// How to read a file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Options {
    /// The sheet of a workbook in which several have a header row.
    pub sheet: Option<String>,
    /// The currency of prices that name none. It also decides what `$` and `¥` mean.
    pub currency: Option<String>,
    /// `HEADER=COLUMN`, `HEADER=COLUMN(UNIT)` or `HEADER=ignore`, where a column's letter can stand for its header.
    /// `OLD=NEW` replaces a model or a pool's name, and `COLUMN:OLD=NEW` a value in any column.
    pub map: Vec<String>,
    /// `COLUMN=VALUE` for rows that lack the value. `TEXT:COLUMN=VALUE` applies only to rows with a cell `TEXT`.
    pub set: Vec<String>,
    /// `HEADER=VALUE`: takes only the rows with this value. Values for one header are alternatives.
    pub only: Vec<String>,
    /// Accept servers and prices that look implausible.
    pub confirm: bool,
}

/// `HEADER=COLUMN(UNIT)`
pub(crate) struct Mapping {
    pub(crate) header: String,
    pub(crate) column: Column,
    pub(crate) unit: Option<Unit>,
}

/// A value from `map` or `set`.
struct Value {
    /// The option as it was given.
    option: String,
    /// `None` stands for the columns of names and models.
    column: Option<Column>,
    /// The text that is replaced, or that selects rows.
    when: Option<String>,
    value: String,
    is_used: Cell<bool>,
}

impl Value {
    fn take(&self) -> &str {
        self.is_used.set(true);
        &self.value
    }
}

/// The options, parsed.
#[derive(Default)]
pub(crate) struct Rules {
    pub(crate) mappings: Vec<Mapping>,
    replacements: Vec<Value>,
    defaults: Vec<Value>,
    /// Headers and values.
    pub(crate) only: Vec<(String, String)>,
    pub(crate) currency: Option<String>,
    pub(crate) confirm: bool,
}

pub(crate) fn is_same(one: &str, other: &str) -> bool {
    one.eq_ignore_ascii_case(other)
}

pub(crate) fn option_problem(option: &str, text: &str, why: &str) -> Problem {
    Problem { place: option.to_owned(), message: format!("{} {why}", quote(text)) }
}

impl Rules {
    pub(crate) fn parse(options: &Options) -> Result<Self, Problem> {
        if options.map.len() + options.set.len() + options.only.len() > RULES_MAX {
            return Err(Problem::of_file(format!("has more than {RULES_MAX} options map, set and only")));
        }
        let mut rules = Self { currency: options.currency.clone(), confirm: options.confirm, ..Self::default() };
        let sides = |option: &str, text: &str| {
            let pair = text.split_once('=').map(|(left, right)| (normalize(left), normalize(right)));
            let pair = pair.filter(|(left, right)| !left.is_empty() && !right.is_empty() && text.len() <= 400);
            pair.ok_or_else(|| option_problem(option, text, "is not of the form NAME=VALUE, in up to 400 bytes"))
        };
        let value = |option: &str, column, when, value| Value {
            option: option.to_owned(),
            column,
            when,
            value,
            is_used: Cell::new(false),
        };
        for text in &options.map {
            let (left, right) = sides("map", text)?;
            let scoped = left.split_once(':').and_then(|(name, old)| Some((Column::named(name)?, old.trim())));
            let (name, unit) = split_unit(&right);
            match (scoped, Column::named(name)) {
                (Some((column, old)), _) => rules.replacements.push(value(text, Some(column), Some(old.into()), right)),
                (None, None) => rules.replacements.push(value(text, None, Some(left), right)),
                (None, Some(column)) => {
                    let unit = (!unit.is_empty()).then(|| Unit::parse(unit)).transpose();
                    let unit = unit.map_err(|why| option_problem("map", text, &why))?;
                    rules.mappings.push(Mapping { header: left, column, unit });
                }
            }
        }
        for text in &options.set {
            let (left, right) = sides("set", text)?;
            let (when, name) = left.rsplit_once(':').map_or((None, &*left), |(when, name)| (Some(when.into()), name));
            let column = Column::named(name).ok_or_else(|| no_column("set", text))?;
            rules.defaults.push(value(text, Some(column), when, right));
        }
        // A value for some rows precedes the one for all.
        rules.defaults.sort_by_key(|default| default.when.is_none());
        rules.only = options.only.iter().map(|text| sides("only", text)).collect::<Result<_, _>>()?;
        Ok(rules)
    }

    /// A problem if a replacement names one of the headers, so that it was meant to name a column.
    pub(crate) fn misnamed(&self, headers: &[String]) -> Option<Problem> {
        let is_header = |text: &String| headers.iter().any(|header| is_same(header, text));
        let is_misnamed = |one: &&Value| {
            let is_reversed = |old: &String| Column::named(old).is_some() && is_header(&one.value);
            one.column.is_none() && one.when.as_ref().is_some_and(|old| is_header(old) || is_reversed(old))
        };
        self.replacements.iter().find(is_misnamed).map(|one| no_column("map", &one.option))
    }

    pub(crate) fn replaced<'a>(&'a self, column: Column, text: &'a str) -> &'a str {
        let is_name = matches!(column, Column::Pool | Column::Chip | Column::CpuModel);
        let applies = |one: &&Value| {
            one.column.map_or(is_name, |own| own == column) && one.when.as_ref().is_some_and(|old| is_same(old, text))
        };
        self.replacements.iter().find(applies).map_or(text, Value::take)
    }

    pub(crate) fn sets(&self, column: Column) -> bool {
        self.defaults.iter().any(|default| default.column == Some(column))
    }

    /// The value for a row that lacks it. `above` is the row that it continues.
    pub(crate) fn default_for(&self, column: Column, row: &Row, above: Option<&Row>) -> Option<&str> {
        let has = |text: &String| above.into_iter().chain([row]).flat_map(Row::cells).any(|cell| is_same(cell, text));
        let applies = |one: &&Value| one.column == Some(column) && one.when.as_ref().is_none_or(has);
        self.defaults.iter().find(applies).map(Value::take)
    }

    /// A note for each value that no row has used.
    pub(crate) fn unused(&self) -> Vec<String> {
        let note = |values: &[Value], name: &str, why: &str| -> Vec<String> {
            let unused = values.iter().filter(|one| !one.is_used.get());
            unused.map(|one| format!("--{name} {} had no effect: {why}", quote(&one.option))).collect()
        };
        let fills = "it only fills blanks; to replace a column, also use --map 'HEADER=ignore'";
        [note(&self.replacements, "map", "no cell has that value"), note(&self.defaults, "set", fills)].concat()
    }
}

fn no_column(option: &str, text: &str) -> Problem {
    let form = if option == "map" { "HEADER=COLUMN" } else { "COLUMN=VALUE" };
    option_problem(option, text, &format!("names no column: expected {form}, with one of {}", Column::names()))
}
