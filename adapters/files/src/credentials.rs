//! Recognises files with keys and logins, which travel neither to a run nor from it unless the user names them.
//!
//! `credentials.txt` lists their names. The portal's `credentials.ts` uses the same list, and has the same check for a
//! private key.

use ignore::gitignore::{Gitignore, GitignoreBuilder};
use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;
use std::sync::LazyLock;

/// A longer file is no key, even with a chain of certificates.
const KEY_BYTES_MAX: u64 = 64 << 10;
/// As much is read of a file that neither its name nor its first line marks as PEM.
const HEAD_BYTES: usize = 1024;
/// How the keys of PuTTY and age begin.
const KEY_STARTS: [&str; 2] = ["PuTTY-User-Key-File-", "AGE-SECRET-KEY-1"];

static NAMES: LazyLock<Gitignore> = LazyLock::new(|| {
    let mut names = GitignoreBuilder::new(".");
    for line in include_str!("credentials.txt").lines() {
        names.add_line(None, line).expect("each line is a pattern");
    }
    names.build().expect("the list is valid")
});

/// Whether the list has the file `path` as a credential.
pub(crate) fn is_listed(path: &Path) -> bool {
    NAMES.matched(path, false).is_ignore()
}

/// Whether the file at `path` is sent only if the user names it. `name` is its path in the folder that is sent.
pub fn is_credential(path: &Path, name: &Path) -> bool {
    let is_key = path.metadata().is_ok_and(|meta| meta.is_file() && is_private_key(path, meta.len()));
    is_key || is_listed(name)
}

/// Whether the list has the file `path` as a template, a public key or a certificate.
pub(crate) fn is_public(path: &Path) -> bool {
    NAMES.matched(path, false).is_whitelist()
}

/// Whether the file `path` in a run's folder is a credential of `HOME`, where tools use hidden names. Any other file
/// that a run writes is its result, whatever its name or content.
#[cfg(target_os = "linux")]
pub(crate) fn is_in_home(path: &Path) -> bool {
    path.as_os_str().as_encoded_bytes().starts_with(b".") && is_listed(path)
}

/// Whether a file is a private key. Code or prose that quotes one is not. If the file cannot be read, sending it reports
/// that.
pub(crate) fn is_private_key(path: &Path, size_bytes: u64) -> bool {
    (1..=KEY_BYTES_MAX).contains(&size_bytes) && has_key_header(path, size_bytes as usize).unwrap_or(false)
}

fn has_key_header(path: &Path, size_bytes: usize) -> io::Result<bool> {
    let mut file = File::open(path)?;
    let mut bytes = vec![0; size_bytes.min(HEAD_BYTES)];
    file.read_exact(&mut bytes)?;

    // Decoding takes longer than reading. A key begins with its mark, a comment, white space or a byte order mark.
    let has_key_name = path.extension().is_some_and(|end| end == "pem" || end == "key");
    let may_be_key = matches!(bytes[0], b'-' | b'{' | b'P' | b'A' | b'#' | b'\t'..=b'\r' | b' ' | 0xc2 | 0xe1..=0xe3 | 0xef | 0xfe..);
    if !may_be_key && !has_key_name {
        return Ok(false);
    }

    let head = encoding_rs::UTF_8.decode(&bytes).0;
    let first = head.lines().map(str::trim).find(|line| !line.is_empty() && !line.starts_with('#')).unwrap_or_default();
    if KEY_STARTS.iter().any(|start| first.starts_with(start)) {
        return Ok(true);
    }
    // The key of a service account.
    if first.starts_with('{') {
        let value = head.split_once("\"private_key\":").map(|(_, value)| value.trim_start());
        return Ok(value.is_some_and(|value| value.starts_with("\"-----BEGIN ")));
    }
    if !first.starts_with("----") && !has_key_name {
        return Ok(false);
    }

    // The key may follow its certificates.
    file.take(KEY_BYTES_MAX).read_to_end(&mut bytes)?;
    let is_header = |line: &str| line.starts_with("----") && line.contains("BEGIN ") && line.contains("PRIVATE KEY");
    Ok(encoding_rs::UTF_8.decode(&bytes).0.lines().map(str::trim).any(is_header))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_key(name: &str, content: &[u8]) -> bool {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join(name), content).unwrap();
        is_private_key(&folder.path().join(name), content.len() as u64)
    }

    #[test]
    fn a_key_is_found_however_it_was_saved() {
        let key = "-----BEGIN RSA PRIVATE KEY-----\r\nabc\r\n";
        let after_certificate = format!("-----BEGIN CERTIFICATE-----\n{}{key}", "abc\n".repeat(900));
        for text in [
            key,
            &format!("\u{feff}\n# staging\n  {key}"),
            &after_certificate,
            "-----BEGIN PGP PRIVATE KEY BLOCK-----\n",
            "---- BEGIN SSH2 ENCRYPTED PRIVATE KEY ----\n",
            "PuTTY-User-Key-File-3: ssh-ed25519\n",
            "# created: today\nAGE-SECRET-KEY-1ABC\n",
            "{\n  \"type\": \"service_account\",\n  \"private_key\": \"-----BEGIN PRIVATE KEY-----\\nabc\"\n}",
        ] {
            assert!(is_key("deploy", text.as_bytes()), "{text}");
        }

        let utf16: Vec<u8> = format!("\u{feff}{key}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert!(is_key("deploy", &utf16));
        assert!(is_key("tls.pem", format!("Bag Attributes\n{key}").as_bytes()));
    }

    #[test]
    fn public_keys_and_quoted_keys_are_no_credentials() {
        for (name, text) in [
            ("ca.pem", "-----BEGIN CERTIFICATE-----\n"),
            ("a.key", "-----BEGIN PUBLIC KEY-----\n"),
            ("test.py", "KEY = '''\n-----BEGIN PRIVATE KEY-----\n'''"),
            ("settings.json", "{ \"private_key\": \"keys/deploy.pem\" }"),
            ("empty.key", ""),
        ] {
            assert!(!is_key(name, text.as_bytes()), "{name}");
        }
    }
}
