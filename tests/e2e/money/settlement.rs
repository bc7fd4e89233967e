//! Settlement with real nodes: from runs to statements, invoices, exports, payments and netting.

use consensus_store::{RecordBatch, Records};
use e2e::ring::{Ring, RingOptions, WAIT_TIMEOUT, causeway, command, ended, identifier, items, shell_task, submit};
use node_storage::tables::RECEIPT_INDEX;
use serde_json::{Value, json};
use std::process::{Command, Output};

/// A legal name that is neither harmless markup nor ASCII.
const NAME: &str = "大连 <script>alert(1)</script>";

const TARIFF: &str = r#"name = "volume"
pool = "main"
currency = "CNY"
first_day = 2020-01-01
price = { cpu_core_hour = 40000, memory_gib_hour = 0, chip_hour = 0 }
discount_percent = { r0 = 10 }
rebate = [{ above_per_month = 0.1, percent = 10 }]
"#;

/// Starts one node for each `[billing]` section. A task costs 1 CNY a second, and invoices are due at once.
async fn ring(sections: &[&str]) -> Ring {
    let section =
        |own| format!("[billing]\npayment_days = 0\ntime_zone = 'Asia/Shanghai'\nlegal_name = '{NAME}'\n{own}");
    let pool = |at| {
        Some(format!(
            r#"[[pools]]
name = "main"
backend = "local"
class = "GC"
identifiers = ["{}"]
firmness = "held"
price = {{ currency = "CNY", cpu_core_hour_micro = 36000000000, memory_gib_hour_micro = 0, chip_hour_micro = 0 }}
[[pools.classes]]
name = "std-8"
cpu_model = "INX8480P"
servers = 1
per_server = {{ cpu_milli = 8000, memory_bytes = 34359738368, storage_bytes = 214748364800, chip_milli = 0 }}
"#,
            identifier(at, 0)
        ))
    };
    let (nodes, each) = (sections.len(), sections.iter().map(section).collect());
    Ring::start(RingOptions { nodes, each, pools: (0..nodes).map(pool).collect(), ..RingOptions::default() })
        .await
        .unwrap()
}

fn text(output: Output) -> String {
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Runs a command line whose arguments contain no spaces.
fn run(ring: &Ring, at: usize, line: &str) -> Output {
    causeway(&ring.nodes[at].data_dir, &line.split(' ').collect::<Vec<_>>()).unwrap()
}

fn cli(ring: &Ring, at: usize, line: &str) -> String {
    text(run(ring, at, line))
}

fn cli_json(ring: &Ring, at: usize, line: &str) -> Value {
    serde_json::from_str(&cli(ring, at, &format!("{line} -o json"))).unwrap()
}

fn assert_refused(output: Output, code: i32, message: &str) {
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(code) && error.contains(message), "{}: {error}", output.status);
}

/// Waits until a list at node `at` has `count` items, and returns them.
async fn listed(ring: &Ring, at: usize, list: &str, count: usize) -> Vec<Value> {
    items(&ring.wait_for(at, &format!("/v1/{list}"), |page| items(page).len() == count).await)
}

/// Runs a task of `buyer` at `provider`, waits until both have signed its receipt, and returns that.
async fn buy(ring: &Ring, buyer: usize, provider: usize, project: &str, seconds: f64) -> Value {
    let client = ring.client(buyer).unwrap().in_project(Some(project.to_owned()));
    let document = shell_task("work", &format!("sleep {seconds}; touch out"), &[&format!("r{provider}")]);
    let task = submit(&client, &document, &format!("{provider}-{project}")).await.unwrap();
    let task = task["id"].as_str().unwrap();
    ended(&client, task, WAIT_TIMEOUT).await.unwrap();
    listed(ring, provider, &format!("receipts?task={task}&state=confirmed"), 1).await.remove(0)
}

fn micro(decimal: &str) -> i64 {
    decimal.replace('.', "").parse().unwrap()
}

fn decimal(micro: i64) -> String {
    format!("{}.{:06}", micro / 1_000_000, micro % 1_000_000)
}

fn rounded(micro: i64) -> String {
    let cents = (micro + 5_000) / 10_000;
    format!("{}.{:02}", cents / 100, cents % 100)
}

fn column(csv: &str, name: &str) -> Vec<String> {
    let at = csv.lines().next().unwrap().split(',').position(|title| title == name).unwrap();
    csv.lines().skip(1).map(|row| row.split(',').nth(at).unwrap().to_owned()).collect()
}

fn sum(rows: &[Value]) -> i64 {
    rows.iter().map(|row| row["amount_micro"].as_i64().unwrap()).sum()
}

/// Two projects of r0 buy from r1, which grants a rebate, closes the month and then refunds the first run. Returns r0's
/// invoice, the runs' receipts and the next month.
async fn closed_month(ring: &Ring) -> (Value, [Value; 2], String) {
    let tariff = ring.folder().join("tariff.toml");
    std::fs::write(&tariff, TARIFF).unwrap();
    text(causeway(&ring.nodes[1].data_dir, &["tariff", "set", tariff.to_str().unwrap()]).unwrap());
    ring.client(0).unwrap().post("/v1/projects", json!({ "name": "vision" })).await.unwrap();
    let (first, second) = tokio::join!(buy(ring, 0, 1, "default", 0.2), buy(ring, 0, 1, "vision", 0.1));
    let open = listed(ring, 1, "statements?state=open", 1).await.remove(0);
    assert!(items(&cli_json(ring, 0, "invoice list")).is_empty());
    cli(ring, 1, &format!("statement close --yes {}", open["period"].as_str().unwrap()));
    listed(ring, 1, "invoices", 1).await;
    cli(ring, 1, &format!("receipt correct {} --amount 0.05 --note =1+1", first["id"].as_str().unwrap()));
    let next = listed(ring, 0, "statements?state=open", 1).await[0]["period"].as_str().unwrap().to_owned();
    (items(&cli_json(ring, 0, "invoice list")).remove(0), [first, second], next)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cli_invoice_and_exports_show_one_total() {
    let mut ring = ring(&["", "tax_percent = 6"]).await;
    let (invoice, runs, next) = closed_month(&ring).await;
    let [number, id, period] = ["number", "statement", "period"].map(|field| invoice[field].as_str().unwrap());
    let rebate = invoice["rebate_micro"].as_i64().unwrap();
    assert!(rebate.abs_diff((sum(&runs) - 100_000) / 10) <= 1, "{invoice}");
    let tax = ((sum(&runs) - rebate) * 6 + 50) / 100;
    let total = sum(&runs) - rebate + tax;
    assert_eq!((&invoice["total_micro"], &invoice["state"]), (&json!(total), &json!("overdue")));
    for (at, side, sign) in [(0, "buyer", -1), (1, "provider", 1)] {
        for line in ["invoice list", "invoice balances", &format!("invoice show {number}")] {
            assert!(cli(&ring, at, line).contains(&rounded(total)), "{line}");
        }
        for line in ["statement list", &format!("statement show {id}"), &format!("invoice show {number}")] {
            assert!(cli(&ring, at, line).contains(&decimal(total)), "{line}");
        }
        let page = cli(&ring, at, &format!("invoice show {number} --html"));
        assert!(page.contains(&format!("id=\"total\">{} CNY<", rounded(total))), "{page}");
        assert!(page.contains("大连 &lt;script&gt;") && !page.contains("<script"), "{page}");
        let export = |format| cli(&ring, at, &format!("invoice export {period} --side {side} --as {format}"));
        for (csv, amounts, numbers) in
            [(export("csv"), "amount", "invoice"), (export("focus"), "BilledCost", "InvoiceId")]
        {
            assert_eq!(column(&csv, amounts).iter().map(|amount| micro(amount)).sum::<i64>(), total, "{csv}");
            assert_eq!(column(&csv, numbers), [number; 4]);
        }
        let rows: Vec<Value> = serde_json::from_str(&export("json")).unwrap();
        let query = [("period", period), ("side", side), ("limit", "1")].map(|(name, it)| (name, Some(it.to_owned())));
        let paged = ring.client(at).unwrap().list("/v1/charges", query.to_vec(), true).await.unwrap();
        assert_eq!((sum(&rows), &items(&paged)), (total, &rows));
        let measured = rows.iter().find(|row| row["run"]["receipt"] == runs[1]["id"]).unwrap();
        assert_eq!(measured["run"]["measure_micro"].as_u64().unwrap(), runs[1]["measure"]["quantity_micro"]);
        let balance = items(&cli_json(&ring, at, "invoice balances")).remove(0);
        assert_eq!([&balance["net_micro"], &balance["overdue_micro"]], [sign * total; 2]);
    }
    // The discount outlives its tariff, and both regions print the same items.
    cli(&ring, 1, "tariff delete volume");
    let details = [0, 1].map(|at| cli_json(&ring, at, &format!("invoice show {number}"))["detail"].take());
    let [item] = &items(&details[0])[..] else { panic!("{details:?}") };
    let shown = ["runs", "unit", "unit_price_micro", "discount_percent_micro"].map(|name| &item[name]);
    assert_eq!((json!(shown), &details[0]), (json!([2, "core_hour", 40_000_000_000_u64, 10_000_000]), &details[1]));
    let focus = cli(&ring, 0, &format!("invoice export {period} --as focus"));
    let listed_micro: i64 = column(&focus, "ListCost")[..2].iter().map(|amount| micro(amount)).sum();
    assert!(listed_micro.abs_diff(sum(&runs) * 10 / 9) <= 2, "{focus}");

    // Only a file gets a byte order mark.
    let (file, piped) = (ring.folder().join("charges.csv"), cli(&ring, 0, &format!("invoice export {period}")));
    let mut export = command(&ring.nodes[0].data_dir, &["invoice", "export", period]).unwrap();
    assert!(export.stdout(std::fs::File::create(&file).unwrap()).status().unwrap().success());
    assert_eq!(std::fs::read_to_string(file).unwrap(), format!("\u{feff}{piped}"));
    let first = ["user", "task_name", "time_zone"].map(|name| column(&piped, name).remove(0));
    assert!(piped.starts_with("period,") && first == ["operator", "work", "Asia/Shanghai"], "{piped}");
    let by_user = items(&cli_json(&ring, 0, "report cost --by user --total"));
    assert_eq!((by_user.len(), &by_user[0]["group"]["user"]), (1, &json!("operator")));

    let later = cli(&ring, 0, &format!("invoice export {next}"));
    assert_eq!(["kind", "invoice", "note"].map(|name| column(&later, name).concat()), ["correction", "", "'=1+1"]);
    let refund = sum(&runs[..1]) - 50_000;
    assert_eq!(micro(&column(&later, "amount")[0]), -refund);

    let client = ring.client(0).unwrap();
    client.post("/v1/users", json!({ "name": "ada" })).await.unwrap();
    client.post("/v1/grants", json!({ "role": "submitter", "user": "ada", "project": "vision" })).await.unwrap();
    let token = client.post("/v1/tokens", json!({ "user": "ada" })).await.unwrap();
    let as_ada = |line: &str| {
        let mut ada = command(&ring.nodes[0].data_dir, &line.split(' ').collect::<Vec<_>>()).unwrap();
        ada.env("CAUSEWAY_TOKEN", token["token"].as_str().unwrap()).output().unwrap()
    };
    assert_eq!(
        column(&text(as_ada(&format!("invoice export {period}"))), "receipt"),
        [runs[1]["id"].as_str().unwrap()]
    );
    for denied in ["--project default", "--side provider"] {
        assert_refused(as_ada(&format!("invoice export {period} {denied}")), 4, "`cost`");
    }

    let pay = |at, arguments: &str| run(&ring, at, &format!("payment record --reference TX;1 {arguments}"));
    assert_refused(pay(0, "--to r1 --amount -1"), 2, "negative");
    assert_refused(pay(0, "--to r1 --amount 1 --currency EUR"), 1, "are in CNY");
    assert_refused(pay(0, "--to r1 --amount 1 --date 2999-01-01"), 1, "expected a date");
    assert!(items(&cli_json(&ring, 0, "payment list")).is_empty());
    text(pay(0, &format!("--to r1 --amount {}", decimal(total))));
    assert_refused(pay(0, "--to r1 --amount 1"), 5, "already used");
    listed(&ring, 1, "payments?state=claimed", 1).await;
    cli(&ring, 1, "payment reject TX;1 --from r0");
    listed(&ring, 0, "payments?state=rejected", 1).await;
    assert_eq!(cli_json(&ring, 0, &format!("invoice show {number}"))["outstanding_micro"], total);
    cli(&ring, 1, "payment confirm TX;1 --from r0");
    listed(&ring, 0, "invoices?state=settled", 1).await;

    let journal = ring.folder().join("journal");
    std::fs::write(&journal, cli(&ring, 0, "ledger export --as hledger")).unwrap();
    let hledger = |arguments: &[&str]| {
        text(Command::new("hledger").env("LC_ALL", "C.UTF-8").arg("-f").arg(&journal).args(arguments).output().unwrap())
    };
    hledger(&["check"]);
    assert!(hledger(&["incomestatement"]).contains("project:vision"));
    for (account, expected) in [("cash", -total), ("tax", tax), ("rebates", -rebate), ("partner:r1", refund)] {
        let report = hledger(&["balance", "--no-total", account]);
        assert_eq!(micro(report.split_whitespace().next().unwrap()), expected, "{report}");
    }

    let saved = cli_json(&ring, 0, &format!("statement show {id}"));
    let key =
        |region| cli_json(&ring, 0, &format!("member get {region}"))["signing_keys"][0].as_str().unwrap().to_owned();
    let (buyer, provider) = (key("r0"), key("r1"));
    ring.nodes.iter_mut().for_each(|node| node.kill().unwrap());
    let verify = |statement: &Value, provider: &str| {
        let file = ring.folder().join("statement.json");
        std::fs::write(&file, statement.to_string()).unwrap();
        let arguments =
            ["statement", "verify", file.to_str().unwrap(), "--buyer-key", &buyer, "--provider-key", provider];
        causeway(&ring.nodes[0].data_dir, &arguments).unwrap()
    };
    assert!(text(verify(&saved, &provider)).contains(&decimal(total)));
    assert_refused(verify(&saved, &buyer), 1, "by another key");
    let mut altered = saved.clone();
    altered["terms"]["issuer"]["bank_account"] = json!("another");
    assert_refused(verify(&altered, &provider), 1, "`terms` differs");
}

/// Stops the first node, replaces the rows of its receipt index by `rows` if they are given, and starts it. Returns the
/// rows that it had.
async fn restart_with_index(ring: &mut Ring, rows: Option<Vec<(Vec<u8>, Vec<u8>)>>) -> Vec<(Vec<u8>, Vec<u8>)> {
    ring.nodes[0].kill().unwrap();
    let (records, mut batch) =
        (Records::open(&ring.nodes[0].data_dir.join("records")).unwrap(), RecordBatch::default());
    let stored = records.scan(RECEIPT_INDEX, &[], None, usize::MAX).unwrap();
    if let Some(rows) = rows {
        batch.delete_range(RECEIPT_INDEX, &[], &[u8::MAX]);
        rows.iter().for_each(|(key, row)| batch.put(RECEIPT_INDEX, key, row));
    }
    tokio::task::spawn_blocking(move || records.write_blocking(batch)).await.unwrap().unwrap();
    ring.nodes[0].start().unwrap();
    ring.ready(0).await.unwrap();
    ring.all_see_all().await.unwrap();
    stored
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn receipt_filters_hold_after_another_release_has_written() {
    let mut ring = ring(&["", ""]).await;
    let (bought, _) = tokio::join!(buy(&ring, 0, 1, "default", 0.1), buy(&ring, 1, 0, "default", 0.1));
    assert_eq!(cli_json(&ring, 1, "receipt show work")["provider"], "r0");
    let outdated = restart_with_index(&mut ring, None).await;
    cli(&ring, 1, &format!("receipt correct {} --amount 99 --note support", bought["id"].as_str().unwrap()));
    buy(&ring, 0, 0, "default", 0.1).await;
    // As it is kept up to date, as it is loaded, and after a rollback.
    for index in [None, Some(None), Some(Some(outdated))] {
        if let Some(rows) = index {
            restart_with_index(&mut ring, rows).await;
        }
        for (filter, count) in [
            ("state=disputed", 1),
            ("state=confirmed", 2),
            ("state=running", 0),
            ("side=buyer", 2),
            ("side=provider&state=confirmed", 2),
            ("project=default&state=disputed", 1),
            ("project=default&state=confirmed", 1),
        ] {
            listed(&ring, 0, &format!("receipts?{filter}"), count).await;
        }
        let paged = ring.client(0).unwrap().list("/v1/receipts", vec![("limit", Some("1".to_owned()))], true).await;
        assert_eq!(items(&paged.unwrap()), listed(&ring, 0, "receipts", 3).await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dispute_is_approved_and_members_that_opt_in_net_their_debts() {
    let mut ring = ring(&["netting = true", "netting = true", "netting = true", "tax_percent = 40"]).await;
    let sales = [(0, 1, 0.6), (1, 0, 0.1), (1, 2, 0.2), (2, 3, 0.1)];
    let runs = sales.map(|(buyer, provider, seconds)| buy(&ring, buyer, provider, "default", seconds));
    let amounts: Vec<i64> = futures::future::join_all(runs).await.chunks(1).map(sum).collect();
    let period = listed(&ring, 3, "statements", 1).await[0]["period"].as_str().unwrap().to_owned();
    for at in 0..4 {
        cli(&ring, at, &format!("statement close --yes {period}"));
    }
    for (at, count) in [(0, 2), (1, 3), (2, 1)] {
        listed(&ring, at, "invoices", count).await;
    }

    let disputed = listed(&ring, 3, "statements?state=disputed", 1).await.remove(0);
    assert_eq!(disputed["dispute"]["ground"], "tax");
    // A node checks for alerts when it starts.
    ring.kill_and_restart(2).await.unwrap();
    for kind in ["invoice_overdue", "statement_disputed"] {
        listed(&ring, 2, &format!("alerts?kind={kind}"), 1).await;
    }
    for (region, kind, record) in [("r1", "payment_overdue", "invoice"), ("r3", "receipt_disputed", "statement")] {
        let entry = listed(&ring, 2, &format!("credit/scores/{region}/history?adverse=true"), 1).await.remove(0);
        assert_eq!((&entry["kind"], &entry["citations"][0]["kind"]), (&json!(kind), &json!(record)));
    }
    let (id, issued_at) = (disputed["id"].as_str().unwrap(), disputed["terms"]["issued_at"].as_str().unwrap());
    let approve = |at, issued_at| run(&ring, at, &format!("statement approve {id} --issued-at {issued_at}"));
    assert_refused(approve(3, issued_at), 5, "only the buyer");
    assert_refused(approve(2, "2026-01-01T00:00:00Z"), 5, "replaced");
    text(approve(2, issued_at));
    listed(&ring, 3, "invoices", 1).await;

    assert_refused(run(&ring, 3, "netting propose"), 5, "billing.netting");
    ring.all_see_all().await.unwrap();
    let proposal = cli_json(&ring, 0, "netting propose");
    assert_eq!((&proposal["members"], &proposal["mismatches"]), (&json!(["r0", "r1", "r2"]), &json!([])));
    assert!(!proposal.to_string().contains("r3"), "{proposal}");
    assert_eq!(cli_json(&ring, 2, "netting propose"), proposal);
    let rows = |list: &str| proposal[list].as_array().unwrap().clone();
    let net = |list: &str, region: &str| {
        let part = |role: &str| sum(&rows(list).into_iter().filter(|it| it[role] == region).collect::<Vec<_>>());
        part("payee") - part("payer")
    };
    let expected = [amounts[1] - amounts[0], amounts[0] - amounts[1] - amounts[2], amounts[2]];
    for list in ["debts", "transfers"] {
        assert_eq!(["r0", "r1", "r2"].map(|region| net(list, region)), expected, "{proposal}");
    }

    for debt in rows("debts") {
        let [payer, payee, id] = [&debt["payer"], &debt["payee"], &proposal["id"]].map(|it| it.as_str().unwrap());
        let amount = decimal(debt["amount_micro"].as_i64().unwrap());
        cli(
            &ring,
            payee[1..].parse().unwrap(),
            &format!("payment record --from {payer} --amount {amount} --reference {id}"),
        );
    }
    listed(&ring, 1, "invoices?state=settled", 3).await;
    listed(&ring, 0, "invoices?state=settled", 2).await;
    assert_eq!(cli_json(&ring, 1, "netting propose")["transfers"], json!([]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the FinOps validator: run `make focus`"]
async fn the_finops_validator_accepts_the_focus_export() {
    const FEATURES: &str = "ACCOUNT_NAMING_SUPPORTED,REGION_SUPPORTED,SUB_ACCOUNT_SUPPORTED,USAGE_MEASUREMENT_SUPPORTED,\
        BILLING_BASED_ON_PROVISIONED_RESOURCES_SUPPORTED,RESOURCE_TYPE_ASSIGNMENT_SUPPORTED";
    let venv = std::path::PathBuf::from(std::env::var_os("FOCUS_VENV").expect("the validator's environment"));
    let ring = ring(&["", "tax_percent = 6"]).await;
    let (invoice, _, next) = closed_month(&ring).await;
    // One rule demands that InvoiceId is empty, and another that it is not.
    for (period, contradicted) in
        [(invoice["period"].as_str().unwrap(), "InvoiceId-C-004-C"), (next.as_str(), "InvoiceId-C-005-C")]
    {
        let file = ring.folder().join("focus.csv");
        std::fs::write(&file, cli(&ring, 0, &format!("invoice export {period} --as focus"))).unwrap();
        // It finds its rules relative to the working directory, and exits with 0 even if some fail.
        let python = std::fs::read_dir(venv.join("lib")).unwrap().next().unwrap().unwrap().path();
        let mut validator = Command::new(venv.join("bin/focus-validator"));
        validator.current_dir(python.join("site-packages")).args(["--block-download", "--validate-version", "1.2"]);
        let report =
            text(validator.args(["--applicability-criteria", FEATURES, "--data-file"]).arg(&file).output().unwrap());
        let failures: Vec<&str> = report.lines().filter(|line| line.contains(": FAIL")).collect();
        println!("{period}: {}", report.lines().find(|line| line.starts_with("Total:")).expect(&report));
        assert!(failures.len() == 1 && failures[0].contains(contradicted), "{failures:#?}");
    }
}
