//! The `key-file` provider: wraps (encrypts) a region's seeds, from which payload keys derive, with
//! keys from a file that only the node's user can read.
//!
//! ```text
//! # comments and empty lines
//! pi-secrets-keys-v1
//! <32 random bytes in base64>        the first key wraps
//! <32 random bytes in base64>        every key unwraps
//! ```
//!
//! All nodes of a region need the same keys. To rotate, append the new key on every node, so that
//! all can unwrap with it. Then move it to the front on every node, wait until the region has
//! rewrapped its seeds, and remove the old key.
//!
//! The file protects stolen disks, snapshots and backups only if it is stored apart from them. An
//! attacker who can read it can decrypt them. Losing the file loses every payload.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use aws_lc_rs::aead::NONCE_LEN;
use aws_lc_rs::digest;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use parking_lot::RwLock;
use pi_runtime::files::{self, WrongOwner};
use pi_runtime::process::User;
use pi_types::terminal::shell_path;
use pi_types::text::paste_hint;
use zeroize::Zeroizing;

use super::{Kms, Status, Wrapped};
use crate::context::associated_data;
use crate::envelope::{KEY_BYTES, TAG_BYTES, cipher, decrypt, encrypt};
use crate::random::{Random, SystemRandom};
use crate::seed::{SEED_BYTES, Seed, SeedId, WrappedSeed};

/// [`Kms::name`] of this provider.
pub const NAME: &str = "key-file";

/// The first line that is not a comment.
const HEADER: &str = "pi-secrets-keys-v1";
/// The first byte of a wrapped seed. Version 1 is AES-256-GCM with a random nonce. Seeds are
/// wrapped only at creation and rotation, so a key stays far below GCM's limit of 2^32 nonces.
const WRAP_VERSION: u8 = 1;
/// Domain separation for the associated data of wrapped seeds.
const DOMAIN: &[u8] = b"pi-secrets/wrapped-seed/v1";
/// Maximum number of keys in a file. A rotation needs only two.
pub const KEYS_MAX: usize = 16;
/// Maximum size of a key file, including comments.
pub const FILE_BYTES_MAX: usize = 16 * 1_024;

/// Why a key file cannot be used. Never quotes its content.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file cannot be read or created, or other users have access to it.
    #[error("{}", describe(.0))]
    File(files::Error),
    /// This line, counted from 1, is invalid.
    #[error("key file {0}, line {1}: {2}")]
    Content(PathBuf, usize, String),
}

fn describe(error: &files::Error) -> String {
    use files::Error::{Encoding, Exists, Io, Mode, NotRegular, Owner};
    let (Io(path, ..)
    | Encoding(path, _)
    | Exists(path)
    | NotRegular(path)
    | Mode(path, _)
    | Owner(WrongOwner { path, .. })) = error;
    let file = format!("the key file {}", path.display());
    match error {
        Io(_, action, source) => format!("cannot {action} {file}: {source}"),
        Exists(_) => {
            format!("{file} already exists; overwriting it would make existing secrets unreadable")
        }
        Encoding(_, why) => format!("{file}: {why}"),
        NotRegular(_) => format!("{file} is not a regular file"),
        Mode(_, mode) => {
            format!(
                "{file} is accessible to other users (mode {mode:04o}). Run `chmod 600 {}`",
                shell_path(path)
            )
        }
        Owner(wrong @ WrongOwner { owner, user, .. }) => {
            let [owner, user] = [User(*owner), User(*user)];
            format!(
                "{file} belongs to user {owner}, but this program runs as user {user}. {}",
                wrong.advice()
            )
        }
    }
}

/// Creates a key file with one new key and mode 0600. Returns the key's id.
pub fn create_key_file(path: &Path) -> Result<String, super::Error> {
    let mut bytes = Box::new(Zeroizing::new([0; KEY_BYTES]));
    SystemRandom.fill(bytes.as_mut_slice())?;
    let id = key_id(&bytes);
    let text = to_text(&[Arc::new(Key { id: id.clone(), bytes })]);
    files::create_key(path, text.as_bytes()).map_err(Error::File)?;
    // `create_key` accepts a directory that it cannot sync. Payloads depend on this file, so here
    // that is an error.
    let directory = files::parent_dir(path);
    files::sync_dir(directory).map_err(files::Error::io(path, "create")).map_err(Error::File)?;
    Ok(id)
}

/// The text of a key file with these keys.
pub fn to_text(keys: &[Arc<Key>]) -> Zeroizing<String> {
    let mut text = Zeroizing::new(String::with_capacity(FILE_BYTES_MAX));
    text.push_str(
        "# Encryption keys of a Pi Secrets region. The region's secrets cannot be decrypted without them.\n\
         # Use the same file on all nodes of the region, and keep a copy separate from the backups.\n\
         # The first key encrypts, and all keys decrypt. One key per line: 32 random bytes in base64.\n",
    );
    text.extend([HEADER, "\n"]);
    for key in keys {
        text.extend([Zeroizing::new(BASE64.encode(key.bytes.as_slice())).as_str(), "\n"]);
    }
    text
}

/// The id of a key: the first 8 bytes of its SHA-256 in hexadecimal.
fn key_id(key: &[u8; KEY_BYTES]) -> String {
    let digest = digest::digest(&digest::SHA256, key);
    digest.as_ref().iter().take(8).map(|byte| format!("{byte:02x}")).collect()
}

/// The `key-file` provider. Every [`Kms::status`] rereads the file, so a rotation needs no restart,
/// and a missing file is noticed before a restart would fail on it.
pub struct KeyFile {
    path: PathBuf,
    /// In the file's order; never empty.
    keys: RwLock<Vec<Arc<Key>>>,
}

/// One key of a key file.
pub struct Key {
    /// The id by which wrapped seeds and messages name the key.
    pub id: String,
    /// On the heap, so that moving it leaves no copies.
    bytes: Box<Zeroizing<[u8; KEY_BYTES]>>,
}

impl KeyFile {
    /// Reads and checks the file.
    pub fn open(path: &Path) -> Result<Self, Error> {
        Ok(Self { path: path.to_owned(), keys: RwLock::new(read(path)?) })
    }

    fn find(&self, key_id: &str) -> Option<Arc<Key>> {
        self.keys.read().iter().find(|key| key.id == key_id).cloned()
    }

    /// Rereads the file on a blocking thread. After an error, the loaded keys stay in use.
    async fn reload(&self) -> Result<(), super::Error> {
        let path = self.path.clone();
        let endpoint = self.path.display().to_string();
        let Ok(keys) = tokio::task::spawn_blocking(move || read(&path)).await else {
            let why = "this node is stopping".to_owned();
            return Err(super::Error::Unavailable { provider: NAME, endpoint, why, is_timeout: false });
        };
        *self.keys.write() = keys?;
        Ok(())
    }
}

#[tonic::async_trait]
impl Kms for KeyFile {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn status(&self) -> Result<Status, super::Error> {
        self.reload().await?;
        Ok(Status { key_id: self.keys.read()[0].id.clone(), version: HEADER.to_owned() })
    }

    fn loaded_keys(&self) -> Vec<String> {
        self.keys.read().iter().map(|key| key.id.clone()).collect()
    }

    async fn wrap(&self, seed: &Seed) -> Result<Wrapped, super::Error> {
        let key = self.keys.read()[0].clone();
        let mut nonce = [0; NONCE_LEN];
        SystemRandom.fill(&mut nonce)?;
        let mut wrapped = Zeroizing::new(*seed.expose());
        let tag = encrypt(&cipher(&key.bytes), nonce, &wrap_data(&key.id, seed.id()), wrapped.as_mut_slice());
        let ciphertext = [&[WRAP_VERSION][..], &nonce, wrapped.as_slice(), tag.as_ref()].concat();
        Ok(Wrapped { key_id: key.id.clone(), ciphertext, annotations: BTreeMap::new() })
    }

    async fn unwrap(&self, wrapped: &WrappedSeed) -> Result<Seed, super::Error> {
        let seed_id = wrapped.seed_id;
        let key_id = wrapped.key_id.clone();
        if self.find(&key_id).is_none() {
            // Another node may already use a key that was added to the file since our last poll.
            self.reload().await?;
        }
        match self.find(&key_id) {
            Some(key) => unwrap_with(&key, wrapped).ok_or(super::Error::DoesNotUnwrap(seed_id, key_id)),
            None => Err(super::Error::UnknownKey(seed_id, key_id, self.path.clone())),
        }
    }
}

fn unwrap_with(key: &Key, wrapped: &WrappedSeed) -> Option<Seed> {
    let (nonce, rest) = wrapped.ciphertext.strip_prefix(&[WRAP_VERSION])?.split_first_chunk()?;
    if rest.len() != SEED_BYTES + TAG_BYTES {
        return None;
    }
    Seed::from_bytes(&decrypt(&cipher(&key.bytes), *nonce, &wrap_data(&key.id, wrapped.seed_id), rest)?)
}

fn wrap_data(key_id: &str, seed_id: SeedId) -> Vec<u8> {
    associated_data(&[DOMAIN, key_id.as_bytes(), seed_id.as_bytes()])
}

/// The ids of the keys in a key file's text: at least one, and the wrapping key first. Errors name
/// `path`.
pub fn key_ids(path: &Path, text: &[u8]) -> Result<Vec<String>, Error> {
    Ok(parse(path, text)?.iter().map(|key| key.id.clone()).collect())
}

fn read(path: &Path) -> Result<Vec<Arc<Key>>, Error> {
    parse(path, &files::read_owned(path, FILE_BYTES_MAX as u64 + 1).map_err(Error::File)?)
}

/// The keys in a key file's text: at least one, and the wrapping key first. Errors name `path`.
pub fn parse(path: &Path, text: &[u8]) -> Result<Vec<Arc<Key>>, Error> {
    if text.len() > FILE_BYTES_MAX {
        let why = "the key file is larger than the limit of 16 KiB".to_owned();
        return Err(Error::Content(path.to_owned(), 1, why));
    }

    let text = files::decode(path, text).map_err(Error::File)?;
    let invalid =
        |line, why: &str| Err(Error::Content(path.to_owned(), line, format!("{why}{}", paste_hint(&*text))));
    let lines = text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).zip(1..);
    let mut lines = lines.filter(|(line, _)| !line.is_empty() && !line.starts_with(b"#"));
    match lines.next() {
        Some((line, _)) if line == HEADER.as_bytes() => {}
        Some((_, at)) => {
            return invalid(at, "expected the header line `pi-secrets-keys-v1` before the first key");
        }
        None => {
            return invalid(
                1,
                "the key file is empty; expected the header line `pi-secrets-keys-v1` and at least one key",
            );
        }
    }

    let mut keys: Vec<Arc<Key>> = Vec::new();
    for (line, at) in lines {
        let mut bytes = Box::new(Zeroizing::new([0; KEY_BYTES]));
        if BASE64.decode_slice(line, bytes.as_mut_slice()) != Ok(KEY_BYTES) {
            return invalid(at, "invalid key: expected 32 bytes in base64 (44 characters)");
        }
        let id = key_id(&bytes);
        if keys.iter().any(|key| key.id == id) {
            return invalid(at, "duplicate key");
        }
        if keys.len() == KEYS_MAX {
            return invalid(at, "the key file has more than 16 keys; remove keys that are no longer in use");
        }
        keys.push(Arc::new(Key { id, bytes }));
    }

    if keys.is_empty() {
        return invalid(
            1,
            "no key found. Add a key (32 random bytes in base64) below the line `pi-secrets-keys-v1`",
        );
    }
    Ok(keys)
}
