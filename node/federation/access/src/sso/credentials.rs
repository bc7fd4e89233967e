//! The client's id and secret, and the ways to send them (RFC 6749, section 2.3.1).
//!
//! Discovery lists the ways that a provider knows, but not the one that it has registered for this client. So they are
//! tried in order, and the first that an endpoint accepts is tried first from then on.

use reqwest::{RequestBuilder, header};
use std::sync::OnceLock;

/// An endpoint at which the client authenticates.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Endpoint {
    Token,
    Device,
}

impl Endpoint {
    pub fn name(self) -> &'static str {
        match self {
            Self::Token => "token endpoint",
            Self::Device => "device endpoint",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Method {
    /// `client_secret_basic`, without `client_id` in the form: Okta refuses both together, and Casdoor then ignores the header.
    Basic,
    /// `client_secret_post`, or only the id of a public client. The device endpoint of Casdoor reads nothing else.
    Form,
    /// `client_secret_basic` with `client_id` in the form, which the device endpoint of Ory Hydra requires.
    BasicAndId,
    /// Only the id of a client that has a secret. Used only if the provider demands it for one grant.
    IdOnly,
}

pub(super) struct Credentials {
    id: String,
    secret: Option<String>,
    /// Indexed by endpoint.
    accepted: [OnceLock<Method>; 2],
}

fn encode(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

impl Credentials {
    pub fn new(id: String, secret: Option<String>) -> Self {
        Self { id, secret, accepted: Default::default() }
    }

    /// The methods to try, in order. `advertised` is the provider's `token_endpoint_auth_methods_supported`.
    pub fn methods(&self, endpoint: Endpoint, advertised: &[String]) -> Vec<Method> {
        if self.secret.is_none() {
            return vec![Method::Form];
        }
        let supports = |name: &str| advertised.iter().any(|one| one == name);
        let mut methods = vec![Method::Basic, Method::Form, Method::BasicAndId];
        // Basic is first at the device endpoint too: Dex shows a secret in the form to whoever begins a device login.
        if supports("client_secret_post") && !supports("client_secret_basic") {
            methods.swap(0, 1);
        }
        let accepted = self.accepted[endpoint as usize].get();
        methods.sort_by_key(|method| Some(method) != accepted);
        methods
    }

    pub fn record_accepted(&self, endpoint: Endpoint, method: Method) {
        self.accepted[endpoint as usize].get_or_init(|| method);
    }

    /// Adds the form `fields` and the credentials to a request.
    pub fn fill(&self, mut request: RequestBuilder, method: Method, fields: &[(&str, &str)]) -> RequestBuilder {
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.extend_pairs(fields);
        if method != Method::Basic {
            form.append_pair("client_id", &self.id);
        }
        match &self.secret {
            Some(secret) if method == Method::Form => {
                form.append_pair("client_secret", secret);
            }
            Some(secret) if method != Method::IdOnly => {
                request = request.basic_auth(encode(&self.id), Some(encode(secret)));
            }
            _ => {}
        }
        request.header(header::CONTENT_TYPE, "application/x-www-form-urlencoded").body(form.finish())
    }

    /// The secret in each encoding in which it is sent.
    pub fn encodings(&self) -> Vec<String> {
        let Some(secret) = &self.secret else { return Vec::new() };
        let basic = format!("{}:{}", encode(&self.id), encode(secret));
        vec![data_encoding::BASE64.encode(basic.as_bytes()), encode(secret), secret.clone()]
    }
}
