//! Single sign-on against a mock provider. The end-to-end tests use a real one.

mod accounts;
mod credentials;
mod mock;
mod refusals;
mod renewal;

use super::*;
use mock::{DISCOVERY, Mock, signed};
use serde_json::json;
use std::collections::BTreeMap;
use std::time::Duration;

const BROWSER: &str = "a browser";

struct Fixture {
    mock: Mock,
    access: Access,
    sso: Sso,
}

impl Fixture {
    async fn start() -> Self {
        adapter_dial::tls::install_provider();
        let (mock, access) = (Mock::start().await, Access::open("beijing", None).unwrap());
        let config = OidcSection {
            issuer: mock.issuer.clone(),
            client_id: "causeway".to_owned(),
            public_url: "https://node.invalid".to_owned(),
            ..OidcSection::default()
        };
        Self { sso: Sso::new(&config, &access).unwrap().unwrap(), mock, access }
    }

    /// Restarts single sign-on with another configuration and the same directory.
    fn configure(&mut self, change: impl FnOnce(&mut OidcSection)) {
        let mut config = self.sso.0.config.clone();
        change(&mut config);
        self.sso = Sso::new(&config, &self.access).unwrap().unwrap();
    }

    /// Valid claims with some changes. Null removes a claim.
    fn claims(&self, changes: &Value) -> Value {
        let exp = jiff::Timestamp::now().as_second() + 3600;
        let mut claims = json!({ "iss": self.mock.issuer, "aud": "causeway", "sub": "1", "exp": exp, "preferred_username": "alice" });
        let fields = claims.as_object_mut().unwrap();
        fields.extend(changes.as_object().unwrap().clone());
        fields.retain(|_, value| !value.is_null());
        claims
    }

    /// Begins a browser's login, and has the provider return the ID token that `issue` makes from valid claims.
    async fn begin(&self, mut changes: Value, issue: impl FnOnce(&Value) -> String) -> Result<Callback, ApiError> {
        let url = Url::parse(&self.sso.begin_browser(None, BROWSER, None).await?).unwrap();
        let sent: BTreeMap<_, _> = url.query_pairs().into_owned().collect();
        changes.as_object_mut().unwrap().entry("nonce").or_insert(json!(sent["nonce"]));
        let id_token = issue(&self.claims(&changes));
        self.mock.edit("/token", |response| response["id_token"] = json!(id_token));
        Ok(Callback { code: Some("the-code".to_owned()), state: Some(sent["state"].clone()), ..Callback::default() })
    }

    async fn finish(&self, callback: Callback) -> Result<String, ApiError> {
        Ok(self.sso.finish_browser(None, Some(BROWSER), callback).await?.0.user)
    }

    async fn log_in_with(&self, changes: Value, issue: impl FnOnce(&Value) -> String) -> Result<String, ApiError> {
        self.finish(self.begin(changes, issue).await?).await
    }

    /// Returns the name of the user who was logged in.
    async fn log_in(&self, changes: Value) -> Result<String, ApiError> {
        self.log_in_with(changes, valid).await
    }
}

fn valid(claims: &Value) -> String {
    signed(1, 1, claims)
}

#[track_caller]
fn assert_fails<T>(result: Result<T, ApiError>, code: Code, cause: &str) {
    let Err(error) = result else { panic!("accepted despite: {cause}") };
    assert!(error.code == code && error.detail.contains(cause), "expected {cause}: {error:?}");
}

async fn skip(seconds: u64) {
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(seconds)).await;
    tokio::time::resume();
}

#[tokio::test]
async fn a_device_login_polls_the_provider_only_as_often_as_it_allows() {
    let fixture = Fixture::start().await;
    let Fixture { mock, sso, .. } = &fixture;
    let page = "https://id.invalid/device";
    let begun =
        json!({ "device_code": "d", "user_code": "U", "verification_uri": page, "expires_in": 600, "interval": 300 });
    mock.respond("/device", begun);
    let login = sso.begin_device(None).await.unwrap();
    assert_eq!((login.user_code.as_str(), login.interval_s), ("U", 300));
    let pending = async || match sso.poll_device(None, &login.handle).await.unwrap() {
        Polled::Pending(interval_s) => (interval_s, mock.requests("/token").len()),
        Polled::Approved(_) => panic!("it was not approved"),
    };
    mock.respond("/token", json!({ "error": "authorization_pending" }));
    assert_eq!([pending().await, pending().await], [(300, 1), (300, 1)]);
    mock.respond("/token", json!({ "error": "slow_down" }));
    skip(300).await;
    assert_eq!([pending().await, pending().await], [(305, 2), (305, 2)]);
    skip(305).await;
    assert_eq!(pending().await, (310, 3));

    mock.respond("/token", json!({ "id_token": valid(&fixture.claims(&json!({}))) }));
    skip(310).await;
    let approved = sso.poll_device(None, &login.handle).await;
    assert!(matches!(approved, Ok(Polled::Approved(started)) if started.user == "alice"));
    assert_fails(sso.poll_device(None, &login.handle).await, Code::Unauthenticated, "already completed");
    assert_fails(sso.poll_device(None, "made-up").await, Code::Unauthenticated, "handle");

    for (response, cause) in [
        (json!({ "error": "access_denied" }), "denied"),
        (json!({ "error": "expired_token" }), "expired"),
        (json!({ "id_token": valid(&fixture.claims(&json!({ "aud": "another" }))) }), "audience"),
    ] {
        mock.respond("/token", response);
        let handle = sso.begin_device(None).await.unwrap().handle;
        assert_fails(sso.poll_device(None, &handle).await, Code::Unauthenticated, cause);
    }
}

#[tokio::test]
async fn a_new_key_is_fetched_but_not_for_every_unknown_key_id() {
    let fixture = Fixture::start().await;
    fixture.log_in(json!({})).await.unwrap();
    fixture.mock.publish(2);
    fixture.log_in_with(json!({}), |claims| signed(2, 2, claims)).await.unwrap();
    for key in [1, 3, 4] {
        let result = fixture.log_in_with(json!({}), |claims| signed(key, key, claims)).await;
        assert_fails(result, Code::Unauthenticated, "does not publish");
    }
    assert_eq!(fixture.mock.requests("/keys").len(), 2);
}

#[tokio::test]
async fn abandoned_logins_do_not_displace_a_pending_one() {
    let fixture = Fixture::start().await;
    let callback = fixture.begin(json!({}), valid).await.unwrap();
    for _ in 0..2_000 {
        fixture.sso.begin_browser(None, "another browser", None).await.unwrap();
    }
    assert_eq!(fixture.finish(callback).await.unwrap(), "alice");
    assert_eq!(fixture.mock.requests(DISCOVERY).len(), 1);
}
