//! OpenSSH's escape: `~.` at the beginning of a line disconnects, and `~~` sends one `~`.

/// Where in a line the user is typing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Escape {
    #[default]
    LineStart,
    /// The `~` is held back until the next key.
    AfterTilde,
    InLine,
}

impl Escape {
    /// Returns what to send of `typed`, or `None` to disconnect.
    pub fn filter(&mut self, typed: &[u8]) -> Option<Vec<u8>> {
        let mut passed = Vec::with_capacity(typed.len() + 1);
        for &byte in typed {
            match (*self, byte) {
                (Self::LineStart, b'~') => {
                    *self = Self::AfterTilde;
                    continue;
                }
                (Self::AfterTilde, b'.') => return None,
                (Self::AfterTilde, other) if other != b'~' => passed.push(b'~'),
                _ => {}
            }

            passed.push(byte);
            *self = if matches!(byte, b'\r' | b'\n') { Self::LineStart } else { Self::InLine };
        }
        Some(passed)
    }
}

#[cfg(test)]
mod tests {
    use super::Escape;

    #[test]
    fn only_a_tilde_and_a_dot_at_the_beginning_of_a_line_disconnect() {
        let mut escape = Escape::default();
        assert_eq!(escape.filter(b"~/a ~.\r~~.\r~").unwrap(), b"~/a ~.\r~.\r");
        assert_eq!(escape.filter(b"."), None);
    }
}
