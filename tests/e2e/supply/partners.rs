//! A partner from application to end, as its sponsor and its staff see it.

use super::{Cli, is_held_back, large_task, ring};
use e2e::ring::contains;
use jiff::ToSpan as _;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_an_approved_and_qualified_partner_gets_new_work_and_staff_see_only_their_own() {
    let mut ring = ring(1, String::new()).await;
    let (admin, client) = (Cli(&ring, None), ring.client(0).unwrap());
    let tokens = ["ann", "bob"].map(|user| {
        admin.ok(&format!("user create {user}"));
        admin.ok(&format!("role grant supplier --user {user}"));
        admin.ok(&format!("token create --user {user}"))["token"].as_str().unwrap().to_owned()
    });
    let [ann, bob] = tokens.each_ref().map(|token| Cli(&ring, Some(token)));
    ann.ok("partner apply acme --legal-name Acme --enterprise PACME0001 --contact Sales,sales@example.com");
    bob.ok("partner apply rival --legal-name Rival --enterprise PRIVAL001 --contact Sales,+86-10-1234");
    admin.fails("partner approve acme", 5, "at least one document");

    // Documents are downloads, whatever they contain.
    let (page, today) = ("<script>alert(1)</script>", jiff::Timestamp::now().in_tz("UTC").unwrap().date());
    std::fs::write(ring.folder().join("执照.html"), page).unwrap();
    ann.ok(&format!("partner upload acme 执照.html --kind licence --valid-until {}", today + 5.days()));
    let http = reqwest::Client::builder().no_proxy().tls_certs_only([]).build().unwrap();
    let url = format!("{}/v1/partners/acme/documents/1", client.base());
    let download = http.get(&url).bearer_auth(&tokens[0]).send().await.unwrap();
    assert_eq!(download.headers()["content-type"], "application/octet-stream");
    assert!(download.headers()["content-disposition"].to_str().unwrap().starts_with("attachment;"));
    assert_eq!(download.text().await.unwrap(), page);
    assert_eq!(http.get(&url).bearer_auth(&tokens[1]).send().await.unwrap().status(), 404);

    ann.fails("partner download acme 1 执照.html", 2, "overwrite");
    ann.ok("partner download acme 1 执照.html -y");
    ann.fails("partner statement acme --month 2026-1", 2, "--month");

    ann.fails("partner approve acme", 4, "partners");
    ann.fails("partner change acme --backends fake", 4, "partners");
    admin.fails("partner approve acme --revision 1", 5, "revision 2");
    admin.ok("partner review acme");
    admin.ok("partner approve acme");
    ring.wait_for(0, "/v1/alerts", contains("partner_expiring")).await;

    // Staff define pools only on the backends that the sponsor allows, and never on the node's machine.
    std::fs::write(ring.folder().join("acme.csv"), "pool,servers,cores,memory\nsmall,1,4,8G\n").unwrap();
    ann.fails("pool import acme.csv --backend fake", 4, "may not use");
    admin.fails(
        "partner change acme --backends manaul",
        0,
        "no backend \"manaul\" yet; this node has fake, local, manual",
    );
    admin.fails("partner change acme --staff ann,bobb", 0, "no user \"bobb\"");
    admin.ok("partner change acme --backends fake,local");
    ann.fails("pool import acme.csv --backend local", 4, "adapters");
    ann.ok("pool import acme.csv --backend fake");
    admin.ok("pool add large --partner acme --backend local --cores 64 --memory 64G --storage 1T");
    for list in ["pool list", "pool definitions"] {
        assert_eq!(ann.names(list), ["large", "small"]);
        assert!(bob.names(list).is_empty());
    }
    assert_eq!(bob.names("partner list"), ["rival"]);
    bob.fails("pool deactivate small", 3, "no pool");
    ann.fails("region cordon", 4, "pools");

    let long = large_task(&client, "long", "sleep 600").await;
    ring.wait_for_state(0, &long, "running").await;
    admin.ok("partner suspend acme --reason audit");
    let waiting = large_task(&client, "waiting", "true").await;
    is_held_back(&ring, &waiting).await;

    // With only a lapsed document, it is expired, also after a crash. A renewal counts once it is approved.
    ann.ok(&format!("partner upload acme 执照.html --kind licence --valid-until {}", today - 1.day()));
    admin.ok("partner approve acme");
    ann.fails("partner remove-document acme 1 -y", 4, "partners");
    admin.ok("partner remove-document acme 1 -y");
    assert_eq!(admin.ok("partner resume acme")["state"], "expired");
    ring.wait_for(0, "/v1/alerts", contains("partner_expired")).await;
    ring.kill_and_restart(0).await.unwrap();
    let (admin, ann, client) = (Cli(&ring, None), Cli(&ring, Some(&tokens[0])), ring.client(0).unwrap());
    ann.ok("partner upload acme 执照.html --kind licence");
    assert_eq!(ann.ok("pool describe large")["blocked"], "partner acme is expired");
    is_held_back(&ring, &large_task(&client, "later", "true").await).await;
    admin.ok("partner approve acme");
    ring.wait_for_state(0, &waiting, "succeeded").await;

    admin.ok("partner end acme --reason contract -y");
    admin.fails("partner resume acme", 5, "is ended");
    assert_eq!(admin.ok("pool inventory large")["pool"]["cordoned"], true);
    ring.wait_for_state(0, &long, "running").await;
}
