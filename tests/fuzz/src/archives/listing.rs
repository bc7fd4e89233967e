//! Builds tar archives that pass the format's checksums, whatever they contain.

use sha2::{Digest as _, Sha256};
use tar::{EntryType, Header};

const BLOCK_BYTES: usize = 512;

/// The entries of a listing. Each line is `TYPE MODE NAME DATA`: tar's type flag, the octal mode, the path, and a link's
/// target or the content. For a pax header, the data is one `key=value`.
pub fn entries(listing: &[u8]) -> impl Iterator<Item = [&[u8]; 4]> {
    listing.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()).map(|line| {
        let mut fields = line.splitn(4, |byte| *byte == b' ');
        std::array::from_fn(|_| fields.next().unwrap_or_default())
    })
}

/// The archive of a listing. Unlike tar's own builder, this refuses no path.
pub fn archive(listing: &[u8]) -> Vec<u8> {
    let mut archive = Vec::new();
    for [kind, mode, name, data] in entries(listing) {
        let kind = EntryType::new(kind.first().copied().unwrap_or_default());
        let (target, content) = match kind {
            EntryType::Link | EntryType::Symlink => (data, Vec::new()),
            EntryType::XHeader => (&[][..], [format!("{:05} ", data.len() + 7).as_bytes(), data, b"\n"].concat()),
            _ => (&[][..], data.to_vec()),
        };
        let mut header = Header::new_gnu();
        let old = header.as_old_mut();
        for (field, value) in [(&mut old.name[..], name), (&mut old.mode[..], mode), (&mut old.linkname[..], target)] {
            field.iter_mut().zip(value).for_each(|(to, from)| *to = *from);
        }
        header.set_entry_type(kind);
        header.set_size(content.len() as u64);
        header.set_mtime(1);
        header.set_cksum();
        archive.extend(header.as_bytes());
        archive.extend(content);
        archive.resize(archive.len().next_multiple_of(BLOCK_BYTES), 0);
    }
    archive
}

/// Corrects the checksum of each block that looks like a header.
pub fn with_checksums(archive: &[u8]) -> Vec<u8> {
    let mut archive = archive.to_vec();
    for block in archive.as_chunks_mut::<BLOCK_BYTES>().0.iter_mut().filter(|block| block[257..].starts_with(b"ustar"))
    {
        let mut header = Header::from_byte_slice(block).clone();
        header.set_cksum();
        *block = *header.as_bytes();
    }
    archive
}

/// The backup of a listing, which ends with the checksum of its entries.
pub fn backup(listing: &[u8]) -> Vec<u8> {
    let mut hash = Sha256::new();
    for [_, _, name, data] in entries(listing) {
        hash.update([name, &[0], &(data.len() as u64).to_be_bytes(), data].concat());
    }
    archive(
        &[listing, format!("\n0 600 checksum {}", cpi::ids::ContentDigest(hash.finalize().into()).hex()).as_bytes()]
            .concat(),
    )
}
