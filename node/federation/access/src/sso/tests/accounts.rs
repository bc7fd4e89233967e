//! How a provider's users get accounts and groups.

use super::*;
use node_api::access::{NewGroup, NewUser, UserChange};
use node_http::caller::Caller;

#[tokio::test]
async fn a_name_never_leads_to_another_persons_account() {
    let mut fixture = Fixture::start().await;
    let local = NewUser { name: "alice".to_owned(), ..NewUser::default() };
    fixture.access.create_user(&Caller::operator(), local).await.unwrap();
    let first = fixture.log_in(json!({})).await.unwrap();
    let second = fixture.log_in(json!({ "sub": "2" })).await.unwrap();
    assert!(first.starts_with("alice-") && second.starts_with("alice-") && first != second, "{first} {second}");
    assert_eq!(fixture.log_in(json!({ "preferred_username": "renamed" })).await.unwrap(), first);
    assert_ne!(fixture.log_in(json!({ "sub": "3", "preferred_username": first })).await.unwrap(), first);
    assert_ne!(fixture.log_in(json!({ "sub": "4", "preferred_username": "Operator" })).await.unwrap(), "operator");

    let disable = UserChange { disabled: Some(true), ..UserChange::default() };
    fixture.access.change_user(&Caller::operator(), &first, disable).await.unwrap();
    assert_fails(fixture.log_in(json!({})).await, Code::Unauthenticated, "disabled");

    fixture.mock = Mock::start().await;
    let issuer = fixture.mock.issuer.clone();
    fixture.configure(|config| config.issuer = issuer);
    assert_ne!(fixture.log_in(json!({ "sub": "2" })).await.unwrap(), second);
}

#[tokio::test]
async fn any_name_at_the_provider_gives_a_valid_name_here() {
    let fixture = Fixture::start().await;
    let cases = [
        (json!("Li.Wei@example.org"), json!(null), "li.wei"),
        (json!("李伟"), json!("LiWei@example.org"), "liwei"),
        (json!("王芳"), json!(null), "user-"),
        (json!("CORP\\Mary O'Neil"), json!(null), "corp-mary-o-neil"),
        (json!("_a:b/c\n\u{1b}"), json!(null), "a-b-c"),
        (json!("x".repeat(5000)), json!(null), "xxxx"),
        (json!(null), json!(null), "user-"),
    ];
    for (subject, (name, email, expected)) in cases.into_iter().enumerate() {
        let claims = json!({ "sub": subject.to_string(), "preferred_username": name, "email": email });
        let user = fixture.log_in(claims).await.unwrap();
        assert!(user.starts_with(expected) && crate::service::check_name(&user).is_ok(), "{user}");
    }
    let users = fixture.access.users();
    assert!(users.iter().all(|user| crate::service::check_text("", &user.description).is_ok()));
    assert!(users.iter().any(|user| user.description == "王芳 (single sign-on)"));
}

#[tokio::test]
async fn only_mapped_groups_follow_the_provider() {
    let mut fixture = Fixture::start().await;
    let operator = Caller::operator();
    for name in ["research", "admins", "manual"] {
        fixture
            .access
            .create_group(&operator, NewGroup { name: name.to_owned(), ..NewGroup::default() })
            .await
            .unwrap();
    }
    let mapping = [("/研发", "research"), ("ghosts", "missing")].map(|(from, to)| (from.to_owned(), to.to_owned()));
    fixture.configure(|config| (config.groups, config.groups_claim) = (mapping.into(), "realm.roles".to_owned()));
    let groups = async |fixture: &Fixture, roles: Value| {
        let name = fixture.log_in(json!({ "realm": { "roles": roles } })).await.unwrap();
        fixture.access.user(&operator, &name).unwrap().groups
    };
    assert_eq!(groups(&fixture, json!(["/研发", "admins", "ghosts", 7])).await, ["research"]);
    fixture.access.set_member(&operator, "manual", "alice", true).await.unwrap();
    assert_eq!(groups(&fixture, json!(null)).await, ["manual"]);
    assert_eq!(groups(&fixture, json!("/研发")).await, ["manual", "research"]);
    fixture.configure(|config| config.groups.clear());
    assert_eq!(groups(&fixture, json!(["/研发"])).await, ["manual"]);
}

#[tokio::test]
async fn graph_supplies_the_groups_that_entra_id_leaves_out() {
    const CHECK: &str = "/v1.0/me/checkMemberGroups";
    let mut fixture = Fixture::start().await;
    let operator = Caller::operator();
    let research = NewGroup { name: "research".to_owned(), ..NewGroup::default() };
    fixture.access.create_group(&operator, research).await.unwrap();

    let id = |number: u32| format!("{number:08x}-0000-0000-0000-000000000000");
    fixture.configure(|config| config.groups = (0..21).map(|number| (id(number), "research".to_owned())).collect());
    fixture.mock.respond("/token", json!({ "access_token": "opaque" }));
    fixture.mock.respond("/userinfo", json!({ "sub": "1" }));
    fixture.mock.respond(CHECK, json!({ "value": [id(20)] }));

    let overage = json!({ "_claim_names": { "groups": "src1" } });
    fixture.log_in(overage.clone()).await.unwrap();
    assert_eq!(fixture.mock.requests(CHECK).len(), 2, "at most 20 groups in a request");

    fixture.mock.respond(CHECK, Value::Null);
    assert_fails(fixture.log_in(overage.clone()).await, Code::Unavailable, "Graph API returned status 502");
    fixture.configure(|config| config.groups = [("ml".to_owned(), "research".to_owned())].into());
    assert_fails(fixture.log_in(overage).await, Code::Unavailable, "not an object id");

    assert_eq!(fixture.access.user(&operator, "alice").unwrap().groups, ["research"]);
}

#[tokio::test]
async fn user_info_supplies_missing_claims_of_the_same_subject() {
    let fixture = Fixture::start().await;
    fixture.mock.respond("/token", json!({ "access_token": "opaque" }));
    fixture.mock.respond("/userinfo", json!({ "sub": "1", "preferred_username": "bob" }));
    assert_eq!(fixture.log_in(json!({ "preferred_username": null })).await.unwrap(), "bob");
    let other = fixture.log_in(json!({ "sub": "2", "preferred_username": null })).await;
    assert_fails(other, Code::Unauthenticated, "another subject");
}
