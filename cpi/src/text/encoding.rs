//! Detects and decodes the encoding of a text file.

use encoding_rs::{Encoding, GB18030, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};

/// The bytes are in none of the supported encodings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("line {line} has a character in an unknown encoding: save the file as UTF-8")]
pub struct DecodeError {
    /// Offset of the first byte that is not UTF-8.
    pub offset: usize,
    /// Its line, from 1.
    pub line: u64,
}

/// Decodes UTF-8, UTF-16 or GB18030, which includes GBK. Removes byte order marks and a final Ctrl-Z, and replaces bare
/// CR line ends with LF. CRLF stays.
///
/// # Errors
/// The encoding is another one, or the text is damaged.
pub fn decode(bytes: &[u8]) -> Result<String, DecodeError> {
    let has_line_end = |ends: [[u8; 2]; 2]| bytes.as_chunks().0.iter().take(2048).any(|unit| ends.contains(unit));
    let (marked, body) = match (Encoding::for_bom(bytes), bytes) {
        (Some((encoding, length)), _) => (Some(encoding), &bytes[length..]),
        (None, [1..=127, 0, _, 0, ..]) => (Some(UTF_16LE), bytes),
        (None, [0, 1..=127, 0, _, ..]) => (Some(UTF_16BE), bytes),
        (None, _) if has_line_end([*b"\n\0", *b"\r\0"]) => (Some(UTF_16LE), bytes),
        (None, _) if has_line_end([*b"\0\n", *b"\0\r"]) => (Some(UTF_16BE), bytes),
        (None, _) => (None, bytes),
    };
    let text = marked.unwrap_or(UTF_8).decode_without_bom_handling_and_without_replacement(body);
    let text = match text {
        Some(text) => text.into_owned(),
        None => {
            let valid = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
            let error = DecodeError { offset: valid.len(), line: valid.matches('\n').count() as u64 + 1 };
            // Damaged UTF-8 often is valid GB18030 as well.
            let is_utf8 = valid.chars().filter(|c| c.len_utf8() >= 3).nth(2).is_some();
            chinese(bytes).filter(|_| marked.is_none() && !is_utf8).ok_or(error)?
        }
    };
    let text = text.trim_start_matches('\u{feff}').trim_end_matches('\u{1a}');
    let mut pieces = text.split('\r');
    let mut result = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        result.push(if piece.starts_with('\n') { '\r' } else { '\n' });
        result.push_str(piece);
    }
    Ok(result)
}

/// Like [`decode`], and takes any other bytes for Windows-1252, in which Excel saves CSV in western Europe.
pub fn decode_or_western(bytes: &[u8]) -> String {
    decode(bytes).unwrap_or_else(|_| WINDOWS_1252.decode(bytes).0.into_owned())
}

/// Decodes GB18030, unless the text looks like Windows-1252, whose accented letters are followed by ASCII.
fn chinese(bytes: &[u8]) -> Option<String> {
    let text = GB18030.decode_without_bom_handling_and_without_replacement(bytes)?;
    let high_bytes = bytes.iter().filter(|byte| !byte.is_ascii()).count();
    let characters = text.chars().filter(|c| !c.is_ascii()).count();
    (high_bytes * 2 > characters * 3).then(|| text.into_owned())
}
