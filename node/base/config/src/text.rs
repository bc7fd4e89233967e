//! Decodes text files as editors and shells save them.

use std::io;

/// [`cpi::text::decode`], for callers that read a file.
pub fn decode_text(bytes: &[u8]) -> io::Result<String> {
    cpi::text::decode(bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_unicode_encoding_gives_the_same_text() {
        let text = "name = \"深圳 𝄞\"\r\n";
        let marked = format!("\u{feff}{text}");
        let utf16 = |bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes).collect::<Vec<_>>();
        for bytes in [text.into(), marked.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(decode_text(&bytes).expect("decoded"), text);
        }
        assert_eq!(decode_text(b"# \xc9\xee\xdb\xda\ra = 1\r").expect("GBK"), "# 深圳\na = 1\n");
        for bytes in [&b"caf\xe9"[..], b"\xff\xfea"] {
            assert!(decode_text(bytes).expect_err("refused").to_string().contains("UTF-8"));
        }
    }
}
