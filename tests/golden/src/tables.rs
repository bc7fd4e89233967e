//! Pins a typed table: its id, the layout of its keys, and its rows as the table itself encodes them.

use super::{HEXLOWER, Json, Value, bytes_of, contains, describe, recorded, samples};
use serde::{Serialize, de::DeserializeOwned};

/// Defines a test of the given `node_storage::Table` constants, which are recorded under their crate and name.
#[macro_export]
macro_rules! tables {
    ($($format:ident: $($table:ident),+);+) => {
        #[test]
        fn golden_rows() {
            $($($crate::table(
                concat!("rows/", env!("CARGO_PKG_NAME"), "/", stringify!($table)),
                stringify!($format) == "json",
                |key| $table.full_key(key),
                |row| $table.encode(row),
                |bytes| $table.decode(bytes).expect(concat!("a released row of ", stringify!($table))),
            );)+)+
        }
    };
}

/// Checks one table for [`tables!`]. The first recorded line is a key, and the others are rows. JSON rows may gain fields.
pub fn table<K: DeserializeOwned, V: Serialize + DeserializeOwned>(
    name: &str,
    is_json: bool,
    key: fn(&K) -> Vec<u8>,
    encode: fn(&V) -> Vec<u8>,
    decode: fn(&[u8]) -> V,
) {
    let key = HEXLOWER.encode(&key(&samples::of(false).expect("a key of plain fields")[0]));
    let line_of = |row: &V| {
        let bytes = encode(row);
        if !is_json {
            return format!("{} {}", HEXLOWER.encode(&bytes), describe(&Value::serialized(row).expect("plain fields")));
        }
        let (version, json) = bytes.split_at(usize::from(bytes[0].is_ascii_control()));
        format!("{} {}", HEXLOWER.encode(version), String::from_utf8_lossy(json))
    };
    let generate = || Ok([key.clone()].into_iter().chain(samples::of(is_json)?.iter().map(line_of)).collect());
    let text = recorded(name, &generate);
    assert_eq!(text.lines().next(), Some(key.as_str()), "the keys of {name} have changed");
    for old in text.lines().skip(1) {
        let tail = |line: &str| line.split_once(' ').expect("two columns").1.as_bytes().to_vec();
        let json = |line: &str| serde_json::from_slice::<Json>(&tail(line)).expect("valid JSON");
        let new = line_of(&decode(&if is_json { [bytes_of(old), tail(old)].concat() } else { bytes_of(old) }));
        let is_kept = if is_json { contains(&json(&new), &json(old)) } else { new == old };
        assert!(is_kept, "the rows of {name} have changed: {old} became {new}");
    }
}
