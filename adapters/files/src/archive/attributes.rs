//! What a checkpoint records about an entry beyond a plain tar header: nanoseconds, hard links and holes.
//!
//! Every name of a file has its whole content, zeros included, and a tar header has the attributes in its device numbers.
//! `tar` ignores those, and reads a checkpoint as plain copies with times in whole seconds.

use std::fs::File;
use std::io::{self, Read as _};
use tar::Header;

/// The unit in which zeros become holes.
const BLOCK_BYTES: usize = 4096;
/// The upper bits of a header's major device number, if the device numbers hold attributes.
const SIGNATURE: u32 = 0xCA;

/// The attributes of a checkpoint's file, folder or link.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Attributes {
    /// The fraction of the modification time.
    pub nanos: u32,
    /// Files with this flag that have the same time, mode and content are hard links to each other.
    pub is_linked: bool,
    /// The file's blocks of zeros are holes.
    pub is_sparse: bool,
    /// Whether the entry's tar header has the attributes. All releases must generate the same headers from a manifest
    /// that they exchange, so this is set only where the archive travels instead.
    pub is_in_header: bool,
}

impl Attributes {
    /// The flags as three bits.
    #[cfg(target_os = "linux")]
    pub(crate) fn flags(self) -> u32 {
        u32::from(self.is_linked) | (u32::from(self.is_sparse) << 1) | (u32::from(self.is_in_header) << 2)
    }

    pub(crate) fn from_flags(nanos: u32, flags: u32) -> Self {
        Self { nanos, is_linked: flags & 1 != 0, is_sparse: flags & 2 != 0, is_in_header: flags & 4 != 0 }
    }

    pub(crate) fn of_header(header: &Header) -> Option<Self> {
        let fields = header.as_gnu().filter(|fields| fields.dev_major[0] != 0)?;
        let major = fields.device_major().ok()?;
        let micros = fields.device_minor().ok()?;
        let rest = (major >> 3) & 0x3FF;

        let is_valid = major >> 13 == SIGNATURE && micros < 1_000_000 && rest < 1000;
        is_valid.then(|| Self { is_in_header: true, ..Self::from_flags(micros * 1000 + rest, major) })
    }

    /// Stores them in the device numbers of a GNU header, which have 21 bits each.
    #[cfg(target_os = "linux")]
    pub(crate) fn write_to(self, header: &mut Header) {
        let Some(fields) = header.as_gnu_mut() else { return };
        let flags = Self { is_in_header: true, ..self }.flags();

        fields.set_device_major((SIGNATURE << 13) | ((self.nanos % 1000) << 3) | flags);
        fields.set_device_minor(self.nanos / 1000);
    }
}

/// The blocks of `bytes` that are not all zeros, with their offsets.
pub(crate) fn data_blocks(bytes: &[u8]) -> impl Iterator<Item = (u64, &[u8])> {
    let blocks = (0..).step_by(BLOCK_BYTES).zip(bytes.chunks(BLOCK_BYTES));
    blocks.filter(|(_, block)| **block != [0; BLOCK_BYTES][..block.len()])
}

/// Compares two files from their current offsets.
pub(crate) fn have_same_content(one: &File, other: &File) -> io::Result<bool> {
    let next = |file: &File| {
        let mut piece = Vec::new();
        file.take(256 << 10).read_to_end(&mut piece).map(|_| piece)
    };

    loop {
        let piece = next(one)?;
        if piece != next(other)? {
            return Ok(false);
        }
        if piece.is_empty() {
            return Ok(true);
        }
    }
}
