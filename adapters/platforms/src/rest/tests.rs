//! Tests loading of valid rule files and the error messages for invalid ones.

use super::api::Api;

fn orchard() -> String {
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../configs/rules/examples/orchard.toml");
    std::fs::read_to_string(path).expect("the example is there")
}

#[test]
fn example_rule_file_loads() {
    let api = Api::parse(&orchard()).unwrap();
    assert!(api.has("submit") && api.has("provision") && !api.has("renew"));
    assert_eq!(api.credentials(), ["orchard-id", "orchard-secret"]);
}

#[test]
fn all_keys_example_loads_and_matches_the_defaults() {
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../configs/rules/examples/all-keys.toml");
    let api = Api::read(&path).unwrap();
    assert_eq!(api.limits, super::file::Limits::default());
}

#[test]
fn invalid_rule_files_give_actionable_errors() {
    let wrong = |from: &str, to: &str| {
        let text = orchard();
        assert!(text.contains(from), "{from}");
        Api::parse(&text.replacen(from, to, 1)).unwrap_err().to_string()
    };
    for (from, to, expected) in [
        ("[http.verb.cancel]", "[http.verb.abolish]", "no such verb; there are submit, lookup"),
        ("[http.verb.health]", "[http.verb.renew]", "add a section [south.renew]"),
        ("[http.verb.servers]", "[http.verb.volumes]", "add a section [south.volumes]"),
        ("[http.verb.modify]\nmethod = \"PATCH\"\nrepeatable = true\n", "", "machines need all of"),
        ("items = \"body.jobs\"", "items = \"bode.jobs\"", "bode is not in `from`"),
        ("poll_ms = 500", "poll_ms = 1", "[http.patience] poll_ms: expected 10 to"),
        ("method = \"DELETE\"", "method = \"ERASE\"", "method \"ERASE\": expected GET"),
        ("kind = \"token\"", "kind = \"magic\"", "magic"),
        ("code = \"quota_exceeded\"", "", "code: needed for a fault"),
        ("code = \"quota_exceeded\"", "code = \"out_of_luck\"", "out_of_luck"),
        ("backend = \"rest\"", "backend = \"soap\"", "expected \"rest\""),
        ("[south.submit.ignore]", "[south.submit.ignore]\n\"*\" = \"lazy\"", "only allowed in north sections"),
    ] {
        let why = wrong(from, to);
        assert!(why.contains(expected), "{from} -> {to}: {why}");
    }
}

#[test]
fn an_access_key_is_read_from_the_vault_and_its_scope_is_checked() {
    let with_auth = |region: &str, secret: &str| {
        let text = orchard();
        let (before, rest) = text.split_once("\n[http.auth]\n").unwrap();
        let (_, after) = rest.split_once("\n[").unwrap();
        let auth = format!("kind = 'aws_sigv4'\nregion = '{region}'\nservice = 'batch'\naccess_key_id = 'AKID'");
        Api::parse(&format!("{before}\n[http.auth]\n{auth}\nsecret_access_key = {secret}\n[{after}"))
    };

    assert_eq!(with_auth("us-east-1", "{ credential = 'key' }").unwrap().credentials(), ["key"]);
    assert!(with_auth("us-east-1", "'in the file'").is_err());

    let error = with_auth("us east", "{ credential = 'key' }").unwrap_err().to_string();
    assert!(error.contains("[http.auth] region: expected"), "{error}");
}
