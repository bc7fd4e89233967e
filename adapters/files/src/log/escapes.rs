//! The forms in which programs usually print a value: escaped for JSON, Python, a shell or a URL, or in Base64.

use data_encoding::{BASE64, BASE64URL};
use std::collections::BTreeSet;

/// Shorter pieces of Base64 occur by chance.
const BASE64_CHARS_MIN: usize = 8;
/// The line lengths of `base64` and of `openssl base64`.
const BASE64_WIDTHS: [usize; 2] = [76, 64];

/// The forms of `secret` without the white space around it, including the plain one.
pub(super) fn forms(secret: &[u8]) -> BTreeSet<Vec<u8>> {
    let value = secret.trim_ascii();
    let mut texts = BTreeSet::new();
    if let Ok(text) = std::str::from_utf8(value) {
        texts.extend(json(text));
        texts.extend(shell(text));
        texts.extend(python(text.chars(), char::is_control));
        // A JSON logger escapes a message once more.
        let twice: Vec<_> = texts.iter().map(|once| json_string(once)).collect();
        texts.extend(twice);
    }
    texts.extend(python(value.iter().copied().map(char::from), |c| !matches!(c, ' '..='~')));
    texts.extend(url(value));
    let mut forms: BTreeSet<_> = texts.into_iter().map(String::into_bytes).collect();
    forms.extend(base64(secret).into_iter().filter(|form| form.len() >= BASE64_CHARS_MIN));
    forms.insert(value.to_vec());
    forms
}

/// Replaces the characters for which `escape` returns a text.
fn escaped(chars: impl Iterator<Item = char>, escape: impl Fn(char) -> Option<String>) -> String {
    chars.fold(String::new(), |mut text, c| {
        match escape(c) {
            Some(replacement) => text.push_str(&replacement),
            None => text.push(c),
        }
        text
    })
}

fn json_string(text: &str) -> String {
    let quoted = serde_json::Value::from(text).to_string();
    quoted[1..quoted.len() - 1].to_owned()
}

/// As PHP, Python, Go and JavaScript write it.
fn json(text: &str) -> [String; 4] {
    let plain = json_string(text);
    let units =
        |c: char| c.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")).collect::<Vec<_>>().concat();
    let ascii = escaped(plain.chars(), |c| (c > '~').then(|| units(c)));
    [ascii.replace('/', "\\/"), ascii, escaped(plain.chars(), |c| "<>&".contains(c).then(|| units(c))), plain]
}

/// `repr` between single and between double quotes. The former is also bash's `$'…'`.
fn python(chars: impl Iterator<Item = char>, needs_hex: fn(char) -> bool) -> [String; 2] {
    let text = escaped(chars, |c| match c {
        '\\' | '\n' | '\r' | '\t' => Some(c.escape_default().to_string()),
        _ => needs_hex(c).then(|| format!("\\x{:02x}", u32::from(c))),
    });
    [text.replace('\'', "\\'"), text]
}

/// As `set -x`, `shlex.quote`, `export -p` and `printf %q` write it.
fn shell(text: &str) -> [String; 4] {
    let backslashed = |special: &str| escaped(text.chars(), |c| special.contains(c).then(|| format!("\\{c}")));
    [
        text.replace('\'', r"'\''"),
        text.replace('\'', r#"'"'"'"#),
        backslashed("\"\\$`"),
        backslashed(" !\"$&'()*,;<>?[\\]^`{|}"),
    ]
}

/// Encoders differ in the punctuation that they keep, and in how they write a space.
fn url(value: &[u8]) -> impl Iterator<Item = String> {
    ["-_.~", "-_.~/", "-_.~!*'()", "-_.*"].into_iter().flat_map(move |kept| {
        let encode =
            |c: char| (!c.is_ascii_alphanumeric() && !kept.contains(c)).then(|| format!("%{:02X}", u32::from(c)));
        let text = escaped(value.iter().copied().map(char::from), encode);
        [text.replace("%20", "+"), text]
    })
}

fn base64(secret: &[u8]) -> Vec<Vec<u8>> {
    let (value, mut forms) = (secret.trim_ascii(), Vec::new());
    // On its own, also with the newline that `echo` adds.
    for whole in [value.to_vec(), secret.to_vec(), [value, b"\n"].concat(), [secret, b"\n"].concat()] {
        let text = BASE64.encode(&whole).into_bytes();
        forms.extend(BASE64_WIDTHS.map(|width| text.chunks(width).collect::<Vec<_>>().join(&b'\n')));
        forms.push(text);
    }
    // Within a longer text, such as `user:password`: at each alignment, the characters that depend only on the value.
    for shift in 0..3_usize {
        let shifted = [&[0; 2][..shift], value].concat();
        let own = (shift * 8).div_ceil(6)..shifted.len() * 8 / 6;
        for text in [BASE64.encode(&shifted), BASE64URL.encode(&shifted)] {
            forms.extend(text.as_bytes().get(own.clone()).map(<[u8]>::to_vec));
        }
    }
    forms
}
