//! Sorts the table of runs by one column.

use node_api::problem::ApiError;
use node_api::tasks::table::TaskRow;
use std::cmp::Ordering;
use std::collections::BTreeSet;

const COLUMNS: [&str; 8] = ["name", "state", "chips", "time", "cost", "commit", "submitted", "index"];
/// The metrics and parameters that an error names.
const NAMES_SHOWN: usize = 20;

/// Numbers come before text.
#[derive(Debug, PartialEq, PartialOrd)]
enum Cell<'a> {
    Number(f64),
    Text(&'a str),
}

impl<'a> Cell<'a> {
    fn of_parameter(text: &'a str) -> Self {
        text.parse::<f64>().ok().filter(|number| number.is_finite()).map_or(Self::Text(text), Self::Number)
    }
}

fn cell<'a>(row: &'a TaskRow, key: &str) -> Option<Cell<'a>> {
    let metric = |name: &str| row.metrics.get(name).copied().map(Cell::Number);
    let parameter = |name: &str| row.parameters.get(name).map(|text| Cell::of_parameter(text));

    match key {
        "name" => Some(Cell::Text(&row.task.name)),
        "state" => Some(Cell::Text(&row.task.state)),
        "chips" => Some(Cell::Number(row.chip_milli as f64)),
        "time" => Some(Cell::Number(row.run_ms as f64)),
        "cost" => Some(Cell::Number(row.cost.as_ref()?.totals.iter().map(|cost| cost.amount_micro as f64).sum())),
        "commit" => row.git_commit.as_deref().map(Cell::Text),
        // An id begins with the time of its submission.
        "submitted" => Some(Cell::Text(&row.task.id)),
        "index" => row.task.element.as_ref().map(|element| Cell::Number(element.index.into())),
        _ => match key.split_once('.') {
            Some(("metrics", name)) => metric(name),
            Some(("parameters", name)) => parameter(name),
            _ => metric(key).or_else(|| parameter(key)),
        },
    }
}

/// Rows without a value come last in both directions.
fn compare(a: Option<Cell<'_>>, b: Option<Cell<'_>>, is_descending: bool) -> Ordering {
    match (a, b) {
        (Some(a), Some(b)) if is_descending => b.partial_cmp(&a).unwrap_or(Ordering::Equal),
        (Some(a), Some(b)) => a.partial_cmp(&b).unwrap_or(Ordering::Equal),
        (a, b) => a.is_none().cmp(&b.is_none()),
    }
}

/// Whether `order_by` names a metric or a parameter. An array has those only in its elements.
pub(super) fn compares_runs(order_by: &str) -> bool {
    !COLUMNS.contains(&order_by.strip_prefix('-').unwrap_or(order_by))
}

/// Sorts by `order_by`, which a `-` may precede. By a metric, the runs that succeeded come first. Equal rows keep their
/// order.
pub(super) fn sort(rows: &mut [TaskRow], order_by: &str) -> Result<(), ApiError> {
    let key = order_by.strip_prefix('-').unwrap_or(order_by);
    let is_descending = key != order_by;

    // A task that has not ended may still report the metric.
    let is_known = COLUMNS.contains(&key) || key.starts_with("metrics.") || key.starts_with("parameters.");
    let is_possible = |row: &TaskRow| cell(row, key).is_some() || row.task.ended_at.is_none();
    if !is_known && !rows.is_empty() && !rows.iter().any(is_possible) {
        let names: BTreeSet<&String> =
            rows.iter().flat_map(|row| row.metrics.keys().chain(row.parameters.keys())).collect();
        let names = names.into_iter().take(NAMES_SHOWN).map(String::as_str);
        let expected = COLUMNS.into_iter().chain(names).collect::<Vec<_>>().join(", ");
        return Err(ApiError::parameter("order_by", format!("no task has {key:?}: expected one of {expected}")));
    }

    // A run that crashed may have written a number that no finished run would have.
    let metric = key.strip_prefix("metrics.").unwrap_or(key);
    let is_metric = compares_runs(key) && rows.iter().any(|row| row.metrics.contains_key(metric));
    let is_doubtful = |row: &TaskRow| is_metric && (row.task.state != "succeeded" || cell(row, key).is_none());

    rows.sort_by(|a, b| {
        is_doubtful(a).cmp(&is_doubtful(b)).then_with(|| compare(cell(a, key), cell(b, key), is_descending))
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_sort_as_numbers_and_missing_values_come_last() {
        let sorted = |is_descending| {
            let mut values = [None, Some("10"), Some("adam"), Some("1e-3"), Some("9")];
            values.sort_by(|a, b| compare(a.map(Cell::of_parameter), b.map(Cell::of_parameter), is_descending));
            values.map(Option::unwrap_or_default)
        };

        assert_eq!(sorted(false), ["1e-3", "9", "10", "adam", ""]);
        assert_eq!(sorted(true), ["adam", "10", "9", "1e-3", ""]);
    }
}
