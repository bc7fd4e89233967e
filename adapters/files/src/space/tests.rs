//! The ledger on a simulated disk of 1000 MiB, whose floor is 100 MiB and whose margin is 10 MiB.

use super::*;
use rand::{RngExt as _, SeedableRng as _};

const MIB: u64 = 1 << 20;
const FLOOR: u64 = 100 * MIB;

fn disk() -> Ledger {
    let ledger = Ledger::of(Path::new("/")).keeping(FLOOR);
    set_free(&ledger, 1000 * MIB);
    ledger
}

fn set_free(ledger: &Ledger, bytes: u64) {
    *lock(&ledger.disk.simulated) = Some((bytes, 1000 * MIB));
}

fn write(ledger: &Ledger, bytes: u64) {
    set_free(ledger, ledger.free_bytes().unwrap() - bytes);
}

struct Files {
    ledger: Ledger,
    bytes: Mutex<u64>,
    is_cache: bool,
}

impl Files {
    fn on(ledger: &Ledger, bytes: u64, is_cache: bool) -> Arc<Self> {
        write(ledger, bytes);
        let files = Arc::new(Self { ledger: ledger.clone(), bytes: Mutex::new(bytes), is_cache });
        ledger.register(Arc::<Self>::downgrade(&files));
        files
    }
}

impl Occupant for Files {
    fn reclaimable_bytes(&self) -> u64 {
        *lock(&self.bytes)
    }

    fn reclaim(&self, bytes: u64) {
        let freed = bytes.min(self.reclaimable_bytes());
        *lock(&self.bytes) -= freed;
        set_free(&self.ledger, self.ledger.free_bytes().unwrap() + freed);
    }

    fn is_cache(&self) -> bool {
        self.is_cache
    }
}

struct EmptyVolume(u64);

impl Occupant for EmptyVolume {
    fn promised_bytes(&self) -> u64 {
        self.0
    }
}

#[test]
fn caches_give_way_first_and_only_if_that_helps() {
    let ledger = disk();
    let expendable = Files::on(&ledger, 300 * MIB, false);
    let cache = Files::on(&ledger, 300 * MIB, true);
    let left = || [&cache, &expendable].map(|files| files.reclaimable_bytes() / MIB);

    let refusal = ledger.check(891 * MIB).unwrap_err();
    assert_eq!(refusal.available_bytes, 890 * MIB);
    assert_eq!(refusal.free_bytes_min, FLOOR);
    assert_eq!(left(), [300, 300]);

    ledger.check(390 * MIB).unwrap();
    assert_eq!(left(), [200, 300]);

    ledger.make_headroom(2000 * MIB);
    assert_eq!(left(), [0, 300]);

    ledger.check(690 * MIB).unwrap();
    assert_eq!(left(), [0, 200]);
}

#[test]
fn promised_space_is_refused_to_all_but_small_writes() {
    let ledger = disk();
    let volume: Arc<dyn Occupant> = Arc::new(EmptyVolume(950 * MIB));
    ledger.register(Arc::downgrade(&volume));

    assert!(ledger.check(MIB).is_err());
    assert!(ledger.check(4096).is_ok());

    drop(volume);
    assert!(ledger.check(MIB).is_ok());
}

#[test]
fn a_followed_folder_does_not_count_twice() {
    let ledger = disk();
    let folder = tempfile::tempdir().unwrap();
    let claim = ledger.reserve(MIB).unwrap();
    claim.follow(folder.path());

    std::fs::write(folder.path().join("file"), vec![1; MIB as usize]).unwrap();
    write(&ledger, MIB);
    assert_eq!(ledger.available_bytes(), 889 * MIB);
}

#[test]
fn seeded_writers_get_exactly_what_is_available_and_never_reach_the_floor() {
    for seed in 0..50 {
        let mut random = rand::rngs::StdRng::seed_from_u64(seed);
        let ledger = disk();
        let cache = Files::on(&ledger, 0, true);
        let mut claims: Vec<(Claim, u64)> = Vec::new();

        for _ in 0..200 {
            let bytes = random.random_range(MIB..400 * MIB);
            let fits = bytes <= ledger.available_bytes();
            let claim = ledger.reserve(bytes);
            assert_eq!(claim.is_ok(), fits, "seed {seed}");
            claims.extend(claim.ok().map(|claim| (claim, bytes)));

            for (claim, unwritten) in &mut claims {
                let bytes = random.random_range(0..=*unwritten);
                write(&ledger, bytes);
                claim.written(bytes);
                *unwritten -= bytes;
                *lock(&cache.bytes) += bytes - bytes / 20;
            }
            claims.retain(|_| random.random_bool(0.7));
            assert!(ledger.free_bytes().unwrap() > FLOOR, "seed {seed}");
        }

        claims.clear();
        assert_eq!(ledger.add_if_spare(&Balance::default(), u64::MAX).unwrap_err().committed_bytes, FLOOR);
    }
}

#[test]
fn another_process_claims_through_the_socket_and_goes_on_without_it() {
    let ledger = disk();
    let cache = Files::on(&ledger, 800 * MIB, true);
    let folder = tempfile::tempdir().unwrap();
    let delegate = Ledger { manager: Some(folder.path().to_owned()), ..disk() };

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let listener = runtime.block_on(async { listen(&std::fs::File::open(folder.path()).unwrap()).unwrap() });
    runtime.spawn(serve(listener, ledger.clone()));

    let claim = delegate.reserve(590 * MIB).unwrap();
    assert_eq!(cache.reclaimable_bytes(), 300 * MIB);

    write(&ledger, 90 * MIB);
    claim.written(90 * MIB);
    assert_eq!(claim.grow(301 * MIB).unwrap_err().available_bytes, 300 * MIB);

    drop(runtime);
    assert_eq!(ledger.available_bytes(), 800 * MIB);
    claim.grow(301 * MIB).unwrap();
}
