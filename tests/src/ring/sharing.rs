//! One federation for several cases. Each test runs in a process of its own, so cases that share are one test.

use futures::FutureExt as _;
use futures::future::LocalBoxFuture;
use std::panic::AssertUnwindSafe;

/// Runs functions of the form `async fn(&Ring)` one after another on the same federation. A case must leave no task
/// running and change no member or setting. Its users, task names and idempotency keys must be its own. A case that
/// counts everything on a node comes first.
#[macro_export]
macro_rules! share {
    ($ring:expr, [$($case:path),+ $(,)?]) => {
        $crate::ring::run_cases(vec![$((stringify!($case), Box::pin($case($ring)))),+])
    };
}

/// Runs all cases, and then panics with the names of those that failed.
pub async fn run_cases(cases: Vec<(&str, LocalBoxFuture<'_, ()>)>) {
    let mut failed = Vec::new();
    for (name, case) in cases {
        eprintln!("case {name}");
        if AssertUnwindSafe(case).catch_unwind().await.is_err() {
            failed.push(name);
        }
    }

    assert!(failed.is_empty(), "these cases failed: {failed:?}");
}

#[cfg(test)]
mod tests {
    async fn is_one(number: u8) {
        assert_eq!(number, 1);
    }

    async fn is_two(number: u8) {
        assert_eq!(number, 2);
    }

    #[tokio::test]
    #[should_panic(expected = r#"failed: ["is_one", "is_one"]"#)]
    async fn a_failed_case_is_named_and_stops_no_other() {
        share!(2, [is_one, is_two, is_one]).await;
    }
}
