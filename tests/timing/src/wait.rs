//! Waiting for a condition.

use std::fmt::Debug;
use std::time::{Duration, Instant};

/// How long a test waits for anything. Only a hang reaches it, however busy the machine is.
pub const DEADLINE: Duration = Duration::from_secs(120);

const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// Evaluates an expression again and again until it is `true`, `Some` or `Ok`, and returns the value inside.
///
/// The other arguments name what is awaited, as in `format!`. They are evaluated only after [`DEADLINE`], for a panic
/// that also shows the last `Err`. The caller must be async and depend on tokio; the expression may await.
///
/// ```ignore
/// timing::until!(node.is_leader(), "a leader");
/// let listener = timing::until!(TcpListener::bind(address).await, "{address} to be free");
/// ```
#[macro_export]
macro_rules! until {
    ($condition:expr, $($what:tt)+) => {{
        let wait = $crate::Wait::start();
        loop {
            let last = match $crate::Outcome::into_result($condition) {
                Ok(value) => break value,
                Err(last) => last,
            };
            let Some(pause) = wait.next_pause() else {
                panic!("timed out waiting for: {}; last result: {last}", format!($($what)+));
            };
            ::tokio::time::sleep(pause).await;
        }
    }};
}

/// The result of one check in [`until!`].
pub trait Outcome {
    /// What the wait returns.
    type Value;

    /// The value, or a description of the result if the wait must continue.
    fn into_result(self) -> Result<Self::Value, String>;
}

impl Outcome for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        if self { Ok(()) } else { Err("false".to_owned()) }
    }
}

impl<T> Outcome for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or_else(|| "None".to_owned())
    }
}

impl<T, E: Debug> Outcome for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.map_err(|error| format!("{error:?}"))
    }
}

/// The deadline and the pace of one [`until!`].
pub struct Wait {
    began: Instant,
}

impl Wait {
    /// Starts the clock.
    pub fn start() -> Self {
        Self { began: Instant::now() }
    }

    /// How long to sleep before the next check, or `None` after the deadline.
    ///
    /// The pause is a tenth of the time so far: a short wait ends promptly, and a long one costs little CPU.
    pub fn next_pause(&self) -> Option<Duration> {
        let waited = self.began.elapsed();
        (waited < DEADLINE).then(|| (waited / 10).clamp(PAUSE_MIN, PAUSE_MAX))
    }
}
