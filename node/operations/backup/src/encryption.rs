//! Encrypts archives in the `age` format, and keeps the node's keys for that.
//!
//! An archive has two recipients: the operator's, whose secret key is not on the machine, and the node, which must read
//! its backups to verify and rotate them. The key of the `shared` files is derived from the node's, and is in the archive.
//!
//! Every backup contains the node's keys. So the node has one for each `backup.recipient`, in `keys/backup`: neither a
//! former recipient's key nor an unencrypted backup then opens what is written later.

use crate::error::{BackupError, at};
use crate::shared::SharedKey;
use age::secrecy::ExposeSecret as _;
use age::stream::StreamReader;
use age::{DecryptError, Decryptor, Encryptor, pq};
use cpi::ids::ContentDigest;
use node_config::BackupSection;
use std::fs::{DirBuilder, File};
use std::io::{self, BufRead as _, BufReader, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::Path;

const NODE_KEYS: &str = "keys/backup";
const MAGIC: &[u8] = b"age-encryption.org/";

/// Why a text is not the key that was asked for. It never quotes the text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// It has no secret key.
    #[error("expected the secret key, a line that starts with AGE-SECRET-KEY-PQ-1")]
    NoSecretKey,
    /// It is no public key.
    #[error("expected a public key that starts with age1pq1, from `causeway backup --new-key` or `age-keygen -pq`")]
    NoPublicKey,
    /// Its checksum does not match.
    #[error("the key is incomplete or has a typing error")]
    Mistyped,
}

/// Decodes a public key.
fn recipient_of(text: &str) -> Result<pq::Recipient, KeyError> {
    let text = text.trim();
    text.parse().map_err(|_| if text.starts_with("age1pq1") { KeyError::Mistyped } else { KeyError::NoPublicKey })
}

/// Checks a value for `backup.recipient`.
pub fn check_recipient(text: &str) -> Result<(), KeyError> {
    recipient_of(text).map(drop)
}

/// Refuses a schedule that must not or cannot write a backup.
pub fn check_schedule(section: &BackupSection) -> Result<(), BackupError> {
    match section.recipient.as_str() {
        "" if section.is_scheduled() && !section.allow_unencrypted => Err(BackupError::NoRecipient),
        "" => Ok(()),
        recipient => check_recipient(recipient).map_err(BackupError::Recipient),
    }
}

/// A new key for an operator.
pub struct OperatorKey(pq::Identity);

impl OperatorKey {
    /// From the system's randomness.
    pub fn generate() -> Self {
        Self(pq::Identity::generate())
    }

    /// The value for `backup.recipient`.
    pub fn recipient(&self) -> String {
        self.0.to_public().to_string()
    }

    /// The line that a restore needs.
    pub fn secret(&self) -> String {
        self.0.to_string().expose_secret().to_owned()
    }
}

/// The secret keys with which to open backups. Unencrypted ones need none.
#[derive(Clone, Default)]
pub struct Identities(Vec<pq::Identity>);

impl Identities {
    /// Finds the keys in an identity file, or in a note that has other text too.
    pub fn parse(text: &str) -> Result<Self, KeyError> {
        let text = text.to_uppercase();
        let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '-');
        let found = Vec::from_iter(words.filter(|word| word.starts_with("AGE-SECRET-KEY-PQ-")));

        let keys = Vec::from_iter(found.iter().filter_map(|word| word.parse().ok()));
        match (found.is_empty(), keys.is_empty()) {
            (true, _) => Err(KeyError::NoSecretKey),
            (_, true) => Err(KeyError::Mistyped),
            _ => Ok(Self(keys)),
        }
    }

    /// The node's own keys, for its present and earlier recipients.
    pub fn of_node(data_dir: &Path) -> Result<Self, BackupError> {
        let folder = data_dir.join(NODE_KEYS);
        let mut keys = Vec::new();
        for entry in folder.read_dir().map_err(at(&folder))? {
            let path = entry.map_err(at(&folder))?.path();
            if path.extension().is_some_and(|extension| extension == "key") {
                keys.push(read_node_key(&path)?);
            }
        }
        Ok(Self(keys))
    }

    /// Their public keys.
    pub fn recipients(&self) -> Vec<String> {
        self.0.iter().map(|key| key.to_public().to_string()).collect()
    }

    /// Whether `file` is encrypted to one of them.
    pub fn decrypts(&self, file: &Path) -> bool {
        matches!(self.open_file(file), Ok(Input::Encrypted(_)))
    }

    pub(crate) fn open_file(&self, file: &Path) -> Result<Input<File>, BackupError> {
        self.open(File::open(file).map_err(at(file))?)
    }

    /// Returns the archive in `input`, which need not be encrypted.
    pub fn open<R: Read>(&self, input: R) -> Result<Input<R>, BackupError> {
        let mut input = BufReader::new(input);
        if !starts_encrypted(&mut input) {
            return Ok(Input::Plain(input));
        }
        if self.0.is_empty() {
            return Err(BackupError::Encrypted);
        }

        let keys = self.0.iter().map(|key| key as &dyn age::Identity);
        let archive =
            Decryptor::new_buffered(input).and_then(|file| file.decrypt(keys)).map_err(|error| match error {
                DecryptError::NoMatchingKeys => BackupError::WrongIdentity,
                other => BackupError::Damaged(format!("its encrypted header cannot be read: {other}")),
            })?;

        // Decrypts the first block, whose damage would otherwise look like a file of another kind.
        let mut archive = BufReader::new(archive);
        archive.fill_buf().map_err(crate::archive::damaged)?;
        Ok(Input::Encrypted(Box::new(archive)))
    }

    /// The keys of all the shared files that the node has written.
    pub(crate) fn shared_keys(&self) -> Vec<SharedKey> {
        self.0.iter().map(shared_key_of).collect()
    }
}

/// A pipe may deliver less than the whole of [`MAGIC`] at first. No archive starts with its first letter.
fn starts_encrypted(input: &mut BufReader<impl Read>) -> bool {
    input.fill_buf().is_ok_and(|start| !start.is_empty() && start.iter().zip(MAGIC).all(|(a, b)| a == b))
}

/// Whether `file` has the `age` format.
pub fn is_encrypted(file: &Path) -> bool {
    // Reading a named pipe would consume its start.
    file.is_file() && File::open(file).is_ok_and(|file| starts_encrypted(&mut BufReader::new(file)))
}

/// An archive that is being read.
pub enum Input<R> {
    /// As it is stored.
    Plain(BufReader<R>),
    /// Decrypted. The buffer keeps empty reads from age, which discards a block if it gets one at that block's start.
    Encrypted(Box<BufReader<StreamReader<BufReader<R>>>>),
}

impl<R: Read> Read for Input<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Plain(input) => input.read(buffer),
            Self::Encrypted(input) => input.read(buffer),
        }
    }
}

impl<R: Read + Seek> Seek for Input<R> {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        match self {
            Self::Plain(input) => input.seek(position),
            Self::Encrypted(input) => input.seek(position),
        }
    }

    fn seek_relative(&mut self, offset: i64) -> io::Result<()> {
        match self {
            Self::Plain(input) => input.seek_relative(offset),
            Self::Encrypted(input) => input.seek_relative(offset),
        }
    }
}

/// The two recipients of an archive.
#[derive(Clone)]
pub struct Encryption {
    operator: pq::Recipient,
    node: pq::Identity,
}

impl std::fmt::Debug for Encryption {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Encryption")
    }
}

impl Encryption {
    /// Creates the node's key for `recipient` if it has none. Returns `None` if `recipient` is empty.
    pub fn open(data_dir: &Path, recipient: &str) -> Result<Option<Self>, BackupError> {
        if recipient.is_empty() {
            return Ok(None);
        }
        let operator = recipient_of(recipient).map_err(BackupError::Recipient)?;
        Ok(Some(Self { operator, node: node_key(data_dir, recipient)? }))
    }

    /// Whether `file` is encrypted to these recipients.
    pub(crate) fn covers(&self, file: &Path) -> bool {
        Identities(vec![self.node.clone()]).decrypts(file)
    }

    /// Encrypts what `write` writes.
    pub(crate) fn encrypt<T>(
        &self,
        out: &mut dyn Write,
        write: impl FnOnce(&mut dyn Write) -> Result<T, BackupError>,
    ) -> Result<T, BackupError> {
        let node = self.node.to_public();
        let recipients: [&dyn age::Recipient; 2] = [&self.operator, &node];
        let encryptor = Encryptor::with_recipients(recipients.into_iter())
            .map_err(|error| BackupError::Write(io::Error::other(error.to_string())))?;

        let mut encrypted = encryptor.wrap_output(out).map_err(BackupError::Write)?;
        let written = write(&mut encrypted)?;
        encrypted.finish().and_then(|out| out.flush()).map_err(BackupError::Write)?;
        Ok(written)
    }
}

/// The key of the shared files that are written for `recipient`, which may be empty.
pub(crate) fn shared_key(data_dir: &Path, recipient: &str) -> Result<SharedKey, BackupError> {
    node_key(data_dir, recipient).map(|key| shared_key_of(&key))
}

fn shared_key_of(node: &pq::Identity) -> SharedKey {
    SharedKey::derive(node.to_string().expose_secret().as_bytes())
}

fn node_key(data_dir: &Path, recipient: &str) -> Result<pq::Identity, BackupError> {
    let name = ContentDigest::of(recipient.trim().as_bytes()).hex();
    let path = data_dir.join(NODE_KEYS).join(&name[..16]).with_extension("key");

    if !path.try_exists().map_err(at(&path))? {
        create_node_key(data_dir, &path).map_err(at(&path))?;
    }
    read_node_key(&path)
}

/// The node and `causeway backup` may do this at the same time, and root may run the latter.
fn create_node_key(data_dir: &Path, path: &Path) -> io::Result<()> {
    let folder = data_dir.join(NODE_KEYS);
    let owner = nix::unistd::geteuid().is_root().then_some(data_dir.metadata()?.uid());
    DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
    std::os::unix::fs::lchown(&folder, owner, None)?;

    let mut draft = tempfile::NamedTempFile::new_in(&folder)?;
    writeln!(draft, "{}", pq::Identity::generate().to_string().expose_secret())?;
    std::os::unix::fs::fchown(draft.as_file(), owner, None)?;
    draft.as_file().sync_all()?;

    match draft.persist_noclobber(path) {
        Err(failure) if failure.error.kind() != io::ErrorKind::AlreadyExists => Err(failure.error),
        _ => folder.ancestors().take(2).try_for_each(|folder| File::open(folder)?.sync_all()),
    }
}

fn read_node_key(path: &Path) -> Result<pq::Identity, BackupError> {
    let text = std::fs::read_to_string(path).map_err(at(path))?;
    text.trim().parse().map_err(|cause: &str| at(path)(io::Error::new(io::ErrorKind::InvalidData, cause)))
}
