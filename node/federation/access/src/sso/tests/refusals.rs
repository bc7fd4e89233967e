//! Each kind of invalid token, callback and provider is refused with its cause.

use super::mock::{public_key, unsigned};
use super::*;
use jsonwebtoken::{EncodingKey, Header};

#[tokio::test]
async fn invalid_id_tokens_are_refused() {
    let fixture = Fixture::start().await;
    let now = jiff::Timestamp::now().as_second();
    for (changes, cause) in [
        (json!({ "iss": "https://other.invalid" }), "issuer"),
        (json!({ "iss": [fixture.mock.issuer, "https://other.invalid"] }), "issuer"),
        (json!({ "iss": null }), "`iss`"),
        (json!({ "aud": "another" }), "audience"),
        (json!({ "aud": null }), "`aud`"),
        (json!({ "aud": ["causeway", "another"] }), "`azp`"),
        (json!({ "azp": "another" }), "`azp`"),
        (json!({ "nonce": "another" }), "nonce"),
        (json!({ "nonce": null }), "nonce"),
        (json!({ "exp": now - 120 }), "expired"),
        (json!({ "exp": null }), "`exp`"),
        (json!({ "nbf": now + 3000 }), "not valid yet"),
        (json!({ "sub": "" }), "subject"),
        (json!({ "sub": null }), "`sub`"),
    ] {
        assert_fails(fixture.log_in(changes).await, Code::Unauthenticated, cause);
    }
    let with_public_key = |claims: &Value| {
        let header = Header { kid: Some("1".to_owned()), ..Header::default() };
        jsonwebtoken::encode(&header, claims, &EncodingKey::from_secret(&public_key(1)).unwrap()).unwrap()
    };
    type Issue<'a> = &'a dyn Fn(&Value) -> String;
    let forgeries: [(Issue, &str); 5] = [
        (&|claims| unsigned("none", 1, claims) + ".", "algorithm is \"none\""),
        (&with_public_key, "algorithm is \"HS256\""),
        (&|claims| signed(1, 2, claims), "signature is not valid"),
        (&|claims| unsigned("EdDSA", 1, claims) + ".", "signature is not valid"),
        (&|_| "opaque".to_owned(), "not a signed JWT"),
    ];
    for (issue, cause) in forgeries {
        assert_fails(fixture.log_in_with(json!({}), issue).await, Code::Unauthenticated, cause);
    }
    assert!(fixture.access.users().is_empty());
    fixture.log_in(json!({ "aud": ["causeway", "another"], "azp": "causeway" })).await.unwrap();
}

#[tokio::test]
async fn a_callback_works_once_and_only_in_the_browser_that_began_the_login() {
    let fixture = Fixture::start().await;
    let good = fixture.begin(json!({}), valid).await.unwrap();
    let copy = || Callback { code: good.code.clone(), state: good.state.clone(), ..Callback::default() };
    let expired = browser::State(pending::Key::generate(0), "/".to_owned());
    let expired = fixture.sso.0.cipher.encrypt(&expired, &browser::associated(BROWSER));
    for (binding, callback, cause) in [
        (None, copy(), "cookie is missing"),
        (Some("another browser"), copy(), "state"),
        (Some(BROWSER), Callback { state: None, ..copy() }, "state"),
        (Some(BROWSER), Callback { state: good.state.as_ref().map(|state| format!("AAAA{state}")), ..copy() }, "state"),
        (Some(BROWSER), Callback { state: Some(expired), ..copy() }, "expired"),
        (Some(BROWSER), Callback { iss: Some("https://other.invalid".to_owned()), ..copy() }, "issuer"),
        (Some(BROWSER), Callback { error: Some("access_denied".to_owned()), ..copy() }, "denied"),
        (Some(BROWSER), Callback { code: None, ..copy() }, "no code"),
    ] {
        assert_fails(fixture.sso.finish_browser(None, binding, callback).await, Code::Unauthenticated, cause);
    }
    assert!(fixture.mock.requests("/token").is_empty());
    let (first, second) = tokio::join!(fixture.finish(copy()), fixture.finish(copy()));
    assert_ne!(first.is_ok(), second.is_ok());
    assert_fails(fixture.finish(copy()).await, Code::Unauthenticated, "already completed");

    fixture.mock.respond("/token", json!({ "error": "invalid_grant", "error_description": "the-code was used" }));
    let error = fixture.log_in(json!({})).await.unwrap_err();
    assert!(error.detail.contains("already used") && !error.detail.contains("the-code"), "{error:?}");
}

#[tokio::test]
async fn return_to_accepts_only_paths_of_this_node() {
    let Fixture { sso, .. } = &Fixture::start().await;
    let long = "/x".repeat(300);
    let others = ["https://x.invalid", "//x.invalid", "/\\x.invalid", "\\/x.invalid", "/\t/x.invalid", "javascript:x"];
    for bad in others.into_iter().chain(["", "tasks", " /x", "/a\r\nSet-Cookie: b", "/\0", "/\u{85}", &long]) {
        assert_fails(sso.begin_browser(None, BROWSER, Some(bad)).await, Code::InvalidParameter, "return_to");
    }
    for (path, url) in [
        ("/tasks?name=算#top", "https://node.invalid/tasks?name=%E7%AE%97#top"),
        ("/.//x.invalid", "https://node.invalid//x.invalid"),
    ] {
        assert_eq!(sso.url_of(path).unwrap(), url);
    }
}

#[tokio::test]
async fn a_faulty_provider_is_reported_with_the_cause() {
    for (path, field, value, cause) in [
        (DISCOVERY, "issuer", json!("https://other.invalid"), "`oidc.issuer`"),
        (DISCOVERY, "authorization_endpoint", json!("http://id.invalid/authorize"), "not https"),
        ("/keys", "padding", json!("x".repeat(provider::RESPONSE_BYTES_MAX)), "more than"),
        ("/keys", "keys", json!("none"), "invalid response"),
    ] {
        let fixture = Fixture::start().await;
        fixture.mock.edit(path, |response| response[field] = value);
        assert_fails(fixture.log_in(json!({})).await, Code::Unavailable, cause);
    }
    let fixture = Fixture::start().await;
    assert_fails(fixture.sso.begin_device(None).await, Code::Unavailable, "status 502");
    // A remote provider must not direct the node to the plain HTTP services of its machine.
    let config = OidcSection { issuer: "https://id.invalid".to_owned(), ..fixture.sso.0.config.clone() };
    assert_fails(Provider::new(&config).unwrap().check_url(&fixture.mock.issuer), Code::Unavailable, "not https");
}
