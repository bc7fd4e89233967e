//! The line at the bottom of a terminal that shows what a task is doing, below the task's own output.

use crate::terminal;
use std::io::Write as _;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Draws on standard error. Whoever else prints must [`clear`](Self::clear) it first.
#[derive(Default)]
pub(crate) struct StatusLine(Mutex<State>);

#[derive(Default)]
struct State {
    is_drawn: bool,
    /// The task has not ended its line, as with a progress bar.
    is_mid_line: bool,
    is_disabled: bool,
    /// This program has printed a message since the task's last output.
    has_message: bool,
}

fn write(text: &str) {
    let _ = std::io::stderr().write_all(text.as_bytes());
}

impl StatusLine {
    /// Replaces the line, unless that would overwrite the task's output.
    pub fn draw(&self, text: &str) {
        let mut state = self.state();
        if !state.is_mid_line && !state.is_disabled {
            // Dim, and with wrapping off, because only one row can be cleared.
            write(&format!("\r\x1b[K\x1b[?7l\x1b[2m{}\x1b[22m\x1b[?7h", terminal::line(text)));
            state.is_drawn = true;
        }
    }

    /// Erases the line, or ends the task's, so that a message starts a line of its own.
    pub fn clear(&self) {
        if self.make_way(false) {
            write("\n");
        }
        self.state().has_message = true;
    }

    /// Whether a message was printed since the last call. The task's cursor must not go back above it.
    pub fn take_message(&self) -> bool {
        std::mem::take(&mut self.state().has_message)
    }

    /// Erases the line before the task's output. Returns whether its earlier output ended within a line.
    pub fn make_way(&self, ends_mid_line: bool) -> bool {
        let mut state = self.state();
        if std::mem::take(&mut state.is_drawn) {
            write("\r\x1b[K");
        }
        std::mem::replace(&mut state.is_mid_line, ends_mid_line)
    }

    /// Stops drawing, because a program such as `tee` may write to the terminal at any time.
    pub fn disable(&self) {
        self.make_way(false);
        self.state().is_disabled = true;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
