//! Finds the user's SSH keys. No message quotes a file's content, because it may be a secret.

use crate::exit::CliError;
use crate::output::Output;
use std::path::{Path, PathBuf};

/// The most keys that a machine takes.
const KEYS_MAX: usize = 8;
const FILE_BYTES_MAX: u64 = 64 << 10;
const KEY_TYPES: [&str; 7] = [
    "ssh-ed25519",
    "ssh-rsa",
    "ecdsa-sha2-nistp256",
    "ecdsa-sha2-nistp384",
    "ecdsa-sha2-nistp521",
    "sk-ssh-ed25519@openssh.com",
    "sk-ecdsa-sha2-nistp256@openssh.com",
];

/// Why a file has no usable keys.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum KeyError {
    #[error("this is a private key, which must stay on this machine; give its public key, usually the file with .pub")]
    Private,
    #[error("this public key is not in OpenSSH's format; convert it with `ssh-keygen -i -f FILE`")]
    OtherFormat,
    #[error("line {0} is not an Ed25519, ECDSA or RSA public key without options, as in `ssh-ed25519 AAAA... comment`")]
    NotAKey(usize),
    #[error("the key in line {0} is damaged or incomplete")]
    Damaged(usize),
    #[error("the file has no key")]
    Empty,
}

/// The keys in the files that the user named.
pub(super) fn read_all(files: &[String]) -> Result<Vec<String>, CliError> {
    let mut keys = Vec::new();
    for file in files {
        add_new(&mut keys, read(file)?);
    }

    if keys.len() > KEYS_MAX {
        return Err(CliError::usage(format!("--ssh-key: a machine takes at most {KEYS_MAX} keys, not {}", keys.len())));
    }
    Ok(keys)
}

/// The keys in `~/.ssh/id_*.pub`. An unusable file is only a warning, because the user did not name it.
pub(super) fn defaults(output: &Output) -> Vec<String> {
    let mut keys = Vec::new();
    for file in default_files() {
        match read(&file.to_string_lossy()) {
            Ok(found) => add_new(&mut keys, found),
            Err(error) => output.warn_always(&format!("skipped {error}")),
        }
    }

    if keys.is_empty() {
        output.warn_always(
            "found no SSH key in ~/.ssh/id_*.pub, so `causeway ssh` will have none to log in with, and a key cannot be \
             added later. Make one with `ssh-keygen` or name one with --ssh-key FILE; --no-ssh-key hides this warning",
        );
    }
    if keys.len() > KEYS_MAX {
        output.warn_always(&format!("passing the first {KEYS_MAX} of {} SSH keys; choose with --ssh-key", keys.len()));
        keys.truncate(KEYS_MAX);
    }
    keys
}

/// The private halves of the default keys. By itself, ssh tries only a few fixed names, and not `id_work`.
pub(crate) fn default_identities() -> Vec<PathBuf> {
    default_files().into_iter().map(|file| file.with_extension("")).filter(|file| file.is_file()).collect()
}

/// The private half of one of `files`, as a word for a shell, if `causeway ssh` would not try any of them.
pub(super) fn extra_identity(files: &[String]) -> Option<String> {
    let identities: Vec<&str> =
        files.iter().filter_map(|file| file.strip_suffix(".pub")).filter(|file| Path::new(file).is_file()).collect();
    let defaults: Vec<PathBuf> = default_identities().iter().filter_map(|file| file.canonicalize().ok()).collect();

    let is_default = |file: &&str| Path::new(file).canonicalize().is_ok_and(|file| defaults.contains(&file));
    if identities.iter().any(is_default) {
        return None;
    }
    crate::system::command_line(&[(*identities.first()?).to_owned()]).ok()
}

fn default_files() -> Vec<PathBuf> {
    std::env::home_dir().map(|home| public_files(&home.join(".ssh"))).unwrap_or_default()
}

fn public_files(folder: &Path) -> Vec<PathBuf> {
    let is_public = |name: &str| name.starts_with("id_") && name.ends_with(".pub") && !name.ends_with("-cert.pub");
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();

    let mut files: Vec<PathBuf> =
        entries.filter(|entry| entry.file_name().to_str().is_some_and(is_public)).map(|entry| entry.path()).collect();
    files.sort();
    files
}

fn read(file: &str) -> Result<Vec<String>, CliError> {
    let text = crate::read_text(file, FILE_BYTES_MAX)?;
    parse(&text).map_err(|error| CliError::usage(format!("{file}: {error}")))
}

/// Adds the keys that `keys` lacks. Comments do not make a difference.
fn add_new(keys: &mut Vec<String>, found: Vec<String>) {
    for key in found {
        if !keys.iter().any(|known| known.split(' ').nth(1) == key.split(' ').nth(1)) {
            keys.push(key);
        }
    }
}

/// Returns each key as one line whose words are separated by single spaces.
fn parse(text: &str) -> Result<Vec<String>, KeyError> {
    if text.contains("PRIVATE KEY") || text.contains("PuTTY-User-Key-File") {
        return Err(KeyError::Private);
    }
    if text.contains("PUBLIC KEY-----") || text.contains("BEGIN SSH2 PUBLIC KEY") {
        return Err(KeyError::OtherFormat);
    }

    let mut keys = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        // Concatenated files have a byte order mark at the start of each.
        let words: Vec<&str> = line.trim_start_matches('\u{feff}').split_whitespace().collect();
        match words.as_slice() {
            [] => {}
            [first, ..] if first.starts_with('#') => {}
            [kind, ..] if !KEY_TYPES.contains(kind) => return Err(KeyError::NotAKey(number)),
            [kind, encoded, ..] if is_whole(kind, encoded) => keys.push(words.join(" ")),
            _ => return Err(KeyError::Damaged(number)),
        }
    }

    if keys.is_empty() { Err(KeyError::Empty) } else { Ok(keys) }
}

/// The keys in a file's text, or why it is refused.
pub fn parse_ssh_keys(text: &str) -> Result<Vec<String>, String> {
    parse(text).map_err(|error| error.to_string())
}

/// Whether `encoded` is a sequence of length-prefixed fields that begins with `kind` (RFC 4253, section 6.6).
fn is_whole(kind: &str, encoded: &str) -> bool {
    let Ok(blob) = data_encoding::BASE64.decode(encoded.as_bytes()) else { return false };
    let mut fields = Vec::new();
    let mut rest = blob.as_slice();

    while let Some((length, after)) = rest.split_first_chunk::<4>() {
        let Some((field, after)) = after.split_at_checked(u32::from_be_bytes(*length) as usize) else { return false };
        fields.push(field);
        rest = after;
    }
    rest.is_empty() && fields.len() > 1 && fields[0] == kind.as_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(seed: u8) -> String {
        let blob = [&[0, 0, 0, 11][..], b"ssh-ed25519", &[0, 0, 0, 32], &[seed; 32]].concat();
        format!("ssh-ed25519 {}", data_encoding::BASE64.encode(&blob))
    }

    #[test]
    fn a_file_from_windows_with_several_keys_is_read() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("keys").display().to_string();
        let text = format!("\u{feff}{}\tme@pc\r\n\r\n# old\r\n\u{feff}{}\r\n{} again\r\n", key(1), key(2), key(1));
        std::fs::write(&file, text).expect("writes");

        assert_eq!(read_all(&[file]).expect("keys"), [format!("{} me@pc", key(1)), key(2)]);
    }

    #[test]
    fn what_is_no_public_key_is_refused_by_its_cause() {
        let whole = key(1);
        for (text, error) in [
            ("-----BEGIN OPENSSH PRIVATE KEY-----\nsecret".to_owned(), KeyError::Private),
            (format!("{whole}\nPuTTY-User-Key-File-3: ssh-ed25519"), KeyError::Private),
            ("---- BEGIN SSH2 PUBLIC KEY ----".to_owned(), KeyError::OtherFormat),
            (format!("{whole}\nno-pty {whole}"), KeyError::NotAKey(2)),
            (whole[..whole.len() - 4].to_owned(), KeyError::Damaged(1)),
            (whole.replace("ssh-ed25519", "ssh-rsa"), KeyError::Damaged(1)),
            ("\n# nothing\n".to_owned(), KeyError::Empty),
        ] {
            assert_eq!(parse(&text), Err(error));
        }
    }

    #[test]
    fn the_defaults_are_the_public_keys_without_certificates() {
        let folder = tempfile::tempdir().expect("a folder");
        for name in ["id_work.pub", "id_rsa", "id_rsa.pub", "id_rsa-cert.pub", "other.pub"] {
            std::fs::write(folder.path().join(name), "").expect("writes");
        }

        assert_eq!(public_files(folder.path()), ["id_rsa.pub", "id_work.pub"].map(|name| folder.path().join(name)));
        assert!(public_files(&folder.path().join("missing")).is_empty());
    }
}
