//! The service: loads the directory, applies changes to it atomically, and validates what requests have in common.

use crate::directory::{Change, Directory, Project};
use crate::invitations::Invitation;
use crate::links::Links;
use crate::password::Hasher;
use consensus_base::shared::Shared;
use consensus_store::{RecordBatch, Records, StoreError};
use jiff::Timestamp;
use node_api::access::{DEFAULT_PROJECT, Rights};
use node_api::problem::{ApiError, Code, FieldError};
use node_api::time::timestamp;
use node_http::authenticate::Authority;
use node_http::caller::Caller;
use node_storage::{Table, tables};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Skipping a damaged row could revive a revoked token.
const DIRECTORY: Table<String, Change> = Table::json(tables::ACCESS);
/// By id. A lost row only cancels its invitation.
const INVITATIONS: Table<String, Invitation> = Table::versioned::<1>(tables::PROJECT_INVITATIONS).skipping_damaged();
/// By project and name. This crate only deletes them.
const SECRETS: Table<(String, String), Vec<u8>> = Table::plain(tables::PROJECT_SECRETS);
/// With a separator, a user's and a project's name fit the 128 bytes of a task's principal.
const NAME_BYTES_MAX: usize = 63;
const TEXT_CHARS_MAX: usize = 256;
/// Interval at which last uses are stored and old tokens are removed.
const MAINTAIN_EVERY: Duration = Duration::from_secs(30);

/// Why the directory cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The records cannot be read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Not returned: a damaged row is a [`StoreError::Damaged`].
    #[error("the stored entry {0} is damaged or was written by a later release")]
    Row(String),
}

/// The region's access control. Cheap to clone.
#[derive(Clone)]
pub struct Access(Shared<Inner>);

struct Inner {
    region: String,
    directory: RwLock<Directory>,
    records: Option<Records>,
    changed: watch::Sender<()>,
    hasher: Hasher,
    links: Links,
}

impl Access {
    /// Loads the directory of `region`. Without `records`, it is kept in memory only.
    pub fn open(region: &str, records: Option<Records>) -> Result<Self, OpenError> {
        let mut directory = Directory::default();
        let description = "Tasks that name no project".to_owned();
        let default = Project { description, created: Timestamp::UNIX_EPOCH, removed: false };
        directory.apply(Change::Project(DEFAULT_PROJECT.to_owned(), Some(default)));
        for change in records.iter().flat_map(|records| DIRECTORY.rows(records).values()) {
            directory.apply(change?);
        }
        for row in records.iter().flat_map(|records| INVITATIONS.rows(records)) {
            let (id, invitation) = row?;
            directory.invitations.insert(id, invitation);
        }
        let (directory, changed) = (RwLock::new(directory), watch::Sender::new(()));
        let (hasher, links) = (Hasher::default(), Links::default());
        Ok(Self(Shared::new(Inner { region: region.to_owned(), directory, records, changed, hasher, links })))
    }

    /// The number of projects, with the default one.
    pub fn project_count(&self) -> usize {
        self.read().projects.values().filter(|project| !project.removed).count()
    }

    /// The names of the projects, with the default one.
    pub fn project_names(&self) -> Vec<String> {
        self.read().projects.iter().filter(|(_, project)| !project.removed).map(|(name, _)| name.clone()).collect()
    }

    /// The number of users.
    pub fn user_count(&self) -> usize {
        self.read().users.len()
    }

    /// The interface that the HTTP middleware uses.
    pub fn authority(&self) -> Arc<dyn Authority> {
        Arc::new(self.clone())
    }

    /// The rights that a user has now. A disabled or unknown user has none.
    pub fn rights_of_user(&self, user: &str) -> Rights {
        let directory = self.read();
        let is_enabled = directory.users.get(user).is_some_and(|user| !user.disabled);
        if is_enabled { directory.rights_of(user) } else { Rights::default() }
    }

    /// Stores tokens' last uses and removes old tokens, periodically and once more when `stop` is cancelled.
    pub async fn maintain(self, stop: CancellationToken) {
        let mut since = timestamp();
        while !stop.is_cancelled() {
            stop.run_until_cancelled(tokio::time::sleep(MAINTAIN_EVERY)).await;
            let now = timestamp();
            match self.change(&Caller::operator(), |directory| Ok((directory.sweep_tokens(since, now), ()))).await {
                Ok(()) => since = now,
                Err(error) => tracing::warn!(error = error.detail, "failed to store the last uses of tokens"),
            }
        }
    }

    pub(crate) fn read(&self) -> RwLockReadGuard<'_, Directory> {
        self.0.directory.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn write(&self) -> std::sync::RwLockWriteGuard<'_, Directory> {
        self.0.directory.write().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn hasher(&self) -> &Hasher {
        &self.0.hasher
    }

    pub(crate) fn links(&self) -> &Links {
        &self.0.links
    }

    /// A user's name across the federation.
    pub(crate) fn principal(&self, user: &str) -> String {
        format!("{user}@{}", self.0.region)
    }

    /// Applies the changes that `decide` derives from the current directory, and returns once they are on disk.
    pub(crate) async fn change<T>(
        &self,
        caller: &Caller,
        decide: impl FnOnce(&Directory) -> Result<(Vec<Change>, T), ApiError>,
    ) -> Result<T, ApiError> {
        let (written, result) = {
            let mut directory = self.write();
            let (changes, result) = decide(&directory)?;
            if changes.is_empty() {
                return Ok(result);
            }
            let mut batch = RecordBatch::default();
            for change in &changes {
                if let Change::Invitation(id, invitation) = change {
                    INVITATIONS.set(&mut batch, id, invitation.as_ref());
                    continue;
                }
                if let Change::Project(name, _) = change {
                    // A project is only created or removed, and has no secrets after either.
                    SECRETS.delete_within(&mut batch, name);
                }
                let (key, exists) = change.row();
                DIRECTORY.set(&mut batch, &key, exists.then_some(change));
            }
            // The caller is usually an administrator, which saves searching for one.
            let has_administrator =
                |directory: &Directory| directory.is_administrator(caller.user()) || directory.has_administrator();
            let must_keep_one = caller.credential().is_some()
                && changes.iter().any(|change| !matches!(change, Change::Token(..)))
                && has_administrator(&directory);
            let undo: Vec<Change> = changes.into_iter().map(|change| directory.apply(change)).collect();
            if must_keep_one && !has_administrator(&directory) {
                undo.into_iter().rev().for_each(|change| drop(directory.apply(change)));
                let error = ApiError::new(Code::Conflict, "this would remove the region's last administrator");
                return Err(error.hint("Grant `admin` to someone else first."));
            }
            (self.0.records.as_ref().map(|records| records.commit(batch)), result)
        };
        self.0.changed.send_replace(());
        if let Some(written) = written {
            let failed = |error| ApiError::new(Code::DiskFull, format!("failed to store the change: {error}"));
            written.await.map_err(failed)?;
        }
        Ok(result)
    }
}

impl Authority for Access {
    fn authenticate(&self, token: &[u8]) -> Result<Caller, ApiError> {
        self.read().authenticate(token, timestamp())
    }

    fn rights_of(&self, token_id: &str) -> Option<Rights> {
        let directory = self.read();
        directory.rights_through(directory.tokens.get(token_id)?, timestamp()).ok()
    }

    fn current_rights(&self, user: &str) -> Result<Rights, ApiError> {
        self.read().current_rights(user)
    }

    fn changes(&self) -> watch::Receiver<()> {
        self.0.changed.subscribe()
    }

    fn has_project(&self, name: &str) -> bool {
        self.read().has_project(name)
    }

    fn may_exec(&self, token_id: &str, project: &str) -> bool {
        let directory = self.read();
        directory.tokens.get(token_id).is_some_and(|token| directory.may_exec(token, project))
    }

    fn may_declassify(&self, token_id: &str, project: &str) -> bool {
        let directory = self.read();
        directory.tokens.get(token_id).is_some_and(|token| directory.may_declassify(token, Some(project)))
    }
}

pub(crate) fn invalid(field: &str, message: impl Into<String>) -> ApiError {
    ApiError::field(FieldError::new(field, message))
}

pub(crate) fn exists(kind: &str, name: &str) -> ApiError {
    ApiError::new(Code::Conflict, format!("{kind} {name} already exists")).hint("Choose another name.")
}

pub(crate) fn missing(kind: &str, name: &str) -> ApiError {
    ApiError::not_found(format!("{kind} {:?}", name.chars().take(TEXT_CHARS_MAX).collect::<String>()))
}

pub(crate) fn check_name(name: &str) -> Result<(), ApiError> {
    let plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let fits = name.len() <= NAME_BYTES_MAX && name.bytes().next().is_some_and(plain);
    if fits && name.bytes().all(|byte| plain(byte) || b"._-".contains(&byte)) {
        return Ok(());
    }
    Err(invalid(
        "name",
        format!("expected 1 to {NAME_BYTES_MAX} of a-z, 0-9, `.`, `_` and `-`, beginning with a letter or digit"),
    ))
}

pub(crate) fn check_text(field: &str, text: &str) -> Result<(), ApiError> {
    if text.chars().count() > TEXT_CHARS_MAX || text.chars().any(char::is_control) {
        return Err(invalid(field, format!("expected one line of at most {TEXT_CHARS_MAX} characters")));
    }
    Ok(())
}

/// Fails unless the caller holds all of `rights`, which `action` would give, take or borrow.
pub(crate) fn check_holds(caller: &Caller, rights: &Rights, action: &str) -> Result<(), ApiError> {
    let lacking = caller.rights().lacks(rights);
    if lacking.is_empty() {
        return Ok(());
    }
    Err(ApiError::new(
        Code::Denied,
        format!("{} cannot {action} without holding its permissions: {lacking}", caller.user()),
    ))
}

/// The current time in whole seconds.
pub(crate) fn now() -> Timestamp {
    Timestamp::from_second(timestamp().as_second()).unwrap_or_default()
}

node_storage::stored_tables!(json: DIRECTORY, INVITATIONS; binary: SECRETS);
