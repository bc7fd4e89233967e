//! Seeded property tests of the writer and of copies of its logs.

use super::*;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use std::fs;

const LIMIT: u64 = 4096;
const CAP: LogLimit = LogLimit { kept_bytes: LIMIT, storage_bytes: 0, free_bytes_min: 0 };
const SECRETS: [&str; 3] = ["abab", "abba\n", "babbab"];

/// Masks a whole stream in the obvious way: each run of overlapping values becomes one mask.
fn masked(text: &[u8]) -> Vec<u8> {
    let (mut output, mut covered) = (Vec::new(), 0);
    for at in 0..text.len() {
        let length = SECRETS.iter().map(|value| value.trim()).filter(|value| text[at..].starts_with(value.as_bytes()));
        match length.map(str::len).max() {
            Some(length) => {
                output.extend(if at >= covered { "***" } else { "" }.bytes());
                covered = covered.max(at + length);
            }
            None if at >= covered => output.push(text[at]),
            None => {}
        }
    }
    output
}

fn read_all(path: &Path, random: &mut StdRng) -> Vec<u8> {
    let (mut offset, mut all) = (0, Vec::new());
    loop {
        let chunk = read(path, offset, random.random_range(1..900), true).unwrap();
        offset = chunk.offset + chunk.bytes.len() as u64;
        all.extend(chunk.bytes);
        if chunk.end {
            return all;
        }
    }
}

fn assert_keeps_both_ends(path: &Path, written: &[u8], tail_min: usize, random: &mut StdRng) {
    let (kept, head) = (read_all(path, random), LIMIT as usize / 2);
    assert_eq!(length(path).unwrap(), written.len() as u64);
    if written.len() <= LIMIT as usize {
        return assert_eq!(kept, written);
    }
    let tail = read_kept(path, head as u64, 1).unwrap().0 as usize;
    assert_eq!(kept, [&written[..head], gap_marker((tail - head) as u64).as_bytes(), &written[tail..]].concat());
    assert!((tail_min..=head).contains(&(written.len() - tail)));
}

#[test]
fn any_writes_keep_both_ends_masked_and_within_the_limit() {
    for seed in 0..150 {
        let random = &mut StdRng::seed_from_u64(seed);
        let folder = tempfile::tempdir().unwrap();
        let copies = tempfile::tempdir().unwrap();
        let (original, copied) = (folder.path().join("stdout"), copies.path().join("stdout"));
        let mut writer = LogWriter::open(folder.path(), CAP, SECRETS).unwrap();
        let update_copy = || {
            while let (offset, bytes) = read_kept(&original, length(&copied).unwrap(), 700).unwrap()
                && !bytes.is_empty()
            {
                copy(copies.path(), CAP, Part::ALL[0], offset, &bytes).unwrap();
                copy(copies.path(), CAP, Part::ALL[0], offset, &bytes).unwrap();
            }
        };
        let mut written = [Vec::new(), Vec::new()];
        for now_ms in 0..random.random_range(0..200) {
            let stream = STREAMS[random.random_range(0..2)];
            let size = if random.random_bool(0.05) { 3000 } else { 6 };
            let bytes: Vec<u8> =
                (0..random.random_range(0..size)).map(|_| b"aabb\n"[random.random_range(0..5)]).collect();
            writer.write_at(stream, &bytes, now_ms);
            written[stream as usize].extend(bytes);
            if random.random_bool(0.03) {
                update_copy();
            }
        }
        writer.finish();
        update_copy();
        for (stream, written) in STREAMS.into_iter().zip(&written) {
            assert_keeps_both_ends(&folder.path().join(name(stream)), &masked(written), LIMIT as usize * 3 / 8, random);
        }
        assert_keeps_both_ends(&copied, &masked(&written[0]), LIMIT as usize * 3 / 8, random);
        let used: u64 = fs::read_dir(folder.path()).unwrap().map(|file| file.unwrap().metadata().unwrap().len()).sum();
        assert!(used <= 2 * LIMIT + index_bytes_max(LIMIT), "seed {seed}: {used} bytes");
    }
}

#[test]
fn the_index_marks_each_change_of_stream_and_time() {
    let folder = tempfile::tempdir().unwrap();
    let mut writer = LogWriter::open(folder.path(), CAP, [""; 0]).unwrap();
    for (stream, text, now_ms) in [(0, "a", 100), (0, "b", 101), (1, "c", 102), (0, "d", 102), (0, "e", 200)] {
        writer.write_at(STREAMS[stream], text.as_bytes(), now_ms);
    }
    let index = read_index(folder.path(), 0, 1000, true).unwrap().bytes;
    let marks: Vec<_> = Mark::decode(&index).map(|mark| (mark.at_ms, mark.offsets)).collect();
    assert_eq!(marks, [(100, [0, 0]), (102, [2, 0]), (102, [2, 1]), (200, [3, 1])]);
}

#[test]
fn only_the_possible_start_of_a_secret_is_held_back() {
    let mut masker = Masker::new(["hf_token", "first line of a key\r\nsecond line of a key", "no"]);
    assert_eq!(masker.mask(b"no newline: ", false), b"no newline: ");
    assert_eq!(masker.mask(b"it is hf_", false), b"it is ");
    assert_eq!(masker.mask(b"token\n> second line of a key\n", false), b"***\n> ***\n");
    assert_eq!([masker.mask(b"hf", false), masker.mask(b"", true)].concat(), b"hf");
}

#[test]
fn a_copy_refuses_a_gap_in_its_beginning() {
    let folder = tempfile::tempdir().unwrap();
    assert_eq!(copy(folder.path(), CAP, Part::ALL[0], 1, b"x").unwrap_err().kind(), io::ErrorKind::InvalidInput);
}

#[test]
fn logs_are_whole_until_the_files_need_the_storage() {
    let random = &mut StdRng::seed_from_u64(1);
    let folder = tempfile::tempdir().unwrap();
    let copies = tempfile::tempdir().unwrap();
    let stdout = folder.path().join("stdout");
    let limit = LogLimit { storage_bytes: 1 << 20, ..CAP };
    let mut writer = LogWriter::open(folder.path(), limit, [""; 0]).unwrap();

    let mut written = Vec::new();
    for number in 0..5000 {
        let line = format!("{number:0149}\n");
        writer.write_at(STREAMS[0], line.as_bytes(), number * 10);
        copy(copies.path(), limit, Part::ALL[0], written.len() as u64, line.as_bytes()).unwrap();
        written.extend(line.bytes());
    }
    let is_whole = |path: &Path| read_kept(path, 0, 1 << 20).unwrap().1 == written;
    assert!(!writer.is_cut() && is_whole(&stdout) && is_whole(&copies.path().join("stdout")));
    assert!(fs::read_dir(copies.path()).unwrap().count() < 200, "segments grow with the log");

    // The logs give up only what the files need, and the index still has whole marks.
    writer.set_file_bytes(512 << 10);
    assert!(writer.is_cut() && (480 << 10..=512 << 10).contains(&stored_bytes(folder.path()).unwrap()));
    let marks = read_index(folder.path(), index_bytes_max(LIMIT) / 2, Mark::BYTES, true).unwrap();
    let mark = Mark::decode(&marks.bytes).next().unwrap();
    assert_eq!(mark.offsets, [mark.at_ms * 15, 0]);

    // Both ends outlast a full storage.
    writer.set_file_bytes(u64::MAX);
    let kept = read_all(&stdout, random);
    let half = LIMIT as usize / 2;
    assert!(kept.starts_with(&written[..half]) && kept.ends_with(&written[written.len() - half * 3 / 4..]));
    assert!(stored_bytes(folder.path()).unwrap() < 64 << 10);
}

#[test]
fn logs_and_their_copies_stay_within_the_storage_and_the_disk() {
    let roomy = LogLimit { storage_bytes: 64 << 10, ..CAP };
    for (limit, expected) in
        [(roomy, 60 << 10..68 << 10), (LogLimit { free_bytes_min: u64::MAX, ..roomy }, 1..10 << 10)]
    {
        let folder = tempfile::tempdir().unwrap();
        let copies = tempfile::tempdir().unwrap();
        let mut writer = LogWriter::open(folder.path(), limit, [""; 0]).unwrap();
        for stream in STREAMS {
            for number in 0..200 {
                writer.write_at(stream, &[b'x'; 1000], 0);
                copy(copies.path(), limit, Part::Stream(stream), number * 1000, &[b'x'; 1000]).unwrap();
            }
        }

        for folder in [folder, copies] {
            let stored = stored_bytes(folder.path()).unwrap();
            assert!(expected.contains(&stored), "{stored} bytes with {limit:?}");
        }
    }
}
