//! Invitations: single-use links that grant a role in a project to whoever accepts them.
//!
//! An invitation is a grant that its creator makes later, so it works only while the creator could make that grant. It
//! creates an account only if its creator may create users.

use crate::directory::{Change, Directory, Grant, User};
use crate::service::{Access, check_holds, check_name, check_text, exists, invalid, missing, now};
use crate::sessions::Started;
use jiff::{SignedDuration, Timestamp};
use node_api::access::{InvitedUser, NewGrant, NewProjectInvitation, Permission, ProjectInvitation, Rights};
use node_api::auth::OPERATOR;
use node_api::problem::{ApiError, Code};
use node_api::time::timestamp;
use node_http::audited;
use node_http::caller::Caller;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;

const TTL_S_DEFAULT: u64 = 7 * 86_400;
const TTL_S_MAX: u64 = 30 * 86_400;
/// Unused invitations of one project.
const OPEN_MAX: usize = 200;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Invitation {
    /// SHA-256 of the code.
    hash: [u8; 32],
    pub project: String,
    role: String,
    note: String,
    pub invited_by: String,
    /// Whether the credential that created it had the permission `users`.
    creates_account: bool,
    expires: Timestamp,
}

impl Directory {
    pub fn cancel_invitations(&self, is_selected: impl Fn(&Invitation) -> bool) -> Vec<Change> {
        let selected = self.invitations.iter().filter(|(_, invitation)| is_selected(invitation));
        selected.map(|(id, _)| Change::Invitation(id.clone(), None)).collect()
    }

    /// What a role gives in a project.
    fn rights_in(&self, role: &str, project: &str) -> Result<Rights, ApiError> {
        let permissions = self.permissions_of(role).ok_or_else(|| missing("role", role))?;
        if !self.has_project(project) {
            return Err(missing("project", project));
        }
        if permissions.in_project().is_empty() {
            return Err(invalid("role", format!("role {role} has no permission that applies to a project")));
        }
        let mut rights = Rights::default();
        rights.add(permissions, Some(project));
        Ok(rights)
    }

    /// The invitation as it would work now, or `None` if it has expired or its creator can no longer make the grant.
    fn usable(&self, invitation: &Invitation) -> Option<Invitation> {
        let held = match self.users.get(&invitation.invited_by) {
            _ if invitation.invited_by == OPERATOR => Rights::all(),
            Some(user) if !user.disabled && user.suspended().is_none() => self.rights_of(&invitation.invited_by),
            _ => return None,
        };
        let given = self.rights_in(&invitation.role, &invitation.project).ok()?;
        let may_grant = held.in_project(&invitation.project).has(Permission::Grant) && held.lacks(&given).is_empty();
        let creates_account = invitation.creates_account && held.region.has(Permission::Users);
        (may_grant && timestamp() < invitation.expires).then(|| Invitation { creates_account, ..invitation.clone() })
    }

    /// Finds a usable invitation by its code. A wrong code is audited as a denial.
    fn invitation(&self, code: &str) -> Result<(String, Invitation), ApiError> {
        let hash: [u8; 32] = Sha256::digest(code.trim()).into();
        let found = self.invitations.iter().find(|(_, invitation)| invitation.hash == hash);
        found.and_then(|(id, invitation)| Some((id.clone(), self.usable(invitation)?))).ok_or_else(|| {
            let detail = "this invitation was used or revoked, has expired, or is not from this node";
            audited::hidden(ApiError::new(Code::NotFound, detail).hint("Ask its sender for a new link."))
        })
    }

    /// The changes that use an invitation up and give `user` its role.
    fn redeem(&self, id: &str, invitation: &Invitation, user: &str) -> Vec<Change> {
        audited::note("invitation", id);
        audited::note("invited_by", &invitation.invited_by);
        audited::note("role", &invitation.role);
        audited::note_project(&invitation.project);
        let (role, user, project) = (invitation.role.clone(), Some(user.to_owned()), Some(invitation.project.clone()));
        let grant_id = NewGrant { role: role.clone(), user: user.clone(), group: None, project: project.clone() }.id();
        let mut changes = vec![Change::Invitation(id.to_owned(), None)];
        if !self.grants.contains_key(&grant_id) {
            let granted_by = invitation.invited_by.clone();
            let grant = Grant { role, user, group: None, project, granted_by, created: now() };
            changes.push(Change::Grant(grant_id, Some(grant)));
        }
        changes
    }

    /// The invitation with this code, if it can create the account `user`.
    fn invitation_for_new(&self, code: &str, user: &str) -> Result<(String, Invitation), ApiError> {
        let (id, invitation) = self.invitation(code)?;
        if !invitation.creates_account {
            let error = ApiError::new(Code::Denied, "this invitation is for someone who has an account");
            return Err(error.hint("Log in to accept it, or ask an administrator of the region for a link."));
        }
        if user == OPERATOR || self.users.contains_key(user) {
            return Err(exists("user", user));
        }
        Ok((id, invitation))
    }
}

impl Access {
    fn invitation_view(&self, id: &str, invitation: &Invitation) -> ProjectInvitation {
        let mut view = ProjectInvitation { id: id.to_owned(), ..Default::default() };
        view.project.clone_from(&invitation.project);
        view.role.clone_from(&invitation.role);
        view.note.clone_from(&invitation.note);
        view.invited_by = self.principal(&invitation.invited_by);
        view.creates_account = invitation.creates_account;
        view.expires_at = invitation.expires.to_string();
        view
    }

    /// The usable invitations of the projects that the caller manages.
    pub(crate) fn invitations(&self, caller: &Caller) -> Vec<ProjectInvitation> {
        let directory = self.read();
        let managed = directory.invitations.iter().filter(|(_, one)| caller.may(Permission::Grant, &one.project));
        managed.filter_map(|(id, one)| Some(self.invitation_view(id, &directory.usable(one)?))).collect()
    }

    /// Creates an invitation. Returns its code and its view.
    pub async fn invite(
        &self,
        caller: &Caller,
        request: NewProjectInvitation,
    ) -> Result<(String, ProjectInvitation), ApiError> {
        let NewProjectInvitation { project, role, ttl_s, note, .. } = request;
        caller.require(Permission::Grant, Some(&project))?;
        let (ttl_s, note) = (ttl_s.unwrap_or(TTL_S_DEFAULT), note.unwrap_or_default());
        if !(1..=TTL_S_MAX).contains(&ttl_s) {
            return Err(invalid("ttl_s", format!("expected 1 to {TTL_S_MAX} seconds (30 days)")));
        }
        check_text("note", &note)?;
        let id = data_encoding::HEXLOWER.encode(&rand::random::<[u8; 8]>());
        let code = data_encoding::BASE64URL_NOPAD.encode(&rand::random::<[u8; 32]>());
        let invitation = Invitation {
            hash: Sha256::digest(&code).into(),
            project,
            role: role.unwrap_or_else(|| "submitter".to_owned()),
            note,
            invited_by: caller.user().to_owned(),
            creates_account: caller.rights().region.has(Permission::Users),
            expires: now() + SignedDuration::from_secs(ttl_s.cast_signed() + 1),
        };
        let view = self.invitation_view(&id, &invitation);
        self.change(caller, |directory| {
            check_holds(caller, &directory.rights_in(&invitation.role, &invitation.project)?, "grant this role")?;
            directory.check_may_pass_on(caller, &invitation.role, Some(invitation.project.as_str()))?;
            let same = directory.invitations.values().filter(|other| other.project == invitation.project);
            if same.filter(|other| directory.usable(other).is_some()).count() >= OPEN_MAX {
                let detail = format!("project {} has {OPEN_MAX} unused invitations", invitation.project);
                return Err(ApiError::new(Code::Conflict, detail).hint("Revoke some with `causeway project uninvite`."));
            }
            audited::note("invitation", &id);
            audited::note("role", &invitation.role);
            let mut changes = directory.cancel_invitations(|other| directory.usable(other).is_none());
            changes.push(Change::Invitation(id, Some(invitation)));
            Ok((changes, (code, view)))
        })
        .await
    }

    pub async fn revoke_invitation(&self, caller: &Caller, id: &str) -> Result<(), ApiError> {
        self.change(caller, |directory| {
            let invitation = directory.invitations.get(id).ok_or_else(|| missing("invitation", id))?;
            audited::note_project(&invitation.project);
            if !caller.may(Permission::Grant, &invitation.project) {
                return Err(audited::hidden(missing("invitation", id)));
            }
            Ok((vec![Change::Invitation(id.to_owned(), None)], ()))
        })
        .await
    }

    pub fn inspect_invitation(&self, code: &str) -> Result<ProjectInvitation, ApiError> {
        let (id, invitation) = self.read().invitation(code)?;
        Ok(self.invitation_view(&id, &invitation))
    }

    /// Gives the caller the invitation's role.
    pub(crate) async fn accept_invitation(&self, caller: &Caller, code: &str) -> Result<ProjectInvitation, ApiError> {
        self.change(caller, |directory| {
            let (id, invitation) = directory.invitation(code)?;
            if !directory.users.contains_key(caller.user()) {
                let error = ApiError::new(Code::Conflict, format!("{} is not a user of this region", caller.user()));
                return Err(error.hint("Log in as the user who is to join the project."));
            }
            Ok((directory.redeem(&id, &invitation, caller.user()), self.invitation_view(&id, &invitation)))
        })
        .await
    }

    /// Creates an account with the invitation's role, and logs it in.
    pub(crate) async fn register(&self, request: InvitedUser) -> Result<Started, ApiError> {
        let InvitedUser { code, user, password, .. } = request;
        let name = user.trim().to_ascii_lowercase();
        // Checked before the costly hash, and again under the lock.
        self.read().invitation_for_new(&code, &name)?;
        check_name(&name)?;
        let password = Some(self.hasher().hash(password).await?);
        self.change(&Caller::operator(), |directory| {
            let (id, invitation) = directory.invitation_for_new(&code, &name)?;
            let user = User {
                description: invitation.note.clone(),
                created: now(),
                service: false,
                disabled: false,
                password,
                groups: BTreeSet::new(),
                external: None,
            };
            audited::note("created_user", &name);
            let (mut changes, started) = directory.begin_session(&name, "invitation");
            changes.extend(directory.redeem(&id, &invitation, &name));
            changes.push(Change::User(name, Some(user)));
            Ok((changes, started))
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_expired_invitation_is_refused_and_then_removed() {
        let (access, root) = (Access::open("beijing", None).expect("in memory"), Caller::operator());
        let request = NewProjectInvitation { project: "default".to_owned(), ..Default::default() };
        let (code, view) = access.invite(&root, request.clone()).await.expect("created");
        assert!(access.inspect_invitation(&code).expect("usable").creates_account);
        let expired = Invitation { expires: now(), ..access.read().invitations[&view.id].clone() };
        access.change(&root, |_| Ok((vec![Change::Invitation(view.id, Some(expired))], ()))).await.expect("stored");
        assert_eq!(access.inspect_invitation(&code).expect_err("expired").code, Code::NotFound);
        access.invite(&root, request).await.expect("created");
        assert_eq!(access.read().invitations.len(), 1);
    }
}
