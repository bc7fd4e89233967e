//! The rules of delegation, and the scope and lifetime of tokens.

use crate::Access;
use jiff::{SignedDuration, Timestamp};
use node_api::access::Permission::{self, *};
use node_api::access::*;
use node_api::problem::{ApiError, Code};
use node_http::authenticate::Authority as _;
use node_http::caller::Caller;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

fn grant(role: &str, user: &str, project: Option<&str>) -> NewGrant {
    NewGrant { role: role.to_owned(), user: Some(user.to_owned()), group: None, project: project.map(str::to_owned) }
}

fn for_user(user: &str) -> NewToken {
    NewToken { user: Some(user.to_owned()), ..NewToken::default() }
}

#[track_caller]
fn refusal<T>(result: Result<T, ApiError>, code: Code, part: &str) {
    let error = result.err().expect("a refusal");
    assert!(error.code == code && error.detail.contains(part), "{error:?}");
}

/// A region with projects `a` and `b`, groups `g` and `h`, and the roles `lead` and `hr`.
async fn region() -> Access {
    let (access, root) = (Access::open("beijing", None).expect("in memory"), Caller::operator());
    for name in ["a", "b"] {
        access.create_project(&root, NewProject { name: name.into(), ..NewProject::default() }).await.expect("new");
    }
    for name in ["g", "h"] {
        access.create_group(&root, NewGroup { name: name.into(), ..NewGroup::default() }).await.expect("new");
    }
    for (name, permissions) in [("lead", vec![View, Logs, Grant]), ("hr", vec![Users, Grant, Directory, View])] {
        let role = NewRole { name: name.into(), permissions: permissions.into(), ..NewRole::default() };
        access.create_role(&root, role).await.expect("new");
    }
    access
}

impl Access {
    /// Creates a user with one role, and returns its token.
    async fn user_with(&self, name: &str, role: &str, project: Option<&str>) -> String {
        let root = Caller::operator();
        self.create_user(&root, NewUser { name: name.into(), ..NewUser::default() }).await.expect("new");
        self.grant(&root, grant(role, name, project)).await.expect("granted");
        self.create_token(&root, for_user(name)).await.expect("issued").token
    }

    fn caller(&self, token: &str) -> Caller {
        self.authenticate(token.as_bytes()).expect("valid")
    }
}

#[tokio::test]
async fn nobody_gives_takes_or_borrows_what_they_do_not_hold() {
    let access = region().await;
    let lead = access.caller(&access.user_with("lead", "lead", Some("a")).await);
    let hr = access.caller(&access.user_with("hr", "hr", None).await);
    access.user_with("boss", "admin", None).await;
    access.user_with("sam", "submitter", Some("b")).await;

    access.grant(&lead, grant("viewer", "sam", Some("a"))).await.expect("the lead holds all of `viewer`");
    refusal(access.grant(&lead, grant("submitter", "sam", Some("a"))).await, Code::Denied, "submit");
    refusal(access.grant(&lead, grant("viewer", "sam", Some("b"))).await, Code::Denied, "in project b");
    refusal(access.grant(&lead, grant("lead", "lead", None)).await, Code::Denied, "for the region");
    refusal(access.revoke_grant(&lead, "user:sam:submitter:b").await, Code::NotFound, "grant");

    refusal(access.grant(&hr, grant("admin", "hr", None)).await, Code::Denied, "members");
    refusal(access.create_token(&hr, for_user("boss")).await, Code::Denied, "members");
    let password = SetPassword { password: "a long password".into(), current_password: None };
    refusal(access.set_password(&hr, "boss", password, &Default::default()).await, Code::Denied, "members");
    refusal(access.remove_user(&hr, "boss").await, Code::Denied, "members");
    let wider = RoleChange { permissions: Some(Permissions::all()), description: None };
    refusal(access.change_role(&hr, "hr", wider).await, Code::Denied, "members");
    let to_group = NewGrant { user: None, group: Some("g".into()), ..grant("admin", "", None) };
    access.grant(&Caller::operator(), to_group).await.expect("granted");
    refusal(access.set_member(&hr, "g", "hr", true).await, Code::Denied, "members");
}

#[tokio::test]
async fn the_last_administrator_stays() {
    let access = region().await;
    let token = access.user_with("boss", "admin", None).await;
    let boss = access.caller(&token);
    let disable = UserChange { disabled: Some(true), description: None };
    refusal(access.revoke_grant(&boss, "user:boss:admin").await, Code::Conflict, "last administrator");
    refusal(access.remove_user(&boss, "boss").await, Code::Conflict, "last administrator");
    refusal(access.change_user(&boss, "boss", disable).await, Code::Conflict, "last administrator");
    refusal(access.remove_user(&boss, "operator").await, Code::Conflict, "API key");
    assert_eq!(access.caller(&token).rights(), &Rights::all(), "a refused change leaves nothing behind");

    access.user_with("next", "admin", None).await;
    access.remove_user(&boss, "boss").await.expect("there is another");
}

#[tokio::test]
async fn a_token_works_within_its_scope_and_lifetime() {
    let (access, root) = (region().await, Caller::operator());
    let whole = access.user_with("sam", "submitter", None).await;
    let scope =
        NewToken { permissions: Some(vec![View, Members].into()), project: Some("a".into()), ..for_user("sam") };
    let scoped = access.create_token(&root, NewToken { ttl_s: Some(60), ..scope }).await.expect("issued");
    assert_eq!(scoped.details.last_used_at, None);
    let caller = access.caller(&scoped.token);
    assert_eq!(caller.rights().in_project("a"), vec![View, Catalog].into());
    assert!(!caller.may(View, "b"));
    assert!(access.token(&root, &scoped.details.id).expect("listed").last_used_at.is_some());
    refusal(access.create_token(&caller, NewToken::default()).await, Code::Denied, "cannot create another");
    refusal(access.revoke_token(&caller, &scoped.details.id).await, Code::Denied, "by their id");

    let later = Timestamp::now() + SignedDuration::from_secs(62);
    refusal(access.read().authenticate(scoped.token.as_bytes(), later), Code::Unauthenticated, "expired");
    access.revoke_token_by_text(&caller, &scoped.token).await.expect("revoked");
    refusal(access.authenticate(scoped.token.as_bytes()), Code::Unauthenticated, "revoked");
    let wrong_secret = format!("{TOKEN_PREFIX}{}.guess", scoped.details.id);
    refusal(access.authenticate(wrong_secret.as_bytes()), Code::Unauthenticated, "not valid");

    access.remove_user(&root, "sam").await.expect("removed");
    access.user_with("sam", "admin", None).await;
    refusal(access.authenticate(whole.as_bytes()), Code::Unauthenticated, "revoked");
}

/// Random users make random changes. Whatever anyone gains or loses, the caller held, and an administrator remains.
#[tokio::test]
async fn no_sequence_of_changes_exceeds_the_callers_rights() {
    const USERS: [&str; 5] = ["u0", "u1", "u2", "u3", "u4"];
    const ROLES: [&str; 7] = ["admin", "hr", "lead", "operator", "submitter", "viewer", "auditor"];
    let mut applied = 0;
    for seed in 0..40 {
        let (access, mut random) = (region().await, rand::rngs::StdRng::seed_from_u64(seed));
        let mut tokens = Vec::new();
        for (user, (role, project)) in USERS.into_iter().zip(ROLES.into_iter().zip([None, None, Some("a"), None, None]))
        {
            tokens.push(access.user_with(user, role, project).await);
        }
        for step in 0..150 {
            let Ok(caller) = access.authenticate(tokens.choose(&mut random).expect("some").as_bytes()) else {
                continue;
            };
            let mut pick = |names: &[&'static str]| *names.choose(&mut random).expect("some");
            let (user, role, group) = (pick(&USERS), pick(&ROLES), pick(&["g", "h"]));
            let mut request = grant(role, user, Some(pick(&["", "a", "b"])).filter(|project| !project.is_empty()));
            if random.random() {
                (request.user, request.group) = (None, Some(group.to_owned()));
            }
            let before = USERS.map(|user| access.read().rights_of(user));
            let result = match random.random_range(0..8) {
                0..=2 => access.grant(&caller, request).await.map(drop),
                3..=4 => access.revoke_grant(&caller, &request.id()).await,
                5 => access.set_member(&caller, group, user, random.random()).await,
                6 => {
                    let permissions = Permission::ALL.iter().copied().filter(|_| random.random_ratio(1, 5)).collect();
                    let change = RoleChange { permissions: Some(permissions), description: None };
                    access.change_role(&caller, role, change).await.map(drop)
                }
                _ => {
                    let change = UserChange { disabled: Some(random.random()), description: None };
                    access.change_user(&caller, user, change).await.map(drop)
                }
            };
            applied += usize::from(result.is_ok());
            for (user, before) in USERS.into_iter().zip(before) {
                let after = access.read().rights_of(user);
                for project in ["a", "b", "default"] {
                    let (old, new) = (before.in_project(project), after.in_project(project));
                    let changed = old.without(new) | new.without(old);
                    let allowed =
                        if result.is_ok() { caller.rights().in_project(project) } else { Permissions::default() };
                    assert!(changed.without(allowed).is_empty(), "seed {seed}, step {step}: {user}: {changed}");
                }
            }
            assert!(access.read().has_administrator(), "seed {seed}, step {step}");
        }
    }
    assert!(applied > 500, "only {applied} changes were accepted");
}

#[tokio::test]
async fn a_login_is_renewed_by_use_up_to_its_bound_and_can_be_revoked() {
    let access = region().await;
    access.user_with("ann", "submitter", Some("a")).await;
    let log_in = async || {
        let operator = Caller::operator();
        let begun = access.change(&operator, |directory| Ok(directory.begin_session("ann", "password")));
        access.make_renewing(begun.await.unwrap(), None).await.unwrap().token
    };
    let works_on = |token: &str, day: i64| {
        let at = Timestamp::now() + SignedDuration::from_hours(24 * day);
        access.read().authenticate(token.as_bytes(), at).is_ok()
    };

    let used = log_in().await;
    assert_eq!([21, 50, 79, 89, 91].map(|day| works_on(&used, day)), [true, true, true, true, false]);
    assert!(!works_on(&log_in().await, 31));

    let revoked = log_in().await;
    access.log_out(&access.caller(&revoked)).await.unwrap();
    assert!(!works_on(&revoked, 0));

    let earlier = log_in().await;
    let limits = node_config::SessionsSection { max_s: 2 * 86_400, ..Default::default() };
    access.limit_sessions(&limits).await.unwrap();
    assert!(works_on(&earlier, 1) && !works_on(&earlier, 3));
}

#[tokio::test]
async fn only_a_declassifier_lifts_restrictions_or_passes_the_role_on() {
    let access = region().await;
    let may_declassify =
        |caller: &Caller, project: &str| access.may_declassify(&caller.credential().unwrap().id, project);
    let lead = access.caller(&access.user_with("lead", "lead", Some("a")).await);
    let sam = access.caller(&access.user_with("sam", "submitter", Some("a")).await);
    assert!(!may_declassify(&lead, "a") && !may_declassify(&sam, "a"));
    refusal(access.grant(&lead, grant("declassifier", "lead", Some("a"))).await, Code::Denied, "declassify");

    access.grant(&Caller::operator(), grant("declassifier", "lead", Some("a"))).await.expect("granted");
    access.grant(&lead, grant("declassifier", "sam", Some("a"))).await.expect("passed on");
    assert!(may_declassify(&sam, "a") && !may_declassify(&sam, "b"));
}
