//! Ranges against a model, versions, and the policy for damaged rows.

use super::*;
use crate::tables;
use cpi::ids::{Epoch, Fence, MemberId};
use rand::prelude::*;

const RAW: Table<Vec<u8>, Vec<u8>> = Table::plain(tables::QUOTAS);

fn open() -> (tempfile::TempDir, Records) {
    let folder = tempfile::tempdir().unwrap();
    let records = Records::open(folder.path()).unwrap();
    (folder, records)
}

#[test]
fn scans_and_removals_agree_with_an_ordered_map() {
    const TABLE: Table<(u8, (String, u8)), u32> = Table::versioned::<1>(tables::QUOTAS).under(b"m");
    let ((_folder, records), mut model, mut rng) = (open(), BTreeMap::new(), StdRng::seed_from_u64(1));
    let neighbours = [b"l\xff".to_vec(), b"n".to_vec()];
    neighbours.iter().for_each(|key| drop(RAW.store(&records, key, key)));
    for step in 0..1_000 {
        let [new, low, high] = [(); 3].map(|()| {
            let [first, last] = [(); 2].map(|()| [0, 1, 254, 255][rng.random_range(0..4)]);
            (first, ("a".repeat(rng.random_range(0..3)), last))
        });
        let (rows, mut batch) = (|| TABLE.rows(&records), RecordBatch::default());
        if step % 40 == 0 {
            TABLE.delete_within(&mut batch, &new.0);
            rows().from(&low).before(&high).delete(&mut batch).unwrap();
            model.retain(|key: &(u8, _), _| key.0 != new.0 && !(&low..&high).contains(&key));
        }
        TABLE.put(&mut batch, &new, &step);
        drop(records.commit(batch));
        model.insert(new, step);
        let all = || model.clone().into_iter();
        let mut pages = rows().within(&low.0);
        let paged = [pages.page(2).unwrap(), pages.page(99).unwrap()].concat();
        assert_eq!(paged, Vec::from_iter(all().filter(|(key, _)| key.0 == low.0)));
        let down = rows().after(&low).through(&high).descending().page(99).unwrap();
        assert_eq!(down, Vec::from_iter(all().rev().filter(|(key, _)| low < *key && *key <= high)));
        assert_eq!(TABLE.get(&records, &low).unwrap(), model.get(&low).copied());
    }
    assert!(neighbours.iter().all(|key| RAW.contains(&records, key).unwrap()));
}

#[test]
fn keys_keep_their_released_bytes() {
    let key = ("ab".to_owned(), Fence { epoch: Epoch { counter: 1, member: MemberId(2) }, attempt: 3 });
    let bytes = b"ab\0\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\0\0\0\x03";
    assert_eq!(key.encode_after(&[]), bytes);
    assert_eq!(Key::read_key(bytes), Some(key));
    assert!((0..bytes.len()).all(|end| <(String, Fence)>::read_key(&bytes[..end]).is_none()));
}

#[test]
fn a_table_reads_only_its_own_version() {
    const V0: Table<(), u8> = Table::json(tables::QUOTAS);
    const V1: Table<(), u32> = Table::bincode::<1>(tables::QUOTAS);
    const V2: Table<(), [u32; 1]> = Table::versioned::<2>(tables::QUOTAS);
    assert_eq!([V0.encode(&7), V1.encode(&7), V2.encode(&[7])], [&b"7"[..], b"\x01\x07", b"\x02[7]"]);

    assert_eq!(V2.decode(b"\x02[7]").unwrap(), [7]);
    assert!([&b"7"[..], b"\x01\x07", b"\x03[7]", b"\x027", b""].iter().all(|bytes| V2.decode(bytes).is_err()));
}

#[test]
fn a_damaged_row_is_kept_and_listed_until_it_is_replaced() {
    const TABLE: Table<u8, u32> = Table::json(tables::QUOTAS);
    let (_folder, records) = open();
    for (key, row) in [("a", "\"secret\""), ("bad key", "1"), ("c", "2")] {
        drop(RAW.store(&records, key.as_bytes(), &row.into()));
    }
    assert_eq!(TABLE.skipping_damaged().rows(&records).page(1).unwrap(), [(b'c', 2)]);
    assert!(matches!(TABLE.rows(&records).page(1), Err(StoreError::Damaged { .. })));
    let error = TABLE.skipping_damaged().get(&records, &b'a').unwrap_err().to_string();
    assert!(error.contains("row `a` of table QUOTAS") && !error.contains("secret"), "{error}");
    assert_eq!((records.damaged_rows().len(), RAW.rows(&records).count()), (2, 3));
    drop(TABLE.store(&records, &b'a', &3));
    assert_eq!(Vec::from_iter(records.damaged_rows().into_iter().map(|row| row.key)), [b"bad key"]);
}
