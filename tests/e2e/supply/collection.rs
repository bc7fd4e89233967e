//! The four ways to collect resource data, disputes of identifiers, partners' statements and access modes.

use super::{Cli, large_task, ring};
use e2e::ring::{Ring, RingOptions, binary, causeway, contains, identifier, items};
use serde_json::{Value, json};

/// Approves a partner whose only staff member is `user`, and returns that user's token.
fn partner(admin: &Cli<'_>, name: &str, code: &str, user: &str) -> String {
    admin.ok(&format!("user create {user}"));
    admin.ok(&format!("role grant supplier --user {user}"));
    let details = format!("--legal-name {name} --enterprise {code} --contact Sales,+86-10-1234");
    admin.ok(&format!("partner apply {name} {details} --staff {user} --backends fake"));
    std::fs::write(admin.0.folder().join("licence"), name).unwrap();
    admin.ok(&format!("partner upload {name} licence"));
    admin.ok(&format!("partner approve {name}"));
    admin.ok(&format!("token create --user {user}"))["token"].as_str().unwrap().to_owned()
}

/// What the CLI prints on node `at`, in the default format.
fn printed(ring: &Ring, at: usize, line: &str) -> String {
    let output = causeway(&ring.nodes[at].data_dir, &line.split(' ').collect::<Vec<_>>()).unwrap();
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// A value of a pool's first class, as `VALUE SOURCE AUTHOR`.
fn value(pool: &Value, field: &str) -> String {
    let used = &pool["values"].as_array().unwrap().iter().find(|value| value["field"] == field).unwrap()["used"];
    assert!(used["at"].is_string(), "{used}");
    ["value", "source", "author"].map(|name| used[name].as_str().unwrap()).join(" ")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn submissions_forms_and_pushes_are_reviewed_and_settled_by_precedence() {
    let mut ring = ring(1, String::new()).await;
    let admin = Cli(&ring, None);
    let tokens = [partner(&admin, "acme", "PACME0001", "ann"), partner(&admin, "rival", "PRIVAL001", "bob")];
    let [ann, bob] = tokens.each_ref().map(|token| Cli(&ring, Some(token)));
    let write = |name: &str, content: String| std::fs::write(ring.folder().join(name), content).unwrap();

    // The form offers what the caller may choose, reads values as a spreadsheet does, and names bad fields.
    let schema = ann.ok("pool form --schema");
    assert_eq!(
        schema["properties"]["backend"]["x-choices"],
        json!([{ "value": "fake", "title": "fake", "title_zh": "fake" }])
    );
    let fields = &schema["properties"]["classes"]["items"]["properties"];
    assert_eq!([&fields["memory"]["x-title-zh"], &fields["memory"]["x-unit"]], ["单机内存", "GiB"]);
    assert!(fields["chip"]["x-choices"].to_string().contains("NVA100S80"));
    let form = |memory: Value| {
        let class = json!({ "server_class": "c", "servers": "４台", "cores": "2*8", "memory": memory, "chip": "A100-80G", "chips": "8卡" });
        write(
            "form.json",
            json!({ "pool": "GPU", "backend": "fake", "chip_price": "12.5元", "classes": [class] }).to_string(),
        );
    };
    form(json!("lots"));
    ann.fails("pool form form.json", 1, "classes.0.memory");
    form(json!(512));
    assert_eq!(ann.ok("pool form form.json --dry-run")["pools"][0]["action"], "add");
    assert!(ann.names("pool definitions").is_empty());
    ann.ok("pool form form.json");
    assert_eq!(value(&ann.ok("pool describe gpu"), "memory"), "512 GiB form ann");
    form(json!(256));
    ann.fails("pool form form.json", 5, "already exists");

    // Under review, nothing that staff send applies by itself.
    ann.fails("partner change acme --review-required false", 4, "partners");
    admin.ok("partner change acme --review-required");
    write("gpu.csv", "pool,server_class,servers,cores,memory,chip,chips\ngpu,c,5,16,512G,A100-80G,8\n".to_owned());
    for _ in 0..2 {
        assert_eq!(ann.ok("pool import gpu.csv")["submission"], 1);
    }
    assert_eq!(ann.ok("pool change gpu --servers 7")["id"], 2);
    assert_eq!(ann.ok("pool submit gpu --servers 6 --note rack")["id"], 3);
    assert_eq!(value(&ann.ok("pool describe gpu"), "servers"), "4 form ann");
    assert!(items(&bob.ok("pool submission list")).is_empty());
    bob.fails("pool submission show 3", 3, "submission");
    ann.fails("pool submission approve 3", 4, "pools");

    ring.kill_and_restart(0).await.unwrap();
    let (admin, ann) = (Cli(&ring, None), Cli(&ring, Some(&tokens[0])));
    assert!(printed(&ring, 0, "pool submission show 3").contains("4 x (16 cores"));
    // The sponsor has withdrawn the backend in the meantime.
    admin.ok("partner change acme --backends manual");
    admin.fails("pool submission approve 3", 5, "may no longer use");
    admin.ok("partner change acme --backends fake");
    admin.ok("pool submission approve 3");
    ring.wait_for(0, "/v1/reports/capacity?by=pool", contains(r#""pool":"gpu""#)).await;
    assert!(items(&ann.ok("report capacity --by pool")).is_empty());
    let stale = admin.ok("pool submission show 1");
    assert!(
        stale["stale"] == true && stale["changes"][0]["changes"][0].as_str().unwrap().contains(": 6 x ("),
        "{stale}"
    );
    admin.fails("pool submission approve 1", 5, "revision 2, not 1");
    admin.ok("pool submission reject 1 --reason outdated");
    assert_eq!(ann.ok("pool submission show 1")["reason"], "outdated");
    ann.ok("pool submission withdraw 2");
    admin.fails("pool submission approve 2", 5, "already withdrawn");

    // The reviewed value conflicts with the form's. With precedence, it also survives a push, whose response notes that.
    let conflicts = items(&ann.ok("pool conflicts"));
    assert_eq!([&conflicts[0]["used"]["value"], &conflicts[0]["overruled"][0]["value"]], ["6", "4"]);
    assert!(conflicts.len() == 1 && conflicts[0]["used"]["approved_by"].is_string());
    ann.fails("pool precedence form", 4, "pools");
    admin.ok("pool precedence manual");
    let pushed = admin.ok("pool change gpu --servers 9");
    assert!(pushed["notes"].to_string().contains("servers 9 is overruled by 6 from manual (ann)"), "{pushed}");
    assert!(printed(&ring, 0, "pool describe gpu").contains("9 from api"));
    admin.ok("pool precedence form,manual");
    assert_eq!(admin.ok("pool inventory gpu")["pool"]["classes"][0]["servers"], 4);
    admin.ok("pool forget gpu --source form");
    assert!(value(&admin.ok("pool forget gpu --source manual"), "servers").starts_with("9 api"));
    assert!(items(&admin.ok("pool conflicts")).is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_chip_that_the_plugin_does_not_observe_disputes_the_identifier_until_they_agree() {
    let program = binary("causeway-adapter-fake").unwrap();
    let sha256 = std::fs::File::open(&program).and_then(adapter_files::folder::digest_of).unwrap().0;
    let extra = format!(
        "[adapters.host]\ninventory_ms = 500\n[[adapters.plugin]]\nname = 'site'\npath = {program:?}\nsha256 = '{sha256}'\n\
         config = {{ inventory_file = '{{dir}}/inventory.json' }}"
    );
    let mut ring = Ring::start(RingOptions { nodes: 2, servers: 2, backend: "site", extra, ..RingOptions::default() })
        .await
        .unwrap();
    let (cli, peer) = (Cli(&ring, None), ring.client(1).unwrap());
    let files = [0, 1].map(|at| ring.nodes[at].data_dir.join("inventory.json"));
    let observe = |model: &str, servers: u32| {
        let each = json!({ "cpu_milli": 8000, "memory_bytes": 32_u64 << 30, "storage_bytes": 0, "chip_milli": 8000 });
        let chip = json!({ "model": model, "kind": "GPU" });
        let classes =
            json!([{ "name": "std-8", "cpu_model": "", "chip": chip, "per_server": each, "servers": servers }]);
        let next = files[0].with_extension("new");
        std::fs::write(&next, json!({ "main": classes, "added": classes }).to_string()).unwrap();
        std::fs::rename(next, &files[0]).unwrap();
    };
    let listed = [0, 1].map(|at| identifier(at, 0));
    for (at, text) in listed.iter().enumerate() {
        e2e::registry::commit(&ring, at, text).await.unwrap();
    }
    let [key, other] = listed.map(|text| cpi::identifier::Cpi::parse(&text).unwrap().stable_key());

    // A change that the plugin confirms takes effect. One that it contradicts is overruled until the precedence is
    // changed.
    let hardware = "--server-class std-8 --cpu-model INX8480P --cores 8 --memory 32G --chip NVH800S80 --chips 8";
    cli.ok(&format!("pool add added --backend site {hardware}"));
    assert_eq!(cli.ok("pool change added --servers 2")["notes"], Value::Null);
    observe("NVH800S80", 2);
    let changed = cli.ok("pool change added --servers 3");
    assert!(changed["notes"].to_string().contains("servers 3 is overruled by 2 from discovery (site)"), "{changed}");
    assert_eq!(value(&changed, "servers"), "2 discovery site");
    cli.ok("pool precedence api");
    let servers = |pool: &str| cli.ok(&format!("pool inventory {pool}"))["pool"]["classes"][0]["servers"].clone();
    assert_eq!([servers("added"), servers("main")], [3, 2], "a configured pool takes what its plugin reports");

    // The first region's chips turn out to be others. The second region's plugin fails.
    std::fs::write(&files[1], "unreadable").unwrap();
    observe("NVA100S80", 2);
    let path = format!("/v1/identifiers/{key}");
    ring.wait_for(1, &path, contains(r#""disputed":true"#)).await;
    ring.wait_for(1, "/v1/identifier-disputes", contains("class std-8 of pool added declares 8 x NVH800S80")).await;
    ring.wait_for(0, "/v1/alerts", contains("identifier_disputed")).await;
    let shown = printed(&ring, 1, &format!("id show {key}"));
    assert!(shown.contains("disputed") && shown.contains("observes 8 x NVA100S80"), "{shown}");
    let resolved = cli.ok(&format!("id resolve {key}"))["identifier"].clone();
    assert_eq!([&resolved["state"], &resolved["disputes"][0]["kind"]], ["active", "chip_not_observed"]);
    assert_eq!(peer.get(&format!("/v1/identifiers/{other}"), vec![]).await.unwrap()["disputed"], false);

    // Disputes outlast a crash of either node, and end by themselves. With discovery first, the added pool gets an
    // identifier for the observed chip, and the one for the declared chip stays disputed too.
    cli.ok("pool precedence discovery");
    for at in [0, 1] {
        ring.kill_and_restart(at).await.unwrap();
    }
    let cli = Cli(&ring, None);
    ring.wait_for(1, &path, contains(r#""disputed":true"#)).await;
    let has_three = || async { items(&cli.ok("id disputes")).len() == 3 };
    ring.wait_until("three identifiers are disputed", has_three).await;
    observe("NVH800S80", 3);
    ring.wait_for(1, "/v1/identifier-disputes", contains(r#""items":[]"#)).await;
    ring.wait_for(0, "/v1/alerts", contains(r#""closed_at":""#)).await;
    let events = items(&cli.ok("id disputes --events"));
    let events: Vec<&Value> = events.iter().map(|event| &event["event"]).collect();
    assert_eq!(events, ["cleared", "cleared", "cleared", "disputed", "disputed", "disputed"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_statement_follows_the_owner_at_the_time_and_reports_show_access_modes() {
    let ports = [(); 2].map(|()| e2e::ports::Port::take().unwrap());
    let remote = format!(
        "[adapters.desk]\nlisten = '127.0.0.1:{}'\n[adapters.remote]\nlisten = '127.0.0.1:{}'\n\
         [[adapters.plugin]]\nname = 'agent'\nremote = true",
        ports[0].number, ports[1].number
    );
    let options = RingOptions { nodes: 2, backend: "fake", each: vec![remote], ..RingOptions::default() };
    let ring = Ring::start(options).await.unwrap();
    let (admin, own, buyer) = (Cli(&ring, None), ring.client(0).unwrap(), ring.client(1).unwrap());
    let tokens = [partner(&admin, "acme", "PACME0001", "ann"), partner(&admin, "rival", "PRIVAL001", "bob")];
    let [ann, bob] = tokens.each_ref().map(|token| Cli(&ring, Some(token)));
    admin.ok("pool add big --partner acme --backend local --cores 16 --memory 64G --storage 1T --currency CNY --core-price 900");
    ring.wait_for(1, "/v1/pools", contains(r#""name":"big""#)).await;
    let run = async |name: &str| {
        let task = large_task(&buyer, name, "sleep 0.2").await;
        ring.wait_for_state(1, &task, "succeeded").await;
        let path = format!("/v1/receipts?task={task}");
        ring.wait_for(0, &path, contains(r#""state":"confirmed""#)).await;
        admin.ok("pool drain big --timeout 3m");
        admin.ok("pool uncordon big");
        items(&own.get(&path, vec![]).await.unwrap()).remove(0)
    };

    // The first run is corrected after the pool has changed hands.
    let first = run("first").await;
    admin.ok("pool change big --partner rival");
    let second = run("second").await;
    admin.ok(&format!("receipt correct {} --amount 0.000007 --note refund", first["id"].as_str().unwrap()));
    let earned = |cli: &Cli<'_>, partner: &str| -> i64 {
        let months = items(&cli.ok(&format!("partner statement {partner}")));
        months.iter().map(|month| month["totals"][0]["amount_micro"].as_i64().unwrap()).sum()
    };
    ring.wait_until("the correction reaches the statement", || async { earned(&ann, "acme") == 7 }).await;
    assert_eq!(earned(&bob, "rival"), second["amount_micro"]);
    let report = items(&admin.ok("report cost --side provider --by partner --total"));
    let report: Vec<_> = report.iter().map(|row| json!([row["group"]["partner"], row["amount_micro"]])).collect();
    assert_eq!(report, [json!(["acme", 7]), json!(["rival", second["amount_micro"]])]);
    ann.fails("partner statement rival", 3, "partner");
    ann.fails("report cost --side provider", 4, "cost");
    let csv = String::from_utf8(ann.run("partner statement acme --csv").stdout).unwrap();
    assert!(
        csv.starts_with("month,partner,pool,runs,") && csv.contains(",acme,big,1,") && !csv.contains("r1"),
        "{csv}"
    );
    assert!(printed(&ring, 0, "partner statement rival").contains("(total)"));
    admin.fails("pool change big --currency USD", 2, "give --core-price in USD");

    // The sponsor keeps a quarter, and pays the rest out.
    admin.ok("user create fay");
    admin.ok("role grant finance --user fay");
    let token = admin.ok("token create --user fay")["token"].as_str().unwrap().to_owned();
    let fay = Cli(&ring, Some(&token));
    assert_eq!(items(&fay.ok("partner list")).len(), 2);
    fay.fails("partner download acme 1 copy", 3, "partner");
    bob.fails("partner margin rival --percent 0", 4, "settle");
    fay.fails("partner margin rival --percent 25 --from 2020-01", 1, "past statements");
    fay.fails("partner margin acme --percent 25 --pool big", 1, "has no pool");
    fay.ok("partner margin rival --percent 25");
    fay.fails("partner payout rival --amount 9999 --reference TX-1", 5, "exceeds");
    for _ in 0..2 {
        fay.ok("partner payout rival --amount 0.000005 --reference TX-1");
    }
    fay.fails("partner payout rival --amount 0.000006 --reference TX-1", 5, "already used");
    ann.fails("partner payouts rival", 3, "partner");
    let (account, revenue) =
        (items(&bob.ok("partner statement rival")).remove(0)["accounts"][0].take(), earned(&bob, "rival"));
    let margin = (revenue + 2) / 4;
    let figures = ["revenue_micro", "margin_micro", "payout_micro", "balance_micro"].map(|name| account[name].as_i64());
    assert_eq!(figures, [revenue, margin, 5, revenue - margin - 5].map(Some));

    // Both regions know each pool's mode, and count a class as connected but not pooled while it is inactive.
    admin.ok("pool add cluster --backend agent --cores 4 --memory 8G");
    admin.ok("pool add racks --backend manual --server-class open --cores 4 --memory 8G");
    admin.ok("pool change racks --server-class closed --cores 12 --memory 8G");
    admin.ok("pool deactivate racks --server-class closed");
    for mode in ["cloud_native", "static_flow"] {
        ring.wait_for(1, "/v1/pools", contains(mode)).await;
    }
    for at in [0, 1] {
        let is_counted = || async {
            let report = printed(&ring, at, "report capacity --only access-mode=static-flow --total -o json");
            let rows = items(&serde_json::from_str(&report).unwrap());
            rows.first().is_some_and(|row| {
                row["core_pooling_rate"].as_f64() < Some(0.5) && row["core_utilisation"].as_f64() < Some(0.5)
            })
        };
        ring.wait_until("the report counts the inactive class", is_counted).await;
    }
    for report in ["tasks", "usage", "cost"] {
        assert!(printed(&ring, 1, &format!("report {report} --by access-mode")).contains("deep_integration"));
    }
    assert_eq!(printed(&ring, 1, "pool list -o name"), "r0/big\nr0/cluster\nr0/main\nr0/racks\nmain\n");
    assert_eq!(printed(&ring, 0, "pool inventory big -o name"), "big\n");
}
