//! Users and service accounts.

use crate::directory::{Change, Directory, User};
use crate::service::{Access, check_holds, check_name, check_text, exists, invalid, missing, now};
use node_api::access::{NewUser, Permission, SetPassword, UserChange, UserView};
use node_api::auth::OPERATOR;
use node_api::problem::{ApiError, Code};
use node_http::audited;
use node_http::caller::Caller;
use node_http::guard::PasswordGate;
use std::collections::BTreeSet;

impl Directory {
    /// Returns a user that the caller is about to change or act as.
    pub fn managed_user(&self, caller: &Caller, name: &str, action: &str) -> Result<&User, ApiError> {
        caller.require(Permission::Users, None)?;
        if name == OPERATOR {
            return Err(ApiError::new(
                Code::Conflict,
                "`operator` is the node's API key, not a user that can be managed",
            )
            .hint("Create a user with `causeway user create NAME`, and name it with --user."));
        }
        let user = self.users.get(name).ok_or_else(|| missing("user", name))?;
        check_holds(caller, &self.rights_of(name), action)?;
        Ok(user)
    }
}

fn no_password() -> ApiError {
    invalid("password", "a service account has no password: create a token for it")
}

impl Access {
    fn user_view(&self, name: &str, user: &User) -> UserView {
        UserView {
            name: name.to_owned(),
            principal: self.principal(name),
            service: user.service,
            description: user.description.clone(),
            disabled: user.disabled,
            has_password: user.password.is_some(),
            groups: user.groups.iter().cloned().collect(),
            created_at: user.created.to_string(),
        }
    }

    pub(crate) fn users(&self) -> Vec<UserView> {
        self.read().users.iter().map(|(name, user)| self.user_view(name, user)).collect()
    }

    pub(crate) fn user(&self, caller: &Caller, name: &str) -> Result<UserView, ApiError> {
        let is_visible = caller.user() == name || caller.rights().region.has(Permission::Directory);
        let user = self.read().users.get(name).filter(|_| is_visible).map(|user| self.user_view(name, user));
        user.ok_or_else(|| audited::hidden_if(self.read().users.contains_key(name), missing("user", name)))
    }

    pub(crate) async fn create_user(&self, caller: &Caller, request: NewUser) -> Result<UserView, ApiError> {
        let NewUser { name, service, description, password } = request;
        check_name(&name)?;
        check_text("description", &description)?;
        let password = match password {
            Some(_) if service => return Err(no_password()),
            Some(password) => Some(self.hasher().hash(password).await?),
            None => None,
        };
        self.change(caller, |directory| {
            if name == OPERATOR || directory.users.contains_key(&name) {
                return Err(exists("user", &name));
            }
            let user = User {
                description,
                created: now(),
                service,
                disabled: false,
                password,
                groups: BTreeSet::new(),
                external: None,
            };
            let created = self.user_view(&name, &user);
            Ok((vec![Change::User(name, Some(user))], created))
        })
        .await
    }

    pub(crate) async fn change_user(
        &self,
        caller: &Caller,
        name: &str,
        change: UserChange,
    ) -> Result<UserView, ApiError> {
        check_text("description", change.description.as_deref().unwrap_or_default())?;
        self.change(caller, |directory| {
            let mut user = directory.managed_user(caller, name, "change this user")?.clone();
            user.description = change.description.unwrap_or(user.description);
            user.disabled = change.disabled.unwrap_or(user.disabled);
            if let (Some(false), Some(link)) = (change.disabled, &mut user.external) {
                link.suspended = None;
            }
            let changed = self.user_view(name, &user);
            Ok((vec![Change::User(name.to_owned(), Some(user))], changed))
        })
        .await
    }

    /// Removes a user with its grants and tokens. Its tasks stay in their projects.
    pub(crate) async fn remove_user(&self, caller: &Caller, name: &str) -> Result<(), ApiError> {
        self.change(caller, |directory| {
            directory.managed_user(caller, name, "remove this user")?;
            let mut changes = vec![Change::User(name.to_owned(), None)];
            changes.extend(directory.grants_of("user", name).map(|(id, _)| Change::Grant(id.clone(), None)));
            changes.extend(directory.tokens_of(name).filter_map(|(id, token)| token.revoke(id)));
            changes.extend(directory.cancel_invitations(|invitation| invitation.invited_by == name));
            Ok((changes, ()))
        })
        .await
    }

    /// Sets a password and ends the user's other sessions. Changing one's own needs the current one.
    pub(crate) async fn set_password(
        &self,
        caller: &Caller,
        name: &str,
        request: SetPassword,
        gate: &PasswordGate,
    ) -> Result<(), ApiError> {
        let is_own = caller.credential().is_some() && caller.user() == name;
        let allowed = |directory: &Directory| match directory.users.get(name) {
            // A scoped token must not lead to a session without its scope.
            Some(user) if is_own => {
                check_holds(caller, &directory.rights_of(name), "set this account's password").map(|()| user.clone())
            }
            _ => directory.managed_user(caller, name, "set this user's password").cloned(),
        };
        let before = allowed(&self.read())?;
        if before.service {
            return Err(no_password());
        }
        let sets_first = before.password.is_none() && caller.rights().region.has(Permission::Users);
        if is_own && !sets_first {
            let current = request.current_password.unwrap_or_default();
            if !gate.check(name, true, self.hasher().verify(current, before.password)).await? {
                let detail = "the current password is missing or wrong; an administrator can set a new one";
                return Err(ApiError::new(Code::Denied, detail));
            }
        }
        let password = Some(self.hasher().hash(request.password).await?);
        self.change(caller, |directory| {
            let mut changes = vec![Change::User(name.to_owned(), Some(User { password, ..allowed(directory)? }))];
            let in_use = caller.credential().map(|credential| &credential.id);
            let sessions = directory.tokens_of(name).filter(|(id, token)| token.session && Some(*id) != in_use);
            changes.extend(sessions.filter_map(|(id, token)| token.revoke(id)));
            Ok((changes, ()))
        })
        .await
    }
}
