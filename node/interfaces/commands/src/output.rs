//! Formats output as tables, JSON, YAML or bare names. Data goes to standard output and messages to standard error.

mod concise;
mod screen;

pub(crate) use screen::chip_name;

use crate::exit::CliError;
use crate::terminal;
use clap::ValueEnum;
use comfy_table::{Cell, CellAlignment, Color, ContentArrangement, Table};
use serde_json::Value;
use std::io::{IsTerminal as _, Write as _};

/// The most characters by which a [`Kind::Notes`] cell widens its column.
const NOTES_WIDTH_MAX: usize = 80;
/// Replaces a longer cell during layout. No cell contains it, because control characters are escaped.
const LONG_CELL: char = '\u{1}';

/// The output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum Format {
    /// A human-readable table.
    #[default]
    Table,
    /// A table with more columns.
    Wide,
    /// The API's JSON.
    Json,
    /// The API's JSON as YAML.
    Yaml,
    /// One name or id per line.
    Name,
}

/// How the value of a column is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Unchanged; lists are joined by commas.
    Text,
    /// A list of sentences, joined by semicolons. A long one widens only its own row.
    Notes,
    /// How long ago an RFC 3339 instant was.
    Age,
    /// Bytes in binary units.
    Bytes,
    /// Thousandths as a decimal.
    Milli,
    /// A length of time in milliseconds, or in seconds if the name of its field ends in `_s`.
    Millis,
    /// A reason: its code, and its detail in wide tables.
    Reason,
}

/// A column of a table.
#[derive(Debug, Clone, Copy)]
pub struct Column {
    /// The heading.
    pub title: &'static str,
    /// Dotted path of the value. Alternatives are separated by `|`, and the first non-null one is used.
    pub path: &'static str,
    /// How the value is formatted.
    pub kind: Kind,
    /// Shown in wide tables only.
    pub wide: bool,
}

/// A column that is always shown.
pub const fn column(title: &'static str, path: &'static str, kind: Kind) -> Column {
    Column { title, path, kind, wide: false }
}

/// A column of wide tables.
pub const fn wide(title: &'static str, path: &'static str, kind: Kind) -> Column {
    Column { title, path, kind, wide: true }
}

/// Where and how a command prints.
#[derive(Debug, Clone)]
pub struct Output {
    /// The format.
    pub format: Format,
    /// Suppress messages on standard error.
    pub quiet: bool,
    /// Colours may be used.
    pub color: bool,
    /// Only these columns, by heading.
    pub columns: Vec<String>,
    /// The current time, for computing ages.
    pub now: jiff::Timestamp,
}

impl Output {
    /// A copy whose ages are relative to the present, for printing after a wait.
    pub(crate) fn refreshed(&self) -> Self {
        Self { now: jiff::Timestamp::now(), ..self.clone() }
    }

    /// Whether the format is a table, which may have cells that the response lacks.
    pub(crate) fn is_table(&self) -> bool {
        matches!(self.format, Format::Table | Format::Wide)
    }

    /// Prints a message on standard error, unless quiet.
    pub fn say(&self, text: impl AsRef<str>) {
        if !self.quiet {
            let _ = writeln!(std::io::stderr(), "{}", terminal::lines(text.as_ref()));
        }
    }

    /// Prints a warning about the user's data on standard error, even with `--quiet`.
    pub(crate) fn warn_always(&self, text: &str) {
        let _ = writeln!(std::io::stderr(), "warning: {}", terminal::lines(text));
    }

    /// Suggests the next command, if the format is a table and standard error is a terminal.
    pub fn next(&self, command: impl AsRef<str>) {
        if !self.quiet && self.format == Format::Table && std::io::stderr().is_terminal() {
            let _ = writeln!(std::io::stderr(), "next: {}", terminal::lines(command.as_ref()));
        }
    }

    /// Whether progress bars may be drawn.
    pub fn draws(&self) -> bool {
        !self.quiet && std::io::stderr().is_terminal()
    }

    /// Prints a list; `name` is the path of the value that `-o name` prints. `page` may be a page or a plain list.
    ///
    /// # Errors
    /// Standard output cannot be written.
    pub fn list(&self, page: &Value, columns: &[Column], name: &str) -> Result<(), CliError> {
        print(&self.list_text(page, columns, name)?)?;
        if matches!(self.format, Format::Table | Format::Wide) {
            let shown = items(page).len();
            let total = page["total"].as_u64().unwrap_or(shown as u64);
            if total > shown as u64 {
                self.say(format!("{shown} of {total}"));
            } else if let Some(token) = page["next_page_token"].as_str() {
                self.say(format!("{shown} shown, there are more: use --limit, --all or --page-token {token}"));
            } else if shown == 0 {
                self.say("none");
            }
        }
        Ok(())
    }

    /// Formats a list.
    ///
    /// # Errors
    /// `--columns` names a column that does not exist.
    pub fn list_text(&self, page: &Value, columns: &[Column], name: &str) -> Result<String, CliError> {
        match self.format {
            Format::Json | Format::Yaml => self.document(page),
            Format::Name => Ok(items(page).iter().map(|item| format!("{}\n", text_at(item, name))).collect()),
            Format::Table | Format::Wide => {
                let chosen = self.choose(columns)?;
                Ok(match screen::width().filter(|_| self.format == Format::Table && self.columns.is_empty()) {
                    Some(width) => screen::render(&chosen, items(page), self, width),
                    None => render(&chosen, items(page), self),
                })
            }
        }
    }

    /// Prints one item: one line per column, or the whole item as JSON or YAML.
    ///
    /// # Errors
    /// Standard output cannot be written.
    pub fn one(&self, item: &Value, columns: &[Column], name: &str) -> Result<(), CliError> {
        print(&self.one_text(item, columns, name)?)
    }

    /// Formats one item.
    ///
    /// # Errors
    /// `--columns` names a column that does not exist.
    pub fn one_text(&self, item: &Value, columns: &[Column], name: &str) -> Result<String, CliError> {
        match self.format {
            Format::Json | Format::Yaml => self.document(item),
            Format::Name => Ok(format!("{}\n", text_at(item, name))),
            Format::Table | Format::Wide => {
                let chosen = self.choose(columns)?;
                let width = chosen.iter().map(|column| column.title.len()).max().unwrap_or(0);
                let mut out = String::new();
                for column in chosen {
                    let text = cell(item, &Column { wide: true, ..column }, Format::Wide, self.now);
                    if !text.is_empty() {
                        let title = capital(column.title);
                        out.push_str(&format!("{title:<width$}  {text}\n"));
                    }
                }
                Ok(out)
            }
        }
    }

    /// Formats a value as YAML if that is the selected format, otherwise as JSON.
    ///
    /// # Errors
    /// The value cannot be written as YAML.
    pub fn document(&self, value: &Value) -> Result<String, CliError> {
        if self.format == Format::Yaml {
            let text = serde_saphyr::to_string(value).map_err(|error| anyhow::anyhow!("writing YAML: {error}"))?;
            // The YAML encoder leaves some unsafe characters as they are. JSON with escapes is valid YAML too.
            if terminal::lines(&text) == text.as_str() {
                return Ok(if text.ends_with('\n') { text } else { text + "\n" });
            }
        }
        Ok(terminal::json(&format!("{value:#}\n")).into_owned())
    }

    fn choose(&self, columns: &[Column]) -> Result<Vec<Column>, CliError> {
        if self.columns.is_empty() {
            let all = self.format == Format::Wide;
            return Ok(columns.iter().filter(|column| all || !column.wide).copied().collect());
        }
        let known = || columns.iter().map(|column| column.title).collect::<Vec<_>>().join(", ");
        self.columns
            .iter()
            .map(|asked| {
                // Earlier releases had the unit in the headings of seconds.
                let is_named = |column: &&Column| {
                    let with_unit = column.path.ends_with("_s").then(|| format!("{} S", column.title));
                    column.title.eq_ignore_ascii_case(asked)
                        || with_unit.is_some_and(|title| title.eq_ignore_ascii_case(asked))
                };
                let found = columns.iter().find(is_named);
                found
                    .copied()
                    .ok_or_else(|| CliError::usage(format!("there is no column {asked:?}: expected {}", known())))
            })
            .collect()
    }
}

/// Writes data to standard output. If the reader has closed the pipe, the data is dropped, so that the command still
/// finishes its work and returns its own exit code.
///
/// # Errors
/// The write failed for another reason.
pub fn print(text: &str) -> Result<(), CliError> {
    ignore_closed_pipe(print_stream(text.as_bytes()))
}

/// Writes a part of a stream to standard output. A closed pipe is an error, which ends the stream.
pub(crate) fn print_stream(bytes: &[u8]) -> Result<(), CliError> {
    let mut out = std::io::stdout().lock();
    out.write_all(bytes)?;
    out.flush()?;
    Ok(())
}

pub(crate) fn ignore_closed_pipe(result: Result<(), CliError>) -> Result<(), CliError> {
    result.or_else(|error| if error.is_broken_pipe() { Ok(()) } else { Err(error) })
}

/// The items of a page or array. Null has no items, and any other value is a single item.
pub fn items(page: &Value) -> &[Value] {
    match (&page["items"], page) {
        (Value::Array(items), _) | (_, Value::Array(items)) => items,
        (_, Value::Null) => &[],
        _ => std::slice::from_ref(page),
    }
}

/// The first non-null value among the `|`-separated dotted paths.
pub fn value_at<'a>(item: &'a Value, path: &str) -> &'a Value {
    static NULL: Value = Value::Null;
    path.split('|')
        .map(|one| one.split('.').fold(item, |at, part| at.get(part).unwrap_or(&NULL)))
        .find(|value| !value.is_null())
        .unwrap_or(&NULL)
}

/// A value as plain text.
pub fn text_at(item: &Value, path: &str) -> String {
    plain(value_at(item, path))
}

fn plain(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => terminal::line(text).into_owned(),
        Value::Array(items) => items.iter().map(plain).collect::<Vec<_>>().join(","),
        Value::Bool(yes) => if *yes { "yes" } else { "no" }.to_owned(),
        other => terminal::json(&other.to_string()).into_owned(),
    }
}

/// Joins a list of sentences with semicolons, because they may contain commas.
fn notes_at(item: &Value, path: &str) -> String {
    match value_at(item, path) {
        Value::Array(notes) => notes.iter().map(plain).collect::<Vec<_>>().join("; "),
        other => plain(other),
    }
}

fn cell(item: &Value, column: &Column, format: Format, now: jiff::Timestamp) -> String {
    let value = value_at(item, column.path);
    let text = plain(value);
    match column.kind {
        Kind::Text => text,
        Kind::Notes => notes_at(item, column.path),
        Kind::Age => match text.parse::<jiff::Timestamp>() {
            // What has always existed, such as the default project, has no age.
            Ok(at) if at == jiff::Timestamp::UNIX_EPOCH => String::new(),
            Ok(at) => age(now.duration_since(at).as_secs()),
            Err(_) => text,
        },
        Kind::Bytes => value.as_u64().map_or(text, bytes),
        Kind::Milli => value.as_u64().map_or(text, thousandths),
        Kind::Millis => match value.as_f64().map(|time| if column.path.ends_with("_s") { time * 1000.0 } else { time })
        {
            Some(ms) if ms >= 60_000.0 => duration((ms / 1000.0).round() as u64),
            Some(ms) if ms >= 1000.0 || column.path.ends_with("_s") => format!("{}s", (ms / 100.0).round() / 10.0),
            ms => ms.map_or(text, |ms| format!("{ms:.1} ms")),
        },
        Kind::Reason => match value {
            Value::Object(reason) => {
                let code = reason.get("code").map(plain).unwrap_or_default();
                let detail = reason.get("detail").map(plain).unwrap_or_default();
                if format == Format::Wide && !detail.is_empty() { format!("{code}: {detail}") } else { code }
            }
            _ => text,
        },
    }
}

/// A length of time to the second: `4m48s`, `336h0m5s`.
fn duration(seconds: u64) -> String {
    match (seconds / 3600, seconds / 60 % 60, seconds % 60) {
        (0, minutes, seconds) => format!("{minutes}m{seconds}s"),
        (hours, minutes, seconds) => format!("{hours}h{minutes}m{seconds}s"),
    }
}

/// Formats an age as kubectl does: `12s`, `3m`, `5h`, `2d`.
pub fn age(seconds: i64) -> String {
    match seconds.max(0) {
        s @ 0..=119 => format!("{s}s"),
        s @ 120..=7_199 => format!("{}m", s / 60),
        s @ 7_200..=172_799 => format!("{}h", s / 3600),
        s => format!("{}d", s / 86_400),
    }
}

/// Bytes in the largest binary unit that keeps at least one digit before the point.
pub fn bytes(count: u64) -> String {
    const UNITS: [&str; 6] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
    let mut unit = 0;
    let mut scaled = count as f64;
    while scaled >= 1024.0 && unit + 1 < UNITS.len() {
        scaled /= 1024.0;
        unit += 1;
    }
    if unit == 0 || scaled.fract() < 0.05 {
        format!("{scaled:.0} {}", UNITS[unit])
    } else {
        format!("{scaled:.1} {}", UNITS[unit])
    }
}

/// Thousandths as a decimal without trailing zeros.
pub fn thousandths(thousandths: u64) -> String {
    if thousandths.is_multiple_of(1000) {
        (thousandths / 1000).to_string()
    } else {
        format!("{:.3}", thousandths as f64 / 1000.0).trim_end_matches('0').to_owned()
    }
}

fn capital(title: &str) -> String {
    let lower = title.to_lowercase().replace("gib", "GiB");
    let mut letters = lower.chars();
    letters.next().map_or_else(String::new, |first| first.to_uppercase().chain(letters).collect())
}

/// The colour of a status word.
fn color_of(word: &str) -> Option<Color> {
    match word {
        "succeeded" | "running" | "ok" | "connected" | "active" | "open" => Some(Color::Green),
        "failed" | "WRONG" | "expelled" | "away" | "down" => Some(Color::Red),
        "pending" | "placing" | "staging" | "suspended" | "warn" | "cordoned" | "draining" | "stale" => {
            Some(Color::Yellow)
        }
        _ => None,
    }
}

fn table(
    columns: &[Column],
    items: &[Value],
    output: &Output,
    mut text: impl FnMut(&Value, &Column) -> String,
) -> Table {
    let mut table = Table::new();
    table.load_style(comfy_table::presets::NOTHING);
    if output.color {
        table.enforce_styling();
    } else {
        table.force_no_tty();
    }
    table.set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(columns.iter().map(|column| column.title));
    for item in items {
        table.add_row(columns.iter().map(|column| {
            let text = text(item, column);
            let color = color_of(&text);
            let cell = Cell::new(if text.is_empty() { "-".to_owned() } else { text });
            match color.filter(|_| output.color) {
                Some(color) => cell.fg(color),
                None => cell,
            }
        }));
    }
    for (index, column) in columns.iter().enumerate() {
        if let Some(place) = table.column_mut(index) {
            place.set_padding((0, 2));
            if matches!(column.kind, Kind::Bytes | Kind::Milli | Kind::Millis) {
                place.set_cell_alignment(CellAlignment::Right);
            }
        }
    }
    table
}

fn render(columns: &[Column], items: &[Value], output: &Output) -> String {
    let mut long_cells: Vec<String> = Vec::new();
    let table = table(columns, items, output, |item, column| {
        let mut text = cell(item, column, output.format, output.now);
        if column.kind == Kind::Notes && text.chars().count() > NOTES_WIDTH_MAX {
            long_cells.push(std::mem::replace(&mut text, LONG_CELL.to_string()));
        }
        text
    });
    let mut long_cells = long_cells.into_iter();
    let restore = |mut line: String| {
        while let Some((before, after)) = line.split_once(LONG_CELL) {
            line = format!("{before}{}  {}", long_cells.next().unwrap_or_default(), after.trim_start());
        }
        format!("{}\n", line.trim_end())
    };
    table.lines().map(restore).collect()
}
