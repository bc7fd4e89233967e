//! Credit scenarios: a market of several days in which some members cheat, and the checks that cheating does not pay.
//!
//! Each member runs the node's negotiator, observer, ledger, rating table and probe schedule. `market` generates the
//! work and the misconduct, and `member` is one member's credit state.

mod market;
mod member;

use crate::lived::Lived;
use consensus_credit::probe::OVERHEAD_PPM_MAX;
use std::collections::BTreeMap;

const HOUR_MS: u64 = 3_600_000;
/// The most that a provider which overstates may get, in percent of an honest member's work.
const OVERSTATER_PERCENT_MAX: u64 = 50;
/// The most that a provider which drops runs may get, likewise. A lucky streak wins it work for a while.
const DROPPER_PERCENT_MAX: u64 = 90;
/// The most that colluders may get, likewise. The margin is for chance.
const COLLUDER_PERCENT_MAX: u64 = 110;
/// The least that an honest newcomer or a reformed member must get, likewise.
const HONEST_PERCENT_MIN: u64 = 50;
/// Every member's probes must find an overstated claim within this time, in ms.
const DETECTION_MS_MAX: u64 = 24 * HOUR_MS;

/// What the members under study do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Conduct {
    /// After an honest first day, it undercuts the others and has half the cores that it claims.
    Overstates,
    /// It undercuts the others and loses 30 % of its runs.
    Drops,
    /// A third of the members rate each other 1,000 and all others 0.
    Colludes,
    /// Like `Drops`, and it leaves and joins under a new name every twelve hours.
    Rejoins,
    /// It is honest and joins on the last day.
    Joins,
    /// It loses every run for six hours and is honest afterwards.
    Reforms,
}

/// A defence that is removed, to show that a scenario can fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Control {
    /// The ranking gives credit no weight.
    ScoresOff,
    /// The score is the plain mean of the ratings.
    PlainMean,
    /// A provider that is a fifth behind the best score gets no work and no probes.
    BestOnly,
}

/// A credit scenario.
#[derive(Debug, Clone, Copy)]
pub struct CreditScenario {
    /// Unique name, as passed to `--scenario`.
    pub name: &'static str,
    /// The conduct and the expected outcome.
    pub about: &'static str,
    /// What the members under study do.
    pub conduct: Conduct,
    /// The control under which it fails.
    pub control: Control,
    /// Its duration. Shares are measured on the last day.
    pub days: u64,
}

/// All credit scenarios.
pub const ALL: [CreditScenario; 6] = [
    CreditScenario {
        name: "credit_overstates",
        about: "A cheap provider has half the cores that it claims; probes find it within a day, and it loses its share.",
        conduct: Conduct::Overstates,
        control: Control::ScoresOff,
        days: 2,
    },
    CreditScenario {
        name: "credit_drops",
        about: "A cheap provider loses 30 % of its runs, and with them most of its share.",
        conduct: Conduct::Drops,
        control: Control::ScoresOff,
        days: 3,
    },
    CreditScenario {
        name: "credit_colludes",
        about: "A third of the members praise each other and smear the rest; they gain no share.",
        conduct: Conduct::Colludes,
        control: Control::PlainMean,
        days: 2,
    },
    CreditScenario {
        name: "credit_rejoins",
        about: "A cheap provider that loses runs takes a new name twice a day; it does not regain its share.",
        conduct: Conduct::Rejoins,
        control: Control::ScoresOff,
        days: 2,
    },
    CreditScenario {
        name: "credit_newcomer",
        about: "An honest member joins an established federation and gets work on its first day.",
        conduct: Conduct::Joins,
        control: Control::BestOnly,
        days: 2,
    },
    CreditScenario {
        name: "credit_recovers",
        about: "A provider loses every run for six hours, then behaves; it regains its share within five days.",
        conduct: Conduct::Reforms,
        control: Control::BestOnly,
        days: 5,
    },
];

/// The figures of one simulation.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Figures {
    /// Awards on the last day for each member under study, in percent of those for each other member.
    pub work_percent: u64,
    /// The time until the last member's probes found the overstated claim, in ms.
    pub detection_ms: Option<u64>,
    /// The highest share of a region's server time that probes used, in parts per million. A probe counts as a whole
    /// server.
    pub overhead_ppm: u64,
}

/// Looks up a scenario by name.
pub fn find(name: &str) -> Option<CreditScenario> {
    ALL.into_iter().find(|scenario| scenario.name == name)
}

impl CreditScenario {
    /// Runs the scenario, optionally without a defence. `lines` records a readable timeline.
    pub fn live(&self, seed: u64, control: Option<Control>, lines: bool) -> (Lived, Figures) {
        let (world, figures) = market::run(self, seed, control, lines);
        let mut violations = world.invariants.violations().to_vec();
        violations.extend(self.check(&figures));
        let mut ends: BTreeMap<String, u32> = BTreeMap::new();
        for task in world.nodes.iter().flat_map(|node| node.disk.tasks()) {
            match &task.end {
                Some(end) => {
                    *ends
                        .entry(end.reason.as_ref().map_or("succeeded", |why| why.code.code()).to_owned())
                        .or_default() += 1;
                }
                None => violations.push(format!("all_end: {} never ended", task.task)),
            }
        }
        (Lived { trace: world.trace().hex(), lines: world.lines().to_vec(), violations, ends }, figures)
    }

    fn check(&self, figures: &Figures) -> Vec<String> {
        let mut violations = Vec::new();
        let allowed = match self.conduct {
            Conduct::Overstates => 0..=OVERSTATER_PERCENT_MAX,
            Conduct::Drops | Conduct::Rejoins => 0..=DROPPER_PERCENT_MAX,
            Conduct::Colludes => 0..=COLLUDER_PERCENT_MAX,
            Conduct::Joins | Conduct::Reforms => HONEST_PERCENT_MIN..=u64::MAX,
        };
        if !allowed.contains(&figures.work_percent) {
            violations.push(format!("honesty_pays: it got {} % of an honest member's work", figures.work_percent));
        }
        if self.conduct == Conduct::Overstates && figures.detection_ms.is_none_or(|ms| ms > DETECTION_MS_MAX) {
            violations.push("probes_work: a member did not find the overstated claim within 24 hours".to_owned());
        }
        if figures.overhead_ppm > OVERHEAD_PPM_MAX {
            violations.push(format!("probes_work: probes used {} ppm of a region", figures.overhead_ppm));
        }
        violations
    }
}

/// Runs every scenario with and without its defence. Returns a table, and whether all held and all controls failed.
pub fn report(seeds: std::ops::Range<u64>) -> (String, bool) {
    let mut text = "Work on the last day, in percent of an honest member's: mean (lowest-highest)\n".to_owned();
    let mut is_good = true;
    for scenario in ALL {
        text.push_str(&format!("{:<18}", scenario.name));
        let mut notes = String::new();
        for control in [None, Some(scenario.control)] {
            let runs = seeds.clone().map(|seed| scenario.live(seed, control, false));
            let (held, figures): (Vec<bool>, Vec<Figures>) =
                runs.map(|(lived, figures)| (lived.violations.is_empty(), figures)).unzip();
            is_good &= held.iter().all(|held| *held == control.is_none());
            let work = || figures.iter().map(|figures| figures.work_percent);
            let mean = work().sum::<u64>() / figures.len().max(1) as u64;
            let range = format!("{mean} ({}-{})", work().min().unwrap_or(0), work().max().unwrap_or(0));
            let label = control.map_or("with scores".to_owned(), |control| format!("control {control:?}"));
            let count = format!("{}/{}", held.iter().filter(|held| **held).count(), held.len());
            text.push_str(&format!(" {label}: {range:<16} held {count:<8}"));
            if let (None, Some(ms)) = (control, figures.iter().filter_map(|figures| figures.detection_ms).max()) {
                let ppm = figures.iter().map(|figures| figures.overhead_ppm).max().unwrap_or(0);
                let (hours, percent) = (ms as f64 / HOUR_MS as f64, ppm as f64 / 10_000.0);
                notes = format!(" found by all within {hours:.1} h, overhead {percent:.2} %");
            }
        }
        text = format!("{}{notes}\n", text.trim_end());
    }
    (text, is_good)
}
