//! A region that has lost its node continues from the standby or the backup that a release wrote.

use super::Release;
use super::released_ring::{BACKUP, ReleasedRing, STANDBY};
use e2e::ring::{binary, items};
use serde_json::{Value, json};

/// Starts the names of the objects that only the escrow has, because they are newer than the backup.
pub(super) const AFTER_BACKUP: &str = "after-backup";

/// 0.5.0 and all later releases.
fn releases_with_a_standby_and_a_backup() -> Vec<Release> {
    let first = Release("fa05151".to_owned()).recorded_at();
    Release::all().into_iter().filter(|release| release.recorded_at() >= first).collect()
}

/// The release's data, without the folder of Beijing's active node. No node runs yet.
fn without_the_active_node(release: &Release) -> ReleasedRing {
    println!("opening the data of {}", release.0);
    let ring = ReleasedRing::unpack(&binary("causeway").unwrap(), &release.file("data.tar.xz"), release.recorded_at());
    std::fs::remove_dir_all(ring.path().join("ring/beijing")).unwrap();
    ring
}

/// The members no longer have the ports in the backup, so only their connections to Beijing show that they accept it.
fn drill(ring: &ReleasedRing, file: &str, options: &[&str]) {
    let is_connected = |member: &Value| member["connection"] == "connected";
    ring.wait_until("a member is connected", || {
        items(&ring.json("beijing", &["member", "list"])).iter().any(is_connected)
    });

    let command = ["--data-dir", "ring/beijing", "restore", file, "--drill", "--config", "conf/beijing.toml"];
    ring.output(&[&command, options].concat());
}

fn assert_has_the_users_and_ended_tasks(ring: &ReleasedRing, stored: &Value) {
    let names = |users: &[Value]| users.iter().map(|user| user["name"].to_string()).collect::<Vec<_>>();
    let users = names(&items(&ring.json("beijing", &["user", "list"])));
    assert_eq!(users, names(stored["lists"]["beijing users"].as_array().unwrap()));
    assert!(users.iter().any(|name| name.contains(AFTER_BACKUP)), "{users:?}");

    for (key, released) in stored.as_object().unwrap().iter().filter(|(key, _)| key.starts_with("task ")) {
        let task = ring.json("beijing", &["task", "status", released["id"].as_str().unwrap()]);
        assert_eq!((&task["name"], &task["state"]), (&released["name"], &released["state"]), "{key}");
    }

    let storage: Value = serde_json::from_str(&ring.fetch(0, "/v1/storage").unwrap()).unwrap();
    assert_eq!(storage["damaged_rows"], json!({}));
}

/// The recorded configuration sets no booking terms.
fn assert_keeps_the_old_defaults(ring: &ReleasedRing) {
    let printed = ring.output(&["config", "print", "conf/beijing.toml", "--effective", "--source"]);
    let is_kept = |line: &str| line.starts_with("share_percent = 100") && line.ends_with("kept-defaults.toml");
    assert!(printed.lines().any(is_kept), "{printed}");

    let log = std::fs::read_to_string(ring.path().join("beijing.log")).unwrap();
    assert!(log.contains("keeping the defaults of an earlier release"), "{log}");
}

#[test]
fn a_new_standby_and_a_new_backup_get_the_kept_defaults() {
    let release = Release("fa05151".to_owned());
    let mut ring =
        ReleasedRing::start(&binary("causeway").unwrap(), &release.file("data.tar.xz"), release.recorded_at());
    assert_keeps_the_old_defaults(&ring);

    let kept_in = |data_dir: &str, ring: &ReleasedRing| {
        std::fs::read_to_string(ring.path().join(data_dir).join("kept-defaults.toml")).ok()
    };
    let kept = kept_in("ring/beijing", &ring);

    ring.start_standby();
    ring.wait_until("the standby has the kept defaults", || kept_in(&format!("ring/{STANDBY}"), &ring) == kept);

    ring.text("beijing", &["backup", "new.backup", "--no-artifacts"]);
    ring.output(&["restore", "new.backup", "--config", "conf/beijing.toml", "--set", "data.dir=restored"]);
    assert_eq!(kept_in("restored", &ring), kept);
}

#[test]
fn a_released_schedule_goes_on_with_an_alert_until_a_recipient_encrypts_all_its_backups() {
    let release = Release("fa05151".to_owned());
    let mut ring =
        ReleasedRing::unpack(&binary("causeway").unwrap(), &release.file("data.tar.xz"), release.recorded_at());

    let nas = ring.path().join("nas");
    let released = "beijing-20260101T000000Z.tar";
    std::fs::create_dir(&nas).unwrap();
    std::fs::copy(ring.path().join(BACKUP), nas.join(released)).unwrap();

    let config = ring.path().join("conf/beijing.toml");
    let scheduled = format!("{}\n[backup]\ndir = '{}'\n", std::fs::read_to_string(&config).unwrap(), nas.display());
    std::fs::write(&config, scheduled).unwrap();

    let count = |extension: &str| {
        nas.read_dir()
            .unwrap()
            .filter(|entry| entry.as_ref().unwrap().path().extension() == Some(extension.as_ref()))
            .count()
    };
    let has_alert = |ring: &ReleasedRing| {
        ring.fetch(0, "/v1/alerts?state=open&kind=backup_unencrypted").map(|page| page.contains("not encrypted"))
    };

    ring.start_nodes();
    ring.wait_until("the schedule goes on", || count("tar") == 2 && has_alert(&ring) == Some(true));
    let doctor = ring.run(&["--data-dir", "ring/beijing", "doctor"]);
    assert!(!doctor.status.success() && String::from_utf8_lossy(&doctor.stdout).contains("backup encryption"));

    let key = ring.output(&["backup", "--new-key", "--config", "conf/beijing.toml"]);
    std::fs::write(ring.path().join("key.txt"), key).unwrap();
    ring.restart_beijing();
    ring.wait_until("all backups are encrypted", || count("tar") == 0 && count("age") == 3);
    ring.wait_until("the alert closes", || has_alert(&ring) == Some(false));

    let released = format!("nas/{released}.age");
    drill(&ring, &released, &["--identity", "key.txt"]);

    // The second backup is from before the configuration had a recipient.
    let mut files = Vec::from_iter(nas.read_dir().unwrap().map(|entry| entry.unwrap().path()));
    files.sort();
    let file = files[1].to_str().unwrap();
    ring.output(&["restore", file, "--identity", "key.txt", "--config", "new.toml", "--set", "data.dir=restored"]);
    assert!(std::fs::read_to_string(ring.path().join("new.toml")).unwrap().contains("recipient = \"age1pq1"));
}

/// The recorded pool `hosted` has a price only for its chips.
#[test]
fn a_released_pool_with_free_cores_keeps_its_terms_and_gets_an_alert() {
    let release = Release("fa05151".to_owned());
    let ring = ReleasedRing::start(&binary("causeway").unwrap(), &release.file("data.tar.xz"), release.recorded_at());
    let alerts = |kind: &str| ring.fetch(0, &format!("/v1/alerts?state=open&kind={kind}"));

    ring.wait_until("the alert opens", || alerts("pool_given_away").is_some_and(|page| page.contains("pool hosted")));
    assert!(!alerts("pool_given_away").unwrap().contains("pool general"));
    assert!(!alerts("pool_unpriced").unwrap().contains("pool hosted"));
}

#[test]
fn a_released_standby_takes_over_with_the_regions_tasks() {
    for release in releases_with_a_standby_and_a_backup() {
        let mut ring = without_the_active_node(&release);
        std::fs::rename(ring.path().join("ring").join(STANDBY), ring.path().join("ring/beijing")).unwrap();
        ring.start_nodes();
        assert_eq!(ring.json("beijing", &["standby", "status"])["role"], "active");
        assert_keeps_the_old_defaults(&ring);

        let stored = &release.expected()["stored"];
        assert_has_the_users_and_ended_tasks(&ring, stored);
        for (name, released) in stored["continued"].as_object().unwrap() {
            assert_eq!(&ring.read_continued(name), released, "{name}");
        }
    }
}

#[test]
fn a_released_backup_passes_a_drill_and_is_restored_with_its_escrow() {
    for release in releases_with_a_standby_and_a_backup() {
        let mut ring = without_the_active_node(&release);
        ring.output(&["restore", BACKUP, "--config", "conf/beijing.toml"]);
        ring.start_nodes();

        let report = || ring.json("beijing", &["restore", "--status"]);
        ring.wait_until("the restored node has caught up", || report()["finished"] == true);
        assert_eq!(report()["objects"], "recovered");
        assert_keeps_the_old_defaults(&ring);
        drill(&ring, BACKUP, &[]);

        let stored = &release.expected()["stored"];
        assert_has_the_users_and_ended_tasks(&ring, stored);
        let volumes = ring.text("beijing", &["volume", "list", "-o", "name"]);
        for name in stored["files"]["volume list"].as_array().unwrap() {
            assert!(volumes.lines().any(|volume| volume == name), "{name} is not among {volumes}");
        }
    }
}
