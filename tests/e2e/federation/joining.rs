//! Joins and expulsions that need more than one member's approval, with real processes.

mod catching_up;

use e2e::ports::Port;
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, binary, causeway, enterprise, has, items};
use node_cli::Client;
use node_lab::process::NodeProcess;
use serde_json::{Value, json};
use std::process::{Child, Stdio};

/// A node that is not a member yet, with a config derived from the previous node's.
pub(crate) fn newcomer(ring: &Ring, at: usize) -> NodeProcess {
    let like = &ring.nodes[at - 1];
    let text = std::fs::read_to_string(&like.config).expect("reads");
    let port = text.split_once("/udp/").and_then(|(_, rest)| rest.split_once('/')).expect("a port").0;
    // Leaked, so that the port stays reserved until the test process exits.
    let free = Box::leak(Box::new(Port::take().expect("a port"))).number;
    let dir = ring.folder().join(format!("r{at}"));
    let text = text
        .replace(&like.data_dir.display().to_string(), &dir.display().to_string())
        .replace(&format!("name = \"r{}\"", at - 1), &format!("name = \"r{at}\""))
        .replace(&format!("/{port}"), &format!("/{free}"));
    let config = dir.with_extension("toml");
    std::fs::write(&config, text).expect("writes");
    NodeProcess::new(&binary("causeway").expect("built"), &format!("r{at}"), &dir, &config)
}

fn ended(child: &mut Child) -> bool {
    child.try_wait().expect("a child").is_some()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_join_needs_approval_at_two_nodes() {
    let ring = Ring::start(RingOptions { nodes: 2, ..RingOptions::default() }).await.expect("starts");
    let (first, second) = (ring.client(0).expect("runs"), ring.client(1).expect("runs"));
    let set = causeway(&ring.nodes[0].data_dir, &["member", "policy", "--admission-approvals", "2"]).expect("starts");
    assert!(set.status.success(), "{}", String::from_utf8_lossy(&set.stderr));
    ring.wait_for(1, "/v1/policy", has("/admission_approvals", 2)).await;

    let invited = first.post("/v1/members/invitations", json!({ "region": "r2", "enterprises": [enterprise(2)] }));
    let invited = invited.await.expect("invites");
    let node = newcomer(&ring, 2);
    let config = node.config.display().to_string();
    let mut joining = node
        .command(&["member", "join", invited["token"].as_str().expect("a token"), "--config", &config])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("starts");

    // The member that did not invite also sees the pending join and its enterprise codes.
    let waiting = "/v1/members?state=waiting";
    let view = items(&ring.wait_for(1, waiting, |page| !items(page).is_empty()).await).remove(0);
    assert_eq!(view["region"], "r2", "{view}");
    assert_eq!(view["approvals"], json!({ "have": 1, "need": 2 }), "{view}");
    assert_eq!(view["enterprise_codes"], json!([enterprise(2)]), "{view}");
    let listed = causeway(&ring.nodes[1].data_dir, &["member", "list", "--pending", "-o", "name"]).expect("starts");
    assert!(listed.status.success(), "{}", String::from_utf8_lossy(&listed.stderr));

    // The invitation is the inviter's approval, so approving again does not count twice.
    let approve = |at: usize| causeway(&ring.nodes[at].data_dir, &["member", "approve", "r2"]).expect("starts");
    let again = approve(0);
    assert!(again.status.success(), "{}", String::from_utf8_lossy(&again.stderr));
    let printed = String::from_utf8_lossy(&again.stderr).into_owned();
    assert!(printed.contains("r2: 1 of 2 members agreed; 1 is missing"), "{printed}");
    assert!(!ended(&mut joining), "one of two is not enough");
    // An approval applies to one join request, not to a region name.
    let other = json!({ "request": "00".repeat(32) });
    let wrong = second.post("/v1/members/r2/approve", other).await.expect_err("another request");
    assert_eq!(wrong.exit() as u8, 3, "{wrong}");
    let request = json!({ "request": view["request"] });
    let approved = second.post("/v1/members/r2/approve", request).await.expect("approves");
    assert_eq!(approved["state"], "active", "the second approval admits: {approved}");
    ring.wait_until("the joining node learns of its admission", || std::future::ready(ended(&mut joining))).await;
    assert!(joining.wait().expect("ended").success());
    let members = first.get("/v1/members", vec![]).await.expect("answers");
    assert!(items(&members).iter().any(|member| member["region"] == "r2" && member["state"] == "active"), "{members}");
    ring.wait_for(1, waiting, |page| items(page).is_empty()).await;

    let unknown = causeway(&ring.nodes[1].data_dir, &["member", "approve", "r9"]).expect("starts");
    assert_eq!(unknown.status.code(), Some(3), "no such region: {}", String::from_utf8_lossy(&unknown.stderr));
    assert!(String::from_utf8_lossy(&unknown.stderr).contains("member list --pending"));
}

/// A node's view of a member.
async fn member(client: &Client, region: &str) -> Value {
    client.get(&format!("/v1/members/{region}"), vec![]).await.unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_expulsion_needs_two_members_and_works_without_a_registry_quorum() {
    let mut ring = Ring::start(RingOptions { nodes: 4, ..RingOptions::default() }).await.expect("starts");
    let policy = |ring: &Ring, at: usize, n: &str| {
        causeway(&ring.nodes[at].data_dir, &["member", "policy", "--admission-approvals", n]).expect("starts")
    };
    assert!(policy(&ring, 0, "2").status.success());
    for at in 1..4 {
        ring.wait_for(at, "/v1/policy", has("/admission_approvals", 2)).await;
    }
    // One member alone cannot revert the policy.
    let alone = policy(&ring, 0, "1");
    let printed = String::from_utf8_lossy(&alone.stderr).into_owned();
    assert!(printed.contains("1 of 2 members agreed; 1 is missing"), "{printed}");

    // The registry has three voters. Two of them expel the non-voter; one of the two is then killed.
    let voters: Vec<usize> = {
        let status = ring.wait_for(0, "/v1/registry", |status| status["voters"][2].is_string()).await;
        let place = |id: &Value| id.as_str()?.trim_start_matches('m').parse::<usize>().ok()?.checked_sub(1);
        status["voters"].as_array().into_iter().flatten().filter_map(place).collect()
    };
    let out = (0..4).find(|at| !voters.contains(at)).expect("one does not vote");
    let region = format!("r{out}");
    let (dying, witness, away) = (voters[0], voters[1], voters[2]);
    let expel = ["member", "expel", &region, "--reason", "lost its keys", "--yes"];
    let first = causeway(&ring.nodes[dying].data_dir, &expel).expect("starts");
    assert!(first.status.success(), "{}", String::from_utf8_lossy(&first.stderr));
    let printed = String::from_utf8_lossy(&first.stderr).into_owned();
    assert!(
        printed.contains(&format!("proposal \"{region} expelled\": 1 of 2 members agreed; 1 is missing")),
        "{printed}"
    );
    let witnessing = ring.client(witness).expect("runs");
    let path = format!("/v1/members/{region}");
    ring.wait_for(witness, &path, has("/motions/0/have", 1)).await;
    assert_eq!(member(&witnessing, &region).await["state"], "active", "one vote is not enough");

    // The registry has no quorum from here on.
    for at in [dying, away] {
        ring.nodes[at].kill().expect("dies");
    }
    ring.wait_for(out, &format!("/v1/members/r{dying}"), has("/connection", "away")).await;
    assert_eq!(member(&witnessing, &region).await["connection"], "connected");
    let second = causeway(&ring.nodes[witness].data_dir, &expel).expect("starts");
    assert!(second.status.success(), "{}", String::from_utf8_lossy(&second.stderr));
    let view = member(&witnessing, &region).await;
    assert_eq!((&view["state"], &view["motions"][0]["decided"]), (&json!("expelled"), &json!(true)), "{view}");
    ring.wait_for(out, &format!("/v1/members/r{witness}"), has("/connection", "away")).await;

    // The expulsion survives a restart. Returning nodes learn of it and commit it.
    ring.nodes[witness].kill().expect("dies");
    ring.nodes[witness].start().expect("starts");
    let witnessing = ring.nodes[witness].wait_up(WAIT_TIMEOUT).await.expect("comes up");
    assert_eq!(member(&witnessing, &region).await["state"], "expelled", "also after a restart");
    for at in [dying, away] {
        ring.nodes[at].start().expect("starts");
    }
    for at in [dying, away, witness] {
        ring.wait_for(at, &path, |view| view["state"] == "expelled" && view["motions"] == json!([])).await;
    }
}
