//! The file index: the modification time and digest of everything that a client sent with a task.
//!
//! It is a folder input of its own, so that the digests of the other folders depend only on their contents. Its tar
//! archive consists of pax global headers, which older releases skip. docs/internals/folder-format.md specifies it.

use crate::archive::header;
use crate::portable::{modified, path_bytes, path_from_bytes};
use cpi::ids::ContentDigest;
use std::collections::BTreeMap;
use std::fs::Metadata;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use tar::EntryType;

const ENTRY_NAME: &str = "causeway-index";
const FILES_KEY: &str = "CAUSEWAY.files";
const SOURCE_KEY: &str = "CAUSEWAY.source";
/// A header ends after the item that reaches this length.
const HEADER_BYTES: usize = 32 << 10;
/// The most that is read of one header.
const HEADER_BYTES_MAX: u64 = 60 << 10;

/// What a client sent, by path in the run's folder.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileIndex {
    /// The digest of the absolute path of the client's folder.
    source: Option<ContentDigest>,
    pub(crate) items: BTreeMap<PathBuf, Item>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Item {
    /// Seconds since 1970 and nanoseconds.
    pub modified: (i64, u32),
    /// `None` for a folder.
    pub digest: Option<ContentDigest>,
}

/// The digest that stands for a symbolic link.
pub(crate) fn link_digest(target: &Path) -> ContentDigest {
    ContentDigest::of(&[&b"link\0"[..], &*path_bytes(target)].concat())
}

fn folder_digest(folder: &Path) -> Option<ContentDigest> {
    Some(ContentDigest::of(folder.canonicalize().ok()?.as_os_str().as_encoded_bytes()))
}

impl FileIndex {
    /// Records the local folder that corresponds to the run's folder.
    pub fn set_source(&mut self, folder: &Path) {
        self.source = folder_digest(folder);
    }

    pub(crate) fn has_source(&self, folder: &Path) -> bool {
        self.source.is_some() && self.source == folder_digest(folder)
    }

    /// Whether an input has the entry `path` of the run's folder.
    pub fn contains(&self, path: &Path) -> bool {
        self.items.contains_key(path.strip_prefix(".").unwrap_or(path))
    }

    /// Adds an input that is a single file.
    pub fn add_file(&mut self, path: &str, digest: ContentDigest, meta: Option<&Metadata>) {
        self.items.insert(path.into(), Item { modified: meta.map(modified).unwrap_or_default(), digest: Some(digest) });
    }

    /// Whether an artifact that begins with `head` is an index.
    pub fn is_index(head: &[u8]) -> bool {
        head.get(..512).map(tar::Header::from_byte_slice).is_some_and(|header| {
            header.entry_type() == EntryType::XGlobalHeader && *header.path_bytes() == *ENTRY_NAME.as_bytes()
        })
    }

    /// The index as an artifact.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut tar = tar::Builder::new(Vec::new());
        let mut append = |key: &str, value: &[u8]| {
            // The length of a pax record includes its own digits.
            let rest = key.len() + value.len() + 3;
            let length = rest + (rest + rest.to_string().len()).to_string().len();
            let record = [format!("{length} {key}=").as_bytes(), value, b"\n"].concat();
            let mut header = header(EntryType::XGlobalHeader, 0o644, length as u64, 0);
            tar.append_data(&mut header, ENTRY_NAME, &record[..]).expect("writing to memory");
        };
        let text = |digest: Option<ContentDigest>| digest.map_or_else(|| "-".to_owned(), |digest| digest.to_string());
        append(SOURCE_KEY, text(self.source).as_bytes());
        let mut value = Vec::new();
        for (path, Item { modified: (seconds, nanos), digest }) in &self.items {
            value.extend_from_slice(format!("{seconds} {nanos} {} ", text(*digest)).as_bytes());
            value.extend_from_slice(&path_bytes(path));
            value.push(0);
            if value.len() >= HEADER_BYTES {
                append(FILES_KEY, &std::mem::take(&mut value));
            }
        }
        append(FILES_KEY, &value);
        tar.into_inner().expect("writing to memory")
    }

    /// Reads an artifact. Returns `None`, after at most 512 bytes, if it is not an index.
    pub fn read(mut content: impl Read) -> io::Result<Option<Self>> {
        let mut head = Vec::new();
        content.by_ref().take(512).read_to_end(&mut head)?;
        if !Self::is_index(&head) {
            return Ok(None);
        }
        let mut index = Self::default();
        for entry in tar::Archive::new(head.as_slice().chain(content)).entries()?.raw(true) {
            index.read_header(entry?)?;
        }
        Ok(Some(index))
    }

    /// Adds what one pax global header lists. Other keys than ours are skipped.
    pub(crate) fn read_header(&mut self, content: impl Read) -> io::Result<()> {
        let mut record = Vec::new();
        content.take(HEADER_BYTES_MAX).read_to_end(&mut record)?;
        let pair = record.splitn(2, |byte| *byte == b' ').nth(1).unwrap_or_default();
        let value = |key: &str| pair.strip_prefix(key.as_bytes())?.strip_prefix(b"=")?.strip_suffix(b"\n");
        if let Some(source) = value(SOURCE_KEY) {
            self.source = parse(source);
        }
        for item in value(FILES_KEY).unwrap_or_default().split(|byte| *byte == 0).filter(|item| !item.is_empty()) {
            let (path, item) = parse_item(item).ok_or_else(|| io::Error::other("invalid item in the file index"))?;
            self.items.insert(path, item);
        }
        Ok(())
    }
}

fn parse<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    std::str::from_utf8(text).ok()?.parse().ok()
}

fn parse_item(item: &[u8]) -> Option<(PathBuf, Item)> {
    let mut fields = item.splitn(4, |byte| *byte == b' ');
    let modified = (parse(fields.next()?)?, parse::<u32>(fields.next()?).filter(|nanos| *nanos < 1_000_000_000)?);
    let digest = parse(fields.next()?);
    Some((path_from_bytes(fields.next()?), Item { modified, digest }))
}
