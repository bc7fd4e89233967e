//! Sessions that the provider must keep confirming.

use super::*;
use crate::directory::{Change, Group};
use jiff::{SignedDuration, Timestamp};
use node_api::access::{NewToken, UserChange, token_id};
use node_http::caller::Caller;

struct Laptop {
    fixture: Fixture,
    token: String,
}

impl Laptop {
    /// Logs in as a member of the provider's group `/ml`.
    async fn log_in(refresh_token: Option<&str>) -> Self {
        let mut fixture = Fixture::start().await;
        fixture.configure(|config| config.groups = [("/ml".to_owned(), "research".to_owned())].into());
        fixture.configure(|config| config.scopes.push("offline_access".to_owned()));
        let group = Group { description: String::new(), created: Timestamp::now() };
        fixture.access.write().apply(Change::Group("research".to_owned(), Some(group)));

        let folder = tempfile::tempdir().unwrap();
        let vault = Vault::open(&folder.path().join("vault"), &folder.path().join("key")).unwrap();
        fixture.sso.0.vault.get_or_init(|| Arc::new(vault));

        let page = "https://id.invalid/device";
        let begun = json!({ "device_code": "d", "user_code": "U", "verification_uri": page, "expires_in": 600 });
        fixture.mock.respond("/device", begun);
        fixture.mock.respond("/token", tokens(&fixture, &["/ml"], refresh_token));

        let handle = fixture.sso.begin_device(None).await.unwrap().handle;
        let Ok(Polled::Approved(started)) = fixture.sso.poll_device(None, &handle).await else {
            panic!("it was not approved")
        };
        Self { fixture, token: started.token }
    }

    /// Runs a check, `hours` after the previous one, at which the token endpoint returns `response`.
    async fn check_after(&self, hours: i64, response: Value) {
        let Fixture { mock, sso, .. } = &self.fixture;
        let backdate = |renewal: &mut Renewal| renewal.confirmed -= SignedDuration::from_hours(hours);
        sso.update_renewal("alice", token_id(&self.token).unwrap(), backdate).await.unwrap();

        mock.respond("/token", response);
        sso.check_sessions().await;
    }

    fn works_in(&self, hours: i64) -> bool {
        let at = Timestamp::now() + SignedDuration::from_hours(hours);
        self.fixture.access.read().authenticate(self.token.as_bytes(), at).is_ok()
    }

    async fn create_api_token(&self) -> String {
        let request = NewToken { user: Some("alice".to_owned()), ..NewToken::default() };
        self.fixture.access.create_token(&Caller::operator(), request).await.unwrap().token
    }

    fn use_token(&self, token: &str) -> Result<Caller, ApiError> {
        self.fixture.access.read().authenticate(token.as_bytes(), Timestamp::now())
    }

    /// Logs in with a browser, which gets the refresh token of the last response.
    async fn log_in_again(&self, refresh_token: Option<&str>) {
        self.fixture.mock.respond("/token", tokens(&self.fixture, &["/ml"], refresh_token));
        self.fixture.log_in(json!({ "groups": ["/ml"] })).await.unwrap();
    }

    fn last_request(&self) -> String {
        self.fixture.mock.requests("/token").pop().unwrap()
    }
}

fn tokens(fixture: &Fixture, groups: &[&str], refresh_token: Option<&str>) -> Value {
    let id_token = valid(&fixture.claims(&json!({ "groups": groups })));
    json!({ "id_token": id_token, "access_token": "a", "refresh_token": refresh_token })
}

#[tokio::test]
async fn a_session_lasts_until_the_provider_refuses_its_refresh_token() {
    let laptop = Laptop::log_in(Some("first-token")).await;
    assert!(!json!(laptop.fixture.access.read().tokens).to_string().contains("first-token"));

    for (sent, rotated) in [("first-token", Some("second")), ("second", None), ("second", None)] {
        laptop.check_after(11, tokens(&laptop.fixture, &["/ml"], rotated)).await;
        assert!(laptop.last_request().contains(&format!("refresh_token={sent}")));
        assert!(laptop.works_in(11) && !laptop.works_in(13));
    }

    laptop.check_after(0, json!({ "error": "invalid_grant" })).await;
    assert!(!laptop.works_in(0));
    assert!(laptop.fixture.access.read().tokens.values().all(|token| token.renewal.is_none()));
}

#[tokio::test]
async fn a_session_without_a_refresh_token_is_not_renewed() {
    let laptop = Laptop::log_in(None).await;
    assert!(laptop.works_in(11) && !laptop.works_in(13));
}

#[tokio::test]
async fn a_session_outlasts_only_a_short_outage_of_the_provider() {
    let laptop = Laptop::log_in(Some("r")).await;
    laptop.check_after(5, Value::Null).await;
    laptop.check_after(5, json!({ "error": "invalid_client" })).await;
    assert!(laptop.works_in(1) && !laptop.works_in(3));

    laptop.check_after(3, tokens(&laptop.fixture, &["/ml"], None)).await;
    assert!(!laptop.works_in(0));
}

#[tokio::test]
async fn a_session_ends_if_its_user_leaves_a_mapped_group() {
    let laptop = Laptop::log_in(Some("r")).await;
    laptop.check_after(0, tokens(&laptop.fixture, &[], None)).await;
    assert!(!laptop.works_in(0));

    // A refresh need not return an ID token.
    let laptop = Laptop::log_in(Some("r")).await;
    for (group, works) in [("/ml", true), ("/sales", false)] {
        laptop.fixture.mock.respond("/userinfo", json!({ "sub": "1", "groups": [group] }));
        laptop.check_after(0, json!({ "access_token": "a" })).await;
        assert_eq!(laptop.works_in(0), works);
    }
}

#[tokio::test]
async fn a_refusal_ends_the_browser_sessions_too_and_raises_an_alert() {
    let laptop = Laptop::log_in(Some("r")).await;
    let access = &laptop.fixture.access;
    let (sender, alerts) = std::sync::mpsc::channel();
    laptop.fixture.sso.send_alerts_to(Box::new(move |alert| sender.send(alert).unwrap()));

    let (changes, browser) = access.read().begin_session("alice", "sso");
    for change in changes {
        access.write().apply(change);
    }
    let browser_works = || access.read().authenticate(browser.token.as_bytes(), Timestamp::now()).is_ok();

    laptop.check_after(0, json!({ "error": "invalid_client" })).await;
    assert!(browser_works() && alerts.try_recv().is_err());

    laptop.check_after(0, json!({ "error": "invalid_grant" })).await;
    assert!(!browser_works() && !laptop.works_in(0));

    let alert = alerts.try_recv().unwrap();
    assert_eq!((alert.kind, alert.subject.as_str()), ("user_rejected", "alice"));
}

fn invalid_grant(description: &str) -> Value {
    json!({ "error": "invalid_grant", "error_description": description })
}

#[tokio::test]
async fn a_rejected_users_tokens_are_suspended_until_a_login_or_an_administrator_resumes_them() {
    for logs_in in [true, false] {
        let laptop = Laptop::log_in(Some("r")).await;
        let access = &laptop.fixture.access;
        let operator = Caller::operator();
        let token = laptop.create_api_token().await;
        laptop.use_token(&token).unwrap();

        laptop.check_after(0, invalid_grant("")).await;
        assert_fails(laptop.use_token(&token), Code::Unauthenticated, "suspended");
        assert_eq!(access.token(&operator, token_id(&token).unwrap()).unwrap().state, "suspended");

        if logs_in {
            laptop.log_in_again(None).await;
        } else {
            let enable = UserChange { disabled: Some(false), ..UserChange::default() };
            access.change_user(&operator, "alice", enable).await.unwrap();
        }
        laptop.use_token(&token).unwrap();
        assert!(!laptop.works_in(0));
    }
}

#[tokio::test]
async fn neither_age_nor_an_outage_suspends_a_token() {
    let confirmation = |more: &str, value: u64| json!({ "access_token": "a", more: value });

    for (before, refusal, alerts_expected) in [
        (confirmation("unknown", 0), invalid_grant("AADSTS70043: sign-in frequency"), 0),
        (confirmation("refresh_expires_in", 30), invalid_grant(""), 0),
        // The access token still works.
        (confirmation("expires_in", 3600), invalid_grant(""), 1),
        // The response with the rotated token was lost.
        (Value::Null, invalid_grant(""), 1),
    ] {
        let laptop = Laptop::log_in(Some("r")).await;
        let (sender, alerts) = std::sync::mpsc::channel();
        laptop.fixture.sso.send_alerts_to(Box::new(move |alert| sender.send(alert).unwrap()));
        laptop.fixture.mock.respond("/userinfo", json!({ "sub": "1", "groups": ["/ml"] }));
        let token = laptop.create_api_token().await;

        laptop.check_after(0, before.clone()).await;
        laptop.check_after(0, refusal).await;
        assert!(!laptop.works_in(0) && laptop.use_token(&token).is_ok(), "{before}");
        assert_eq!(alerts.try_iter().count(), alerts_expected, "{before}");
    }
}

#[tokio::test]
async fn a_leaver_is_found_after_their_session_has_lapsed() {
    let laptop = Laptop::log_in(Some("r")).await;
    let token = laptop.create_api_token().await;

    laptop.check_after(13, Value::Null).await;
    laptop.check_after(0, tokens(&laptop.fixture, &["/ml"], Some("rotated"))).await;
    assert!(!laptop.works_in(0) && laptop.use_token(&token).is_ok());

    laptop.check_after(0, invalid_grant("User disabled")).await;
    assert!(laptop.last_request().contains("refresh_token=rotated"));
    assert_fails(laptop.use_token(&token), Code::Unauthenticated, "suspended");
}

#[tokio::test]
async fn a_leaver_who_only_uses_a_browser_is_found() {
    let laptop = Laptop::log_in(None).await;
    laptop.log_in_again(Some("of-the-browser")).await;
    let token = laptop.create_api_token().await;

    laptop.check_after(0, invalid_grant("")).await;
    assert_fails(laptop.use_token(&token), Code::Unauthenticated, "suspended");
    assert!(laptop.fixture.access.read().tokens.values().all(|token| !token.session || token.revoked.is_some()));
}
