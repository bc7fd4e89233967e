//! The `[oidc]` section and its validation.

use crate::config::Config;
use crate::is_guarded;
use crate::section::section;
use crate::validate::Check;
use std::collections::BTreeMap;
use std::path::PathBuf;

section! {
    /// Single sign-on through an OpenID Connect provider. See docs/start/sign-in.md.
    pub struct OidcSection {
        /// The provider's issuer URL, exactly as its tokens state it; https unless it is loopback. Empty: no single
        /// sign-on. Accounts are tied to this value: after a change, users get new accounts.
        pub issuer: String = String::new(),
        /// This node's client id at the provider.
        pub client_id: String = String::new(),
        /// File with the client secret, read at start. Empty: a public client.
        pub client_secret_file: PathBuf = PathBuf::new(),
        /// PEM file with the only certificate authorities to trust for the provider. Empty: the system's.
        pub ca_file: PathBuf = PathBuf::new(),
        /// The URL at which browsers reach this node, without a path. Register PUBLIC_URL/v1/sso/callback at the provider.
        /// If it is https, session cookies are `Secure`. Empty: single sign-on works only from the CLI.
        pub public_url: String = String::new(),
        /// The scopes to request; must include `openid`. Some providers send groups only for a scope such as `groups`.
        pub scopes: Vec<String> = ["openid", "profile", "email"].map(str::to_owned).into(),
        /// The claim from which a new user's name is derived.
        pub user_claim: String = "preferred_username".to_owned(),
        /// The claim that lists the user's groups. Dots select a nested claim, as in `realm_access.roles`.
        pub groups_claim: String = "groups".to_owned(),
        /// Maps the provider's groups to this region's groups, as in { "/staff/ml" = "research" }. Each login updates the
        /// user's membership of these groups. The provider's other groups are ignored.
        pub groups: BTreeMap<String, String> = BTreeMap::new(),
    }
}

impl Check {
    pub(super) fn oidc(&mut self, config: &Config) {
        let oidc = &config.oidc;
        if oidc.issuer.is_empty() {
            if !oidc.client_id.is_empty() || !oidc.public_url.is_empty() {
                self.refuse("oidc.issuer", "is required if `oidc.client_id` or `oidc.public_url` is set", None);
            }
            return;
        }
        self.oidc_url("oidc.issuer", &oidc.issuer);
        if oidc.issuer.contains("/.well-known/") {
            self.refuse("oidc.issuer", "is the discovery document's URL", Some("remove `/.well-known/` and the rest"));
        }
        if !oidc.public_url.is_empty()
            && self.oidc_url("oidc.public_url", &oidc.public_url).is_some_and(|url| url.path() != "/")
        {
            self.refuse("oidc.public_url", "has a path: expected a URL such as https://node.example.org", None);
        }
        for (key, value) in [
            ("oidc.client_id", &oidc.client_id),
            ("oidc.user_claim", &oidc.user_claim),
            ("oidc.groups_claim", &oidc.groups_claim),
        ] {
            if value.is_empty() {
                self.refuse(key, "is required if `oidc.issuer` is set", None);
            }
        }
        if !oidc.scopes.iter().any(|scope| scope == "openid") {
            self.refuse("oidc.scopes", "must include \"openid\"", None);
        }
        let is_name = |name: &str| {
            !name.is_empty()
                && name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b"._-".contains(&b))
        };
        for group in oidc.groups.values().filter(|group| !is_name(group)) {
            let hint = "write the provider's group on the left, and this region's on the right";
            self.refuse("oidc.groups", format!("{group:?} cannot be the name of a group in this region"), Some(hint));
        }
    }

    fn oidc_url(&mut self, key: &str, text: &str) -> Option<reqwest::Url> {
        let is_plain = |url: &reqwest::Url| {
            url.query().is_none() && url.fragment().is_none() && url.username().is_empty() && url.password().is_none()
        };
        let url = reqwest::Url::parse(text).ok().filter(|url| is_plain(url) && is_guarded(text));
        if url.is_none() {
            self.refuse(key, "expected an https URL (http only on loopback) without a user, query or fragment", None);
        }
        url
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;

    fn refused_keys(change: impl FnOnce(&mut OidcSection)) -> Vec<String> {
        let (issuer, client_id) = ("https://id.example.org/realms/a".to_owned(), "causeway".to_owned());
        let mut oidc = OidcSection { issuer, client_id, ..OidcSection::default() };
        change(&mut oidc);
        let problems = crate::validate(&Config { oidc, ..Config::default() });
        problems.into_iter().map(|problem| problem.key).filter(|key| key.starts_with("oidc.")).collect()
    }

    #[test]
    fn urls_must_be_https_except_on_loopback() {
        for good in ["https://id.example.org", "http://127.0.0.1:1", "http://localhost:1/", "http://[::1]:1"] {
            assert!(refused_keys(|oidc| (oidc.issuer, oidc.public_url) = (good.into(), good.into())).is_empty());
        }
        for bad in ["http://id.example.org", "http://127.0.0.1.example.org", "id.example.org", "https://a:b@c.example"]
        {
            let keys = refused_keys(|oidc| (oidc.issuer, oidc.public_url) = (bad.into(), bad.into()));
            assert_eq!(keys, ["oidc.issuer", "oidc.public_url"], "{bad}");
        }
    }

    #[test]
    fn an_incomplete_section_names_the_key() {
        assert_eq!(refused_keys(|oidc| oidc.issuer.clear()), ["oidc.issuer"]);
        assert_eq!(refused_keys(|oidc| oidc.issuer += "/.well-known/openid-configuration"), ["oidc.issuer"]);
        assert_eq!(refused_keys(|oidc| oidc.client_id.clear()), ["oidc.client_id"]);
        assert_eq!(refused_keys(|oidc| oidc.scopes.clear()), ["oidc.scopes"]);
        assert_eq!(refused_keys(|oidc| oidc.public_url = "https://a.example/node".into()), ["oidc.public_url"]);
        assert_eq!(refused_keys(|oidc| oidc.groups = [("ops".into(), "/Ops".into())].into()), ["oidc.groups"]);
    }
}
