//! Permissions, and the sets of them that a caller holds in the region and in projects.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::ops::{BitAnd, BitOr};
use std::str::FromStr;
use utoipa::ToSchema;

macro_rules! permissions {
    ($($variant:ident, $name:literal, $in_project:literal, $meaning:literal;)*) => {
        /// One thing that a caller may do.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
        #[serde(rename_all = "snake_case")]
        pub enum Permission {
            $(#[doc = $meaning] $variant,)*
        }

        impl Permission {
            /// All permissions.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// Its name in the API.
            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            /// What it allows.
            pub fn meaning(self) -> &'static str {
                match self { $(Self::$variant => $meaning,)* }
            }

            /// Whether it can be held in one project. The others apply only if granted for the region.
            pub fn applies_to_projects(self) -> bool {
                match self { $(Self::$variant => $in_project,)* }
            }
        }
    };
}

permissions! {
    View, "view", true, "List tasks and read their state, events and explanations.";
    Submit, "submit", true, "Upload inputs, plan and submit tasks.";
    Cancel, "cancel", true, "Cancel tasks, and delete their results.";
    Logs, "logs", true, "Read tasks' logs.";
    Outputs, "outputs", true, "Download tasks' inputs and outputs.";
    Cost, "cost", true, "Read usage and cost.";
    Secrets, "secrets", true, "Manage the project's secrets.";
    Machines, "machines", true, "Provision, change and release machines and reservations.";
    Grant, "grant", true, "Grant and revoke roles, up to the permissions that one holds.";
    Catalog, "catalog", false, "Read pools, identifiers, the dictionary and the members. Every other permission includes it.";
    Inspect, "inspect", false, "Read adapters, their logs, and pools' inventories and guests.";
    Identifiers, "identifiers", false, "Register, revise and retire identifiers.";
    Dictionary, "dictionary", false, "Publish dictionary releases.";
    Pools, "pools", false, "Cordon, drain and price pools, and evict guests.";
    Supply, "supply", false, "Define pools: one's own partner's, or with `pools` all. Apply as a partner and keep its documents.";
    Partners, "partners", false, "Review, approve, suspend and end partners, and assign their staff and backends.";
    Adapters, "adapters", false, "Register, swap, test and remove plugins.";
    Members, "members", false, "Invite members, vote, change the federation's policy and rotate this node's keys.";
    Backup, "backup", false, "Take snapshots and checkpoints.";
    Guests, "guests", false, "Use one's region-wide task permissions on other regions' tasks and data at this node.";
    Directory, "directory", false, "Read projects, users, groups, grants and the list of tokens.";
    Users, "users", false, "Manage projects, users, groups, roles and other users' tokens.";
    Quotas, "quotas", false, "Set quotas and shares.";
    Audit, "audit", false, "Read and verify the audit log.";
    Alerts, "alerts", false, "Read and acknowledge alerts.";
    Settle, "settle", false, "Set budgets, correct and approve receipts, close months, record payments and propose netting.";
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Permission {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let unknown = || format!("there is no permission {text:?}: expected one of {}", Permissions::all());
        Self::ALL.iter().copied().find(|permission| permission.name() == text).ok_or_else(unknown)
    }
}

/// A set of permissions. It is stored and sent as a list of names.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<Permission>", into = "Vec<Permission>")]
pub struct Permissions(u64);

impl Permissions {
    /// Every permission.
    pub fn all() -> Self {
        Self((1 << Permission::ALL.len()) - 1)
    }

    /// Whether the set has `permission`.
    pub fn has(self, permission: Permission) -> bool {
        self.0 & 1 << permission as u8 != 0
    }

    /// Whether the set is empty.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// The permissions of this set that `other` lacks.
    #[must_use]
    pub fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    /// The permissions of this set that can be held in one project.
    #[must_use]
    pub fn in_project(self) -> Self {
        self.iter().filter(|permission| permission.applies_to_projects()).collect()
    }

    /// The permissions, in their declared order.
    pub fn iter(self) -> impl Iterator<Item = Permission> {
        Permission::ALL.iter().copied().filter(move |permission| self.has(*permission))
    }
}

impl FromIterator<Permission> for Permissions {
    fn from_iter<I: IntoIterator<Item = Permission>>(permissions: I) -> Self {
        Self(permissions.into_iter().fold(0, |bits, permission| bits | 1 << permission as u8))
    }
}

impl From<Vec<Permission>> for Permissions {
    fn from(permissions: Vec<Permission>) -> Self {
        permissions.into_iter().collect()
    }
}

impl From<Permissions> for Vec<Permission> {
    fn from(permissions: Permissions) -> Self {
        permissions.iter().collect()
    }
}

impl BitOr for Permissions {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl BitAnd for Permissions {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl fmt::Display for Permissions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.iter().map(Permission::name).collect::<Vec<_>>().join(", "))
    }
}

/// The permissions that a caller holds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Rights {
    /// Held in the region, and so in each of its projects.
    #[schema(value_type = Vec<Permission>)]
    pub region: Permissions,
    /// Held in single projects.
    #[schema(value_type = BTreeMap<String, Vec<Permission>>)]
    pub projects: BTreeMap<String, Permissions>,
}

impl Rights {
    /// Every permission everywhere.
    pub fn all() -> Self {
        Self { region: Permissions::all(), projects: BTreeMap::new() }
    }

    /// Adds permissions for one project, or for the region.
    pub fn add(&mut self, permissions: Permissions, project: Option<&str>) {
        if !permissions.is_empty() {
            self.region = self.region | [Permission::Catalog].into_iter().collect();
        }
        match project {
            None => self.region = self.region | permissions,
            Some(project) if !permissions.in_project().is_empty() => {
                let held = self.projects.entry(project.to_owned()).or_default();
                *held = *held | permissions.in_project();
            }
            Some(_) => {}
        }
    }

    /// The permissions held in `project`. Another region's project is written `project@region`.
    pub fn in_project(&self, project: &str) -> Permissions {
        if project.contains('@') {
            return if self.region.has(Permission::Guests) { self.region } else { Permissions::default() };
        }
        self.region | self.projects.get(project).copied().unwrap_or_default()
    }

    /// Whether these are the rights of a partner's staff and no more.
    pub fn is_supplier_only(&self) -> bool {
        self.projects.is_empty() && self.region == [Permission::Catalog, Permission::Supply].into_iter().collect()
    }

    /// Whether `permission` is held in the region or in any project.
    pub fn anywhere(&self, permission: Permission) -> bool {
        self.region.has(permission) || self.projects.values().any(|held| held.has(permission))
    }

    /// Whether `permission` is held for all tasks and data at this node, including other regions'.
    pub fn everywhere(&self, permission: Permission) -> bool {
        self.region.has(permission) && self.region.has(Permission::Guests)
    }

    /// The permissions of `other` that these rights lack in the same place.
    pub fn lacks(&self, other: &Self) -> Permissions {
        let in_projects = other.projects.iter().map(|(project, held)| held.without(self.in_project(project)));
        in_projects.fold(other.region.without(self.region), BitOr::bitor)
    }

    /// These rights, limited to some permissions and to one project.
    #[must_use]
    pub fn limited(&self, permissions: Option<Permissions>, project: Option<&str>) -> Self {
        let (allowed, mut limited) = (permissions.unwrap_or_else(Permissions::all), Self::default());
        limited.add(self.region & [Permission::Catalog].into_iter().collect(), None);
        match project {
            Some(project) => limited.add(self.in_project(project) & allowed, Some(project)),
            None => {
                limited.add(self.region & allowed, None);
                self.projects.iter().for_each(|(project, held)| limited.add(*held & allowed, Some(project)));
            }
        }
        limited
    }
}
