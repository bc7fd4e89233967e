//! Formats the demo job's final report.

use crate::job::TaskOutcome;
use comfy_table::{CellAlignment, ContentArrangement, Table, presets};

/// Renders a table of timings, followed by each task's placement reason and check result. The round-trip time is shown
/// next to the decision time because it is the lower bound.
pub fn task_outcomes(outcomes: &[TaskOutcome]) -> String {
    let mut table = Table::new();
    table.load_style(presets::UTF8_NO_BORDERS).set_content_arrangement(ContentArrangement::Disabled);
    table.set_header([
        "task",
        "ran in (region / pool / class)",
        "round trip",
        "decided in",
        "ran for",
        "total time",
        "check",
    ]);
    for outcome in outcomes {
        let ms = |value: Option<u64>| value.map_or_else(|| "?".to_owned(), |value| format!("{value} ms"));
        let place =
            if outcome.placed_right { outcome.place.clone() } else { format!("{} (WRONG REGION)", outcome.place) };
        table.add_row([
            outcome.name.clone(),
            place,
            format!("{:.1} ms", outcome.rtt_ms),
            ms(outcome.decided_ms),
            ms(outcome.wall_ms),
            format!("{:.1} s", outcome.here_after_s),
            if outcome.verdict.is_ok() { "passed".to_owned() } else { "FAILED".to_owned() },
        ]);
    }
    for column in 2..=5 {
        if let Some(column) = table.column_mut(column) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    let mut out = format!("{table}\n");
    for outcome in outcomes {
        let check = match &outcome.verdict {
            Ok(verdict) => &verdict.fact,
            Err(problem) => problem,
        };
        out.push_str(&format!(
            "{} ({})\n  placement: {}\n  check:     {check}\n",
            outcome.name, outcome.id, outcome.why
        ));
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wrong_region_and_a_failed_check_stand_out() {
        let outcome = TaskOutcome {
            name: "lu-fp64".to_owned(),
            id: "x".to_owned(),
            place: "beijing / general / xeon-112".to_owned(),
            placed_right: false,
            why: String::new(),
            decided_ms: None,
            rtt_ms: 28.3,
            wall_ms: Some(1700),
            here_after_s: 3.25,
            verdict: Err("the scaled residual is 1e9".to_owned()),
        };
        assert!(!outcome.holds());
        let text = task_outcomes(&[outcome]);
        assert!(text.contains("WRONG REGION") && text.contains("FAILED") && text.contains("28.3 ms"), "{text}");
    }
}
