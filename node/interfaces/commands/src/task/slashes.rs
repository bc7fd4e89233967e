//! Turns the paths in a Windows command line into those of a run, which is on Linux.

use serde_json::{Value, json};

/// Whether a path begins with a drive or a server.
fn is_absolute(path: &str) -> bool {
    matches!(path.as_bytes(), [drive, b':', b'/', ..] if drive.is_ascii_alphabetic()) || path.starts_with("//")
}

/// Replaces backslashes in the paths of a document that flags stand for. A word of the command counts as a path only if
/// it is relative and `exists` here.
pub(super) fn convert(document: &mut Value, exists: &dyn Fn(&str) -> bool) {
    let with_slashes =
        |path: &str| path.strip_prefix(".\\").filter(|rest| !rest.is_empty()).unwrap_or(path).replace('\\', "/");

    for pointer in ["/workdir", "/environment/file", "/checkpoint", "/checkpoint/path", "/shared_folder"] {
        if let Some(Value::String(path)) = document.pointer_mut(pointer) {
            *path = with_slashes(path);
        }
    }

    for entry in document.get_mut("checkpoint").map(|checkpoint| list(checkpoint, "paths")).unwrap_or_default() {
        if let Value::String(path) = entry {
            *path = with_slashes(path);
        }
    }

    for entry in list(document, "outputs") {
        if let Value::String(path) = entry {
            *path = with_slashes(path);
        }
    }

    for entry in list(document, "inputs") {
        let Some(from) = entry.as_str().map(with_slashes) else { continue };
        let name = from.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
        *entry = if is_absolute(&from) { json!({ "from": from, "path": name }) } else { json!(from) };
    }

    for word in list(document, "command") {
        let Some(path) = word.as_str().filter(|word| word.contains('\\') && exists(word)) else { continue };
        let converted = path.replace('\\', "/");
        if !is_absolute(&converted) && !converted.starts_with('/') {
            *word = json!(converted);
        }
    }
}

fn list<'a>(document: &'a mut Value, field: &str) -> &'a mut [Value] {
    document.get_mut(field).and_then(Value::as_array_mut).map(Vec::as_mut_slice).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_get_slashes_and_other_words_stay() {
        let mut document = json!({
            "command": ["python", r".\src\train.py", r"--pattern=\d+"],
            "inputs": [r"data\rows.csv", r"D:\sets\reviews\", "hf://a/b"],
            "workdir": r".\",
            "outputs": [r".\out\model\"],
        });
        convert(&mut document, &|path| path.ends_with(".py"));

        let expected = json!({
            "command": ["python", "./src/train.py", r"--pattern=\d+"],
            "inputs": ["data/rows.csv", { "from": "D:/sets/reviews/", "path": "reviews" }, "hf://a/b"],
            "workdir": "./",
            "outputs": ["out/model/"],
        });
        assert_eq!(document, expected);
    }
}
