//! The file that stands for content in chunks: [`MAGIC`], a [`Header`] as one line of JSON, and a folder manifest of
//! version 1.

use super::invalid;
use crate::folder::Hashing;
use crate::store::{FolderManifest, MANIFEST_BYTES_MAX};
use adapter_contract::chunks::{Part, Restore};
use cpi::ids::ContentDigest;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::path::{Path, PathBuf};

/// No tar archive begins like this, and an output that does is sent as chunks.
pub(crate) const MAGIC: &[u8; 24] = b"\0causeway descriptor v1\n";
const HEADER_BYTES_MAX: u64 = 1 << 20;

/// What a descriptor stands for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    #[default]
    Folder,
    /// The manifest's only entry.
    File,
    /// A checkpoint in the store, which `writers` saved. The manifest is empty.
    Restored { restore: Restore, writers: BTreeSet<usize> },
}

/// The facts that are read without the manifest.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Header {
    pub kind: Kind,
    /// The parts that have its chunks.
    pub parts: Vec<Part>,
    /// The total length of its files. For [`Kind::Restored`], their disk space, which also grows with their number.
    pub size_bytes: u64,
    /// For a checkpoint: how often the run's ranks have saved files other than logs.
    pub saves: u64,
    /// For a checkpoint: the ranks that alone were given some restored files, so that it needs their parts.
    pub shard_holders: BTreeSet<u32>,
    /// For a checkpoint: the step folders that rank 0 has deleted. Once it is merged, those that all ranks are to delete.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deleted_steps: Vec<PathBuf>,
}

impl Header {
    /// `None` if the file is no descriptor.
    pub fn read(path: &Path) -> io::Result<Option<Self>> {
        Self::read_from(&mut BufReader::new(File::open(path)?))
    }

    fn read_from(file: &mut BufReader<File>) -> io::Result<Option<Self>> {
        let mut start = Vec::new();
        file.by_ref().take(MAGIC.len() as u64).read_to_end(&mut start)?;
        if start != MAGIC {
            return Ok(None);
        }

        let mut line = Vec::new();
        file.by_ref().take(HEADER_BYTES_MAX).read_until(b'\n', &mut line)?;
        serde_json::from_slice(&line).map(Some).map_err(|error| invalid(format!("invalid descriptor: {error}")))
    }
}

/// The length of what a file stands for, if it is a descriptor.
pub fn content_bytes(path: &Path) -> Option<u64> {
    Some(Header::read(path).ok()??.size_bytes)
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Descriptor {
    pub header: Header,
    pub manifest: FolderManifest,
}

impl Descriptor {
    /// `None` if the file is no descriptor.
    pub fn read(path: &Path) -> io::Result<Option<Self>> {
        let mut file = BufReader::new(File::open(path)?);
        let Some(header) = Header::read_from(&mut file)? else { return Ok(None) };

        let length = file.get_ref().metadata()?.len();
        let mut bytes = Vec::with_capacity(length.min(MANIFEST_BYTES_MAX) as usize);
        file.take(MANIFEST_BYTES_MAX + 1).read_to_end(&mut bytes)?;
        Ok(Some(Self { header, manifest: FolderManifest::parse(bytes)?.to_version_2()? }))
    }

    /// Reads the files of a gang's ranks. `None` if they are archives.
    pub(crate) fn read_all(files: &[(usize, PathBuf)]) -> io::Result<Option<Vec<(usize, Self)>>> {
        let mut all = Vec::new();
        for (rank, path) in files {
            all.extend(Self::read(path)?.map(|descriptor| (*rank, descriptor)));
        }

        match all.len() {
            0 => Ok(None),
            count if count == files.len() => Ok(Some(all)),
            _ => Err(invalid("some ranks sent archives, and others chunks")),
        }
    }

    /// Replaces the file at `path`, and returns its digest and length.
    pub fn write(&self, path: &Path) -> io::Result<(ContentDigest, u64)> {
        let mut start = MAGIC.to_vec();
        start.extend(serde_json::to_vec(&self.header)?);
        start.push(b'\n');

        let draft = path.with_extension("writing");
        let mut file = Hashing::new(File::create(&draft)?);
        file.write_all(&start)?;
        file.write_all(self.manifest.to_version_1()?.as_bytes())?;
        std::fs::rename(draft, path)?;
        Ok(file.finish())
    }
}
