//! Imports through the CLI. `node-import` tests the forms that a file can take.

use super::{Cli, large_task, ring};
use serde_json::json;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_import_takes_all_rows_or_none_and_can_be_repeated() {
    let ring = ring(1, String::new()).await;
    let cli = Cli(&ring, None);
    let write = |text: &str| std::fs::write(ring.folder().join("pools.csv"), text).unwrap();
    let template = String::from_utf8(cli.run("pool import --template").stdout).unwrap();
    write(&template);
    assert_eq!(cli.ok("pool import pools.csv --dry-run")["pools"][0]["action"], "add");
    write(&template.replace("H800", "A100").replace("768G", "768"));
    cli.fails("pool import pools.csv", 1, "row 3, column I (chip)");
    cli.fails("pool import pools.csv", 1, "row 4, column G (memory)");
    write(&template.replace("example-cpu", "main"));
    cli.fails("pool import pools.csv", 1, "row 4, pool main");
    assert_eq!(cli.names("pool definitions"), ["main"]);
    options_units_and_totals(&cli, &write);

    // 10,000 rows, each a server class.
    let file = |servers: u32| {
        let row = |row: u32| format!("p{:02},c{row},{},64,512G,1T\n", row / 100, if row == 0 { servers } else { 1 });
        format!("pool,server_class,servers,cores,memory,storage\n{}", (0..10_000).map(row).collect::<String>())
    };
    write(&file(1));
    let imported = cli.ok("pool import pools.csv --backend fake");
    assert!(imported["rows"] == 10_000 && !imported["notes"].to_string().contains("see only"));
    let (first, client) = (cli.ok("pool describe p99"), ring.client(0).unwrap());
    assert_eq!(
        [&first["source"], &first["file"], &first["revision"]],
        [&json!("import"), &json!("pools.csv"), &json!(1)]
    );
    ring.wait_for_state(0, &large_task(&client, "one", "true").await, "succeeded").await;

    write(&file(2));
    let again = cli.ok("pool import pools.csv");
    let changed: Vec<_> = again["pools"].as_array().unwrap().iter().filter(|pool| pool["action"] != "none").collect();
    assert!(
        changed.len() == 1 && changed[0]["changes"][0].as_str().unwrap().contains("-> 2 x (64 cores"),
        "{changed:?}"
    );
    assert_eq!(cli.ok("pool describe p99"), first);
}

fn options_units_and_totals(cli: &Cli<'_>, write: &dyn Fn(&str)) {
    let file = |price: &str| format!("Kind,数量,核数,GPU型号,Rent\na,64卡,112,8*H800,{price}\nb,2,64,4*L40S,2920\n");
    let import = "pool import pools.csv --backend fake --set pool=rent --set memory=1T --map Kind=server_class \
                  --map Rent=price(CNY/server/month)";
    write(&file("58400"));
    cli.fails("pool import pools.csv", 1, "not recognized: \"Kind\"");
    let totals = &cli.ok(&format!("{import} --dry-run"))["totals"];
    assert_eq!([&totals["servers"], &totals["hour_micro"]["CNY"]], [10, 648_000_000]);
    assert_eq!([&totals["chips"][0]["chip_milli"], &totals["chips"][0]["chip_hour_micro"]], [64_000, 10_000_000]);
    write(&file("0"));
    let pools = cli.ok(&format!("{import} --dry-run"))["pools"].to_string();
    assert!(pools.contains("price per chip-hour: 0") && pools.contains("1 TiB storage"), "{pools}");

    // A new price divides the pool, whose servers must not be offered twice.
    write(&file("5840"));
    assert_eq!(cli.ok(import)["pools"][0]["pool"], "rent");
    write(&file("58400"));
    cli.fails(import, 1, "pool rent is not in the file");
    assert_eq!(cli.ok(&format!("{import} --confirm --dry-run"))["pools"].as_array().unwrap().len(), 2);
    write("pool,servers,cores,memory,chip,chips\nrent,1,64,1T,L40S,4\n");
    cli.fails("pool import pools.csv --currency USD", 1, "would keep its prices in CNY");
    cli.ok("pool retire rent --yes");
}
