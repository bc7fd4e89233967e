//! The fields of SFTP packets, version 3. Names are bytes in any encoding, as they are on the disk.
//!
//! Source: draft-ietf-secsh-filexfer-02, and OpenSSH's PROTOCOL for the extensions.

use bytes::BufMut as _;
use std::ffi::OsStr;
use std::fs::Metadata;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;

/// The flags of the attributes that are present.
const SIZE: u32 = 1;
const OWNER: u32 = 2;
const MODE: u32 = 4;
const TIMES: u32 = 8;

/// The attributes that a client wants. The owner is ignored, because a run has only one user.
#[derive(Debug, Default)]
pub(super) struct Attributes {
    pub size: Option<u64>,
    pub mode: Option<u32>,
    /// Access and modification, in Unix seconds.
    pub times: Option<(u32, u32)>,
}

/// The unread part of a request.
pub(super) struct Fields<'a>(pub &'a [u8]);

fn truncated() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the request is truncated")
}

impl<'a> Fields<'a> {
    fn array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let (first, rest) = self.0.split_first_chunk::<N>().ok_or_else(truncated)?;
        self.0 = rest;
        Ok(*first)
    }

    pub fn u8(&mut self) -> io::Result<u8> {
        self.array().map(u8::from_be_bytes)
    }

    pub fn u32(&mut self) -> io::Result<u32> {
        self.array().map(u32::from_be_bytes)
    }

    pub fn u64(&mut self) -> io::Result<u64> {
        self.array().map(u64::from_be_bytes)
    }

    pub fn bytes(&mut self) -> io::Result<&'a [u8]> {
        let length = self.u32()? as usize;
        let (first, rest) = self.0.split_at_checked(length).ok_or_else(truncated)?;
        self.0 = rest;
        Ok(first)
    }

    pub fn name(&mut self) -> io::Result<&'a OsStr> {
        self.bytes().map(OsStr::from_bytes)
    }

    /// Attributes are always the last field, so their extensions are left unread.
    pub fn attributes(&mut self) -> io::Result<Attributes> {
        let flags = self.u32()?;
        let mut wanted = Attributes::default();
        if flags & SIZE != 0 {
            wanted.size = Some(self.u64()?);
        }
        if flags & OWNER != 0 {
            self.u64()?;
        }
        if flags & MODE != 0 {
            wanted.mode = Some(self.u32()?);
        }
        if flags & TIMES != 0 {
            wanted.times = Some((self.u32()?, self.u32()?));
        }
        Ok(wanted)
    }
}

pub(super) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32(bytes.len() as u32);
    out.put_slice(bytes);
}

pub(super) fn put_attributes(out: &mut Vec<u8>, metadata: &Metadata) {
    out.put_u32(SIZE | OWNER | MODE | TIMES);
    out.put_u64(metadata.len());
    for value in [metadata.uid(), metadata.gid(), metadata.mode()] {
        out.put_u32(value);
    }
    for seconds in [metadata.atime(), metadata.mtime()] {
        out.put_u32(u32::try_from(seconds).unwrap_or(0));
    }
}

/// Writes one entry of a list of names.
pub(super) fn put_name(out: &mut Vec<u8>, name: &OsStr, metadata: Option<&Metadata>) {
    put_bytes(out, name.as_bytes());
    let Some(metadata) = metadata else {
        put_bytes(out, name.as_bytes());
        return out.put_u32(0);
    };

    put_bytes(out, &[listing_line(metadata).as_bytes(), name.as_bytes()].concat());
    put_attributes(out, metadata);
}

/// What `ls -ln` prints before a name.
fn listing_line(metadata: &Metadata) -> String {
    let mode = metadata.mode();
    let kind = char::from(b"?pc?d?b?-?l?s???"[((mode >> 12) & 15) as usize]);
    let right = |(index, letter): (usize, char)| if mode & (0o400 >> index) == 0 { '-' } else { letter };
    let rights: String = "rwxrwxrwx".chars().enumerate().map(right).collect();

    let modified = jiff::Timestamp::from_second(metadata.mtime()).unwrap_or_default();
    let is_recent = jiff::Timestamp::now().as_second().abs_diff(modified.as_second()) < 182 * 86_400;
    let date = modified.strftime(if is_recent { "%b %e %H:%M" } else { "%b %e  %Y" });

    let (links, uid, gid, size) = (metadata.nlink(), metadata.uid(), metadata.gid(), metadata.len());
    format!("{kind}{rights} {links:>4} {uid:<8} {gid:<8} {size:>8} {date} ")
}
