//! An identity provider whose responses a test controls.

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, Uri};
use data_encoding::BASE64URL_NOPAD;
use ed25519_dalek::{Signer as _, SigningKey};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

#[derive(Default)]
struct Shared {
    responses: BTreeMap<String, Value>,
    /// The path of each request, and its `Authorization` header and body.
    requests: Vec<(String, String)>,
}

pub struct Mock {
    pub issuer: String,
    shared: Arc<Mutex<Shared>>,
}

async fn serve(
    State(shared): State<Arc<Mutex<Shared>>>,
    uri: Uri,
    headers: HeaderMap,
    body: String,
) -> (StatusCode, String) {
    let mut shared = shared.lock().unwrap();
    let authorization = headers.get("authorization").map_or("", |value| value.to_str().unwrap());
    shared.requests.push((uri.path().to_owned(), format!("{authorization} {body}")));

    // Entra ID's response to a secret with the refresh token of a device login.
    let has_secret = authorization.starts_with("Basic") || body.contains("client_secret=");
    if has_secret && body.contains("refresh_token=public") {
        let error = json!({ "error": "invalid_client", "error_description": "AADSTS700025: Client is public" });
        return (StatusCode::UNAUTHORIZED, error.to_string());
    }

    match shared.responses.get(uri.path()) {
        None | Some(Value::Null) => (StatusCode::BAD_GATEWAY, String::new()),
        Some(response) if response.get("error").is_some() => (StatusCode::BAD_REQUEST, response.to_string()),
        Some(response) => (StatusCode::OK, response.to_string()),
    }
}

pub const DISCOVERY: &str = "/.well-known/openid-configuration";

impl Mock {
    /// Starts a provider that publishes key 1.
    pub async fn start() -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mock = Self { issuer: format!("http://{}", listener.local_addr().unwrap()), shared: Arc::default() };
        let router = axum::Router::new().fallback(serve).with_state(Arc::clone(&mock.shared));
        tokio::spawn(axum::serve(listener, router).into_future());
        let at = |path: &str| format!("{}{path}", mock.issuer);
        let discovery = json!({
            "issuer": mock.issuer, "authorization_endpoint": at("/authorize"), "token_endpoint": at("/token"),
            "device_authorization_endpoint": at("/device"), "userinfo_endpoint": at("/userinfo"), "jwks_uri": at("/keys"),
        });
        mock.edit(DISCOVERY, |response| *response = discovery);
        mock.publish(1);
        mock
    }

    pub fn edit(&self, path: &str, change: impl FnOnce(&mut Value)) {
        change(self.shared.lock().unwrap().responses.entry(path.to_owned()).or_default());
    }

    pub fn respond(&self, path: &str, response: Value) {
        self.edit(path, |old| *old = response);
    }

    pub fn publish(&self, key: u8) {
        let x = BASE64URL_NOPAD.encode(&public_key(key));
        let jwk = json!({ "kty": "OKP", "crv": "Ed25519", "kid": key.to_string(), "x": x });
        self.respond("/keys", json!({ "keys": [{ "kty": 7 }, jwk] }));
    }

    pub fn requests(&self, path: &str) -> Vec<String> {
        let shared = self.shared.lock().unwrap();
        shared.requests.iter().filter(|(to, _)| to == path).map(|(_, request)| request.clone()).collect()
    }
}

pub fn public_key(key: u8) -> [u8; 32] {
    SigningKey::from_bytes(&[key; 32]).verifying_key().to_bytes()
}

/// A JWT without its signature and the dot before that.
pub fn unsigned(algorithm: &str, key_id: u8, claims: &Value) -> String {
    let parts = [&json!({ "alg": algorithm, "kid": key_id.to_string() }), claims];
    parts.map(|part| BASE64URL_NOPAD.encode(part.to_string().as_bytes())).join(".")
}

/// A JWT that names `key_id` and is signed with `key`.
pub fn signed(key_id: u8, key: u8, claims: &Value) -> String {
    let message = unsigned("EdDSA", key_id, claims);
    let signature = SigningKey::from_bytes(&[key; 32]).sign(message.as_bytes());
    format!("{message}.{}", BASE64URL_NOPAD.encode(&signature.to_bytes()))
}
