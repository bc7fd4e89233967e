//! The accounts of a provider's users. An account is found by issuer and subject, never by name or email address.

use super::leavers::Verdict;
use super::renewal::Login;
use super::{Claims, claim, refused};
use crate::Access;
use crate::directory::{Change, Directory, User};
use crate::service::{check_name, now};
use crate::sessions::Started;
use jiff::Timestamp;
use node_api::auth::OPERATOR;
use node_api::problem::ApiError;
use node_config::OidcSection;
use node_http::audited;
use node_http::caller::Caller;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;

/// Leaves room for a suffix within the limit on names.
const STEM_BYTES_MAX: usize = 48;
const LABEL_CHARS_MAX: usize = 100;

/// The link from an account to a user of a provider.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct External {
    issuer: String,
    subject: String,
    /// The groups that the last login added, so that they are also left if their mapping is removed.
    groups: BTreeSet<String>,
    /// When the provider rejected the user. None of the user's tokens works until the next login.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspended: Option<Timestamp>,
    /// Lets the user be checked without a session that is renewed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) kept_login: Option<Login>,
}

impl User {
    /// When the provider rejected the user, unless they have logged in since.
    pub fn suspended(&self) -> Option<Timestamp> {
        self.external.as_ref()?.suspended
    }
}

impl Directory {
    /// The change that edits a user's link to the provider, if there is one.
    pub(super) fn change_link(&self, name: &str, edit: impl FnOnce(&mut External)) -> Option<Change> {
        let mut user = self.users.get(name)?.clone();
        edit(user.external.as_mut()?);
        Some(Change::User(name.to_owned(), Some(user)))
    }
}

/// What the provider states about a user.
pub(super) struct Profile {
    subject: String,
    /// The values from which a name can be derived, in order of preference.
    names: Vec<String>,
    /// This region's groups to which the user's groups map.
    groups: BTreeSet<String>,
}

impl Profile {
    pub fn of(claims: &Claims, config: &OidcSection) -> Self {
        let text = |name: &str| claim(claims, name).as_str().map(str::trim).filter(|text| !text.is_empty());
        let groups = match claim(claims, &config.groups_claim) {
            Value::Array(groups) => groups.as_slice(),
            one => std::slice::from_ref(one),
        };
        let mut names: Vec<_> = [&config.user_claim, "email"].into_iter().filter_map(text).map(str::to_owned).collect();
        names.dedup();
        Self {
            subject: claim(claims, "sub").as_str().unwrap_or_default().to_owned(),
            names,
            groups: groups.iter().filter_map(|group| config.groups.get(group.as_str()?)).cloned().collect(),
        }
    }

    /// An unused name: `li.wei` for `Li.Wei@example.org`, with a suffix if that is taken, and `user-SUFFIX` if no claim has
    /// an ASCII name.
    fn new_name(&self, directory: &Directory, issuer: &str) -> String {
        let stem = self.names.iter().find_map(|name| stem(name));
        let suffixed = (0_u32..).map(|attempt| {
            let digest = Sha256::digest(format!("{attempt} {issuer} {}", self.subject));
            format!("{}-{}", stem.as_deref().unwrap_or("user"), data_encoding::HEXLOWER.encode(&digest[..4]))
        });
        let is_free = |name: &String| name != OPERATOR && !directory.users.contains_key(name);
        stem.clone().into_iter().chain(suffixed).find(is_free).expect("there are more suffixes than users")
    }

    /// Lets an administrator recognise the person behind a derived name.
    fn description(&self) -> String {
        let label = |text: &String| text.chars().filter(|c| !c.is_control()).take(LABEL_CHARS_MAX).collect::<String>();
        let names = if self.names.is_empty() { std::slice::from_ref(&self.subject) } else { &self.names };
        format!("{} (single sign-on)", names.iter().map(label).collect::<Vec<_>>().join(", "))
    }
}

fn stem(name: &str) -> Option<String> {
    let local = name.split('@').next().filter(|local| local.is_ascii())?.to_ascii_lowercase();
    let words =
        local.split(|c: char| !c.is_ascii_alphanumeric() && c != '.' && c != '_').filter(|word| !word.is_empty());
    let mut stem = words.collect::<Vec<_>>().join("-").trim_start_matches(['.', '_', '-']).to_owned();
    stem.truncate(STEM_BYTES_MAX);
    check_name(&stem).is_ok().then_some(stem)
}

impl Access {
    /// Returns a verdict and its cause, unless `profile` is that of `user` and has all groups that the last login added.
    pub(super) fn mismatch(&self, user: &str, profile: &Profile, config: &OidcSection) -> Option<(Verdict, String)> {
        let directory = self.read();
        let link = directory.users.get(user).and_then(|user| user.external.as_ref());
        let Some(link) = link.filter(|link| link.subject == profile.subject) else {
            return Some((Verdict::Unclear, "the provider confirmed another subject".to_owned()));
        };

        let verdict_on = |group: &String| {
            if config.groups.values().any(|mapped| mapped == group) {
                (Verdict::Rejected, format!("the user has left the provider's group for {group}"))
            } else {
                (Verdict::Unclear, format!("`oidc.groups` no longer maps a group to {group}"))
            }
        };
        link.groups.difference(&profile.groups).map(verdict_on).max()
    }

    /// Finds or creates the user's account, synchronises its groups and begins a session.
    pub(super) async fn log_in_external(&self, profile: &Profile, config: &OidcSection) -> Result<Started, ApiError> {
        self.change(&Caller::operator(), |directory| {
            let is_linked = |link: &External| link.subject == profile.subject && link.issuer == config.issuer;
            let found = directory.users.iter().find(|(_, user)| user.external.as_ref().is_some_and(is_linked));
            let (name, mut user) = found.map(|(name, user)| (name.clone(), user.clone())).unwrap_or_else(|| {
                let user = User {
                    description: profile.description(),
                    created: now(),
                    service: false,
                    disabled: false,
                    password: None,
                    groups: BTreeSet::new(),
                    external: None,
                };
                (profile.new_name(directory, &config.issuer), user)
            });
            if user.disabled {
                audited::note_principal(&name, None);
                return Err(refused(format!("user {name} is disabled")).hint("Ask an administrator of the region."));
            }
            let (groups, missing): (BTreeSet<_>, BTreeSet<_>) =
                profile.groups.iter().cloned().partition(|group| directory.groups.contains_key(group));
            if !missing.is_empty() {
                tracing::warn!(groups = ?missing, "`oidc.groups` names groups that do not exist");
            }
            if let Some(since) = user.suspended() {
                audited::note("resumed_tokens_suspended_at", since.to_string());
            }
            let (previous, kept_login) =
                user.external.take().map(|link| (link.groups, link.kept_login)).unwrap_or_default();
            let before = user.groups.clone();
            for group in previous.iter().chain(config.groups.values()) {
                user.groups.remove(group);
            }
            user.groups.extend(groups.iter().cloned());
            if found.is_none() {
                audited::note("created_user", &name);
            }
            for (change, groups) in [("joined", &user.groups - &before), ("left", &before - &user.groups)] {
                if !groups.is_empty() {
                    audited::note(change, groups);
                }
            }
            user.external = Some(External {
                issuer: config.issuer.clone(),
                subject: profile.subject.clone(),
                groups,
                suspended: None,
                kept_login,
            });
            let (mut changes, started) = directory.begin_session(&name, "sso");
            changes.push(Change::User(name, Some(user)));
            Ok((changes, started))
        })
        .await
    }
}
