//! Verifies a download against the task's digest, a hub's hash, or a checksum that the S3 server states.

use super::http::header;
use cpi::ids::ContentDigest;
use cpi::reason::{Reason, ReasonCode};
use data_encoding::{BASE64, HEXLOWER};
use md5::{Digest as _, Md5};
use reqwest::Response;
use ring::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY, SHA256};

enum Hasher {
    Sha(Box<Context>),
    Crc32c(u32),
    Crc32(flate2::Crc),
    Md5(Md5),
}

impl Hasher {
    fn sha256() -> Self {
        Self::Sha(Box::new(Context::new(&SHA256)))
    }
}

impl Clone for Hasher {
    fn clone(&self) -> Self {
        match self {
            Self::Sha(hasher) => Self::Sha(hasher.clone()),
            Self::Crc32c(sum) => Self::Crc32c(*sum),
            Self::Md5(hasher) => Self::Md5(hasher.clone()),
            Self::Crc32(hasher) => {
                let mut copy = flate2::Crc::new();
                copy.combine(hasher);
                Self::Crc32(copy)
            }
        }
    }
}

/// An expected hash, and the hash of the content so far.
#[derive(Clone)]
pub struct Checksum {
    hasher: Hasher,
    expected: Vec<u8>,
    /// Where the server states it; `None` for the task's digest.
    header: Option<&'static str>,
}

impl Checksum {
    pub(super) fn of_task(digest: ContentDigest) -> Self {
        Self { hasher: Hasher::sha256(), expected: digest.0.to_vec(), header: None }
    }

    /// A SHA-256 from a hub's listing.
    pub fn listed_sha256(expected: Vec<u8>) -> Self {
        Self { hasher: Hasher::sha256(), expected, header: Some("listed SHA-256") }
    }

    /// The id that Git gives a file of this length.
    pub fn listed_git_blob(expected: Vec<u8>, length: u64) -> Self {
        let mut hasher = Box::new(Context::new(&SHA1_FOR_LEGACY_USE_ONLY));
        hasher.update(format!("blob {length}\0").as_bytes());
        Self { hasher: Hasher::Sha(hasher), expected, header: Some("listed Git hash") }
    }

    /// Returns a checksum of the whole object, if the response has one.
    pub(super) fn of_object(response: &Response) -> Option<Self> {
        // A checksum of parts ends with `-N`, and is not valid Base64.
        let stated = |name, hasher| {
            let expected = BASE64.decode(header(response, name)?.as_bytes()).ok()?;
            let is_whole = header(response, "x-amz-checksum-type") != Some("COMPOSITE");
            is_whole.then_some(Self { hasher, expected, header: Some(name) })
        };
        stated("x-amz-checksum-crc32c", Hasher::Crc32c(0))
            .or_else(|| stated("x-amz-checksum-crc32", Hasher::Crc32(flate2::Crc::new())))
            .or_else(|| stated("x-amz-checksum-sha256", Hasher::sha256()))
            .or_else(|| {
                Some(Self { hasher: Hasher::Md5(Md5::new()), expected: md5_etag(response)?, header: Some("ETag") })
            })
    }

    pub(super) fn update(&mut self, bytes: &[u8]) {
        match &mut self.hasher {
            Hasher::Sha(hasher) => hasher.update(bytes),
            Hasher::Crc32c(sum) => *sum = crc32c::crc32c_append(*sum, bytes),
            Hasher::Crc32(hasher) => hasher.update(bytes),
            Hasher::Md5(hasher) => hasher.update(bytes),
        }
    }

    pub(super) fn verify(self) -> Result<(), Reason> {
        let found = match self.hasher {
            Hasher::Sha(hasher) => hasher.finish().as_ref().to_vec(),
            Hasher::Crc32c(sum) => sum.to_be_bytes().to_vec(),
            Hasher::Crc32(hasher) => hasher.sum().to_be_bytes().to_vec(),
            Hasher::Md5(hasher) => hasher.finalize().to_vec(),
        };
        if found == self.expected {
            return Ok(());
        }
        let (found, expected) = (HEXLOWER.encode(&found), HEXLOWER.encode(&self.expected));
        let detail = match self.header {
            Some(header) => format!("the content's checksum is {found}, but the server's {header} is {expected}"),
            None => format!("the content is sha256:{found}, but the task expects sha256:{expected}"),
        };
        Err(Reason::new(ReasonCode::InputCorrupt, detail))
    }
}

/// Returns the ETag if it is the content's MD5. It is not for objects that were uploaded in parts, are encrypted with
/// a key of the user's, or lie in a directory bucket.
fn md5_etag(response: &Response) -> Option<Vec<u8>> {
    let is_opaque = header(response, "x-amz-server-side-encryption").is_some_and(|kind| kind != "AES256")
        || header(response, "x-amz-server-side-encryption-customer-algorithm").is_some()
        || header(response, "x-amz-storage-class") == Some("EXPRESS_ONEZONE");
    let etag = HEXLOWER.decode(header(response, "etag")?.trim_matches('"').as_bytes()).ok()?;
    (etag.len() == 16 && !is_opaque).then_some(etag)
}
