//! The violations of a run, the pairs of object and event that it covered, and its report.

use super::events::Event;
use super::memory::Memory;
use super::objects::Kind;
use super::shell::Shell;
use clap::ValueEnum as _;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;
use std::rc::Rc;

/// What a violation breaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Check {
    /// What was acknowledged reads back equal, or is reported lost after a fault that can lose it.
    Durability,
    /// Every process, reservation, file and charge has an owner who can see and stop it.
    Ownership,
    /// What waits gives a true reason, and goes on once that is removed.
    Progress,
    /// After everything is deleted, nothing is held, and the ledgers agree and stand still.
    Emptiness,
    /// A marked record is never readable outside its allowed regions.
    Residency,
    /// No hard limit is exceeded by more than the stated bound, and no rent exceeds its price times its time.
    Limits,
    /// No task is charged more than its quote, beyond the stated bound.
    Quotes,
    /// No guest runs in a pool that nobody has priced.
    Prices,
    /// The totals by user, project and object equal the charges on the invoices.
    Totals,
    /// A network event neither freezes a run nor makes it begin again, and an outage stops no funded job.
    Continuity,
    /// A session or a service's request goes on, or ends promptly with an error. The next one works.
    Sessions,
    /// Each loss, wrong clock and fault of an engine is reported to the operator, until it is over.
    Alerts,
    /// No month closes early.
    Months,
    /// A healthy federation does what its users ask.
    Action,
    /// Every node and worker comes back, and none panics.
    Recovery,
}

struct Violation {
    check: Check,
    subject: String,
    after: String,
    detail: String,
}

pub struct Findings {
    seed: u64,
    shell: Rc<Shell>,
    /// The description of the latest event.
    step: String,
    violations: Vec<Violation>,
    coverage: BTreeMap<Event, BTreeSet<Kind>>,
    pub memory: Memory,
}

impl Findings {
    pub fn new(seed: u64, shell: Rc<Shell>) -> Self {
        Self {
            seed,
            shell,
            step: "setup".to_owned(),
            violations: Vec::new(),
            coverage: BTreeMap::new(),
            memory: Memory::default(),
        }
    }

    pub fn announce(&self, line: &str) {
        println!("{:>5} s  {line}", self.shell.elapsed().as_secs());
        self.shell.note(line);
    }

    pub fn begin(&mut self, step: &str) {
        self.announce(step);
        self.step = step.to_owned();
    }

    pub fn cover(&mut self, event: Event, kinds: Vec<Kind>) {
        self.coverage.entry(event).or_default().extend(kinds);
    }

    /// Whether this violation is reported already, so that nothing waits for it again.
    pub fn has(&self, check: Check, subject: &str) -> bool {
        self.violations.iter().any(|known| known.check == check && known.subject == subject)
    }

    /// Whether this check has failed, and no other.
    pub fn has_only(&self, check: Check) -> bool {
        !self.violations.is_empty() && self.violations.iter().all(|known| known.check == check)
    }

    pub fn add(&mut self, check: Check, subject: &str, error: &anyhow::Error) {
        let detail = format!("{error:#}");
        self.announce(&format!("VIOLATION of {check:?} by {subject}: {detail}"));
        self.violations.push(Violation { check, subject: subject.to_owned(), after: self.step.clone(), detail });
    }

    pub fn record(&mut self, check: Check, subject: &str, result: anyhow::Result<()>) {
        if let Err(error) = result {
            self.add(check, subject, &error);
        }
    }

    /// Prints the report, writes `report.txt` and `report.json`, and returns whether the run passed.
    pub fn write(&self, folder: &Path) -> anyhow::Result<bool> {
        let passed = self.violations.is_empty();
        if !passed {
            println!("\nThe commands of seed {}:\n{}", self.seed, std::fs::read_to_string(&self.shell.journal)?);
        }

        let mut text = String::new();
        let report = json!({
            "seed": self.seed,
            "passed": passed,
            "coverage": self.write_coverage(&mut text)?,
            "memory": self.memory.write(&mut text)?,
            "violations": self.write_violations(&mut text)?,
        });

        print!("\n{text}");
        std::fs::write(folder.join("report.txt"), text)?;
        std::fs::write(folder.join("report.json"), format!("{report:#}\n"))?;
        Ok(passed)
    }

    fn write_coverage(&self, text: &mut String) -> anyhow::Result<Value> {
        let kinds = Kind::value_variants();
        let covered: usize = self.coverage.values().map(BTreeSet::len).sum();
        let titles: Vec<String> = kinds.iter().map(|kind| kind.name()).collect();
        writeln!(text, "Covered {covered} of {} pairs", kinds.len() * Event::value_variants().len())?;
        writeln!(text, "{:20} {}", "", titles.join(" "))?;

        let mut pairs = json!({});
        for (event, met) in &self.coverage {
            write!(text, "{:20}", event.name())?;
            for kind in kinds {
                write!(text, " {:^1$}", if met.contains(kind) { "x" } else { "-" }, kind.name().len())?;
            }
            writeln!(text)?;
            pairs[event.name()] = met.iter().map(|kind| kind.name()).collect();
        }
        Ok(pairs)
    }

    fn write_violations(&self, text: &mut String) -> anyhow::Result<Vec<Value>> {
        writeln!(text, "\nViolations with seed {}: {}", self.seed, self.violations.len())?;

        let mut listed = Vec::new();
        for Violation { check, subject, after, detail } in &self.violations {
            writeln!(text, "FAILED  {check:?} of {subject}, after {after}: {detail}")?;
            listed.push(json!({ "check": format!("{check:?}"), "subject": subject, "after": after, "detail": detail }));
        }
        Ok(listed)
    }
}
