//! Conformance results files, and the documentation page generated from them.
//!
//! `make backends` writes one [`BackendResults`] per backend as JSON. [`Exceptions`] is the committed list of cases
//! that platforms cannot pass. The page has one section per backend, and only the text between its two markers is
//! replaced:
//!
//! ```text
//! <!-- conformance: slurm -->
//! ...
//! <!-- end of conformance: slurm -->
//! ```

use super::CaseResult;
use super::descriptions::describe;
use cpi::resource::ChipKind;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// The format of results files.
pub const RESULTS_FORMAT: u32 = 1;
/// Maximum exceptions per backend, including features not offered. Unlisted backends may have none.
pub const EXCEPTIONS_MAX: [(&str, usize); 9] = [
    ("kubernetes", 3),
    ("slurm", 3),
    ("slurm24", 3),
    ("openstack", 15),
    ("vmware", 20),
    ("local", 10),
    ("rest", 3),
    ("containers", 3),
    ("fake", 1),
];

/// Results of one backend.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackendResults {
    /// [`RESULTS_FORMAT`].
    pub format: u32,
    /// The backend's kind, for example `slurm`.
    pub backend: String,
    /// The test environment, naming any simulated parts: `Slurm 22.05.8, three slurmd on one machine`.
    pub platform: String,
    /// The date of the run, such as `2026-11-24`.
    pub taken: String,
    /// The cases in the suite's order.
    pub cases: Vec<CaseRecord>,
}

/// The stored result of one case.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CaseRecord {
    /// The case.
    pub case: String,
    /// Code of the kind of accelerator, for cases about one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chip: Option<String>,
    /// Absent if the case passed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// The backend lacks the feature and rejects it as unsupported.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub not_offered: bool,
    /// The substitute check that ran, if the real case could not be set up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instead: Option<String>,
}

impl BackendResults {
    /// Converts the suite's results.
    pub fn new(backend: &str, platform: &str, taken: &str, results: &[CaseResult]) -> Self {
        let record = |result: &CaseResult| CaseRecord {
            case: result.case.to_owned(),
            chip: result.chip.map(|chip| chip.code().to_owned()),
            failure: result.failure.clone(),
            not_offered: !result.offered,
            instead: result.instead.map(str::to_owned),
        };
        Self {
            format: RESULTS_FORMAT,
            backend: backend.to_owned(),
            platform: platform.to_owned(),
            taken: taken.to_owned(),
            cases: results.iter().map(record).collect(),
        }
    }

    /// Writes `FOLDER/BACKEND.json`.
    pub fn write(&self, folder: &std::path::Path) -> std::io::Result<()> {
        std::fs::create_dir_all(folder)?;
        let text = serde_json::to_vec_pretty(self).map_err(std::io::Error::other)?;
        std::fs::write(folder.join(format!("{}.json", self.backend)), text)
    }
}

/// The content of `adapters/conformance-exceptions.toml`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Exceptions {
    /// The list.
    pub exception: Vec<Exception>,
}

/// A case that a platform cannot pass, or whose feature the backend does not offer.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Exception {
    /// The backend's kind.
    pub backend: String,
    /// The case.
    pub case: String,
    /// Code of the kind of accelerator, for cases about one.
    #[serde(default)]
    pub chip: Option<String>,
    /// Why the platform cannot pass the case.
    pub reason: String,
    /// Skip the case, because it would only time out.
    #[serde(default)]
    pub untried: bool,
}

/// Why results or exceptions cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ResultsError {
    /// The file is malformed.
    #[error("{what}: {why}")]
    Syntax {
        /// Which file.
        what: String,
        /// The error and its location.
        why: String,
    },
    /// More exceptions than a backend may have.
    #[error("{backend} has {found} exceptions: expected at most {max}")]
    TooMany {
        /// The backend.
        backend: String,
        /// The number of exceptions.
        found: usize,
        /// The limit.
        max: usize,
    },
    /// The page has no section for the backend.
    #[error("the page has no section {marker:?}: add its start and end markers")]
    NoSection {
        /// The section's start marker.
        marker: String,
    },
}

/// The backend whose rules apply to `backend`. Both transports of the Slurm plugin must have the same results.
fn judged_as(backend: &str) -> &str {
    if backend == "slurm-ssh" { "slurm" } else { backend }
}

fn is_optional(backend: &str, case: &str) -> bool {
    super::jobs::is_optional(backend, case) || super::tenants::is_optional(backend, case)
}

impl Exceptions {
    /// Parses the list and checks the limit per backend.
    pub fn parse(text: &str) -> Result<Self, ResultsError> {
        let list: Self = toml::from_str(text)
            .map_err(|error| ResultsError::Syntax { what: "exceptions".to_owned(), why: error.to_string() })?;
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for exception in &list.exception {
            *counts.entry(&exception.backend).or_default() += 1;
            if exception.reason.trim().is_empty() {
                let why = format!("{}: {}: expected a reason", exception.backend, exception.case);
                return Err(ResultsError::Syntax { what: "exceptions".to_owned(), why });
            }
        }
        for (backend, found) in counts {
            let max = EXCEPTIONS_MAX.iter().find(|(name, _)| *name == backend).map_or(0, |(_, max)| *max);
            if found > max {
                return Err(ResultsError::TooMany { backend: backend.to_owned(), found, max });
            }
        }
        Ok(list)
    }

    /// Cases of a backend that are not tried.
    pub fn untried(&self, backend: &str) -> Vec<Exception> {
        self.exception.iter().filter(|one| one.untried && one.backend == judged_as(backend)).cloned().collect()
    }

    fn of(&self, backend: &str, case: &CaseRecord) -> Option<&Exception> {
        let backend = judged_as(backend);
        self.exception.iter().find(|one| one.backend == backend && one.case == case.case && one.chip == case.chip)
    }
}

/// Lists mismatches: cases that failed or are not offered without an exception, and exceptions that are unnecessary or
/// name an unknown case.
pub fn complaints(results: &BackendResults, exceptions: &Exceptions) -> Vec<String> {
    let backend = &results.backend;
    let mut found = Vec::new();
    for case in &results.cases {
        let name = name_of(case);
        match (&case.failure, exceptions.of(backend, case)) {
            (Some(failure), None) => found.push(format!("{backend}: {name} failed: {failure}")),
            (None, None) if case.not_offered && !is_optional(judged_as(backend), &case.case) => {
                found.push(format!("{backend}: {name} is not offered: add an exception with the reason"));
            }
            (None, Some(_)) if !case.not_offered => found.push(format!("{backend}: {name} held: delete its exception")),
            _ => {}
        }
    }
    for exception in exceptions.exception.iter().filter(|one| one.backend == judged_as(backend)) {
        // A run without this kind of accelerator has no cases for it.
        let was_run = exception.chip.is_none() || results.cases.iter().any(|case| case.chip == exception.chip);
        if was_run && !results.cases.iter().any(|case| case.case == exception.case && case.chip == exception.chip) {
            found.push(format!("{backend}: no case is called {}: delete its exception", exception.case));
        }
    }
    found
}

fn name_of(case: &CaseRecord) -> String {
    case.chip.as_ref().map_or_else(|| case.case.clone(), |chip| format!("{} ({chip})", case.case))
}

/// The section of one backend. It lists only the cases that did not simply hold.
fn section(results: &BackendResults, exceptions: &Exceptions) -> String {
    let cases = &results.cases;
    let passed = || cases.iter().filter(|case| case.failure.is_none() && !case.not_offered);
    let held = passed().filter(|case| case.instead.is_none()).count();
    let substituted = passed().count() - held;
    let not_offered = cases.iter().filter(|case| case.failure.is_none() && case.not_offered).count();
    let excepted =
        cases.iter().filter(|case| case.failure.is_some() && exceptions.of(&results.backend, case).is_some()).count();
    let failed = cases.len() - held - substituted - not_offered - excepted;
    let mut text = String::new();
    let _ = writeln!(
        text,
        "{}, {}: **{held} of {} cases held**, {substituted} by a substitute only, {not_offered} not offered, \
         {excepted} failed by exception, {failed} failed.\n",
        results.platform,
        results.taken,
        cases.len()
    );
    let chips: Vec<&str> = [ChipKind::Gpu, ChipKind::Npu, ChipKind::Fpg].iter().map(|kind| kind.code()).collect();
    let outcome = |case: &CaseRecord| match (&case.failure, exceptions.of(&results.backend, case)) {
        (None, Some(exception)) if case.not_offered => format!("not offered: {}", exception.reason.trim()),
        (None, None) if case.not_offered => "not offered".to_owned(),
        (None, _) => case.instead.as_ref().map_or_else(|| "held".to_owned(), |what| format!("substitute: {what}")),
        (Some(_), Some(exception)) => format!("no: {}", exception.reason.trim()),
        (Some(_), None) => "**failed**".to_owned(),
    };
    text.push_str("| case | outcome |\n|---|---|\n");
    let listed: Vec<&CaseRecord> = cases.iter().filter(|case| case.chip.is_none() && outcome(case) != "held").collect();
    for alike in listed.chunk_by(|a, b| outcome(a) == outcome(b)) {
        let names: Vec<_> = alike.iter().map(|case| describe(&case.case)).collect();
        let _ = writeln!(text, "| {} | {} |", names.join("; "), outcome(alike[0]));
    }
    let of_chips: Vec<&CaseRecord> = cases.iter().filter(|case| case.chip.is_some()).collect();
    if of_chips.iter().any(|case| outcome(case) != "held") {
        let _ =
            writeln!(text, "\n| case of accelerators | {} |\n|---|{}", chips.join(" | "), "---|".repeat(chips.len()));
        let mut names: Vec<&str> = Vec::new();
        for case in &of_chips {
            if !names.contains(&case.case.as_str()) {
                names.push(&case.case);
            }
        }
        for name in names {
            let cell = |chip: &&str| {
                let case = of_chips.iter().find(|case| case.case == name && case.chip.as_deref() == Some(chip));
                case.map_or_else(|| "not run".to_owned(), |case| outcome(case))
            };
            let cells: Vec<String> = chips.iter().map(cell).collect();
            let _ = writeln!(text, "| {} | {} |", describe(name), cells.join(" | "));
        }
    }
    text
}

/// `page` with the section of this backend replaced.
///
/// # Errors
/// [`ResultsError::NoSection`].
pub fn into_page(page: &str, results: &BackendResults, exceptions: &Exceptions) -> Result<String, ResultsError> {
    let begin = format!("<!-- conformance: {} -->\n", results.backend);
    let end = format!("<!-- end of conformance: {} -->", results.backend);
    let missing = || ResultsError::NoSection { marker: begin.trim().to_owned() };
    let from = page.find(&begin).ok_or_else(missing)? + begin.len();
    let to = page[from..].find(&end).ok_or_else(missing)? + from;
    Ok(format!("{}{}{}", &page[..from], section(results, exceptions), &page[to..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(case: &str, chip: Option<&str>, failure: Option<&str>) -> CaseRecord {
        CaseRecord {
            case: case.to_owned(),
            chip: chip.map(str::to_owned),
            failure: failure.map(str::to_owned),
            not_offered: false,
            instead: None,
        }
    }

    fn results() -> BackendResults {
        BackendResults {
            format: RESULTS_FORMAT,
            backend: "slurm".to_owned(),
            platform: "Slurm".to_owned(),
            taken: "2026-11-24".to_owned(),
            cases: vec![
                record("it_runs", None, None),
                record("it_moves", None, Some("cannot")),
                record("one_chip", Some("GPU"), None),
                record("one_chip", Some("NPU"), Some("none")),
            ],
        }
    }

    const LIST: &str = r#"
        [[exception]]
        backend = "slurm"
        case = "it_moves"
        reason = "jobs stay where they are"
    "#;

    #[test]
    fn a_section_is_replaced_and_nothing_else() {
        let page = "a\n<!-- conformance: slurm -->\nold\n<!-- end of conformance: slurm -->\nb\n";
        let exceptions = Exceptions::parse(LIST).unwrap();
        let new = into_page(page, &results(), &exceptions).unwrap();
        assert!(new.starts_with("a\n<!-- conformance: slurm -->\nSlurm, 2026-11-24: **2 of 4 cases held**"), "{new}");
        assert!(!new.contains("| it runs |"), "{new}");
        assert!(new.contains("| it moves | no: jobs stay where they are |"), "{new}");
        assert!(new.contains("| one chip | held | **failed** | not run |"), "{new}");
        assert!(new.ends_with("<!-- end of conformance: slurm -->\nb\n") && !new.contains("old"), "{new}");
        assert_eq!(into_page(&new, &results(), &exceptions).unwrap(), new);
        assert!(into_page("none", &results(), &exceptions).is_err());
    }

    #[test]
    fn unexpected_failures_and_unnecessary_exceptions_are_reported() {
        let found = complaints(&results(), &Exceptions::parse(LIST).unwrap());
        assert_eq!(found, ["slurm: one_chip (NPU) failed: none"]);
        let found = complaints(&results(), &Exceptions::parse(&LIST.replace("it_moves", "it_runs")).unwrap());
        assert!(found.contains(&"slurm: it_runs held: delete its exception".to_owned()), "{found:?}");
        let found = complaints(&results(), &Exceptions::parse(&LIST.replace("it_moves", "it_flies")).unwrap());
        assert!(found.contains(&"slurm: no case is called it_flies: delete its exception".to_owned()), "{found:?}");
    }

    #[test]
    fn slurm_through_ssh_has_the_exceptions_of_slurm() {
        let results = BackendResults { backend: "slurm-ssh".to_owned(), ..results() };
        let found = complaints(&results, &Exceptions::parse(LIST).unwrap());
        assert_eq!(found, ["slurm-ssh: one_chip (NPU) failed: none"]);
    }

    #[test]
    fn a_feature_that_is_not_offered_needs_an_exception_too() {
        let mut results = results();
        results.cases.truncate(2);
        results.cases[1] = CaseRecord { not_offered: true, ..record("it_moves", None, None) };
        let found = complaints(&results, &Exceptions::default());
        assert_eq!(found, ["slurm: it_moves is not offered: add an exception with the reason"]);
        assert_eq!(complaints(&results, &Exceptions::parse(LIST).unwrap()), Vec::<String>::new());
        // The run had no NPU cases, so the NPU exception is not reported as unknown.
        let of_chips = Exceptions::parse(&format!("{LIST}\n{LIST}\nchip = \"NPU\"")).unwrap();
        assert_eq!(complaints(&results, &of_chips), Vec::<String>::new());
    }

    #[test]
    fn job_features_are_required_of_backends_with_the_runner() {
        let cases = vec![CaseRecord { not_offered: true, ..record("folders_are_unpacked_and_returned", None, None) }];
        for (backend, count) in [("slurm", 1), ("slurm-ssh", 1), ("rest", 0)] {
            let results = BackendResults { backend: backend.to_owned(), cases: cases.clone(), ..results() };
            assert_eq!(complaints(&results, &Exceptions::default()).len(), count, "{backend}");
        }
    }

    #[test]
    fn a_substitute_is_named_and_does_not_count_as_held() {
        let result =
            CaseResult { case: "it_runs", chip: None, failure: None, offered: true, instead: Some("it walks") };
        let text = section(&BackendResults::new("slurm", "Slurm", "today", &[result]), &Exceptions::default());
        assert!(
            text.contains("**0 of 1 cases held**, 1 by a substitute only") && text.contains(" 0 failed."),
            "{text}"
        );
        assert!(text.contains("| it runs | substitute: it walks |"), "{text}");
    }

    #[test]
    fn exceptions_are_limited_and_need_a_reason() {
        let many = ["a", "b", "c", "d"].map(|case| LIST.replace("it_moves", case)).concat();
        assert!(matches!(Exceptions::parse(&many), Err(ResultsError::TooMany { found: 4, max: 3, .. })));
        assert!(Exceptions::parse(LIST).unwrap().untried("slurm").is_empty());
        let untried = Exceptions::parse(&format!("{LIST}\nuntried = true")).unwrap();
        assert_eq!((untried.untried("slurm").len(), untried.untried("vmware").len()), (1, 0));
        assert!(Exceptions::parse(&LIST.replace("slurm", "nowhere")).is_err());
        assert!(Exceptions::parse(&LIST.replace("jobs stay where they are", " ")).is_err());
        Exceptions::parse(include_str!("../../../conformance-exceptions.toml")).unwrap();
    }
}
