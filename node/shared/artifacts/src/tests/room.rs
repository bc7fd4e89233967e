//! Eviction, and results that wait for space.

use super::*;

const RUN: RunKey = RunKey { task: TASK, fence: Fence { epoch: Epoch { counter: 1, member: HERE }, attempt: 1 } };

#[tokio::test]
async fn a_last_resort_is_evicted_only_if_the_other_expendable_artifacts_do_not_suffice() {
    for last in 0..2 {
        let dir = tempfile::tempdir().unwrap();
        let here = store(&dir, "here").bounded(MAX, 200);
        let put = async |byte| here.put_bytes(vec![byte; 100].into()).await.unwrap().digest;
        let all = [put(1).await, put(2).await];
        here.pin(PinOwner::Task(TASK), all, []).unwrap();
        here.mark_last_resort(PinOwner::Task(TASK), &all[last]).unwrap();
        here.mark_expendable(PinOwner::Task(TASK), &all[1 - last]).unwrap();

        let admit = |bytes| (here.admit(Some(TASK), ContentDigest([9; 32]), bytes, 0).is_ok(), here.has(&all[last]));
        assert_eq!(admit(100), (true, true));
        assert_eq!(admit(200), (true, false));
    }
}

#[tokio::test]
async fn a_write_evicts_cached_copies_and_then_expendable_ones() {
    let dir = tempfile::tempdir().unwrap();
    let here = store(&dir, "here").bounded(MAX, 400);
    let put = async |byte| here.put_bytes(vec![byte; 100].into()).await.unwrap().digest;
    let all @ [cached, expendable, needed, _upload] = [put(1).await, put(2).await, put(3).await, put(4).await];
    here.pin(PinOwner::Run(RUN), [cached, needed], [THERE]).unwrap();
    here.pin(PinOwner::Task(TASK), [expendable, needed], []).unwrap();
    here.mark_expendable(PinOwner::Task(TASK), &expendable).unwrap();
    here.unpin(PinOwner::Run(RUN)).unwrap();
    let result = ContentDigest([9; 32]);
    let admit = |bytes| (here.admit(Some(TASK), result, bytes, 0).is_ok(), all.map(|digest| here.has(&digest)));
    assert_eq!(admit(100), (true, [false, true, true, true]));
    assert_eq!(admit(201), (false, [false, true, true, true]));
    assert!(here.status().full.unwrap().contains("201 more bytes"));
    assert_eq!(here.waiting_results(TASK), [result]);
    assert_eq!(admit(200), (true, [false, false, true, true]));
    assert_eq!(here.status().full, None);
}

#[tokio::test]
async fn fetched_results_restore_the_reserve_unless_another_task_needs_them() {
    let dir = tempfile::tempdir().unwrap();
    let here = store(&dir, "here").bounded(1000, 1000);
    let mut all = Vec::new();
    for size in [300, 301, 350] {
        all.push(here.put_bytes(content(size)).await.unwrap().digest);
    }
    here.pin(PinOwner::Task(TASK), all.iter().copied(), []).unwrap();
    here.pin(PinOwner::Task(cpi::ids::TaskId([99; 16])), [all[0]], []).unwrap();

    here.set_fetched(TASK, vec![all[0]]);
    assert_eq!(here.restore_reserve().map(|left| left.0), Some(49));

    here.set_fetched(TASK, vec![all[0], all[1]]);
    assert!(here.restore_reserve().is_none());
    assert_eq!(all.iter().map(|digest| here.has(digest)).collect::<Vec<_>>(), [true, false, true]);
    assert!(here.is_discarded(TASK, &all[1]) && !here.is_discarded(TASK, &all[0]));
}

#[tokio::test]
async fn results_do_not_expire_while_their_origin_waits_for_them() {
    let dir = tempfile::tempdir().unwrap();
    let here = store(&dir, "here");
    let digest = here.put_bytes(content(10)).await.unwrap().digest;
    here.pin(PinOwner::Run(RUN), [digest], [THERE]).unwrap();
    let later = SystemTime::now() + Duration::from_secs(100 * 86_400);
    assert_eq!(here.collect_except(later, Retention::default(), |run| run == RUN).unwrap(), 0);
    assert_eq!(here.collect(later, Retention::default()).unwrap(), 1);
}

#[tokio::test]
async fn a_kept_archive_gives_no_right_to_other_files_of_its_task() {
    let dir = tempfile::tempdir().unwrap();
    let here = store(&dir, "here");
    let (input, archive) = (ContentDigest([1; 32]), ContentDigest([2; 32]));
    here.pin(PinOwner::Task(TASK), [input], []).unwrap();
    here.keep_for(&[THERE], TASK, archive).unwrap();
    assert!(here.pins().may_read(THERE, TASK, &archive));
    assert!(!here.pins().may_read(THERE, TASK, &input));
    assert!(here.keeps_for(THERE, TASK) && !here.keeps_for_others(THERE, TASK));
    here.pin(PinOwner::Run(RUN), [input], [HERE]).unwrap();
    assert!(here.keeps_for_others(THERE, TASK));
}
