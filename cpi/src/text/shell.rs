//! Text as a word of a POSIX shell.

/// Puts `text` in single quotes, even if it needs none. `shlex` would leave it bare or use double quotes.
pub fn shell_quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}
