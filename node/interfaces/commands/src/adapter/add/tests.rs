//! Tests of how `adapter add` finds platforms and reads its flags.

use super::access::{Access, Environment};
use super::advice::{Cause, cause};
use super::options::{Options, chip, setting};
use super::{config, gateway, kubernetes, openstack, slurm, vsphere};
use crate::exit::CliError;
use data_encoding::{BASE64, BASE64URL_NOPAD};
use node_api::additions::AdditionStep;
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

fn environment(variables: &[(&str, &str)]) -> Environment {
    Environment(variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect())
}

fn write(folder: &Path, name: &str, content: impl AsRef<[u8]>) -> String {
    let path = folder.join(name);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(&path, content).unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o700)).unwrap();
    path.display().to_string()
}

fn secret(access: &Access) -> &str {
    access.secret.as_ref().map_or("", |secret| secret.as_str())
}

fn error(found: Result<Access, CliError>) -> String {
    found.err().expect("an error").to_string()
}

fn jwt(user: &str, seconds_left: i64) -> String {
    let claims = json!({ "sun": user, "exp": jiff::Timestamp::now().as_second() + seconds_left });
    format!("e30.{}.c2ln", BASE64URL_NOPAD.encode(claims.to_string().as_bytes()))
}

fn kubeconfig(user: &str) -> String {
    format!(
        "current-context: a\nclusters:\n- {{name: c, cluster: {{server: 'https://k8s.test:6443'}}}}\n\
         contexts:\n- {{name: a, context: &a {{cluster: c, user: u, namespace: tasks}}}}\n\
         - {{name: b, context: {{<<: *a, namespace: other}}}}\nusers:\n- {{name: u, user: {user}}}\n"
    )
}

fn find_cluster(folder: &Path, user: &str) -> Result<Access, CliError> {
    write(folder, ".kube/config", kubeconfig(user));
    kubernetes::Flags::default().find(&environment(&[("HOME", folder.to_str().unwrap())]))
}

#[test]
fn a_kubeconfig_reads_the_same_however_it_is_saved() {
    let folder = tempfile::tempdir().unwrap();
    let text = kubeconfig("{token: 0123}");
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for content in [text.into_bytes(), windows.into_bytes(), utf16] {
        let variables = environment(&[("KUBECONFIG", &write(folder.path(), "config", content))]);
        let flags = kubernetes::Flags { kube_context: Some("b".to_owned()), ..Default::default() };
        let access = flags.find(&variables).unwrap();
        assert_eq!(json!(access.config), json!({ "server": "https://k8s.test:6443", "namespace": "other" }));
        assert_eq!(secret(&access), "0123");
        assert!(access.description.contains("as the kubeconfig's user u "), "{}", access.description);
        let flags = kubernetes::Flags { kube_context: Some("x".to_owned()), ..Default::default() };
        assert!(error(flags.find(&variables)).ends_with("it has a, b"));
    }
}

#[test]
fn kubeconfigs_merge_in_order_and_paths_are_relative_to_their_file() {
    let folder = tempfile::tempdir().unwrap();
    let first = "clusters:\n- {name: c, cluster: {server: 'first.test', certificate-authority: ca.pem}}";
    let first = write(folder.path(), "one/config", first);
    write(folder.path(), "one/ca.pem", "the CA");
    let second = write(folder.path(), "two/config", kubeconfig("{tokenFile: token}"));
    let list = format!("{first}:{}/absent::{second}", folder.path().display());
    let access = kubernetes::Flags::default().find(&environment(&[("KUBECONFIG", &list)])).unwrap();
    assert_eq!((&access.config["server"], &access.config["ca_pem"]), (&json!("https://first.test"), &json!("the CA")));
    assert_eq!(access.config["token_file"], json!(folder.path().join("two/token")));
}

#[test]
fn a_client_certificate_is_stored_with_its_key() {
    let folder = tempfile::tempdir().unwrap();
    let issued = rcgen::generate_simple_self_signed(["admin".to_owned()]).unwrap();
    let (certificate, key) = (issued.cert.pem(), issued.signing_key.serialize_pem());
    write(folder.path(), ".kube/key.pem", &key);
    let user = format!("{{client-certificate-data: '{}', client-key: key.pem}}", BASE64.encode(certificate.as_bytes()));
    assert_eq!(secret(&find_cluster(folder.path(), &user).unwrap()), format!("{certificate}{key}"));
    assert!(error(find_cluster(folder.path(), "{client-certificate-data: DATA+OMITTED}")).contains("not PEM"));
}

#[test]
fn an_exec_plugin_becomes_the_token_command_unless_it_holds_a_secret() {
    let folder = tempfile::tempdir().unwrap();
    let program =
        write(folder.path(), ".kube/login", "#!/bin/sh\necho \"{\\\"status\\\":{\\\"token\\\":\\\"$1-$REGION\\\"}}\"");
    let user = |argument| {
        format!("{{exec: {{command: ./login, args: [get-token, {argument}], env: [{{name: REGION, value: west}}]}}}}")
    };
    let access = find_cluster(folder.path(), &user("--cluster=x")).unwrap();
    let command = access.config["token_command"].to_string();
    assert!(command.contains(&program) && command.contains("REGION=west") && access.secret.is_none(), "{command}");
    let access = find_cluster(folder.path(), &user("--oidc-client-secret=hunter2")).unwrap();
    assert!(!json!(access.config).to_string().contains("hunter2"));
    assert_eq!((secret(&access), access.warnings.len()), ("get-token-west", 1));
}

#[test]
fn a_slurm_token_names_its_user_and_its_expiry_is_checked() {
    let find = |token: &str| {
        let variables = environment(&[("SLURMRESTD_URL", "https://slurm.test:6820"), ("SLURM_JWT", token)]);
        slurm::Flags::default().find(&variables, Path::new("/"))
    };
    let token = jwt("alice", 1800);
    let access = find(&format!("SLURM_JWT={token}\r")).unwrap();
    assert_eq!((&access.config["user"], secret(&access)), (&json!("alice"), token.as_str()));
    assert!(access.warnings.concat().contains("lifespan="));
    assert!(find(&jwt("alice", 365 * 86_400)).unwrap().warnings.is_empty());
    assert!(error(find(&jwt("alice", -5))).contains("expired"));
    assert!(error(find(&jwt("root", 1800))).contains("as root"));
}

#[test]
fn scontrol_renews_the_token_if_none_is_given() {
    let folder = tempfile::tempdir().unwrap();
    let scontrol = write(
        folder.path(),
        "scontrol",
        "#!/bin/sh\n[ \"$SLURM_CONF\" ] && echo SLURM_JWT=t || { echo no conf >&2; exit 1; }",
    );
    let flags = slurm::Flags {
        url: Some("http://127.0.0.1:1".to_owned()),
        user: Some("cw-jobs".to_owned()),
        ..Default::default()
    };
    let path = ("PATH", folder.path().to_str().unwrap());
    let access = flags.find(&environment(&[path, ("SLURM_CONF", "/s.conf")]), folder.path()).unwrap();
    assert_eq!(
        access.config["token_command"],
        json!(["/usr/bin/env", "SLURM_CONF=/s.conf", scontrol, "token", "username=cw-jobs"])
    );
    assert!(error(flags.find(&environment(&[path]), folder.path())).ends_with("no conf"));
}

#[test]
fn clouds_yaml_and_the_variables_give_the_same_cloud() {
    let folder = tempfile::tempdir().unwrap();
    let clouds = "clouds:\n  other: {}\n  campus:\n    regions: [west, east]\n    interface: internal\n    auth:\n      \
        auth_url: https://cloud.test:5000\n      username: u\n      project_name: p\n      user_domain_name: lab\n";
    let file = write(folder.path(), "clouds.yaml", clouds);
    write(folder.path(), "secure.yaml", "clouds: {campus: {auth: {password: 007}}}");
    let from_files = environment(&[("OS_CLIENT_CONFIG_FILE", &file), ("OS_CLOUD", "campus")]);
    let from_variables = environment(&[
        ("OS_AUTH_URL", "https://cloud.test:5000/v3/\r"),
        ("OS_USERNAME", "u"),
        ("OS_PASSWORD", "007"),
        ("OS_TENANT_NAME", "p"),
        ("OS_USER_DOMAIN_NAME", "lab"),
        ("OS_REGION_NAME", "west"),
        ("OS_ENDPOINT_TYPE", "internalURL"),
    ]);
    for variables in [from_files, from_variables] {
        let access = openstack::Flags::default().find(&variables).unwrap();
        assert_eq!(
            json!(access.config),
            json!({ "url": "https://cloud.test:5000/v3", "region": "west", "interface": "internal" })
        );
        let expected = json!({ "username": "u", "user_domain_name": "lab", "password": "007", "project_name": "p" });
        assert_eq!(serde_json::from_str::<Value>(secret(&access)).unwrap(), expected);
    }
    let unnamed = openstack::Flags::default().find(&environment(&[("OS_CLIENT_CONFIG_FILE", &file)]));
    assert!(error(unnamed).ends_with("it has other, campus"));
}

#[test]
fn a_password_in_govc_url_goes_only_to_the_vault() {
    let flags = vsphere::Flags { template: Some("debian".to_owned()), ..Default::default() };
    let variables = [("GOVC_URL", "admin@vsphere.local:p%40ss@vc.test"), ("GOVC_CLUSTER", "/DC0/host/GPU_1")];
    let access = flags.find(&environment(&variables)).unwrap();
    assert_eq!((access.url.as_str(), secret(&access)), ("https://vc.test/sdk", "p@ss"));
    assert_eq!(access.config["user"], "admin@vsphere.local");
    assert_eq!(access.config["classes"][0]["cluster"], "GPU_1");
}

#[test]
fn a_chip_is_named_as_in_pool_add() {
    let resolved = |text: &str| {
        let mut named = chip(text).unwrap();
        named.resolve().map(|note| (named.model, note))
    };

    let (code, note) = resolved("gpu=A100-80G").unwrap();
    assert_eq!(code, "NVA100S80");
    assert!(note.is_some());

    assert_eq!(resolved("gpu=OWNCHIP").unwrap().0, "OWNCHIP");
    assert!(resolved("gpu=A100").unwrap_err().contains("name one"));
}

#[test]
fn flags_override_what_was_found() {
    let set =
        ["qos=low", "poll_ms=300", "hold.image=a:1", "work={path='/w'}", "account="].map(|text| setting(text).unwrap());
    let options =
        Options { set: set.into(), chip: vec![chip("nvidia.com/gpu=NVH800S80").unwrap()], ..Options::default() };
    let expected = json!({
        "url": "http://127.0.0.1:1", "insecure": true, "credential": null, "token_file": null, "token_command": null,
        "qos": "low", "poll_ms": 300, "hold": { "image": "a:1" }, "work": { "path": "/w" }, "account": null,
        "chip_names": { "*": { "nvidia.com/gpu": "NVH800S80" } },
    });
    assert_eq!(json!(config("a", &Access::new("url", "http://127.0.0.1:1").unwrap(), &options).unwrap()), expected);
    assert!(error(Access::new("url", "127.0.0.1:6820")).contains("must begin with https://"));
    let remote = config("a", &Access::new("url", "http://slurm.test").unwrap(), &options);
    assert!(remote.unwrap_err().to_string().contains("plain HTTP"));
}

#[test]
fn the_gateways_addresses_complete_each_other() {
    for (listen, advertise, expected) in [
        (None, None, "0.0.0.0:7490 https://10.0.0.5:7490"),
        (None, Some("gw.test:443"), "0.0.0.0:443 https://gw.test:443"),
        (None, Some("127.0.0.1"), "127.0.0.1:7490 https://127.0.0.1:7490"),
        (None, Some("fd00::1"), "[::]:7490 https://[fd00::1]:7490"),
        (Some("10.1.1.1:80"), None, "10.1.1.1:80 https://10.1.1.1:80"),
        (Some("0.0.0.0:80"), Some("https://gw.test:8443/"), "0.0.0.0:80 https://gw.test:8443"),
    ] {
        let address =
            gateway::address(listen.map(|it| it.parse().unwrap()), advertise, || "10.0.0.5".parse().ok()).unwrap();
        assert_eq!(format!("{} {}", address.listen, address.url), expected);
    }
    assert!(gateway::address(None, Some("http://gw.test"), || None).is_err());
    assert!(gateway::address(None, None, || None).is_err());
}

#[test]
fn failures_are_classified() {
    for (failure, expected) in [
        ("client error (Connect): invalid peer certificate: UnknownIssuer", Cause::Certificate),
        ("tcp connect error: Connection refused", Cause::Unreachable),
        ("nodes is forbidden: User \"a\" cannot list resource \"nodes\"", Cause::Permission),
        ("pods \"x\" is forbidden: violates PodSecurity \"restricted:latest\"", Cause::PodSecurity),
        ("pods \"x\" is forbidden: pod rejected: RuntimeClass \"nvidia\" not found", Cause::Configuration),
        ("config.classes: the vCenter has no VirtualMachine called \"x\"", Cause::Configuration),
        ("after 5m, it is still pending: ImagePullBackOff", Cause::Image),
        ("after 5m, it is still pending: Resources", Cause::Pending),
        ("the SSH login to a@b is lost: Permission denied (publickey)", Cause::Login),
        ("the relay on the login node is down: Connection refused", Cause::Relay),
        ("the cluster's preamble failed", Cause::Configuration),
        ("the job could not download causeway-runner", Cause::GatewayUnreachable),
        ("the job ended with exit code 7 before its runner reported", Cause::GatewayUnreachable),
    ] {
        assert_eq!(cause(AdditionStep::Job, failure), expected, "{failure}");
    }
}

#[test]
fn a_note_on_an_unknown_chip_names_the_flag() {
    let note = super::progress::note(r#"it is unknown. Add to the pool: chip_names = { "GA 100" = "MODEL" } (see)"#);
    assert_eq!(note, "note: it is unknown. Repeat this command with --chip 'GA 100=MODEL' (see)");
    assert_eq!(super::progress::note("warning: it expires"), "warning: it expires");
}

#[test]
fn a_cloud_may_give_its_user_project_and_domains_by_id() {
    let folder = tempfile::tempdir().unwrap();
    let expected =
        json!({ "user_id": "1", "password": "p", "project_id": "2", "user_domain_id": "3", "project_domain_id": "4" });
    let clouds = json!({ "clouds": { "campus": { "auth_url": "https://cloud.test", "auth": expected } } });
    let file = write(folder.path(), "clouds.yaml", clouds.to_string());
    let access = openstack::Flags::default().find(&environment(&[("OS_CLIENT_CONFIG_FILE", &file)])).unwrap();
    assert_eq!(serde_json::from_str::<Value>(secret(&access)).unwrap(), expected);
}
