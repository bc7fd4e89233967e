//! Tells the text of a prompt from the images, audio and files that are embedded in it. Their size says nothing of their tokens.

use foldhash::fast::FixedState;
use std::hash::BuildHasher as _;

/// A shorter string counts as text. Of a longer one, this much is examined.
const MEDIA_BYTES_MIN: usize = 256;
/// The keys under which the APIs have base64 without a `data:` prefix.
const MEDIA_KEYS: [&[u8]; 13] = [
    b"data",
    b"file_data",
    b"image",
    b"images",
    b"image_data",
    b"image_embeds",
    b"audio",
    b"audio_data",
    b"video_data",
    b"multimodal_data",
    b"result",
    b"encrypted_content",
    b"signature",
];

fn is_media(key: &[u8], string: &[u8]) -> bool {
    let Some(head) = string.get(..MEDIA_BYTES_MIN) else { return false };
    if head.starts_with(b"data:") {
        return memchr::memmem::find(head, b";base64,").is_some();
    }
    MEDIA_KEYS.contains(&key) && head.iter().all(|byte| byte.is_ascii_alphanumeric() || b"+/-_=\\".contains(byte))
}

/// The index of the quote that ends the string whose content begins at `start`.
fn string_end(json: &[u8], start: usize) -> Option<usize> {
    let mut at = start;
    loop {
        at += memchr::memchr2(b'"', b'\\', json.get(at..)?)?;
        if json[at] == b'"' {
            return Some(at);
        }
        at += 2;
    }
}

/// Appends `json` to `text`, with a hash in place of each medium, so that prefixes still differ by their media.
pub(super) fn append_text(json: &[u8], text: &mut Vec<u8>) {
    let mut key: &[u8] = b"";
    let mut copied = 0;
    let mut at = 0;

    while let Some(quote) = memchr::memchr(b'"', &json[at..]) {
        let start = at + quote + 1;
        let Some(end) = string_end(json, start) else { break };
        let string = &json[start..end];
        at = end + 1;

        if json[at..].trim_ascii_start().starts_with(b":") {
            key = string;
        } else if is_media(key, string) {
            text.extend_from_slice(&json[copied..start]);
            text.extend_from_slice(&FixedState::default().hash_one(string).to_le_bytes());
            copied = end;
        }
    }
    text.extend_from_slice(&json[copied..]);
}
