//! Work orders as operators, a partner's staff and requesters see them, and their notifications.

use super::mail::Relay;
use super::{Cli, large_task, ring};
use crate::platforms::operations::receiver;
use e2e::ring::{Ring, command, contains, files_below, holds, items};
use jiff::ToSpan as _;
use serde_json::{Value, json};

const PASSWORD: &str = "canary-password";

/// Creates a user with a role, and returns a token.
fn user(admin: &Cli<'_>, name: &str, role: &str) -> String {
    admin.ok(&format!("user create {name}"));
    admin.ok(&format!("role grant {role} --user {name}"));
    admin.ok(&format!("token create --user {name}"))["token"].as_str().unwrap().to_owned()
}

/// Approves the partner `acme` for five days, with the manual pool `rack`.
fn add_partner(admin: &Cli<'_>, staff: &str) {
    let details = "--legal-name 安可算力 --enterprise PACME0001 --contact Sales,sales@example.com";
    admin.ok(&format!("partner apply acme {details} --staff {staff}"));
    std::fs::write(admin.0.folder().join("licence"), "licence").unwrap();
    let last_day = jiff::Timestamp::now().in_tz("UTC").unwrap().date() + 5.days();
    admin.ok(&format!("partner upload acme licence --valid-until {last_day}"));
    admin.ok("partner approve acme");
    admin.ok("pool add rack --partner acme --backend manual --servers 4 --cores 64 --memory 64G --storage 1T");
}

/// Waits for the order of a kind for `machine`, and returns its id.
async fn order_of(cli: &Cli<'_>, machine: &str, kind: &str) -> String {
    let list = || items(&cli.ok(&format!("order list --subject {machine} --kind {kind}")));
    let orders =
        cli.0.wait_for_value(&format!("an order of kind {kind}"), async || list(), |all| !all.is_empty()).await;
    orders[0]["id"].as_str().unwrap().to_owned()
}

/// Asks for a machine in `rack`, and returns its id and that of its order.
async fn provision(cli: &Cli<'_>) -> (String, String) {
    let class = Cli(cli.0, None).ok("pool describe rack")["definition"]["classes"][0]["name"].clone();
    let need = json!({ "cpu_milli": 8000, "memory_bytes": 1 << 30, "storage_bytes": 0, "chip_milli": 0 });
    let request = json!({ "adapter": "manual", "pool": "rack", "class": class, "need": need });
    std::fs::write(cli.0.folder().join("machine.json"), request.to_string()).unwrap();
    let machine = cli.ok("resource provision machine.json")["resource"].as_str().unwrap().to_owned();
    let order = order_of(cli, &machine, "machine").await;
    (machine, order)
}

/// The output of a command as a table.
fn table(ring: &Ring, line: &str) -> String {
    let output = command(&ring.nodes[0].data_dir, &line.split(' ').collect::<Vec<_>>()).unwrap().output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_user_sees_and_does_only_their_part_of_an_order() {
    let mut ring = ring(1, String::new()).await;
    let admin = Cli(&ring, None);
    admin.ok("role create renter --permissions machines");
    let users = [("ann", "supplier"), ("bob", "supplier"), ("eve", "supplier"), ("rita", "renter"), ("carl", "renter")];
    let tokens = users.map(|(name, role)| user(&admin, name, role));
    let [ann, bob, eve, rita, carl] = tokens.each_ref().map(|token| Cli(&ring, Some(token)));
    add_partner(&admin, "ann,bob");
    eve.ok("partner apply rival --legal-name Rival --enterprise PRIVAL001 --contact Sales,+86-10-1234");
    admin.fails("order template set --pool rack --assignee eve", 1, "assignee");
    admin.fails("order template set --pool rack --time-zone Mars", 1, "time_zone");
    admin.fails("order template set --pool rack --lead-time 4", 2, "with its unit");
    admin.fails("order template set --pool rack --reminders 1h,2", 2, "with its unit");
    ann.fails("order template set --pool rack --approval false", 4, "lacks");
    admin.ok("order template set --pool rack --kind machine --approval true --checklist 上架");
    let (machine, id) = provision(&rita).await;

    // Staff see the work but not the buyer, the requester sees the state but not the work, and others see nothing.
    let show = format!("order show {id}");
    let fields = |order: Value| json!([order["requester"], order["checklist"][0]["text"], order["actions"]]);
    assert_eq!(fields(ann.ok(&show)), json!([null, "上架", ["comment", "attach"]]));
    assert_eq!(fields(rita.ok(&show)), json!(["rita", null, []]));
    for line in [&show, &format!("order claim {id}"), &format!("order comment {id} hello")] {
        eve.fails(line, 3, "no order");
    }
    assert!(items(&eve.ok("order list")).is_empty());

    ann.fails(&format!("order claim {id}"), 5, "awaiting approval");
    ann.fails(&format!("order approve {id}"), 4, "only for an operator");
    admin.ok(&format!("order approve {id} --revision 1"));
    admin.fails(&format!("order cancel {id} --reason stale --revision 1"), 5, "revision 2");
    ann.fails(&format!("order assign {id} eve"), 1, "assignee");
    let claim = format!("order claim {id}");
    let exits = std::thread::scope(|scope| {
        let claims = tokens[..2].iter().map(|token| {
            let mut claim = command(&ring.nodes[0].data_dir, &["order", "claim", &id]).unwrap();
            scope.spawn(move || claim.env("CAUSEWAY_TOKEN", token).output().unwrap().status.code().unwrap())
        });
        claims.collect::<Vec<_>>().into_iter().map(|claim| claim.join().unwrap()).collect::<Vec<_>>()
    });
    assert!(exits == [0, 5] || exits == [5, 0], "{exits:?}");
    admin.ok(&format!("order unassign {id}"));
    ann.ok(&format!("{claim} --scripted"));
    ann.ok(&format!("order check {id} 1"));
    bob.ok(&format!("order comment {id} 机柜在三楼"));
    admin.ok(&format!("order extend {id} --by 1d --reason cables"));

    // Attachments are downloads, whatever they contain.
    let page = "<script>alert(1)</script>";
    std::fs::write(ring.folder().join("机柜.html"), page).unwrap();
    let number = ann.ok(&format!("order attach {id} 机柜.html"))["attachments"][0]["id"].clone();
    let http = reqwest::Client::builder().no_proxy().tls_certs_only([]).build().unwrap();
    let url = format!("{}/v1/orders/{id}/attachments", ring.client(0).unwrap().base());
    let download = async |token| http.get(format!("{url}/{number}")).bearer_auth(token).send().await.unwrap();
    let response = download(&tokens[1]).await;
    assert_eq!(response.headers()["content-type"], "application/octet-stream");
    assert!(response.headers()["content-disposition"].to_str().unwrap().starts_with("attachment;"));
    assert_eq!(response.text().await.unwrap(), page);
    assert_eq!([download(&tokens[2]).await.status(), download(&tokens[3]).await.status()], [404, 403]);
    bob.fails(&format!("order download {id} {number} 机柜.html"), 2, "overwrite");
    std::fs::write(ring.folder().join("large"), vec![0; (4 << 20) + 1]).unwrap();
    ann.fails(&format!("order attach {id} large"), 2, "longer than");
    bob.fails(&format!("order detach {id} {number} -y"), 4, "another user's");

    std::fs::write(ring.folder().join("password"), format!("\u{feff}{PASSWORD}\r\n")).unwrap();
    let deliver = format!("order deliver {id} --host gpu7.example.com --user canary-user --password-file password");
    bob.fails(&deliver, 5, "assigned to ann");
    assert_eq!(ann.ok(&deliver)["state"], "ready");
    let access = format!("order access {machine}");
    admin.fails(&access, 4, "only for the user who asked");
    carl.fails(&access, 4, "only for the user who asked");
    ann.fails(&access, 4, "machines");
    let text = table(&ring, &show);
    assert!(["[x] 1. 上架", "机柜在三楼", "机柜.html", "cables"].iter().all(|part| text.contains(part)), "{text}");

    ring.kill_and_restart(0).await.unwrap();
    let [ann, _, eve, rita, _] = tokens.each_ref().map(|token| Cli(&ring, Some(token)));
    assert_eq!(rita.ok(&access)["password"], PASSWORD);
    let files = files_below(ring.folder()).into_iter().filter(|file| !file.ends_with("password"));
    let leaks: Vec<_> = files.filter(|file| holds(&std::fs::read(file).unwrap_or_default(), "canary-")).collect();
    assert!(leaks.is_empty(), "{leaks:?}");

    rita.ok(&format!("resource release manual {machine} -y"));
    let tear_down = order_of(&ann, &machine, "tear-down").await;
    rita.fails(&access, 5, "is done");
    ann.ok(&format!("order claim {tear_down}"));
    assert_eq!(ann.ok(&format!("order complete {tear_down}"))["state"], "done");
    let steps =
        items(&ann.ok("order report")).into_iter().filter(|row| row["kind"] == "machine" && row["scripted"] == 1);
    let steps: Vec<_> = steps.map(|row| row["step"].clone()).collect();
    assert_eq!(steps, ["approval", "pickup", "work", "lead_time", "use"]);
    assert!(items(&eve.ok("order report")).is_empty());
    assert!(table(&ring, "order report --by partner").contains("acme"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partner_that_gets_no_new_work_loses_the_orders_that_have_not_started() {
    let port = e2e::ports::Port::take().unwrap();
    let ring = ring(1, format!("[adapters.desk]\nlisten = '127.0.0.1:{}'\n", port.number)).await;
    let (admin, client) = (Cli(&ring, None), ring.client(0).unwrap());
    add_partner(&admin, "ann");
    let state = |id: &str| admin.ok(&format!("order show {id}"))["state"].clone();
    let (_, delivered) = provision(&admin).await;
    admin.ok(&format!("order claim {delivered}"));
    let key = ring.folder().join("key");
    std::fs::write(&key, "ssh-ed25519 AAAAC3Nza").unwrap();
    let deliver = format!("order deliver {delivered} --host 192.0.2.7 --user root --key-file key");
    admin.fails(&deliver, 1, "not a public key");
    std::fs::write(&key, "-----BEGIN OPENSSH PRIVATE KEY-----\nabc").unwrap();
    admin.ok(&deliver);
    admin.fails(&format!("order access {delivered} --key-file key"), 2, "overwrite");
    let task = large_task(&client, "moved", "true").await;
    let claimed = order_of(&admin, &task, "task").await;
    admin.ok(&format!("order claim {claimed}"));
    let (_, open) = provision(&admin).await;

    // Without a valid document it is expired, and keeps only what it has claimed.
    admin.ok("partner remove-document acme 1 -y");
    let cancellation = format!("{open} of pool rack was cancelled: the pool's partner is expired");
    ring.wait_for(0, "/v1/operations", contains(&cancellation)).await;
    assert_eq!(state(&claimed), "in_progress");

    admin.ok("partner suspend acme --reason audit");
    let tear_down = order_of(&admin, &task, "tear-down").await;
    admin.fails(&format!("order command {claimed}"), 5, "is cancelled");
    admin.ok("pool add large --backend fake --cores 64 --memory 64G --storage 1T");
    ring.wait_for_state(0, &task, "succeeded").await;
    assert_eq!([state(&delivered), state(&tear_down)], ["ready", "open"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_reminder_or_escalation_is_lost_while_the_relay_or_the_node_is_down() {
    let (mut relay, (url, requests)) = (Relay::new("starttls"), receiver().await);
    let mut ring = ring(1, format!("{}[orders]\nwebhook_url = '{url}'\n", relay.config())).await;
    let admin = Cli(&ring, None);
    add_partner(&admin, "ann");
    admin.ok("order template set --supervisors gone@example.com,grey@example.com --time-zone Asia/Shanghai");
    admin.ok("order template set --pool rack --reminders 1s --escalation 2s --deadline 1h --instructions 请上架");
    let (_, id) = provision(&admin).await;

    ring.kill_and_restart(0).await.unwrap();
    relay.start();
    ring.put_secret(0, "webhook/orders", b"signing secret").unwrap();
    let admin = Cli(&ring, None);
    assert!(relay.mail("sales@example.com", "qualification of partner acme ends").await.contains("安可算力"));
    let body = relay.mail("sales@example.com", &format!("{id} (machine, rack) is open")).await;
    assert!(["请上架", "8 cores", "+08:00", "causeway order claim"].iter().all(|part| body.contains(part)), "{body}");
    relay.mail("sales@example.com", "is still waiting").await;
    // The relay defers the first mail to one supervisor, and rejects all to the other.
    relay.mail("grey@example.com", "was escalated").await;
    ring.wait_for(0, "/v1/alerts", contains("order_escalated")).await;
    ring.wait_for(0, "/v1/alerts", contains("a mail to gone@example.com was not delivered")).await;
    admin.ok(&format!("order reject {id} --reason 没有空闲机器"));
    assert!(relay.mail("grey@example.com", "was rejected").await.contains("没有空闲机器"));

    admin.ok("order template set --pool rack --deadline 1s");
    let (_, late) = provision(&admin).await;
    relay.mail("sales@example.com", &format!("{late} (machine, rack) is overdue")).await;
    assert_eq!(admin.ok(&format!("order show {late}"))["state"], "overdue");

    // The receiver fails the first request, so that one must be repeated.
    let events = || {
        let requests = requests.lock().unwrap();
        let notices = requests.iter().skip(1).filter_map(|(timestamp, signature, body)| {
            let notice: Value = serde_json::from_slice(body).ok()?;
            assert_eq!(*signature, node_webhook::sign(b"signing secret", *timestamp, body));
            Some(notice).filter(|notice| notice["order"]["id"] == id.as_str())
        });
        notices.map(|notice| notice["event"]["event"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    let has_all = |events: &Vec<String>| {
        ["opened", "reminded", "escalated", "rejected"].iter().all(|event| events.iter().any(|one| one == event))
    };
    ring.wait_for_value("all notices", async || events(), has_all).await;
}
