//! Reads a trace of server faults: a CSV file with the columns `start_s`, `duration_s` and `server`.

use super::SERVERS;
use crate::goodput::DAY_MS;
use crate::input::{InputError, Row, Table};
use std::path::Path;

const COLUMNS: [&str; 3] = ["start_s", "duration_s", "server"];
/// The longest trace. A longer one probably has a wrong unit.
const DAYS_MAX: u64 = 1_000;

/// A server's sudden death, and the time until it is repaired.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Fault {
    pub start_ms: u64,
    pub duration_ms: u64,
    pub server: u32,
}

/// The faults in the order of time. Whole weeks before the first are skipped, so a trace may have any epoch.
pub(super) fn read(path: &Path) -> anyhow::Result<Vec<Fault>> {
    let table = Table::read_exported(path, &COLUMNS)?;
    let mut faults: Vec<Fault> = table.rows().map(fault_of).collect::<Result<_, _>>()?;
    faults.sort_unstable();

    let (Some(first), Some(last)) = (faults.first(), faults.last()) else {
        anyhow::bail!("{} has no faults below its header", path.display());
    };
    let days = (last.start_ms - first.start_ms) / DAY_MS;
    anyhow::ensure!(
        days <= DAYS_MAX,
        "{} spans {days} days, and at most {DAYS_MAX} are replayed; `start_s` must be in seconds",
        path.display()
    );

    let skipped_ms = first.start_ms - first.start_ms % (7 * DAY_MS);
    faults.iter_mut().for_each(|fault| fault.start_ms -= skipped_ms);
    Ok(faults)
}

fn fault_of(row: Row<'_>) -> Result<Fault, InputError> {
    let ms = |column| row.within(column, 0.0, 1e10).map(|seconds| (seconds * 1000.0).round() as u64);

    let server = row.within("server", 0.0, f64::from(SERVERS - 1))?;
    if server.fract() != 0.0 {
        return Err(row.wrong("server", "a whole number"));
    }
    Ok(Fault { start_ms: ms("start_s")?, duration_ms: ms("duration_s")?, server: server as u32 })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_text(text: &str) -> Result<Vec<Fault>, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        read(file.path()).map_err(|error| error.to_string())
    }

    #[test]
    fn a_spreadsheets_export_and_a_later_epoch_give_the_same_faults() {
        let expected = vec![
            Fault { start_ms: 5_000, duration_ms: 0, server: 399 },
            Fault { start_ms: 60_000, duration_ms: 1_500, server: 7 },
        ];
        for text in [
            "start_s,duration_s,server,class\n60,1.5,7,GPU\n5,0,399,Fan\n",
            "\u{feff}Faults;;\r\n\r\nServer;Start s;DURATION_S\r\n399.0;604805;0\r\n;;\r\n7;604860;1.5\r\n",
        ] {
            assert_eq!(read_text(text).unwrap(), expected);
        }
    }

    #[test]
    fn an_error_names_its_cause() {
        for (rows, expected) in [
            ("", "has no faults"),
            ("1,2,400\n", "line 2, column `server`"),
            ("1,2,3\n1,-2,3\n", "line 3, column `duration_s`"),
            ("1,000,2,3\n", "line 2: the row has more cells"),
            ("1,2,3\n900000000,2,3\n", "must be in seconds"),
        ] {
            let error = read_text(&format!("start_s,duration_s,server\n{rows}")).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
