//! Bounds the memory that parsing a JSON request body can take.
//!
//! A limit on bytes is not enough: the eight bytes of `{"a":0},` become about 700 bytes of tree. One pass over the text
//! counts its parts before anything is allocated.

use node_api::problem::{ApiError, Code};

/// The most objects and arrays in one body. A dictionary release has about 3,000.
const CONTAINERS_MAX: usize = 25_000;
/// The most members and elements in one body.
const VALUES_MAX: usize = 150_000;

/// Refuses a body with too many parts. Also refuses a top-level array, which serde would read as a struct's fields in
/// order. Syntax errors are left to the parser.
pub(crate) fn check(body: &[u8]) -> Result<(), ApiError> {
    if body.trim_ascii_start().starts_with(b"[") {
        return Err(ApiError::new(Code::MalformedBody, "the body is a JSON array: expected an object"));
    }
    if body.len() <= CONTAINERS_MAX {
        return Ok(());
    }
    let (mut containers, mut commas) = (0, 0);
    let (mut in_string, mut escaped) = (false, false);
    for &byte in body {
        match byte {
            _ if escaped => escaped = false,
            b'\\' if in_string => escaped = true,
            b'"' => in_string = !in_string,
            b'{' | b'[' if !in_string => containers += 1,
            b',' if !in_string => commas += 1,
            _ => {}
        }
    }
    if containers > CONTAINERS_MAX || commas >= VALUES_MAX {
        let detail =
            format!("the body has more than {CONTAINERS_MAX} objects and arrays or more than {VALUES_MAX} values");
        return Err(ApiError::new(Code::TooLarge, detail));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(body: &str) -> Option<Code> {
        check(body.as_bytes()).err().map(|error| error.code)
    }

    #[test]
    fn many_small_values_are_refused() {
        for item in [r#"{"a":0}"#, "[]", "0", r#""\\""#] {
            let body = format!(r#"{{"fields":[{}]}}"#, vec![item; 400_000].join(","));
            assert_eq!(code(&body), Some(Code::TooLarge), "{item}");
        }
    }

    #[test]
    fn punctuation_in_strings_is_not_counted() {
        assert_eq!(code(&format!(r#"{{"text":"\"{}"}}"#, "{[,".repeat(400_000))), None);
    }

    #[test]
    fn a_release_eight_times_the_size_of_the_first_is_accepted() {
        let releases = [cpi::dictionary::Dictionary::FIRST_RELEASE; 8].join(",");
        assert_eq!(code(&format!(r#"{{"all":[{releases}]}}"#)), None);
    }

    #[test]
    fn an_array_is_not_taken_for_an_object() {
        assert_eq!(code(" [null,null]"), Some(Code::MalformedBody));
    }
}
