//! Checks types against the recorded bytes of released formats.
//!
//! A file has one sample a line, and never changes. `tests/released/golden` has each format as it was first recorded,
//! which `CAUSEWAY_GOLDEN_WRITE=1` does for a new one. The fields and variants that a format has gained since are in the
//! `golden` folder of the release that added them, which `make record-release` writes.
//!
//! A test that uses this crate has `golden` in its path, so that `make record-release` selects it.

mod calls;
mod files;
mod samples;
mod tables;

pub use calls::call;
pub use tables::table;

use ciborium::Value;
use data_encoding::HEXLOWER;
use files::{first_recorded, recorded};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value as Json;

/// Asserts that the recorded bincode, after the byte `version`, decodes to the same named fields and encodes back.
pub fn binary<T: Serialize + DeserializeOwned>(name: &str, version: u8) {
    let generate = || Ok(samples::of::<T>(false)?.iter().map(|sample| binary_line(version, sample)).collect());
    for line in recorded(name, &generate).lines() {
        assert_eq!(reread::<T>(version, line).as_deref(), Ok(line), "the released format {name} has changed");
    }
}

/// Asserts that the recorded JSON decodes, and keeps every field when it is encoded again. Fields may be added.
pub fn json<T: Serialize + DeserializeOwned>(name: &str) {
    let encode = |sample: &T| serde_json::to_string(sample).expect("a sample is valid JSON");
    let lines = recorded(name, &|| Ok(samples::of::<T>(true)?.iter().map(encode).collect()));
    json_of::<T>(name, &lines.lines().collect::<Vec<_>>());
}

/// Like [`json`], with written samples. Samples of tagged, untagged and flattened types cannot be generated.
pub fn json_of<T: Serialize + DeserializeOwned>(name: &str, samples: &[&str]) {
    for sample in samples {
        let value: T = serde_json::from_str(sample).unwrap_or_else(|error| panic!("{name}: {error}: {sample}"));
        let again = serde_json::to_string(&value).expect("a decoded value encodes");
        let [old, new] = [sample, again.as_str()].map(|text| serde_json::from_str(text).expect("valid JSON"));
        assert!(contains(&new, &old), "the released format {name} has changed: {old} became {new}");
    }
}

/// Asserts that `bytes` are the recorded ones. For keys and other formats that serde does not write.
pub fn exact(name: &str, bytes: &[u8]) {
    let hex = HEXLOWER.encode(bytes);
    let released = first_recorded(name, &|| Ok(vec![hex.clone()]));
    assert_eq!(released.trim_end(), hex, "the released format {name} has changed");
}

/// A few values of `T` that together have every field and variant.
pub fn samples_of<T: DeserializeOwned>() -> Vec<T> {
    samples::of(true).expect("a type without tagged, untagged or flattened parts")
}

/// The samples that [`binary`] first recorded as `name`.
pub fn bytes(name: &str) -> Vec<Vec<u8>> {
    first_recorded(name, &|| Err("check it with `binary` first".to_owned())).lines().map(bytes_of).collect()
}

fn bytes_of(line: &str) -> Vec<u8> {
    HEXLOWER.decode(line.split(' ').next().unwrap_or_default().as_bytes()).expect("a line starts with its bytes")
}

/// The bytes, and the fields by name: without names, two swapped fields of one type would go unnoticed.
fn binary_line<T: Serialize>(version: u8, value: &T) -> String {
    let bytes = bincode::serde::encode_to_vec((version, value), bincode::config::standard()).expect("plain fields");
    format!("{} {}", HEXLOWER.encode(&bytes), describe(&Value::serialized(value).expect("plain fields")))
}

fn reread<T: Serialize + DeserializeOwned>(version: u8, line: &str) -> Result<String, String> {
    let limited = bincode::config::standard().with_limit::<{ 1 << 20 }>();
    let decoded = bincode::serde::decode_from_slice::<(u8, T), _>(&bytes_of(line), limited);
    decoded.map(|((_, value), _)| binary_line(version, &value)).map_err(|error| error.to_string())
}

fn describe(value: &Value) -> String {
    let byte = |item: &Value| u8::try_from(item.as_integer()?).ok();
    match value {
        Value::Integer(number) => i128::from(*number).to_string(),
        Value::Text(text) => text.escape_debug().to_string(),
        Value::Bool(flag) => flag.to_string(),
        Value::Bytes(bytes) => format!("<{}>", HEXLOWER.encode(bytes)),
        Value::Array(items) => match items.iter().map(byte).collect() {
            Some(bytes) => describe(&Value::Bytes(bytes)),
            None => format!("[{}]", items.iter().map(describe).collect::<Vec<_>>().join(" ")),
        },
        Value::Map(fields) => {
            let fields: Vec<_> = fields.iter().map(|(key, value)| describe(key) + "=" + &describe(value)).collect();
            format!("{{{}}}", fields.join(" "))
        }
        other => format!("{other:?}"),
    }
}

fn contains(new: &Json, old: &Json) -> bool {
    match (new, old) {
        (Json::Object(_), Json::Object(old)) => old.iter().all(|(key, old)| contains(&new[key], old)),
        (Json::Array(new), Json::Array(old)) => {
            new.len() == old.len() && new.iter().zip(old).all(|(new, old)| contains(new, old))
        }
        _ => new == old,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;

    #[derive(Serialize, Deserialize)]
    enum Released {
        Start,
        Stop,
        Move { from: u32, to: u32 },
    }

    macro_rules! reads_released {
        ($($variants:tt)*) => {{
            #[derive(Serialize, Deserialize)]
            enum Changed { $($variants)* }
            let mut lines = samples::of::<Released>(false).unwrap().into_iter().map(|sample| binary_line(1, &sample));
            lines.all(|line| reread::<Changed>(1, &line) == Ok(line))
        }};
    }

    #[test]
    fn only_an_appended_variant_keeps_a_binary_format() {
        assert!(reads_released!(Start, Stop, Move { from: u32, to: u32 }, Pause));
        assert!(!reads_released!(Stop, Start, Move { from: u32, to: u32 }));
        assert!(!reads_released!(Start, Stop, Move { to: u32, from: u32 }));
        assert!(!reads_released!(Start, Stop, Move { from: u32, to: i32 }));
        assert!(!reads_released!(Start, Stop, Move { from: u32 }));
        assert!(!reads_released!(Start, Stop, Move { from: u32, to: u32, by: Option<u8> }));
    }

    #[test]
    #[should_panic = "has changed"]
    fn a_dropped_json_field_is_noticed() {
        json_of::<Released>("moves", &[r#"{"Move":{"from":1,"to":2,"by":3}}"#]);
    }
}
