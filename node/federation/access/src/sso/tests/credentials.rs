//! How the client's secret is sent, and how the provider's errors are reported.

use super::*;

/// The `Authorization` header for the secret `s:e+c`.
const BASIC: &str = "Basic Y2F1c2V3YXk6cyUzQWUlMkJj ";

async fn confidential(methods: Value) -> Fixture {
    let (mut fixture, file) = (Fixture::start().await, tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&file, "\u{feff}s:e+c\r\n").unwrap();
    fixture.mock.edit(DISCOVERY, |document| document["token_endpoint_auth_methods_supported"] = methods);
    fixture.configure(|config| config.client_secret_file = file.path().to_owned());
    fixture
}

/// Where each request to `path` carried the credentials.
fn sent(fixture: &Fixture, path: &str) -> Vec<String> {
    let parts = [(BASIC, "basic"), ("&client_id=causeway", "id"), ("&client_secret=s%3Ae%2Bc", "secret")];
    let describe = |request: &String| {
        parts.iter().filter(|(text, _)| request.contains(*text)).map(|(_, name)| *name).collect::<Vec<_>>().join("+")
    };
    fixture.mock.requests(path).iter().map(describe).collect()
}

#[tokio::test]
async fn each_endpoint_gets_one_kind_of_credentials() {
    for (methods, expected) in [
        (json!([]), "basic"),
        (json!(["client_secret_basic", "client_secret_post"]), "basic"),
        (json!(["client_secret_post"]), "id+secret"),
    ] {
        let fixture = confidential(methods).await;
        fixture.log_in(json!({})).await.unwrap();
        assert_eq!(sent(&fixture, "/token"), [expected]);
        let page = "https://id.invalid/device";
        let begun = json!({ "device_code": "d", "user_code": "U", "verification_uri": page, "expires_in": 600 });
        fixture.mock.respond("/device", begun);
        fixture.sso.begin_device(None).await.unwrap();
        assert_eq!(sent(&fixture, "/device"), [expected]);
    }
}

#[tokio::test]
async fn a_refused_client_tries_each_method_and_reports_the_description_without_secrets() {
    let fixture = confidential(json!([])).await;
    let description = format!("密钥错误: s:e+c, s%3Ae%2Bc, {BASIC}for the-code\n");
    fixture.mock.respond("/token", json!({ "error": "invalid_client", "error_description": description }));
    let reported = r#""invalid_client": "密钥错误: ***, ***, Basic *** for ***\n""#;
    assert_fails(fixture.log_in(json!({})).await, Code::Unauthenticated, reported);
    assert_eq!(sent(&fixture, "/token"), ["basic", "id+secret", "basic+id"]);

    fixture.mock.respond("/token", json!({ "error": "invalid_grant" }));
    assert_fails(fixture.log_in(json!({})).await, Code::Unauthenticated, "invalid_grant");
    assert_eq!(sent(&fixture, "/token").len(), 4);
}

#[tokio::test]
async fn the_secret_is_left_out_only_for_a_grant_for_which_entra_id_forbids_it() {
    let fixture = confidential(json!([])).await;
    fixture.mock.respond("/token", json!({ "access_token": "a" }));

    let url = format!("{}/token", fixture.mock.issuer);
    let form = [("grant_type", "refresh_token"), ("refresh_token", "public")];
    let endpoint = crate::sso::credentials::Endpoint::Token;
    assert!(fixture.sso.0.provider.post::<Value>(endpoint, &url, &form).await.unwrap().is_ok());

    fixture.log_in(json!({})).await.unwrap();
    assert_eq!(sent(&fixture, "/token"), ["basic", "id", "basic"]);
}

#[tokio::test]
async fn errors_of_the_callback_and_of_user_info_are_reported() {
    let fixture = Fixture::start().await;
    let mut callback = fixture.begin(json!({}), valid).await.unwrap();
    callback.error = Some("access_denied".to_owned());
    callback.error_description = Some("User is not assigned".to_owned());
    assert_fails(fixture.finish(callback).await, Code::Unauthenticated, "User is not assigned");

    fixture.mock.respond("/token", json!({ "access_token": "the-token" }));
    fixture.mock.respond("/userinfo", json!({ "error": "invalid_token", "error_description": "the-token is revoked" }));
    let result = fixture.log_in(json!({ "preferred_username": null })).await;
    assert_fails(result, Code::Unavailable, r#"status 400 with "invalid_token": "*** is revoked""#);
}

#[tokio::test]
async fn a_ca_file_without_a_certificate_is_refused() {
    let (fixture, file) = (Fixture::start().await, tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&file, "text").unwrap();
    let config = OidcSection { ca_file: file.path().to_owned(), ..fixture.sso.0.config.clone() };
    assert!(Sso::new(&config, &fixture.access).err().unwrap().to_string().contains("`oidc.ca_file`"));
}
