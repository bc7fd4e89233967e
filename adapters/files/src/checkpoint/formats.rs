//! Recognises truncated files in the formats that training programs save. Reads only headers and trailers.

use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

/// A longer JSON file or header is not examined.
const JSON_BYTES_MAX: u64 = 16 << 20;
/// A zip archive's end record, with the longest comment.
const ZIP_END_BYTES_MAX: u64 = 22 + 65_535;

/// What a file's format shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Content {
    Complete,
    /// A zip archive with its end record. Writers also add that when an exception interrupts them.
    Closed,
    /// It lacks its end, which some programs leave out on purpose.
    Unterminated,
    Truncated,
    Unknown,
}

/// Examines a file of `length` bytes. `open` is called only for a known `extension`.
pub(super) fn examine(extension: &str, length: u64, open: impl Fn() -> io::Result<File>) -> io::Result<Content> {
    let read = |offset: u64, count: u64| {
        let mut bytes = vec![0; count.min(length.saturating_sub(offset)) as usize];
        open()?.read_exact_at(&mut bytes, offset).map(|()| bytes)
    };
    Ok(match extension {
        "pt" | "pth" | "ckpt" | "npz" | "safetensors" if length == 0 => Content::Unterminated,
        "pt" | "pth" | "ckpt" | "npz" | "bin" | "tar" | "zip" | "keras" | "distcp" if read(0, 4)? == b"PK\x03\x04" => {
            let end = read(length.saturating_sub(ZIP_END_BYTES_MAX), ZIP_END_BYTES_MAX)?;
            let has = |text: &[u8]| end.windows(text.len()).any(|window| window == text);
            // This is what `torch.save` leaves if it cannot pickle its argument.
            let is_hollow = length < ZIP_END_BYTES_MAX && has(b"/.data/serialization_id") && !has(b".pkl");
            if has(b"PK\x05\x06") && !is_hollow { Content::Closed } else { Content::Truncated }
        }
        "safetensors" => match read(0, 8)?.try_into().map(u64::from_le_bytes) {
            Ok(header @ ..=JSON_BYTES_MAX) => safetensors(&read(8, header)?, length.saturating_sub(8 + header)),
            _ => Content::Unknown,
        },
        "json" if length <= JSON_BYTES_MAX => match serde_json::from_slice::<IgnoredAny>(&read(0, length)?) {
            Ok(_) => Content::Complete,
            Err(error) if error.is_eof() => Content::Unterminated,
            Err(_) => Content::Unknown,
        },
        "pkl" | "pickle" if read(0, 1)? == [0x80] && read(length - 1, 1)? != b"." => Content::Unterminated,
        _ => Content::Unknown,
    })
}

fn safetensors(header: &[u8], data_bytes: u64) -> Content {
    #[derive(Deserialize)]
    struct Tensor {
        #[serde(default)]
        data_offsets: (u64, u64),
    }
    match serde_json::from_slice::<BTreeMap<String, Tensor>>(header) {
        Ok(tensors) if tensors.values().all(|tensor| tensor.data_offsets.1 <= data_bytes) => Content::Complete,
        Err(error) if !error.is_eof() => Content::Unknown,
        _ => Content::Truncated,
    }
}
