//! Searches the log, newest first, by scanning its files backwards.

use jiff::{SignedDuration, Timestamp};
use memchr::memmem::Finder;
use node_api::audit::{AuditEntry, AuditOutcome};
use node_http::audit::chain::Link;
use node_http::audit::reader::LogFile;
use serde_json::json;
use sha2::{Digest as _, Sha256};
use std::io;

/// How much one request reads, and how much of that it parses. Beyond either, it returns a short page.
const SCAN_BYTES_MAX: usize = 256 << 20;
const PARSE_BYTES_MAX: usize = 16 << 20;

/// Conditions that a record must all meet.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Filter {
    pub since: Option<Timestamp>,
    pub until: Option<Timestamp>,
    pub principal: Option<String>,
    pub project: Option<String>,
    pub outcome: Option<AuditOutcome>,
    pub address: Option<String>,
    pub route: Option<String>,
    pub trace_id: Option<String>,
    pub token_id: Option<String>,
}

impl Filter {
    /// Parses a line, and returns it if it is a record that matches.
    pub fn select(&self, line: &[u8]) -> Option<AuditEntry> {
        let mut entry: AuditEntry = serde_json::from_slice(line).ok().filter(|_| line.starts_with(b"{"))?;
        // Release 0.1.0 wrote neither `event` nor `outcome`.
        if entry.left_out.is_some() {
            entry.event = Some("gap".to_owned());
        } else if entry.event.is_none() {
            entry.outcome.get_or_insert(AuditOutcome::of(entry.status));
        }
        let is = |wanted: &Option<String>, value: Option<&String>| wanted.is_none() || wanted.as_ref() == value;
        let matches = self.since.is_none_or(|since| entry.time >= since)
            && self.until.is_none_or(|until| entry.time < until)
            && (self.outcome.is_none() || self.outcome == entry.outcome)
            && self.route.as_ref().is_none_or(|route| entry.route.starts_with(route) || entry.path.starts_with(route))
            && is(&self.principal, Some(&entry.principal))
            && is(&self.project, entry.project.as_ref())
            && is(&self.address, entry.address.as_ref())
            && is(&self.trace_id, Some(&entry.trace_id))
            && is(&self.token_id, entry.token_id.as_ref());
        matches.then_some(entry)
    }

    /// Whether a file was last written before `since`, allowing for small steps of the clock.
    pub fn skips(&self, file: &LogFile) -> io::Result<bool> {
        let written = Timestamp::try_from(file.file.metadata()?.modified()?).map_err(io::Error::other)?;
        Ok(self.since.is_some_and(|since| since.duration_since(written) > SignedDuration::from_hours(1)))
    }
}

/// Rules out most lines that a [`Filter`] rejects, without parsing them. It relies on the writer's compact JSON.
struct Prefilter<'a> {
    filter: &'a Filter,
    /// Text that every matching record contains.
    parts: Vec<Finder<'static>>,
    time: Finder<'static>,
}

impl<'a> Prefilter<'a> {
    fn new(filter: &'a Filter) -> Self {
        let fields = [
            ("trace_id", &filter.trace_id),
            ("token_id", &filter.token_id),
            ("principal", &filter.principal),
            ("project", &filter.project),
            ("address", &filter.address),
        ];
        let field = |(name, value): (&str, &Option<String>)| Some(format!("\"{name}\":{}", json!(value.as_ref()?)));
        let mut parts: Vec<String> = fields.into_iter().filter_map(field).collect();
        parts.extend(filter.outcome.map(|outcome| format!("\"outcome\":{}", json!(outcome))));
        if let Some(route) = &filter.route {
            // A prefix of either of two fields, so it has no name and no closing quote.
            let mut start = json!(route).to_string();
            start.pop();
            parts.push(start);
        }
        let parts = parts.iter().map(|part| Finder::new(part).into_owned()).collect();
        Self { filter, parts, time: Finder::new("\"time\":\"") }
    }

    fn may_match(&self, line: &[u8]) -> bool {
        // Release 0.1.0 wrote no sequence numbers, and left out fields that are filled in when its lines are parsed.
        if !line.starts_with(b"{\"seq\":") {
            return true;
        }
        let Filter { since, until, .. } = self.filter;
        let is_within = |time: Timestamp| since.is_none_or(|it| time >= it) && until.is_none_or(|it| time < it);
        self.parts.iter().all(|part| part.find(line).is_some())
            && (since.or(*until).is_none() || self.time_of(line).is_none_or(is_within))
    }

    /// The record's own time precedes any in its details.
    fn time_of(&self, line: &[u8]) -> Option<Timestamp> {
        let rest = &line[self.time.find(line)? + self.time.needle().len()..];
        str::from_utf8(&rest[..memchr::memchr(b'"', rest)?]).ok()?.parse().ok()
    }
}

/// A place in the log that rotation does not move: a digest of the file's first line, and an offset.
pub(crate) type Position = [[u8; 8]; 2];

fn file_id(file: &LogFile) -> io::Result<[u8; 8]> {
    let mut id = [0; 8];
    file.lines(|line| {
        id.copy_from_slice(&Sha256::digest(line)[..8]);
        false
    })?;
    Ok(id)
}

/// Returns up to `limit` matching records before `position`, and where to continue. Blocking.
pub(crate) fn page(
    files: &[LogFile],
    filter: &Filter,
    mut position: Option<Position>,
    limit: usize,
) -> io::Result<(Vec<AuditEntry>, Option<Position>)> {
    let (mut items, mut scanned, mut parsed, prefilter) = (Vec::new(), 0, 0, Prefilter::new(filter));
    for file in files.iter().rev() {
        let id = file_id(file)?;
        let mut end = match position {
            Some([wanted, _]) if wanted != id => continue,
            Some([_, offset]) => u64::from_be_bytes(offset).min(file.bytes),
            None => file.bytes,
        };
        position = None;
        if filter.skips(file)? {
            continue;
        }
        let is_done = file.lines_before(end, |offset, line| {
            let may_match = prefilter.may_match(line);
            let found = if may_match { filter.select(line) } else { None };
            if scanned >= SCAN_BYTES_MAX || parsed >= PARSE_BYTES_MAX || (found.is_some() && items.len() == limit) {
                return false;
            }
            items.extend(found);
            (end, scanned) = (offset, scanned + line.len());
            parsed += if may_match { line.len() } else { 0 };
            true
        })?;
        if !is_done {
            return Ok((items, Some([id, end.to_be_bytes()])));
        }
    }
    Ok((items, None))
}

/// Finds the record with this sequence number. Blocking.
pub(crate) fn find(files: &[LogFile], seq: u64) -> io::Result<Option<AuditEntry>> {
    let mut found = None;
    for file in files {
        if found.is_none() && file.head()?.is_some_and(|last| last.seq >= seq) {
            file.lines(|line| {
                let at = Link::parse(line).map_or(0, |link| link.seq);
                found =
                    (at == seq).then(|| Filter::default().select(line)).flatten().filter(|entry| entry.seq.is_some());
                found.is_none()
            })?;
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use node_http::audit::chain::Head;

    #[test]
    fn the_prefilter_passes_what_the_filter_selects_and_rules_out_the_rest() {
        let texts = ["", "bob", "bobby", "/v1/tasks", "a\"b\\c\n", "北京"].map(str::to_owned);
        let at = |second: usize| Timestamp::from_second(second as i64).unwrap();
        let (mut lines, mut filters) = (Vec::new(), Vec::new());
        for (number, text) in texts.iter().enumerate() {
            let (value, none) = (Some(text.clone()), Filter::default());
            let outcome = Some(if number == 0 { AuditOutcome::Denied } else { AuditOutcome::Ok });
            let mut entry = AuditEntry {
                time: at(number),
                trace_id: text.clone(),
                principal: text.clone(),
                path: text.clone(),
                outcome,
                token_id: value.clone(),
                project: value.clone(),
                address: value.clone(),
                ..AuditEntry::default()
            };
            entry.detail.insert("time".to_owned(), json!(at(99)));
            let mut line = Vec::new();
            Head::default().append(&mut entry, &mut line);
            lines.push(line);
            filters.extend([
                Filter { since: Some(at(number)), ..none.clone() },
                Filter { until: Some(at(number)), ..none.clone() },
                Filter { outcome, ..none.clone() },
                Filter { principal: value.clone(), ..none.clone() },
                Filter { project: value.clone(), address: value.clone(), ..none.clone() },
                Filter { trace_id: value.clone(), token_id: value.clone(), ..none.clone() },
                Filter { route: value, ..none },
            ]);
        }
        for filter in &filters {
            for line in &lines {
                let text = String::from_utf8_lossy(line);
                assert_eq!(Prefilter::new(filter).may_match(line), filter.select(line).is_some(), "{filter:?} {text}");
            }
        }
    }
}
