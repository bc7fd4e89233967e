//! Groups of users.

use crate::directory::{Change, Directory, Group};
use crate::service::{Access, check_holds, check_name, check_text, exists, missing, now};
use node_api::access::{GroupView, NewGroup};
use node_api::problem::ApiError;
use node_http::caller::Caller;
use std::collections::BTreeMap;

fn view(name: &str, group: &Group, members: Vec<String>) -> GroupView {
    GroupView {
        name: name.to_owned(),
        description: group.description.clone(),
        members,
        created_at: group.created.to_string(),
    }
}

/// Changing a group's members gives or takes its roles.
fn check_manages(directory: &Directory, caller: &Caller, name: &str) -> Result<(), ApiError> {
    directory.groups.get(name).ok_or_else(|| missing("group", name))?;
    check_holds(caller, &directory.rights_from(directory.grants_of("group", name)), "change this group")
}

impl Access {
    pub(crate) fn groups(&self) -> Vec<GroupView> {
        let directory = self.read();
        let mut members: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (name, user) in &directory.users {
            user.groups.iter().for_each(|group| members.entry(group).or_default().push(name.clone()));
        }
        directory
            .groups
            .iter()
            .map(|(name, group)| view(name, group, members.remove(name.as_str()).unwrap_or_default()))
            .collect()
    }

    pub(crate) async fn create_group(&self, caller: &Caller, request: NewGroup) -> Result<GroupView, ApiError> {
        let NewGroup { name, description } = request;
        check_name(&name)?;
        check_text("description", &description)?;
        self.change(caller, |directory| {
            if directory.groups.contains_key(&name) {
                return Err(exists("group", &name));
            }
            let group = Group { description, created: now() };
            let created = view(&name, &group, Vec::new());
            Ok((vec![Change::Group(name, Some(group))], created))
        })
        .await
    }

    pub(crate) async fn remove_group(&self, caller: &Caller, name: &str) -> Result<(), ApiError> {
        self.change(caller, |directory| {
            check_manages(directory, caller, name)?;
            let mut changes = vec![Change::Group(name.to_owned(), None)];
            changes.extend(directory.grants_of("group", name).map(|(id, _)| Change::Grant(id.clone(), None)));
            for (member, user) in directory.users.iter().filter(|(_, user)| user.groups.contains(name)) {
                let mut user = user.clone();
                user.groups.remove(name);
                changes.push(Change::User(member.clone(), Some(user)));
            }
            Ok((changes, ()))
        })
        .await
    }

    pub(crate) async fn set_member(
        &self,
        caller: &Caller,
        group: &str,
        name: &str,
        is_member: bool,
    ) -> Result<(), ApiError> {
        self.change(caller, |directory| {
            check_manages(directory, caller, group)?;
            let mut user = directory.users.get(name).ok_or_else(|| missing("user", name))?.clone();
            if is_member {
                user.groups.insert(group.to_owned());
            } else if !user.groups.remove(group) {
                return Err(ApiError::not_found(format!("member {name} in group {group}")));
            }
            Ok((vec![Change::User(name.to_owned(), Some(user))], ()))
        })
        .await
    }
}
