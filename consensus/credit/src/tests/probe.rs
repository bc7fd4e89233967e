//! The probe schedule and the judgement of measurements.

use super::{PROVIDER, day, seeds};
use crate::formula::DAY_MS;
use crate::probe::{OVERHEAD_PPM_MAX, Resources, Schedule, Verdict, judge};
use crate::{Citation, Kind};
use consensus_base::time::Timestamp;
use rand::RngExt as _;

#[test]
fn each_window_has_one_probe_and_the_overhead_is_bounded() {
    for (seed, mut rng) in seeds() {
        let (probe_ms, probers) = (rng.random_range(1_000..120_000), rng.random_range(1..200));
        let schedule = Schedule { seed: rng.random(), probe_ms, window_ms_min: rng.random_range(0..DAY_MS), probers };
        let servers = rng.random_range(1..100);
        let window_ms = schedule.window_ms(servers);
        let used_ppm = probe_ms * u64::from(probers) * 1_000_000 / (window_ms * u64::from(servers));
        assert!(used_ppm <= OVERHEAD_PPM_MAX, "seed {seed}");
        let mut at = schedule.next("a", servers, day(0));
        assert_ne!(at, Schedule { seed: rng.random(), ..schedule }.next("a", servers, day(0)), "seed {seed}");
        for _ in 0..20 {
            let next = schedule.next("a", servers, at);
            assert_eq!(next.0 / window_ms, at.0 / window_ms + 1, "seed {seed}");
            // A restart in between changes nothing.
            assert_eq!(schedule.next("a", servers, Timestamp(rng.random_range(at.0..next.0))), next, "seed {seed}");
            at = next;
        }
    }
}

#[test]
fn only_a_shortfall_beyond_the_tolerance_counts() {
    let found = |cpu_milli, memory_bytes, chips, model: &str| Resources {
        cpu_milli: Some(cpu_milli),
        memory_bytes: Some(memory_bytes),
        chips: Some(chips),
        chip_model: Some(model.to_owned()),
    };
    let claimed = found(8_000, 1_000, 8, "A");
    assert_eq!(judge(&claimed, &found(7_200, 900, 8, "a")), Verdict::Passed);
    assert_eq!(judge(&claimed, &found(u64::MAX, u64::MAX, 16, "A")), Verdict::Passed);
    assert_eq!(judge(&claimed, &Resources::default()), Verdict::Inconclusive);
    let Verdict::Short(all) = judge(&claimed, &found(7_199, 899, 7, "B")) else { panic!("everything is short") };
    assert_eq!(all.len(), 4);
    let probe = Citation::Record { kind: "probe".into(), id: "1".to_owned() };
    let evidence = judge(&claimed, &found(8_000, 1_000, 4, "A")).evidence(PROVIDER, day(0), probe).unwrap();
    assert_eq!((evidence.kind, evidence.detail.as_str()), (Kind::ProbeShortfall, "chips: claimed 8, measured 4"));
}
