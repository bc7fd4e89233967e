//! A region that deposits at one holder, and restores of its backups.

use super::pieces::{Key, Piece};
use super::rows::{self, Rows};
use super::{DEPOSIT, Deposit, Depositor, FIND, Holder, OWN, Search, begin_history, has_holder_among, note_baseline};
use consensus_store::{Format, RecordBatch, Records};
use cpi::ids::TaskId;
use node_api::backups::EscrowState;
use node_config::Config;
use node_storage::tables::{DEFERRED_TASKS, ESCROWED_TASKS, PLACE_NOTES, VOLUMES};
use node_tasks::holds::Unreplicated;
use node_testkit::{HOME, HOST, MINUTE, Network, Node};
use rand::{RngExt as _, SeedableRng as _};

struct Regions {
    home: Node,
    host: Node,
    depositor: Depositor,
}

fn set(records: &Records, key: u8, value: Option<&[u8]>) {
    let mut batch = RecordBatch::default();
    match value {
        Some(value) => batch.put(VOLUMES, &[key], value),
        None => batch.delete(VOLUMES, &[key]),
    }
    records.write_unsynced(batch).unwrap();
}

fn volumes(records: &Records) -> Rows {
    rows::read(records, "".as_ref(), VOLUMES.0).unwrap()
}

impl Regions {
    async fn start() -> Self {
        let network = Network::default();
        let home = Node::start(&network, HOME).await;
        let host = Node::start(&network, HOST).await;
        Holder::start(host.records.clone(), &host.mesh);

        let mut config = Config::default();
        config.data.dir = home.dir().to_owned();
        let depositor = Depositor::start(&config, home.records.clone(), home.mesh.clone(), network.members, &home.stop);
        Self { home, host, depositor: depositor.unwrap() }
    }

    async fn set(&self, key: u8, value: Option<&[u8]>) -> EscrowState {
        set(&self.home.records, key, value);
        self.depositor.barrier.wait().await
    }

    fn back_up(&self, name: &str) -> Records {
        let folder = self.home.dir().join(name);
        self.home.records.checkpoint(&folder).unwrap();

        let backup = Records::open(&folder).unwrap();
        note_baseline(&backup, self.home.dir()).unwrap();
        backup
    }

    /// Returns whether there was a deposit.
    async fn catch_up(&self, backup: &Records) -> bool {
        let mut search = Search::default();
        assert!(search.ask(backup, &self.home.mesh, vec![HOST]).await.unwrap().is_empty());

        let Some(deposit) = search.newest else { return false };
        deposit.merge(backup, self.home.dir()).unwrap();
        deposit.conclude(backup).unwrap();
        true
    }
}

#[tokio::test(start_paused = true)]
async fn every_backup_catches_up_with_random_changes() {
    let regions = Regions::start().await;
    let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(1);
    let mut backups = Vec::new();
    for step in 0..150_u8 {
        if step.is_multiple_of(50) {
            backups.push(regions.back_up(&step.to_string()));
        }
        let value = vec![step; rng.random_range(0..40)];
        regions.set(rng.random_range(0..80), rng.random_bool(0.7).then_some(value.as_slice())).await;
    }

    // This takes several pieces and several messages.
    let large: Vec<u8> = (0..150_000_u32).flat_map(u32::to_be_bytes).collect();
    regions.set(200, Some(&large)).await;
    assert_eq!(regions.depositor.status().regions, ["host"]);

    for backup in backups {
        assert!(regions.catch_up(&backup).await);
        assert!(volumes(&backup) == volumes(&regions.home.records));
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_deposit_leaves_what_has_changed_since_the_restore() {
    let regions = Regions::start().await;
    regions.set(1, Some(b"old")).await;
    let backup = regions.back_up("backup");
    for key in 1..=3 {
        regions.set(key, Some(b"deposited")).await;
    }

    set(&backup, 1, None);
    set(&backup, 2, Some(b"local"));
    assert!(regions.catch_up(&backup).await);
    assert_eq!(Vec::from_iter(volumes(&backup).into_values()), [b"local".to_vec(), b"deposited".to_vec()]);
}

#[tokio::test(start_paused = true)]
async fn a_deposit_names_its_holders_and_a_newer_one_can_follow_its_merge() {
    let regions = Regions::start().await;
    let backup = regions.back_up("backup");
    let find = async || {
        let mut search = Search::default();
        search.ask(&backup, &regions.home.mesh, vec![HOST]).await.unwrap();
        search.newest.unwrap()
    };

    for key in 1..=3 {
        regions.set(key, Some(b"older")).await;
    }
    find().await.merge(&backup, regions.home.dir()).unwrap();
    assert!(has_holder_among(&backup, &[HOST]).unwrap() && !has_holder_among(&backup, &[HOME]).unwrap());
    assert!(!find().await.is_news());

    set(&backup, 1, Some(b"local"));
    regions.set(1, Some(b"newer")).await;
    regions.set(2, Some(b"newer")).await;
    regions.set(3, None).await;
    assert!(find().await.is_news());

    assert!(regions.catch_up(&backup).await);
    assert_eq!(Vec::from_iter(volumes(&backup).into_values()), [b"local", b"newer"]);
}

#[tokio::test(start_paused = true)]
async fn the_vault_returns_from_the_escrow() {
    let regions = Regions::start().await;
    let vault = regions.home.dir().join("vault");
    std::fs::write(&vault, "backed up").unwrap();
    let backup = regions.back_up("backup");

    std::fs::write(&vault, "changed").unwrap();
    regions.depositor.barrier.wait().await;
    std::fs::write(&vault, "backed up").unwrap();

    assert!(regions.catch_up(&backup).await);
    assert_eq!(std::fs::read(&vault).unwrap(), b"changed");
}

#[tokio::test(start_paused = true)]
async fn a_deposit_from_before_the_backup_or_from_another_history_changes_nothing() {
    let mut regions = Regions::start().await;
    regions.set(1, Some(b"old")).await;
    regions.home.network.cut_off(HOST);
    regions.set(1, Some(b"new")).await;
    let backup = regions.back_up("backup");

    regions.home = regions.home.restart_after(MINUTE).await;
    regions.host = regions.host.restart_after(MINUTE).await;
    Holder::start(regions.host.records.clone(), &regions.host.mesh);
    regions.home.network.reconnect(HOST);
    assert!(regions.catch_up(&backup).await);
    assert_eq!(Vec::from_iter(volumes(&backup).into_values()), [b"new"]);

    begin_history(&backup).unwrap();
    assert!(!regions.catch_up(&backup).await);
}

#[tokio::test(start_paused = true)]
async fn a_running_holder_that_missed_a_deposit_does_not_claim_to_have_the_latest() {
    let mut regions = Regions::start().await;
    regions.set(1, Some(b"deposited")).await;

    regions.home.network.cut_off(HOST);
    regions.set(1, Some(b"missed")).await;
    regions.home = regions.home.restart_after(MINUTE).await;
    regions.home.network.reconnect(HOST);

    let found = regions.home.mesh.call(FIND, HOST, &()).await.unwrap();
    assert!(!found.unwrap().is_latest);
}

#[tokio::test(start_paused = true)]
async fn a_deposit_names_its_format_and_a_later_one_is_refused() {
    let regions = Regions::start().await;
    regions.set(1, Some(b"current")).await;
    let found = regions.home.mesh.call(FIND, HOST, &()).await.unwrap();
    assert!(found.unwrap().index.sections.contains(&rows::FORMAT));
    let named = rows::read(&regions.home.records, "".as_ref(), rows::FORMAT).unwrap();
    assert_eq!(rows::format_of(&named).unwrap(), Format::CURRENT);

    let key = OWN.get(&regions.home.records, &()).unwrap().unwrap().key;
    for format in [None, Some("format-7-needs-causeway-0.9")] {
        let backup = regions.back_up(format.unwrap_or("unmarked"));
        let mut rows = Rows::from([((VOLUMES.0, vec![1]), b"deposited".to_vec())]);
        rows.extend(format.map(|name| ((rows::FORMAT, Vec::new()), name.as_bytes().to_vec())));

        let pieces = key.encrypt(&rows);
        let sections = rows.keys().map(|(section, _)| *section).collect();
        let index = key.index(1_000, sections, pieces.iter().map(Piece::digest).collect());
        regions.home.mesh.call(DEPOSIT, HOST, &Deposit { index, pieces }).await.unwrap();

        let mut search = Search::default();
        search.ask(&backup, &regions.home.mesh, vec![HOST]).await.unwrap();
        let merged = search.newest.unwrap().merge(&backup, regions.home.dir());

        let stored = Vec::from_iter(volumes(&backup).into_values());
        if format.is_none() {
            merged.unwrap();
            assert_eq!(stored, [b"deposited"]);
        } else {
            assert!(merged.err().unwrap().to_string().contains("needs Causeway 0.9"));
            assert_eq!(stored, [b"current"]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_barrier_reports_whether_a_holder_has_the_change() {
    let regions = Regions::start().await;
    let barrier = &regions.depositor.barrier;
    let revision = barrier.revision();

    assert_eq!(regions.set(1, Some(b"stored")).await, EscrowState::Stored);
    assert_eq!([barrier.revision(), barrier.revision()], [revision + 1; 2]);

    regions.home.network.cut_off(HOST);
    assert_eq!(regions.set(1, None).await, EscrowState::Pending);
}

#[tokio::test(start_paused = true)]
async fn a_region_without_holders_withdraws_a_deposit_from_before_its_start() {
    let mut regions = Regions::start().await;
    regions.set(1, Some(b"old")).await;
    let backup = regions.back_up("backup");
    regions.home = regions.home.restart_after(MINUTE).await;

    let home = &regions.home;
    let mut config = Config::default();
    config.backup.escrow = false;
    let members = home.network.members.clone();
    let depositor = Depositor::start(&config, home.records.clone(), home.mesh.clone(), members, &home.stop).unwrap();
    assert_eq!(depositor.barrier.wait().await, EscrowState::Absent);

    let mut search = Search::default();
    search.ask(&backup, &home.mesh, vec![HOST]).await.unwrap();
    assert!(search.newest.is_none() && search.is_withdrawn());
}

#[tokio::test(start_paused = true)]
async fn a_deposit_confirms_only_the_rows_that_it_has_and_that_were_merged() {
    let regions = Regions::start().await;
    let put = |records: &Records, table, key: &[u8], value: &[u8]| {
        let mut batch = RecordBatch::default();
        batch.put(table, key, value);
        records.write_unsynced(batch).unwrap();
    };
    let backup = regions.back_up("backup");

    put(&regions.home.records, ESCROWED_TASKS, &[1; 16], b"cancelled");
    put(&regions.home.records, DEFERRED_TASKS, &[2; 16], b"cancelled");
    put(&regions.home.records, DEFERRED_TASKS, &[3; 16], b"cancelled");
    put(&regions.home.records, PLACE_NOTES, b"d of an array", b"");
    put(&regions.home.records, PLACE_NOTES, b"r of a file", b"");
    regions.depositor.barrier.wait().await;
    put(&backup, DEFERRED_TASKS, &[3; 16], b"changed since the restore");

    let mut search = Search::default();
    search.ask(&backup, &regions.home.mesh, vec![HOST]).await.unwrap();
    let confirmed = search.newest.unwrap().merge(&backup, regions.home.dir()).unwrap();

    assert_eq!([1, 4].map(|id| confirmed.has(Unreplicated::Task(TaskId([id; 16])))), [true, false]);
    assert_eq!([2, 3].map(|id| confirmed.has(Unreplicated::Deferred(TaskId([id; 16])))), [true, false]);
    assert_eq!(backup.range(PLACE_NOTES, &[], None, false).count(), 1);
}

#[test]
fn no_table_has_the_id_of_another_section() {
    assert!(node_storage::tables::ALL.iter().all(|(_, table)| ![rows::FILES, rows::FORMAT].contains(&table.0)));
}

#[test]
fn one_change_makes_one_new_piece_and_an_altered_deposit_is_refused() {
    let key = Key::random();
    let mut rows: Rows = (0..=255).map(|number| ((1, vec![number]), b"secret".to_vec())).collect();
    let pieces = key.encrypt(&rows);
    let mut index = key.index(1, vec![1], pieces.iter().map(Piece::digest).collect());
    assert_eq!(key.decrypt(&index, &pieces).as_ref(), Some(&rows));
    assert!(pieces.len() > 2 && pieces.iter().all(|piece| !piece.0.windows(6).any(|part| part == b"secret")));

    rows.insert((1, vec![7]), Vec::new());
    let changed = key.encrypt(&rows);
    assert_eq!(changed.iter().filter(|piece| !index.pieces.contains(&piece.digest())).count(), 1);
    assert_eq!(key.decrypt(&index, &changed), None);

    index.pieces.remove(0);
    assert_eq!(key.decrypt(&index, &pieces[1..]), None);
}
