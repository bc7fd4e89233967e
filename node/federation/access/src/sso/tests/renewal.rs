//! Sessions that the provider must keep confirming.

use super::*;
use crate::directory::{Change, Group};
use jiff::{SignedDuration, Timestamp};
use node_api::access::token_id;

struct Laptop {
    fixture: Fixture,
    token: String,
}

impl Laptop {
    /// Logs in as a member of the provider's group `/ml`.
    async fn log_in(refresh_token: Option<&str>) -> Self {
        let mut fixture = Fixture::start().await;
        fixture.configure(|config| config.groups = [("/ml".to_owned(), "research".to_owned())].into());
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
        sso.update_renewal(token_id(&self.token).unwrap(), backdate).await.unwrap();

        mock.respond("/token", response);
        sso.check_sessions().await;
    }

    fn works_in(&self, hours: i64) -> bool {
        let at = Timestamp::now() + SignedDuration::from_hours(hours);
        self.fixture.access.read().authenticate(self.token.as_bytes(), at).is_ok()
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
