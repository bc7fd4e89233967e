//! Reads the CSV file of `pool series`, as spreadsheets and people save it. `node_import` parses the values.

use jiff::Timestamp;
use node_api::spot::{SeriesPoint, SeriesView};
use node_import::quote;
use node_import::values::{self, HourlyPrice, normalize};
use std::collections::{BTreeMap, BTreeSet};

const HEADERS: [&str; 5] = ["time", "carbon", "core_price", "memory_price", "chip_price"];
const EXPECTED_HEADER: &str =
    "expected a header line with `time` and any of carbon, core_price, memory_price, chip_price";
/// The header is among this many records.
const LEADING_RECORDS_MAX: usize = 30;
/// A warning names this many lines, and counts the rest.
const LINES_SHOWN: usize = 5;

/// Reads the points of a series file. It knows no pool, so it refuses a price that states a currency.
pub fn points_of(text: &str) -> Result<Vec<SeriesPoint>, String> {
    let file = SeriesFile::read(text)?;
    file.check_currency("")?;
    Ok(file.points())
}

/// A CSV record that is not blank, with normalized cells.
struct Record {
    line: usize,
    cells: Vec<String>,
}

/// `text` must end its lines with LF.
fn records(text: &str, delimiter: u8) -> impl Iterator<Item = Result<Record, String>> {
    let bytes = text.as_bytes();
    let reader = csv::ReaderBuilder::new().has_headers(false).flexible(true).delimiter(delimiter).from_reader(bytes);
    reader.into_records().filter_map(move |record| {
        let record = match record {
            Ok(record) => record,
            Err(error) => return Some(Err(error.to_string())),
        };
        // A record's position is before the empty lines that precede it.
        let (line, start) = record.position().map_or((1, 0), |at| (at.line() as usize, at.byte() as usize));
        let line = line + bytes.iter().skip(start).take_while(|byte| **byte == b'\n').count();
        let cells: Vec<String> = record.iter().map(normalize).collect();
        let is_filled = cells.iter().any(|cell| !cell.is_empty());
        is_filled.then_some(Ok(Record { line, cells }))
    })
}

/// A cell of the header, such as `Chip Price (USD)`.
struct Column {
    /// One of [`HEADERS`].
    name: &'static str,
    unit: String,
}

impl Column {
    fn parse(cell: &str) -> Option<Self> {
        let (name, unit) = cell.split_once(['(', '[']).unwrap_or((cell, ""));
        let letters = name.replace([' ', '_', '-'], "");
        let name = HEADERS.into_iter().find(|known| known.replace('_', "").eq_ignore_ascii_case(&letters))?;
        Some(Self { name, unit: unit.trim_end_matches([')', ']']).to_owned() })
    }
}

struct Header {
    record: Record,
    delimiter: u8,
    /// By position.
    columns: BTreeMap<usize, Column>,
}

impl Header {
    fn find(text: &str) -> Result<Self, String> {
        let is_time = |cell: &String| Column::parse(cell).is_some_and(|column| column.name == "time");
        let found = b",;\t|".iter().find_map(|delimiter| {
            let mut leading = records(text, *delimiter).take(LEADING_RECORDS_MAX).map_while(Result::ok);
            let record = leading.find(|record| record.cells.len() > 1 && record.cells.iter().any(is_time))?;
            Some((record, *delimiter))
        });
        let (record, delimiter) = found.ok_or(EXPECTED_HEADER)?;
        let (line, mut columns) = (record.line, BTreeMap::<usize, Column>::new());
        for (at, cell) in record.cells.iter().enumerate().filter(|(_, cell)| !cell.is_empty()) {
            let column = Column::parse(cell)
                .ok_or_else(|| format!("line {line}: the column {} is unknown: {EXPECTED_HEADER}", quote(cell)))?;
            if columns.values().any(|other| other.name == column.name) {
                return Err(format!("line {line} has two columns {}: remove one", column.name));
            }
            columns.insert(at, column);
        }
        Ok(Self { record, delimiter, columns })
    }

    /// Refuses a record whose values may have shifted to other columns. Otherwise it has a cell for each column.
    fn check_shape(&self, record: &Record) -> Result<(), String> {
        let Record { line, cells } = record;
        if let Some((_, column)) = self.columns.range(cells.len()..).next() {
            return Err(format!("line {line} has no cell for {}: add one, even if it is empty", column.name));
        }
        let has_extra = cells.iter().enumerate().any(|(at, cell)| !cell.is_empty() && !self.columns.contains_key(&at));
        let is_whole = |cell: &String| cell.contains(char::is_numeric) && !cell.contains(['.', ':']);
        let may_be_split = self.delimiter == b','
            && cells.len() > self.record.cells.len()
            && cells.windows(2).any(|pair| pair.iter().all(is_whole));
        if has_extra || may_be_split {
            return Err(format!("line {line} has a cell without a header: remove it, or write 19,5 as 19.5"));
        }
        Ok(())
    }
}

/// Reads RFC 3339, also with slashes in the date, a space before the offset, or `UTC`.
fn parse_time(cell: &str) -> Result<Timestamp, String> {
    let dashed = if cell.find('/') == Some(4) { cell.replacen('/', "-", 2) } else { cell.to_owned() };
    let plain = dashed.replace(" UTC", "Z").replace(" +", "+").replace(" -", "-");
    plain.parse().map_err(|_| format!("{} is not a time with its offset, as in 2027-01-31T09:00+08:00", quote(cell)))
}

/// What the values of a file show about the meaning of the point in `1.250`.
#[derive(Default)]
struct DecimalMarks {
    has_comma: bool,
    /// Whether some point cannot be a thousands separator.
    has_decimal_point: bool,
    /// The error for the first value whose point can be either.
    ambiguity: Option<String>,
}

impl DecimalMarks {
    fn observe(&mut self, place: &str, cell: &str) {
        self.has_comma |= cell.contains(',');
        let digits = cell.trim_matches(|c: char| !c.is_ascii_digit());
        let Some((whole, fraction)) = digits.split_once('.') else { return };
        if whole.len() > 3 || whole.starts_with('0') || fraction.len() != 3 {
            self.has_decimal_point |= !fraction.contains(['.', ',']);
        } else if self.ambiguity.is_none() {
            self.ambiguity =
                Some(format!("{place}: {} is ambiguous: write {whole}{fraction} or {digits}0", quote(cell)));
        }
    }

    /// Spreadsheets use semicolons in the locales in which a point separates thousands.
    fn check(&self, delimiter: u8) -> Result<(), String> {
        match &self.ambiguity {
            Some(error) if !self.has_decimal_point && (self.has_comma || delimiter == b';') => Err(error.clone()),
            _ => Ok(()),
        }
    }
}

struct Row {
    line: usize,
    time: Timestamp,
    point: SeriesPoint,
}

impl Row {
    /// The indices of the values that it has.
    fn fields(&self) -> Vec<usize> {
        let point = &self.point;
        let carbon = point.carbon_g_per_kwh.map(u64::from);
        let all = [carbon, point.cpu_core_hour_micro, point.memory_gib_hour_micro, point.chip_hour_micro];
        (0..all.len()).filter(|at| all[*at].is_some()).collect()
    }
}

/// The content of a file. Call [`Self::check_currency`] before its points are sent.
#[derive(Default)]
pub(super) struct SeriesFile {
    rows: Vec<Row>,
    /// The first price in each currency that the file states, after its place and text.
    currencies: Vec<(String, HourlyPrice)>,
    /// The lines of titles and comments.
    remarks: Vec<usize>,
    /// The lines with a time but no value.
    empty: Vec<usize>,
}

impl SeriesFile {
    pub fn read(text: &str) -> Result<Self, String> {
        let text = text.trim_start_matches('\u{feff}').trim_end_matches('\u{1a}');
        let text = text.replace("\r\n", "\n").replace('\r', "\n");
        let (header, mut file, mut marks) = (Header::find(&text)?, Self::default(), DecimalMarks::default());
        for record in records(&text, header.delimiter) {
            let record = record?;
            let first = record.cells.first().map_or("", String::as_str);
            // Joined files repeat the header, and Excel takes the delimiter from a first line `sep=;`.
            if record.cells == header.record.cells || (record.line == 1 && first.starts_with("sep=")) {
                continue;
            }
            if record.line < header.record.line || first.starts_with("# ") {
                file.add_remark(&record)?;
            } else {
                file.add_row(&record, &header, &mut marks)?;
            }
        }
        marks.check(header.delimiter)?;
        if file.rows.is_empty() { Err("has no values below its header".to_owned()) } else { Ok(file) }
    }

    fn add_remark(&mut self, record: &Record) -> Result<(), String> {
        let line = record.line;
        if record.cells.iter().any(|cell| values::mentions_currency(cell)) {
            return Err(format!("line {line} names a currency: move it to the header, as in `chip_price (USD)`"));
        }
        self.remarks.push(line);
        Ok(())
    }

    fn add_row(&mut self, record: &Record, header: &Header, marks: &mut DecimalMarks) -> Result<(), String> {
        header.check_shape(record)?;
        let mut row = Row { line: record.line, time: Timestamp::UNIX_EPOCH, point: SeriesPoint::default() };
        for (at, Column { name, unit }) in &header.columns {
            let (cell, place) = (record.cells[*at].as_str(), format!("line {}, {name}", record.line));
            let invalid = |why: String| format!("{place}: {why}");
            match *name {
                "time" => {
                    row.time = parse_time(cell).map_err(invalid)?;
                    row.point.time = row.time.to_string();
                    continue;
                }
                _ if cell.is_empty() => continue,
                "carbon" => row.point.carbon_g_per_kwh = Some(values::carbon(cell, unit).map_err(invalid)?),
                "core_price" => row.point.cpu_core_hour_micro = Some(self.price(&place, cell, unit)?),
                "memory_price" => row.point.memory_gib_hour_micro = Some(self.price(&place, cell, unit)?),
                _ => row.point.chip_hour_micro = Some(self.price(&place, cell, unit)?),
            }
            marks.observe(&place, cell);
        }
        if row.fields().is_empty() {
            self.empty.push(row.line);
        } else {
            self.rows.push(row);
        }
        Ok(())
    }

    /// Reads a price in millionths, and records its currency.
    fn price(&mut self, place: &str, cell: &str, unit: &str) -> Result<u64, String> {
        let price = HourlyPrice::parse(cell, unit).map_err(|why| format!("{place}: {why}"))?;
        if price.currency().is_some() && self.currencies.iter().all(|(_, other)| other.currency() != price.currency()) {
            self.currencies.push((format!("{place}: {}", quote(cell)), price));
        }
        Ok(price.micro())
    }

    pub fn states_currency(&self) -> bool {
        !self.currencies.is_empty()
    }

    /// Fails if a price or its header contradicts the pool's `currency`.
    pub fn check_currency(&self, currency: &str) -> Result<(), String> {
        for (place, price) in &self.currencies {
            price.check_currency(currency).map_err(|why| format!("{place} {why}"))?;
        }
        Ok(())
    }

    pub fn points(&self) -> Vec<SeriesPoint> {
        self.rows.iter().map(|row| row.point.clone()).collect()
    }

    /// One warning for each kind of line that was skipped or merged. `stored` is the node's response to the points.
    pub fn warnings(&self, stored: &SeriesView) -> Vec<String> {
        let [from, until] = [&stored.kept_from, &stored.kept_until].map(|time| time.as_deref().unwrap_or_default());
        let kept = parse_time(from).ok().zip(parse_time(until).ok()).map(|(from, until)| from..until);
        let (mut seen, mut repeated, mut outside) = (BTreeSet::new(), Vec::new(), Vec::new());
        for row in &self.rows {
            if kept.as_ref().is_some_and(|kept| !kept.contains(&row.time)) {
                outside.push(row.line);
                continue;
            }
            let mut is_new = true;
            for field in row.fields() {
                is_new &= seen.insert((row.time, field));
            }
            if !is_new {
                repeated.push(row.line);
            }
        }
        let all = [
            warning(&self.remarks, "skipped as a title or comment"),
            warning(&self.empty, "no value, so the previous one holds"),
            warning(&repeated, "same time as an earlier line, so the values were averaged"),
            warning(&outside, &format!("not stored, because the node keeps only times from {from} to before {until}")),
        ];
        all.into_iter().flatten().collect()
    }
}

fn warning(lines: &[usize], text: &str) -> Option<String> {
    let shown = lines.iter().take(LINES_SHOWN).map(usize::to_string).collect::<Vec<_>>().join(", ");
    match lines.len() {
        0 => None,
        1 => Some(format!("line {shown}: {text}")),
        2..=LINES_SHOWN => Some(format!("lines {shown}: {text}")),
        count => Some(format!("lines {shown} and {} more: {text}", count - LINES_SHOWN)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLEAN: &str = "time,chip_price,carbon\n2027-01-31T09:00+08:00,12.5,\n2027-01-31T02:00Z,,310.6\n";

    /// Replaces `@` with a time.
    fn dated(text: &str) -> String {
        text.replace('@', "2027-01-31T02:00Z")
    }

    #[test]
    fn a_file_has_any_of_the_columns() {
        let points = points_of(CLEAN).unwrap();
        let values: Vec<_> =
            points.iter().map(|it| (&it.time[11..], it.chip_hour_micro, it.carbon_g_per_kwh)).collect();
        assert_eq!(values, [("01:00:00Z", Some(12_500_000), None), ("02:00:00Z", None, Some(311))]);
        assert_eq!(points_of(&dated("time,chip_price\n@,1.250")).unwrap()[0].chip_hour_micro, Some(1_250_000));
    }

    #[test]
    fn spreadsheet_variants_give_the_same_points() {
        let utf16: Vec<u8> = CLEAN.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for text in [
            node_import::decode(&utf16).unwrap(),
            format!("\u{feff}{}", CLEAN.replace('\n', "\r\n")),
            format!("sep=;\n{}", CLEAN.replace(',', ";").replace('.', ",")),
            format!("Forecast\n\n{CLEAN}# end\n"),
            CLEAN.replace(',', "\t").replace('\n', "\r"),
            CLEAN.replace('\n', ",\n\n , ,\n"),
            CLEAN.replace("12.5", "\"12,5\""),
            CLEAN.replace("time,chip_price,carbon", "TIME, Chip Price ,Carbon (g/kWh)"),
            CLEAN.replace("2027-01-31T", "2027/01/31 ").replace('Z', " UTC").replace('+', " +"),
        ] {
            assert_eq!(points_of(&text), points_of(CLEAN), "{text:?}");
        }
    }

    #[test]
    fn an_ambiguous_file_is_refused_with_its_line() {
        for (text, expected) in [
            ("time,carbon\r\n\r\n2027-01-31 09:00,1", "line 3, time"),
            ("time,price\n@,1", "line 1: the column \"price\""),
            ("time,carbon,Carbon\n@,1,2", "line 1 has two columns"),
            ("time,chip_price\n@,19,5", "line 2 has a cell without"),
            ("time,chip_price,carbon\n@,19,5,", "line 2 has a cell without"),
            ("time,carbon,chip_price\n@,19.5", "line 2 has no cell"),
            ("time;chip_price\n@;1,250", "line 2, chip_price: \"1,250\" is ambiguous"),
            ("time;carbon\n@;1.050", "line 2, carbon: \"1.050\" is ambiguous"),
            ("time,carbon (kg/kWh)\n@,0.5", "line 2, carbon"),
            ("time,carbon\n@,inf", "line 2, carbon"),
            ("time,carbon\n@,\"1\n@,2", "line 2, carbon"),
            ("Prices in USD\ntime,chip_price\n@,1", "line 1 names a currency"),
            ("time,carbon\n", "has no values"),
            ("", "expected a header"),
        ] {
            let error = points_of(&dated(text)).unwrap_err();
            assert!(error.starts_with(expected), "{text:?}: {error}");
        }
    }

    #[test]
    fn dollars_are_never_read_as_yuan() {
        for text in ["time,chip_price\n@,$19.5", "time,chip_price (USD)\n@,19.5"].map(dated) {
            let file = SeriesFile::read(&text).unwrap();
            assert!(file.states_currency() && file.check_currency("USD").is_ok());
            assert!(file.check_currency("CNY").unwrap_err().starts_with("line 2, chip_price"));
            assert!(points_of(&text).is_err());
        }
    }

    #[test]
    fn skipped_and_merged_lines_are_reported() {
        let text = dated("Forecast\ntime,carbon,chip_price\n@,,\n@,1,\n@,,2\n@,3,\n2027-02-01T00:00Z,1,\n");
        let mut stored = SeriesView::default();
        (stored.kept_from, stored.kept_until) = (Some(dated("@")), Some("2027-02-01T00:00:00Z".to_owned()));
        let warnings = SeriesFile::read(&text).unwrap().warnings(&stored);
        let starts: Vec<&str> = warnings.iter().map(|text| &text[..15]).collect();
        assert_eq!(starts, ["line 1: skipped", "line 3: no valu", "line 6: same ti", "line 7: not sto"]);
    }
}
