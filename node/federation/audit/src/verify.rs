//! Verifies the chain in one pass, and compares it with checkpoints.

use crate::checkpoint::{self, Trailer};
use jiff::Timestamp;
use node_api::audit::{AuditCheckpoint, AuditDamage, AuditEntry, AuditProblem, AuditReport};
use node_http::audit::chain::{Head, Link};
use node_http::audit::reader::LogFile;
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::path::Path;

/// The limit of problems, and of notes, in a report.
const FINDINGS_MAX: usize = 100;

/// Verified checkpoints by sequence number and hash.
#[derive(Debug, Default)]
pub(crate) struct Anchors(BTreeMap<u64, BTreeMap<String, Anchor>>);

#[derive(Debug)]
struct Anchor {
    time: Timestamp,
    /// A few of those who hold it, for messages.
    holders: BTreeSet<String>,
    is_at_peer: bool,
}

impl Anchors {
    pub fn add(&mut self, checkpoint: &AuditCheckpoint, holder: &str, is_peer: bool) {
        let anchor = self.0.entry(checkpoint.seq).or_default().entry(checkpoint.hash.clone());
        let anchor = anchor.or_insert(Anchor { time: checkpoint.time, holders: BTreeSet::new(), is_at_peer: false });
        anchor.time = anchor.time.min(checkpoint.time);
        anchor.is_at_peer |= is_peer;
        if anchor.holders.len() < 4 {
            anchor.holders.insert(holder.to_owned());
        }
    }
}

impl Anchor {
    fn describe(&self, seq: u64) -> String {
        let holders = self.holders.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
        format!("the checkpoint of record {seq}, signed at {:.0} and held by {holders}", self.time)
    }
}

fn span(first: u64, last: u64) -> String {
    if first == last { format!("record {first}") } else { format!("records {first} to {last}") }
}

#[derive(Default)]
struct Verifier {
    /// Damage and checkpoints before this record are ignored.
    from: u64,
    report: AuditReport,
    last: Head,
    /// Lines before the first record, and their digest.
    old_lines: u64,
    old_digest: Sha256,
    /// What the `upgraded` event states about those lines.
    upgraded: Option<(u64, String)>,
    /// The newest record that expired, and when. 0 if only files of release 0.1.0 expired.
    expired: Option<(u64, Timestamp)>,
    /// The first record after each restore, and its time.
    restores: Vec<(u64, Timestamp)>,
    left_out: u64,
    /// The checkpoints that match, with their times.
    matched: Vec<(u64, Timestamp)>,
    mismatched: BTreeSet<(u64, String)>,
    covered: u64,
}

impl Verifier {
    fn problem(&mut self, kind: AuditDamage, seq: u64, last_seq: u64, message: String) {
        if last_seq < self.from {
            return;
        }
        let is_repeat = self.report.problems.last().is_some_and(|last| (last.kind, last.seq) == (kind, seq));
        if !is_repeat && self.report.problems.len() < 2 * FINDINGS_MAX {
            self.report.problems.push(AuditProblem { kind, seq, last_seq, message });
        }
    }

    fn note(&mut self, text: String) {
        if self.report.notes.len() < FINDINGS_MAX {
            self.report.notes.push(text);
        }
    }

    fn line(&mut self, line: &[u8], anchors: &Anchors) {
        let (is_first, next) = (self.report.records == 0, self.last.seq + 1);
        let Some(link) = Link::parse(line) else {
            if is_first {
                self.old_lines += 1;
                self.old_digest.update(line);
            } else {
                let message = format!("a line after record {} is not part of the chain", self.last.seq);
                self.problem(AuditDamage::Inserted, next, next, message);
            }
            return;
        };
        self.report.records += 1;
        if is_first {
            self.report.first_seq = link.seq;
        }
        let seq = link.seq;
        if !link.is_intact() {
            // Its sequence number may be what was altered.
            let seq = if is_first { seq } else { next };
            self.problem(AuditDamage::Altered, seq, seq, format!("record {seq} does not match its hash"));
            self.last = Head { seq, ..link.head() };
            return;
        }
        if seq < next {
            return self.out_of_order(seq);
        }
        if seq > next && !is_first {
            self.problem(AuditDamage::Removed, next, seq - 1, format!("the log lacks {}", span(next, seq - 1)));
        } else if seq == next && link.prev != self.last.hash {
            let first = self.last.seq.max(1);
            self.problem(
                AuditDamage::Altered,
                first,
                seq,
                format!("record {seq} does not follow from the one before it"),
            );
        }
        self.last = link.head();
        if link.is_event {
            self.event(seq, &serde_json::from_slice(line).unwrap_or_default());
        }
        for (hash, anchor) in anchors.0.get(&seq).into_iter().flatten() {
            if hash == link.hash {
                self.matched.push((seq, anchor.time));
                self.covered = if anchor.is_at_peer { seq } else { self.covered };
            } else {
                self.mismatched.insert((seq, hash.clone()));
            }
        }
    }

    fn out_of_order(&mut self, seq: u64) {
        let last = self.last.seq;
        let is_gap = |problem: &&mut AuditProblem| {
            matches!(problem.kind, AuditDamage::Removed | AuditDamage::Reordered)
                && (problem.seq..=problem.last_seq).contains(&seq)
        };
        match self.report.problems.iter_mut().find(is_gap) {
            Some(gap) if gap.kind == AuditDamage::Removed => {
                (gap.kind, gap.message) = (AuditDamage::Reordered, format!("record {seq} comes after record {last}"));
            }
            Some(_) => {}
            None if seq < self.report.first_seq => {
                self.problem(AuditDamage::Reordered, seq, last, format!("record {seq} comes after record {last}"));
            }
            None => {
                let message = format!("a second record {seq} comes after record {last}");
                self.problem(AuditDamage::Inserted, last + 1, last + 1, message);
            }
        }
    }

    fn event(&mut self, seq: u64, entry: &AuditEntry) {
        let number = |name: &str| entry.detail.get(name).and_then(|value| value.as_u64()).unwrap_or(0);
        let text = |name: &str| entry.detail.get(name).and_then(|value| value.as_str()).unwrap_or("unknown");
        match entry.event.as_deref().unwrap_or_default() {
            "upgraded" if seq == 1 => self.upgraded = Some((number("lines"), text("sha256").to_owned())),
            "expired" => self.expired = self.expired.max(Some((number("through"), entry.time))),
            "gap" => self.left_out = self.left_out.saturating_add(entry.left_out.unwrap_or(0)),
            "restored" if self.restores.len() < FINDINGS_MAX => {
                self.restores.push((seq, entry.time));
                self.note(format!("record {seq}: the node was restored from a backup of {}", text("backup_time")));
            }
            _ => {}
        }
    }

    /// Checks that whatever precedes the first record either expired or is what release 0.1.0 left.
    fn check_start(&mut self) {
        let (first, lines) = (self.report.first_seq, self.old_lines);
        let missing = self.expired.map_or(0, |(through, _)| through).saturating_add(1);
        if first > missing && !self.report.problems.iter().any(|problem| problem.seq <= missing) {
            let message = format!("the log lacks {}, and no expiry is recorded", span(missing, first - 1));
            self.problem(AuditDamage::Removed, missing, first - 1, message);
        }
        if let Some((through, time)) = self.expired.filter(|(through, _)| *through > 0) {
            self.note(format!("{} expired, the last at {time:.0}", span(1, through)));
        }
        let digest = data_encoding::HEXLOWER.encode(&self.old_digest.finalize_reset());
        match self.upgraded.take() {
            Some((stated, hash)) if hash != digest && (self.expired.is_none() || lines >= stated) => {
                self.problem(
                    AuditDamage::Altered,
                    1,
                    1,
                    "the lines of release 0.1.0 before record 1 were changed".to_owned(),
                );
            }
            None if lines > 0 && first > 0 => {
                let message = format!("a line before record {first} is not part of the chain");
                self.problem(AuditDamage::Inserted, first, first, message);
            }
            Some((_, hash)) if hash == digest => {
                self.note(format!("{lines} lines of release 0.1.0 match the digest in record 1"))
            }
            _ if lines > 0 => {
                self.note(format!("{lines} lines are unchained, as in release 0.1.0, and cannot be verified"))
            }
            _ => {}
        }
    }

    /// Reports the checkpoints that the log contradicts or does not reach: per cause, the newest one.
    fn check_anchors(&mut self, anchors: &Anchors) {
        let mut found = BTreeMap::new();
        for (seq, hash, anchor) in
            anchors.0.range(self.from..).flat_map(|(seq, all)| all.iter().map(move |(hash, one)| (*seq, hash, one)))
        {
            let is_beyond = seq > self.last.seq;
            if !is_beyond && !self.mismatched.contains(&(seq, hash.clone())) {
                continue;
            }
            let restore = self.restores.iter().find(|(first, time)| *first <= seq && anchor.time < *time);
            // A later checkpoint proves nothing: it may have been signed after the log was rewritten.
            let confirmed = self.matched.iter().rev().find(|(at, time)| *at < seq && *time <= anchor.time);
            let is_continued = self.matched.last().is_some_and(|(_, time)| *time > anchor.time);
            let (kind, first) = match restore {
                Some((first, _)) => (AuditDamage::LostInRestore, *first),
                None if is_beyond && !is_continued => (AuditDamage::Truncated, self.last.seq + 1),
                None => (AuditDamage::Rewritten, confirmed.map_or(self.report.first_seq.max(1), |(at, _)| at + 1)),
            };
            found.insert((first, kind as u8), (kind, seq, anchor));
        }
        for ((first, _), (kind, seq, anchor)) in found {
            let (records, checkpoint) = (span(first, seq), anchor.describe(seq));
            let message = match kind {
                AuditDamage::LostInRestore => {
                    format!("the restored backup lacks the original {records}; see {checkpoint}")
                }
                AuditDamage::Truncated => format!("the log ends at record {}, before {checkpoint}", self.last.seq),
                _ => format!("the log was cut or rewritten within {records}: it contradicts {checkpoint}"),
            };
            self.problem(kind, first, seq, message);
        }
    }
}

/// Verifies `files`, the oldest first, ignoring the line `trailer`. Blocking.
pub(crate) fn verify(files: &[LogFile], anchors: &Anchors, from: u64, trailer: &[u8]) -> io::Result<AuditReport> {
    let mut verifier = Verifier { from, ..Verifier::default() };
    for (at, file) in files.iter().enumerate() {
        let mut left = file.bytes;
        file.lines(|line| {
            left -= line.len() as u64;
            if left == 0
                && at + 1 == files.len()
                && !line.ends_with(b"\n")
                && line != trailer
                && Link::parse(line).is_none()
            {
                verifier.note("the last line is incomplete, as after a crash, and was skipped".to_owned());
            } else if line != trailer {
                verifier.line(line, anchors);
            }
            true
        })?;
    }
    verifier.check_start();
    verifier.check_anchors(anchors);
    if verifier.left_out > 0 {
        verifier.note(format!("{} calls were dropped because the disk was too slow or full", verifier.left_out));
    }
    if from > 1 {
        verifier.note(format!("damage and checkpoints before record {from} were ignored"));
    }
    let Verifier { mut report, last, covered, .. } = verifier;
    report.problems.sort_by_key(|problem| problem.seq);
    report.problems.truncate(FINDINGS_MAX);
    report.intact = report.problems.is_empty();
    report.last_seq = last.seq;
    report.uncovered = last.seq.saturating_sub(covered.max(report.first_seq.saturating_sub(1)));
    Ok(report)
}

/// What [`verify_offline`] compares a log with, besides its own checkpoint.
#[derive(Debug, Clone, Default)]
pub struct OfflineOptions {
    /// Checkpoints from a peer. The caller vouches for their keys.
    pub checkpoints: Vec<AuditCheckpoint>,
    /// The key, in hexadecimal, that must have signed the log's own checkpoint.
    pub key: Option<String>,
    /// Damage and checkpoints before this record are ignored.
    pub from: u64,
}

/// Verifies a data folder or an export without a node. Blocking.
pub fn verify_offline(path: &Path, options: &OfflineOptions) -> io::Result<AuditReport> {
    let (own, files, trailer) = if path.is_dir() {
        // The checkpoint is read first, in case the node is running.
        (checkpoint::load(path)?, LogFile::open_all(path)?, Vec::new())
    } else if path.metadata()?.is_file() {
        let file = LogFile::new(File::open(path)?)?;
        let last = file.last_line()?;
        let own = serde_json::from_slice::<Trailer>(&last).ok().map(|trailer| trailer.checkpoint);
        let trailer = if own.is_some() { last } else { Vec::new() };
        (own, vec![file], trailer)
    } else {
        return Err(io::Error::other("expected a data folder or a regular file"));
    };
    if files.is_empty() && own.is_none() {
        return Err(io::Error::new(io::ErrorKind::NotFound, "there is no audit log in this folder"));
    }
    let mut anchors = Anchors::default();
    for checkpoint in &options.checkpoints {
        let seq = checkpoint.seq;
        if checkpoint::signer(checkpoint).is_none() {
            return Err(io::Error::other(format!("the given checkpoint of record {seq} has an invalid signature")));
        }
        if let Some(own) = own.as_ref().filter(|own| own.region != checkpoint.region) {
            return Err(io::Error::other(format!(
                "the log is of {}, the checkpoints of {}",
                own.region, checkpoint.region
            )));
        }
        anchors.add(checkpoint, "the peer", true);
    }
    let signed = match own {
        None => Err("there is no signed checkpoint: it was removed, the export is filtered or cut, or release 0.1.0 wrote the log".to_owned()),
        Some(own) if checkpoint::signer(&own).is_none() => Err("the log's checkpoint has an invalid signature".to_owned()),
        Some(own) if options.key.as_ref().is_some_and(|key| !key.eq_ignore_ascii_case(&own.key)) => {
            Err(format!("the log's checkpoint was signed by another key, {}", own.key))
        }
        Some(own) => {
            anchors.add(&own, "the log itself", false);
            Ok(format!("{} signed record {} at {:.0} with the key {}", own.region, own.seq, own.time, own.key))
        }
    };
    let mut report = verify(&files, &anchors, options.from, &trailer)?;
    match signed {
        Ok(note) => report.notes.push(note),
        Err(message) => {
            let seq = report.last_seq + 1;
            report.problems.push(AuditProblem { kind: AuditDamage::Unsigned, seq, last_seq: seq, message });
            report.intact = false;
        }
    }
    Ok(report)
}
