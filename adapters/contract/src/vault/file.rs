//! The vault file and its key file. Both are replaced atomically: write a temporary file, sync, rename.

use super::Secret;
use crate::platform::{create_mode, shared_mode, sync_folder};
use chacha20poly1305::aead::{Aead as _, KeyInit as _, Payload};
use chacha20poly1305::{XChaCha20Poly1305, XNonce};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use zeroize::Zeroizing;

/// File type and format version. Starts the file and is authenticated as associated data.
const MAGIC: &[u8; 8] = b"CWVAULT1";
/// Begins the associated data of secrets that are stored outside the file.
const EXTERNAL: &[u8] = b"CWSECRET1";
const NONCE_BYTES: usize = 24;
const KEY_BYTES: usize = 32;
/// Maximum size of the vault file, enforced on both read and write.
const FILE_BYTES_MAX: u64 = if cfg!(test) { 256 << 10 } else { 4 << 20 };
/// Maximum size of a secret, equal to the total that one plugin call can carry. A token or a client certificate with
/// its key fits; store the parts of a kubeconfig separately.
pub const SECRET_BYTES_MAX: usize = 8 << 10;
const NAME_BYTES_MAX: usize = 128;

/// Why a vault cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenVaultError {
    /// A file cannot be read or created.
    #[error("cannot read or create {path}")]
    File {
        /// The vault or key file.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// The key file is accessible to other users.
    #[error("{path} can be read by others (mode {mode:o}); expected 600: chmod 600 it, and rotate the vault's secrets")]
    KeyMode {
        /// The key file.
        path: PathBuf,
        /// Its mode.
        mode: u32,
    },
    /// The key file has the wrong length.
    #[error("{path} is not a vault key: expected {KEY_BYTES} bytes")]
    Key {
        /// The key file.
        path: PathBuf,
    },
    /// Decryption failed: the key is wrong or the file was modified.
    #[error("cannot decrypt {path}: wrong key or modified file; restore both files from the same backup")]
    Sealed {
        /// The vault.
        path: PathBuf,
    },
}

/// Why a secret cannot be put into the vault.
#[derive(Debug, thiserror::Error)]
pub enum WriteVaultError {
    /// The secret's name is invalid.
    #[error("name {name:?}: expected 1 to {NAME_BYTES_MAX} of a-z, 0-9, '-', '_', '.', '/'")]
    Name {
        /// The rejected name.
        name: String,
    },
    /// The secret is empty or too long.
    #[error("the secret has {bytes} bytes: expected 1 to {SECRET_BYTES_MAX}, the most that one plugin call can carry")]
    Length {
        /// The secret's length.
        bytes: usize,
    },
    /// The vault would exceed its size limit.
    #[error("the vault would have {bytes} bytes: expected at most {FILE_BYTES_MAX}; remove unused secrets")]
    Full {
        /// The file's size with the change.
        bytes: usize,
    },
    /// Another process changed the vault to something that this one cannot read.
    #[error(transparent)]
    Open(#[from] OpenVaultError),
    /// Writing the file failed.
    #[error("the vault {path} cannot be written")]
    File {
        /// The vault.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
}

/// Whether `name` is a valid secret name.
pub fn is_name(name: &str) -> bool {
    let good = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-_./".contains(c);
    !name.is_empty() && name.len() <= NAME_BYTES_MAX && name.chars().all(good)
}

/// An open vault. Each lookup reloads the file if another process has replaced it, so the next call uses a new secret.
pub struct Vault {
    path: PathBuf,
    /// Writers take a file lock on the key file.
    key_path: PathBuf,
    cipher: XChaCha20Poly1305,
    held: Mutex<Contents>,
}

/// The decrypted secrets and the version of the file that they came from.
#[derive(Default)]
struct Contents {
    secrets: BTreeMap<String, Secret>,
    of: Option<FileMark>,
}

/// Identifies a version of a file: inode, modification time, length.
type FileMark = (u64, std::time::SystemTime, u64);

impl std::fmt::Debug for Vault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Vault").field("path", &self.path).finish_non_exhaustive()
    }
}

impl Vault {
    /// Opens the vault at `path` with the key at `key_path`, creating a new vault if neither file exists. A vault file
    /// without its key is an error.
    pub fn open(path: &Path, key_path: &Path) -> Result<Self, OpenVaultError> {
        let in_file = |path: &Path| {
            let path = path.to_owned();
            move |source| OpenVaultError::File { path, source }
        };
        let key = match read_key(key_path) {
            Err(OpenVaultError::File { source, .. }) if source.kind() == io::ErrorKind::NotFound && !path.exists() => {
                let key = Zeroizing::new(rand::random::<[u8; KEY_BYTES]>());
                replace_file(key_path, &*key).map_err(in_file(key_path))?;
                key
            }
            read => read?,
        };
        let cipher = XChaCha20Poly1305::new((&*key).into());
        let held = read(path, &cipher)?;
        Ok(Self { path: path.to_owned(), key_path: key_path.to_owned(), cipher, held: Mutex::new(held) })
    }

    /// The secret `name`.
    pub fn get(&self, name: &str) -> Option<Secret> {
        self.lock().secrets.get(name).cloned()
    }

    /// The names of all secrets.
    pub fn names(&self) -> Vec<String> {
        self.lock().secrets.keys().cloned().collect()
    }

    /// Adds or replaces a secret. On error the vault is unchanged.
    pub fn put(&self, name: &str, secret: Secret) -> Result<(), WriteVaultError> {
        if !is_name(name) {
            return Err(WriteVaultError::Name { name: name.chars().take(NAME_BYTES_MAX).collect() });
        }
        let bytes = secret.expose().len();
        if bytes == 0 || bytes > SECRET_BYTES_MAX {
            return Err(WriteVaultError::Length { bytes });
        }
        self.change(|secrets| {
            secrets.insert(name.to_owned(), secret);
        })
    }

    /// Removes a secret and returns whether it existed. On error the vault is unchanged.
    pub fn remove(&self, name: &str) -> Result<bool, WriteVaultError> {
        let mut there = false;
        self.change(|secrets| there = secrets.remove(name).is_some())?;
        Ok(there)
    }

    /// Encrypts a secret that is stored elsewhere. Only the same `context` decrypts it.
    pub fn encrypt(&self, context: &[u8], secret: &[u8]) -> Vec<u8> {
        let nonce: [u8; NONCE_BYTES] = rand::random();
        let payload = Payload { msg: secret, aad: &[EXTERNAL, context].concat() };
        let encrypted = self.cipher.encrypt(&XNonce::from(nonce), payload).expect("a secret is below 256 GiB");
        [nonce.as_slice(), &encrypted].concat()
    }

    /// Reverses [`Self::encrypt`]. Returns `None` if the key or the context differs, or the data was modified.
    pub fn decrypt(&self, context: &[u8], encrypted: &[u8]) -> Option<Secret> {
        let (nonce, msg) = encrypted.split_at_checked(NONCE_BYTES)?;
        let payload = Payload { msg, aad: &[EXTERNAL, context].concat() };
        self.cipher.decrypt(nonce.try_into().ok()?, payload).ok().map(Secret::new)
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<String, Secret>)) -> Result<(), WriteVaultError> {
        let in_file = |source| WriteVaultError::File { path: self.path.clone(), source };
        // Serializes writers, in this process and in others.
        let key = File::open(&self.key_path).map_err(in_file)?;
        key.lock().map_err(in_file)?;
        let mut held = self.lock_as_it_is();
        if mark(&self.path) != held.of {
            *held = read(&self.path, &self.cipher)?;
        }
        let mut changed = held.secrets.clone();
        change(&mut changed);
        let sealed = encrypt(&self.cipher, &changed);
        if sealed.len() as u64 > FILE_BYTES_MAX {
            return Err(WriteVaultError::Full { bytes: sealed.len() });
        }
        replace_file(&self.path, &sealed).map_err(in_file)?;
        *held = Contents { secrets: changed, of: mark(&self.path) };
        Ok(())
    }

    /// Locks the contents, first reloading them if the file has changed.
    fn lock(&self) -> std::sync::MutexGuard<'_, Contents> {
        let mut held = self.lock_as_it_is();
        let now = mark(&self.path);
        if now != held.of {
            match read(&self.path, &self.cipher) {
                Ok(newer) => *held = newer,
                Err(error) => {
                    tracing::error!(%error, "failed to reload the modified vault; keeping the previous secrets");
                    held.of = now;
                }
            }
        }
        held
    }

    fn lock_as_it_is(&self) -> std::sync::MutexGuard<'_, Contents> {
        self.held.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}

fn mark(path: &Path) -> Option<FileMark> {
    let about = path.metadata().ok()?;
    #[cfg(unix)]
    let inode = std::os::unix::fs::MetadataExt::ino(&about);
    #[cfg(windows)]
    let inode = 0;

    Some((inode, about.modified().ok()?, about.len()))
}

fn read(path: &Path, cipher: &XChaCha20Poly1305) -> Result<Contents, OpenVaultError> {
    let of = mark(path);
    let in_file = |source| OpenVaultError::File { path: path.to_owned(), source };
    let secrets = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => BTreeMap::new(),
        opened => {
            let mut sealed = Vec::new();
            opened.and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut sealed)).map_err(in_file)?;
            decrypt(cipher, &sealed).ok_or_else(|| OpenVaultError::Sealed { path: path.to_owned() })?
        }
    };
    Ok(Contents { secrets, of })
}

fn read_key(path: &Path) -> Result<Zeroizing<[u8; KEY_BYTES]>, OpenVaultError> {
    let in_file = |source| OpenVaultError::File { path: path.to_owned(), source };
    let file = File::open(path).map_err(in_file)?;
    if let Some(mode) = shared_mode(&file.metadata().map_err(in_file)?) {
        return Err(OpenVaultError::KeyMode { path: path.to_owned(), mode });
    }
    let mut bytes = Zeroizing::new(Vec::with_capacity(KEY_BYTES + 1));
    file.take(KEY_BYTES as u64 + 1).read_to_end(&mut bytes).map_err(in_file)?;
    let key: [u8; KEY_BYTES] =
        bytes.as_slice().try_into().map_err(|_| OpenVaultError::Key { path: path.to_owned() })?;
    Ok(Zeroizing::new(key))
}

/// Atomically replaces a file, with mode 0600.
pub fn replace_file(path: &Path, content: &[u8]) -> io::Result<()> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let mut name = std::ffi::OsString::from(".");
    name.push(path.file_name().unwrap_or_default());
    name.push(".new");
    let draft = folder.join(name);
    let _ = std::fs::remove_file(&draft);
    let mut file = create_mode(0o600).write(true).create_new(true).open(&draft)?;
    file.write_all(content)?;
    file.sync_all()?;
    std::fs::rename(&draft, path)?;
    sync_folder(folder)
}

/// Returns magic, nonce and ciphertext. The plaintext alternates names and secrets, each prefixed with a big-endian u32
/// length.
fn encrypt(cipher: &XChaCha20Poly1305, secrets: &BTreeMap<String, Secret>) -> Vec<u8> {
    let mut plain = Zeroizing::new(Vec::new());
    let mut push = |bytes: &[u8]| {
        let length = u32::try_from(bytes.len()).expect("names and secrets are bounded when they are stored");
        plain.extend_from_slice(&length.to_be_bytes());
        plain.extend_from_slice(bytes);
    };
    for (name, secret) in secrets {
        push(name.as_bytes());
        push(secret.expose());
    }
    let nonce: [u8; NONCE_BYTES] = rand::random();
    let payload = Payload { msg: &plain, aad: MAGIC };
    let sealed = cipher.encrypt(&XNonce::from(nonce), payload).expect("the plain text is far below 256 GiB");
    [MAGIC.as_slice(), &nonce, &sealed].concat()
}

fn decrypt(cipher: &XChaCha20Poly1305, file: &[u8]) -> Option<BTreeMap<String, Secret>> {
    let rest = file.strip_prefix(MAGIC)?;
    let (nonce, sealed) = rest.split_at_checked(NONCE_BYTES)?;
    let payload = Payload { msg: sealed, aad: MAGIC };
    let plain = Zeroizing::new(cipher.decrypt(nonce.try_into().ok()?, payload).ok()?);
    let mut rest = plain.as_slice();
    let mut secrets = BTreeMap::new();
    while !rest.is_empty() {
        let name = String::from_utf8(take(&mut rest)?.to_vec()).ok()?;
        secrets.insert(name, Secret::new(take(&mut rest)?.to_vec()));
    }
    Some(secrets)
}

fn take<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, after) = rest.split_first_chunk::<4>()?;
    let (bytes, after) = after.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?)?;
    *rest = after;
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    const CANARY: &str = "canary-6d2f0c1e";

    #[test]
    fn a_secret_survives_a_restart_and_is_not_stored_in_plaintext() {
        let dir = tempfile::tempdir().unwrap();
        let (path, key) = (dir.path().join("vault"), dir.path().join("vault.key"));
        let vault = Vault::open(&path, &key).unwrap();
        vault.put("slurm/token", Secret::new(CANARY.into())).unwrap();
        vault.put("other", Secret::new(b"x".to_vec())).unwrap();
        assert!(!format!("{vault:?} {:?}", vault.get("slurm/token")).contains(CANARY));
        for file in [&path, &key] {
            let bytes = std::fs::read(file).unwrap();
            assert!(!bytes.windows(CANARY.len()).any(|window| window == CANARY.as_bytes()));
            assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        }
        drop(vault);
        let vault = Vault::open(&path, &key).unwrap();
        assert_eq!(vault.get("slurm/token").unwrap().expose(), CANARY.as_bytes());
        vault.put("slurm/token", Secret::new(b"rotated".to_vec())).unwrap();
        assert_eq!(vault.get("slurm/token").unwrap().expose(), b"rotated");
        vault.remove("slurm/token").unwrap();
        assert_eq!(Vault::open(&path, &key).unwrap().names(), ["other"]);
    }

    #[test]
    fn processes_see_and_preserve_each_others_writes() {
        let dir = tempfile::tempdir().unwrap();
        let (path, key) = (dir.path().join("vault"), dir.path().join("vault.key"));
        let (node, command) = (Vault::open(&path, &key).unwrap(), Vault::open(&path, &key).unwrap());
        assert!(node.get("token").is_none());
        command.put("token", Secret::new(b"1".to_vec())).unwrap();
        assert_eq!(node.get("token").unwrap().expose(), b"1");
        node.put("other", Secret::new(b"2".to_vec())).unwrap();
        command.put("token", Secret::new(b"3".to_vec())).unwrap();
        assert_eq!((node.get("token").unwrap().expose(), node.names().len()), (&b"3"[..], 2));
        assert!(command.remove("token").unwrap() && !command.remove("token").unwrap());
        assert_eq!(node.names(), ["other"]);
        // An unreadable vault is not treated as empty.
        std::fs::write(&path, "torn").unwrap();
        assert_eq!(node.names(), ["other"]);
        command.put("more", Secret::new(b"4".to_vec())).unwrap_err();
    }

    #[test]
    fn a_changed_file_another_key_and_a_readable_key_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let (path, key) = (dir.path().join("vault"), dir.path().join("vault.key"));
        Vault::open(&path, &key).unwrap().put("a", Secret::new(b"b".to_vec())).unwrap();
        let good = std::fs::read(&path).unwrap();
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 1;
            std::fs::write(&path, bad).unwrap();
            assert!(matches!(Vault::open(&path, &key), Err(OpenVaultError::Sealed { .. })), "byte {at}");
        }
        std::fs::write(&path, &good[..good.len() - 1]).unwrap();
        assert!(matches!(Vault::open(&path, &key), Err(OpenVaultError::Sealed { .. })));
        std::fs::write(&path, &good).unwrap();
        std::fs::set_permissions(&key, std::fs::Permissions::from_mode(0o640)).unwrap();
        assert!(matches!(Vault::open(&path, &key), Err(OpenVaultError::KeyMode { mode: 0o640, .. })));
        std::fs::set_permissions(&key, std::fs::Permissions::from_mode(0o600)).unwrap();
        std::fs::write(&key, [0; 32]).unwrap();
        assert!(matches!(Vault::open(&path, &key), Err(OpenVaultError::Sealed { .. })));
        std::fs::remove_file(&key).unwrap();
        // Generating a new key would make the existing vault unreadable.
        assert!(matches!(Vault::open(&path, &key), Err(OpenVaultError::File { .. })));
    }

    #[test]
    fn names_and_lengths_are_bounded() {
        let dir = tempfile::tempdir().unwrap();
        let vault = Vault::open(&dir.path().join("v"), &dir.path().join("k")).unwrap();
        for name in ["", "A", "a b", "é", &"a".repeat(129)] {
            assert!(matches!(vault.put(name, Secret::new(vec![1])), Err(WriteVaultError::Name { .. })), "{name}");
        }
        for bytes in [0, SECRET_BYTES_MAX + 1] {
            assert!(matches!(vault.put("a", Secret::new(vec![0; bytes])), Err(WriteVaultError::Length { .. })));
        }
        assert_eq!(vault.names(), [] as [&str; 0]);
    }

    #[test]
    fn a_vault_that_could_not_be_opened_again_is_not_written() {
        let dir = tempfile::tempdir().unwrap();
        let (path, key) = (dir.path().join("v"), dir.path().join("k"));
        let vault = Vault::open(&path, &key).unwrap();
        let large = || Secret::new(vec![7; SECRET_BYTES_MAX]);
        let room = FILE_BYTES_MAX as usize / SECRET_BYTES_MAX - 1;
        for number in 0..room {
            vault.put(&number.to_string(), large()).unwrap();
        }
        let full = vault.put("one-more", large());
        assert!(matches!(full, Err(WriteVaultError::Full { bytes }) if bytes as u64 > FILE_BYTES_MAX), "{full:?}");
        assert!(vault.get("one-more").is_none(), "nothing changed");
        vault.put("small", Secret::new(vec![1])).unwrap();
        drop(vault);
        assert_eq!(Vault::open(&path, &key).unwrap().names().len(), room + 1);
    }
}
