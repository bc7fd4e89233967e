//! The directory in memory, and the changes to it that are also its stored rows.

use crate::invitations::Invitation;
use crate::roles::built_in;
use jiff::Timestamp;
use node_api::access::{Permissions, Rights};
use node_http::caller::Caller;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicI64;
use std::sync::{Arc, Mutex};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Project {
    pub description: String,
    pub created: Timestamp,
    /// A removed project keeps its row, because its tasks still name it.
    pub removed: bool,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct User {
    pub description: String,
    pub created: Timestamp,
    pub service: bool,
    pub disabled: bool,
    /// An Argon2id hash in PHC format.
    pub password: Option<String>,
    pub groups: BTreeSet<String>,
    /// Set if single sign-on created the account.
    #[serde(default)]
    pub external: Option<crate::sso::External>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Group {
    pub description: String,
    pub created: Timestamp,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Role {
    pub description: String,
    pub permissions: Permissions,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Grant {
    pub role: String,
    pub user: Option<String>,
    pub group: Option<String>,
    pub project: Option<String>,
    pub granted_by: String,
    pub created: Timestamp,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Token {
    pub user: String,
    pub name: String,
    pub session: bool,
    /// SHA-256 of the whole token. The token is random, so a fast hash suffices.
    pub hash: [u8; 32],
    pub permissions: Option<Permissions>,
    pub project: Option<String>,
    pub created: Timestamp,
    pub expires: Timestamp,
    /// Set for a session that each use renews: it ends this long after the last, or at `expires`.
    #[serde(default)]
    pub idle_s: Option<u64>,
    /// Set for a session that the identity provider must keep confirming, until it is revoked.
    #[serde(default)]
    pub renewal: Option<crate::sso::Renewal>,
    pub revoked: Option<Timestamp>,
    /// Set for a session that a login link began.
    #[serde(default)]
    pub issuer: Option<crate::links::Issuer>,
    /// Unix time of the last use, or 0. It is updated under the read lock and stored periodically.
    pub last_used: Arc<AtomicI64>,
    /// The caller that it last authenticated, and the directory's `revision` at that time.
    #[serde(skip)]
    pub caller: Arc<Mutex<Option<(u64, Caller)>>>,
}

/// Sets or removes one entry. A stored row is the JSON of the change that set it, so new fields need a default.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Change {
    Project(String, Option<Project>),
    User(String, Option<User>),
    Group(String, Option<Group>),
    Role(String, Option<Role>),
    Grant(String, Option<Grant>),
    Token(String, Option<Token>),
    /// Stored in a table of its own.
    #[serde(skip)]
    Invitation(String, Option<Invitation>),
}

impl Change {
    /// The key of its row, and whether the row exists afterwards.
    pub fn row(&self) -> (String, bool) {
        let (kind, name, exists) = match self {
            Self::Project(name, value) => ("project", name, value.is_some()),
            Self::User(name, value) => ("user", name, value.is_some()),
            Self::Group(name, value) => ("group", name, value.is_some()),
            Self::Role(name, value) => ("role", name, value.is_some()),
            Self::Grant(id, value) => ("grant", id, value.is_some()),
            Self::Token(id, value) => ("token", id, value.is_some()),
            Self::Invitation(id, value) => ("invitation", id, value.is_some()),
        };
        (format!("{kind}/{name}"), exists)
    }
}

#[derive(Default)]
pub(crate) struct Directory {
    pub projects: BTreeMap<String, Project>,
    pub users: BTreeMap<String, User>,
    pub groups: BTreeMap<String, Group>,
    /// The custom roles.
    pub roles: BTreeMap<String, Role>,
    /// By id, which begins with the holder.
    pub grants: BTreeMap<String, Grant>,
    pub tokens: BTreeMap<String, Token>,
    pub invitations: BTreeMap<String, Invitation>,
    /// Counts the changes that may affect anyone's rights.
    pub revision: u64,
    /// How long logins last.
    pub sessions: node_config::SessionsSection,
    /// Token ids by user.
    tokens_by_user: BTreeSet<(String, String)>,
}

fn set<T>(map: &mut BTreeMap<String, T>, key: &str, value: Option<T>) -> Option<T> {
    match value {
        Some(value) => map.insert(key.to_owned(), value),
        None => map.remove(key),
    }
}

impl Directory {
    /// Applies a change and returns the one that undoes it.
    pub fn apply(&mut self, change: Change) -> Change {
        self.revision += u64::from(!matches!(change, Change::Token(..)));
        match change {
            Change::Project(name, value) => Change::Project(name.clone(), set(&mut self.projects, &name, value)),
            Change::User(name, value) => Change::User(name.clone(), set(&mut self.users, &name, value)),
            Change::Group(name, value) => Change::Group(name.clone(), set(&mut self.groups, &name, value)),
            Change::Role(name, value) => Change::Role(name.clone(), set(&mut self.roles, &name, value)),
            Change::Grant(id, value) => Change::Grant(id.clone(), set(&mut self.grants, &id, value)),
            Change::Invitation(id, value) => Change::Invitation(id.clone(), set(&mut self.invitations, &id, value)),
            Change::Token(id, value) => {
                if let Some(old) = self.tokens.get(&id) {
                    self.tokens_by_user.remove(&(old.user.clone(), id.clone()));
                }
                self.tokens_by_user.extend(value.as_ref().map(|new| (new.user.clone(), id.clone())));
                Change::Token(id.clone(), set(&mut self.tokens, &id, value))
            }
        }
    }

    pub fn has_project(&self, name: &str) -> bool {
        self.projects.get(name).is_some_and(|project| !project.removed)
    }

    /// The permissions of a built-in or custom role.
    pub fn permissions_of(&self, role: &str) -> Option<Permissions> {
        built_in(role).or_else(|| self.roles.get(role).map(|role| role.permissions))
    }

    /// The grants of one holder; `kind` is `user` or `group`.
    pub fn grants_of(&self, kind: &str, name: &str) -> impl Iterator<Item = (&String, &Grant)> + use<'_> {
        // `;` follows `:` in ASCII.
        self.grants.range(format!("{kind}:{name}:")..format!("{kind}:{name};"))
    }

    pub fn tokens_of<'a>(&'a self, user: &'a str) -> impl Iterator<Item = (&'a String, &'a Token)> {
        let ids = self.tokens_by_user.range((user.to_owned(), String::new())..).take_while(move |(of, _)| of == user);
        ids.filter_map(|(_, id)| self.tokens.get_key_value(id))
    }

    /// The rights that some grants give together.
    pub fn rights_from<'a>(&self, grants: impl IntoIterator<Item = (&'a String, &'a Grant)>) -> Rights {
        let mut rights = Rights::default();
        for (_, grant) in grants {
            rights.add(self.permissions_of(&grant.role).unwrap_or_default(), grant.project.as_deref());
        }
        rights
    }

    /// A user's rights, from its own grants and those of its groups.
    pub fn rights_of(&self, name: &str) -> Rights {
        let groups = self.users.get(name).into_iter().flat_map(|user| &user.groups);
        self.rights_from(self.grants_of("user", name).chain(groups.flat_map(|group| self.grants_of("group", group))))
    }

    /// Whether a user is enabled and holds every permission for the region.
    pub fn is_administrator(&self, name: &str) -> bool {
        self.users.get(name).is_some_and(|user| !user.disabled) && self.rights_of(name).region == Permissions::all()
    }

    pub fn has_administrator(&self) -> bool {
        self.users.keys().any(|name| self.is_administrator(name))
    }
}
