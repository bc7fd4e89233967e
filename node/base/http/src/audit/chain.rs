//! The hash chain. A record is one line, `{"seq":N,...,"prev":"HASH","hash":"HASH"}`, whose `hash` is the SHA-256 of
//! the bytes before `,"hash":`. Lines are hashed as stored and never re-encoded.

use node_api::audit::AuditEntry;
use sha2::{Digest as _, Sha256};

/// The length of `,"prev":"HASH"`, and of `,"hash":"HASH"`.
const FIELD_BYTES: usize = 74;
/// Higher sequence numbers can only be forged, and counting on from them could overflow.
pub const SEQ_MAX: u64 = 1 << 62;

/// The newest record of a chain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Head {
    /// Its sequence number; 0 in an empty chain.
    pub seq: u64,
    /// Its hash, in hexadecimal; all zeros in an empty chain.
    pub hash: String,
}

impl Default for Head {
    fn default() -> Self {
        Self { seq: 0, hash: "0".repeat(64) }
    }
}

impl Head {
    /// Appends `entry` to `text` as the next record, and advances to it.
    pub fn append(&mut self, entry: &mut AuditEntry, text: &mut Vec<u8>) {
        self.seq += 1;
        (entry.seq, entry.prev, entry.hash) = (Some(self.seq), Some(std::mem::take(&mut self.hash)), None);
        let start = text.len();
        serde_json::to_writer(&mut *text, entry).expect("only plain fields");
        text.pop();
        self.hash = data_encoding::HEXLOWER.encode(&Sha256::digest(&text[start..]));
        for part in [",\"hash\":\"", &self.hash, "\"}\n"] {
            text.extend_from_slice(part.as_bytes());
        }
    }
}

/// The chain fields of a stored line.
#[derive(Debug, Clone, Copy)]
pub struct Link<'a> {
    /// The sequence number.
    pub seq: u64,
    /// The hash that the line states for its predecessor.
    pub prev: &'a str,
    /// The hash that the line states for itself.
    pub hash: &'a str,
    /// Whether the record is an event of the log.
    pub is_event: bool,
    hashed: &'a [u8],
}

impl<'a> Link<'a> {
    /// Reads the chain fields without parsing the JSON between them. Returns `None` if the line has none.
    pub fn parse(line: &'a [u8]) -> Option<Self> {
        let body = line.strip_suffix(b"\n").unwrap_or(line).strip_suffix(b"}")?;
        let (hashed, hash) = body.split_last_chunk::<FIELD_BYTES>()?;
        let (start, prev) = hashed.split_last_chunk::<FIELD_BYTES>()?;
        let value = |field: &'a [u8], name: &str| {
            str::from_utf8(field.strip_prefix(name.as_bytes())?.strip_suffix(b"\"")?).ok()
        };
        let start = start.strip_prefix(b"{\"seq\":")?;
        let (digits, rest) = start.split_at(start.iter().position(|byte| *byte == b',')?);
        Some(Self {
            seq: str::from_utf8(digits).ok()?.parse().ok().filter(|seq| (1..SEQ_MAX).contains(seq))?,
            prev: value(prev, ",\"prev\":\"")?,
            hash: value(hash, ",\"hash\":\"")?,
            is_event: rest.starts_with(b",\"event\":"),
            hashed,
        })
    }

    /// Whether the line matches its own hash.
    pub fn is_intact(&self) -> bool {
        data_encoding::HEXLOWER.encode(&Sha256::digest(self.hashed)) == self.hash
    }

    /// The head of a chain that ends with this record.
    pub fn head(&self) -> Head {
        Head { seq: self.seq, hash: self.hash.to_owned() }
    }
}
