//! Version 1 of the folder manifest, which releases up to 0.5.0 stored.
//!
//! It is also what ranks and their node exchange. Any worker, runner, plugin or node on that way may run 0.5.0, which reads
//! no other, and they are upgraded in any order.
//!
//! ```text
//! manifest  "\0CWTREE1", entries
//! entry     path, mode: u32, mtime: u64, inherited: u8, has writer: u8, writer: u32, content
//! ```
//!
//! The attributes have no fields. The 23 bits above the permissions in `mode` hold
//! `ATTRIBUTES_BASE + microseconds * 8 + flags`. The last three digits of the nanoseconds are in `writer` if the entry
//! has no writer, and are lost otherwise.

use super::{Decoder, FolderManifest, check_length, encode_content, encode_path};
use crate::archive::Attributes;
use crate::tree::Entry;
use std::io;

pub(super) const MAGIC: &[u8; 8] = b"\0CWTREE1";

const PERMISSION_BITS: u32 = 9;
/// The values from here to the largest of 23 bits are attributes. No tar archive has such a mode.
const ATTRIBUTES_BASE: u32 = (1 << 23) - 8_000_000;

pub(super) fn decode(decoder: &mut Decoder<'_>) -> Option<Entry> {
    let path = decoder.path()?;
    let mode = decoder.number()?;
    let mtime = u64::from_be_bytes(decoder.array()?);
    let is_inherited = decoder.flag()?;
    let has_writer = decoder.flag()?;
    let rank = decoder.number()?;
    let content = decoder.content()?;

    let attributes = (mode >> PERMISSION_BITS).checked_sub(ATTRIBUTES_BASE).map(|value| {
        let last_digits = if has_writer { 0 } else { rank % 1000 };
        Attributes::from_flags(value / 8 * 1000 + last_digits, value % 8)
    });
    let mode = if attributes.is_some() { mode & 0o777 } else { mode };
    Some(Entry { path, mode, mtime, writer: has_writer.then_some(rank), is_inherited, content, attributes })
}

impl FolderManifest {
    /// The same folder as it is stored and sent to other regions.
    pub(crate) fn to_version_2(&self) -> io::Result<Self> {
        let mut converted = Self::default();
        converted.reserve(self.bytes.len());
        self.entries().try_for_each(|entry| converted.push(&entry))?;
        Ok(converted)
    }

    /// The same folder on its way to or from a rank. It may have another name and tar stream.
    pub fn to_version_1(&self) -> io::Result<Self> {
        let mut bytes = Vec::with_capacity(self.bytes.len());
        bytes.extend_from_slice(MAGIC);
        for entry in self.entries() {
            encode(&mut bytes, &entry);
        }

        check_length(bytes.len())?;
        Ok(Self { bytes, ..*self })
    }
}

fn encode(out: &mut Vec<u8>, entry: &Entry) {
    let mode = entry.attributes.map_or(entry.mode, |attributes| {
        let value = ATTRIBUTES_BASE + attributes.nanos / 1000 * 8 + attributes.flags();
        (value << PERMISSION_BITS) | (entry.mode & 0o777)
    });
    let last_digits = entry.attributes.map_or(0, |attributes| attributes.nanos % 1000);

    encode_path(out, entry.name());
    out.extend_from_slice(&mode.to_be_bytes());
    out.extend_from_slice(&entry.mtime.to_be_bytes());
    out.push(entry.is_inherited.into());
    out.push(entry.writer.is_some().into());
    out.extend_from_slice(&entry.writer.unwrap_or(last_digits).to_be_bytes());
    encode_content(out, entry);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tree::Content;

    /// A folder without a writer, and a link that rank 7 wrote. Both have attributes.
    const STORED: &[u8] = b"\0CWTREE1\
        \0\x01d\x2a\x00\x01\xed\0\0\0\0\0\0\0\x09\x01\0\0\0\x03\x15\0\
        \0\x01l\x2a\x00\x0b\xff\0\0\0\0\0\0\0\x09\0\x01\0\0\0\x07\x01\0\x01d";

    /// The entries of `STORED`, with this fraction of the link's time.
    fn entries(link_nanos: u32) -> [Entry; 2] {
        let of_folder = Attributes { nanos: 123_456_789, ..Attributes::default() };
        let of_link = Attributes { nanos: link_nanos, is_linked: true, is_sparse: false, is_in_header: true };

        let folder = Entry::new("d".into(), 0o755, 9, Content::Folder);
        let link = Entry::new("l".into(), 0o777, 9, Content::Link("d".into()));
        [
            Entry { is_inherited: true, attributes: Some(of_folder), ..folder },
            Entry { writer: Some(7), attributes: Some(of_link), ..link },
        ]
    }

    #[test]
    fn a_stored_manifest_keeps_its_bytes_and_its_entries() {
        let manifest = FolderManifest::parse(STORED.to_vec()).unwrap();

        assert_eq!(manifest.as_bytes(), STORED);
        assert!(manifest.entries().eq(entries(123_456_000)));
        for (position, entry) in manifest.positioned_entries() {
            assert_eq!(manifest.entry_at(position), Some(entry));
        }
    }

    #[test]
    fn only_version_2_has_the_nanoseconds_of_an_entry_with_a_writer() {
        let mut manifest = FolderManifest::default();
        for entry in entries(123_456_789) {
            manifest.push(&entry).unwrap();
        }

        assert!(manifest.as_bytes().starts_with(b"\0CWTREE2"));
        assert!(FolderManifest::parse(manifest.as_bytes().to_vec()).unwrap().entries().eq(entries(123_456_789)));
        assert_eq!(manifest.to_version_1().unwrap(), FolderManifest::parse(STORED.to_vec()).unwrap());
    }

    #[test]
    fn appending_converts_a_stored_manifest_unless_it_fails() {
        let mut manifest = FolderManifest::parse(STORED.to_vec()).unwrap();
        let added = Entry::new("e".into(), 0o700, 0, Content::Folder);

        let attributes = Some(Attributes { nanos: 1_000_000_000, ..Attributes::default() });
        assert!(manifest.push(&Entry { attributes, ..added.clone() }).is_err());
        assert_eq!(manifest.as_bytes(), STORED);

        manifest.push(&added).unwrap();
        assert!(manifest.as_bytes().starts_with(b"\0CWTREE2"));
        assert!(manifest.entries().eq(entries(123_456_000).into_iter().chain([added])));
    }
}
