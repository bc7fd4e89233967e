//! SSH keys, and the user data with which cloud-init installs them. A guest can pass nothing else to its first boot.

use data_encoding::BASE64;
use node_api::problem::FieldError;
use serde_json::json;

const KEYS_MAX: usize = 8;
/// Enough for RSA with 8,192 bits. All keys together must fit the user data.
const KEY_BYTES_MAX: usize = 1_500;

/// Returns each distinct key as `TYPE BASE64`, without its comment. An error never repeats the input, which may be secret.
pub(crate) fn public_keys(lines: &[String]) -> Result<Vec<String>, FieldError> {
    if lines.len() > KEYS_MAX {
        return Err(FieldError::new("ssh_keys", format!("expected at most {KEYS_MAX} keys")));
    }

    let mut keys = Vec::new();
    for (index, line) in lines.iter().enumerate() {
        let why = match line.contains("PRIVATE KEY") {
            true => "is a private key: give the file that ends in .pub",
            false => "is no OpenSSH public key: expected one line like `ssh-ed25519 AAAA…`, without options",
        };
        let key = public_key(line).ok_or_else(|| FieldError::new("ssh_keys", format!("key {} {why}", index + 1)))?;
        if !keys.contains(&key) {
            keys.push(key);
        }
    }
    Ok(keys)
}

fn public_key(line: &str) -> Option<String> {
    let line = line.trim_start_matches('\u{feff}').trim();
    let mut words = line.split_ascii_whitespace();
    let kind = words.next()?;
    let text = words.next().filter(|text| text.len() <= KEY_BYTES_MAX && !line.contains('\n'))?;

    // The blob begins with the key's type as a string of RFC 4251.
    let blob = BASE64.decode(text.as_bytes()).ok()?;
    let (length, rest) = blob.split_first_chunk::<4>()?;
    let has_type = u32::from_be_bytes(*length) as usize == kind.len() && rest.starts_with(kind.as_bytes());
    let is_known = ["ssh-", "ecdsa-", "sk-"].iter().any(|prefix| kind.starts_with(prefix));

    (has_type && is_known && kind.len() <= 64).then(|| format!("{kind} {text}"))
}

/// The user data that lets the holders of `keys` log in as `login`, with sudo. JSON is valid YAML.
pub(crate) fn user_data(login: &str, keys: &[String]) -> String {
    if keys.is_empty() {
        return String::new();
    }

    let user = json!({
        "name": login,
        "shell": "/bin/bash",
        "sudo": "ALL=(ALL) NOPASSWD:ALL",
        "ssh_authorized_keys": keys,
    });
    format!("#cloud-config\n{}\n", json!({ "users": [user], "disable_root": login != "root" }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key() -> String {
        let blob = [&11_u32.to_be_bytes()[..], b"ssh-ed25519", &32_u32.to_be_bytes(), &[7; 32]].concat();
        format!("ssh-ed25519 {}", BASE64.encode(&blob))
    }

    #[test]
    fn a_key_loses_its_comment_however_its_file_was_saved() {
        let lines = [format!("\u{feff}{} ann@laptop\r\n", key()), format!("  {}", key())];
        assert_eq!(public_keys(&lines).unwrap(), [key()]);
    }

    #[test]
    fn anything_else_is_refused_without_being_repeated() {
        let private = "-----BEGIN OPENSSH PRIVATE KEY-----\nsecret".to_owned();
        let with_options = format!("command=\"secret\" {}", key());
        let with_more = format!("{}\nruncmd: [secret]", key());

        for line in [private, with_options, with_more, key().replace("ssh-ed25519", "ssh-rsa"), String::new()] {
            assert!(!public_keys(&[line]).unwrap_err().message.contains("secret"));
        }
    }

    #[test]
    fn the_user_data_gives_the_keys_to_the_login() {
        let data = user_data("causeway", &[key()]);
        let config: serde_json::Value = serde_json::from_str(data.strip_prefix("#cloud-config\n").unwrap()).unwrap();

        assert_eq!(config["users"][0]["name"], "causeway");
        assert_eq!(config["users"][0]["ssh_authorized_keys"], json!([key()]));
        assert_eq!(user_data("causeway", &[]), "");
    }
}
