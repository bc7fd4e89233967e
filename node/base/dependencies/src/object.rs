//! What a feature declares about each of its objects: its name, its owner and what it uses.

use node_api::access::{Owner, Permission};
use node_http::caller::Caller;
use serde::{Deserialize, Serialize};
use std::fmt;
use utoipa::ToSchema;

/// A kind of object.
// A cascade goes in this order, so that a service does not replace the tasks that are being cancelled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = ObjectKind)]
pub enum Kind {
    Service,
    Workspace,
    Task,
    Booking,
    Machine,
    Volume,
    Dataset,
    ServiceKey,
    Secret,
    Server,
    Worker,
    Class,
    Pool,
    Adapter,
    User,
    Project,
    Member,
}

impl fmt::Display for Kind {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ServiceKey => out.write_str("service key"),
            other => out.write_str(&format!("{other:?}").to_lowercase()),
        }
    }
}

impl Kind {
    /// Names an object of the region, or one that it keeps for another region.
    pub fn named(self, name: impl ToString) -> Id {
        Id { kind: self, project: None, name: name.to_string() }
    }

    /// Names an object of one of this region's projects.
    pub fn in_project(self, project: &str, name: impl ToString) -> Id {
        Id { project: Some(project.to_owned()), ..self.named(name) }
    }
}

/// Identifies an object within this region.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Id {
    /// What it is.
    pub kind: Kind,
    /// The project that owns it.
    pub project: Option<String>,
    /// Its name or id.
    pub name: String,
}

impl Id {
    /// A server class of one of this region's pools.
    pub fn class(pool: &str, class: &str) -> Self {
        Kind::Class.named(format!("{pool}/{class}"))
    }

    /// A server of such a class.
    pub fn server(pool: &str, class: &str, number: u32) -> Self {
        Kind::Server.named(format!("{pool}/{class}/{number}"))
    }

    /// Its project and its name, as the key of a table. The project is empty if it has none.
    pub fn key(&self) -> (String, String) {
        (self.project.clone().unwrap_or_default(), self.name.clone())
    }

    pub(crate) fn permission_to_see(&self) -> Permission {
        match self.kind {
            Kind::Secret => Permission::Secrets,
            Kind::Machine => Permission::Machines,
            Kind::Project | Kind::User => Permission::Directory,
            _ if self.project.is_some() => Permission::View,
            _ => Permission::Inspect,
        }
    }

    pub(crate) fn is_visible_to(&self, caller: &Caller) -> bool {
        caller.require(self.permission_to_see(), self.project.as_deref()).is_ok()
    }
}

impl fmt::Display for Id {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {}", self.kind, self.name)
    }
}

/// What happens to an object if something that it uses is removed. Of several effects, the last in this list applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// It continues unchanged.
    Stays,
    /// It goes elsewhere by itself.
    Moves,
    /// It waits for a replacement.
    Waits,
    /// It waits for a replacement, and is charged or unusable meanwhile.
    Stalls,
    /// Its source must move it first.
    Evacuates,
    /// Its source must make it again elsewhere, under its name. Its tasks and services end first.
    Relocates,
    /// It is a part of what is removed, and goes with that.
    Vanishes,
    /// Its source must end it first.
    Ends,
}

impl Effect {
    /// Whether the removal is refused unless it is a cascade.
    pub(crate) fn blocks(self) -> bool {
        self == Self::Stalls || self.needs_action()
    }

    pub(crate) fn needs_action(self) -> bool {
        matches!(self, Self::Evacuates | Self::Ends | Self::Relocates)
    }

    pub(crate) fn is_end(self) -> bool {
        matches!(self, Self::Vanishes | Self::Ends)
    }

    /// Its name in the API.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Stays => "stays",
            Self::Moves | Self::Evacuates | Self::Relocates => "moves",
            Self::Waits | Self::Stalls => "waits",
            Self::Vanishes | Self::Ends => "ends",
        }
    }
}

/// A dependency that any one of several objects satisfies.
#[derive(Debug, Clone)]
pub(crate) struct Use {
    pub any_of: Vec<Id>,
    pub effect: Effect,
}

/// An entry of the record.
#[derive(Debug, Clone)]
pub struct Object {
    /// How other objects refer to it.
    pub id: Id,
    /// Another name by which users know it. Several objects may share one, as the versions of a dataset do.
    pub alias: Option<String>,
    /// Who created it.
    pub user: Option<String>,
    /// The region that owns it, unless that is this one.
    pub origin: Option<String>,
    /// Other features' objects that its own removal deletes.
    pub parts: Vec<Id>,
    /// Whether only its record is left, so that the loss of what it uses takes nothing more.
    pub is_lost: bool,
    pub(crate) uses: Vec<Use>,
}

impl Object {
    /// An object that uses nothing.
    pub fn new(id: Id) -> Self {
        Self { id, alias: None, user: None, origin: None, parts: Vec::new(), is_lost: false, uses: Vec::new() }
    }

    /// An object that ends with its project, and outlasts the user who created it.
    pub fn owned(kind: Kind, owner: Owner<'_>, name: impl ToString) -> Self {
        let mut object = Self::new(kind.in_project(owner.project, name));
        object.user = Some(owner.user.to_owned());
        object.uses(Kind::Project.named(owner.project), Effect::Ends);
        object.uses(Kind::User.named(owner.user), Effect::Stays);
        object
    }

    /// An object that this region keeps for the region `origin`, and that ends with its membership.
    pub fn guest(kind: Kind, origin: String, name: impl ToString) -> Self {
        let mut object = Self::new(kind.named(name));
        object.uses(Kind::Member.named(&origin), Effect::Ends);
        object.origin = Some(origin);
        object
    }

    /// An object that is removed together with `whole`.
    pub fn part(id: Id, whole: Id) -> Self {
        let mut object = Self::new(id);
        object.uses(whole, Effect::Vanishes);
        object
    }

    /// Declares what the removal of `other` does to it.
    pub fn uses(&mut self, other: Id, effect: Effect) {
        self.uses_any(vec![other], effect);
    }

    /// Declares what the removal of the last of several objects does to it.
    pub fn uses_any(&mut self, any_of: Vec<Id>, effect: Effect) {
        self.uses.push(Use { any_of, effect });
    }

    /// Declares that it is in a server class of this region, and so in its pool.
    pub fn uses_class(&mut self, pool: &str, class: &str, effect: Effect) {
        self.uses(Kind::Pool.named(pool), effect);
        self.uses(Id::class(pool, class), effect);
    }

    /// Whether `target` names it, directly or by its alias.
    pub(crate) fn is_named(&self, target: &Id) -> bool {
        // An operator names a project's volume by its id alone.
        let is_in_scope = target.project.is_none() || target.project == self.id.project;
        self.id == *target || (self.id.kind == target.kind && is_in_scope && self.alias.as_ref() == Some(&target.name))
    }
}
