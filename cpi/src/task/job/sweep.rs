//! Sweeps: arrays whose elements stand for all combinations of some parameters' values.
//!
//! Only the origin knows a sweep. It writes an element's values into that element's document, so providers run an
//! ordinary task.

use super::{TaskArray, TaskDocument};
use crate::task::array::ARRAY_ELEMENTS_MAX;
use crate::task::is_variable_name;
use std::collections::BTreeSet;

const PARAMETERS_MAX: usize = 16;
const VALUE_CHARS_MAX: usize = 200;
/// The limit of a task's name.
const NAME_CHARS_MAX: usize = 64;
/// What an element keeps of its sweep's name if the values are long.
const STEM_CHARS_MIN: usize = 16;
const FOLDER_CHARS_MAX: usize = 100;

/// Why the field `sweep` is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SweepError {
    /// An entry is not `NAME=VALUES`.
    #[error("{0:?} is not NAME=VALUES: write lr=0.1,0.01 or seed=1..5, and in YAML put it in quotes")]
    Syntax(String),
    /// A name cannot be a variable's.
    #[error("{0:?} cannot name a variable: use letters, digits and _, and do not begin with CAUSEWAY_")]
    Name(String),
    /// Two entries have the same name.
    #[error("{0} is swept twice: list all of its values in one entry")]
    RepeatedName(String),
    /// A value is empty, too long or has a control character.
    #[error("each value of {0} must have 1 to {VALUE_CHARS_MAX} characters, without control characters")]
    Value(String),
    /// A value occurs twice.
    #[error("{name} has the value {value:?} twice")]
    RepeatedValue {
        /// The parameter.
        name: String,
        /// Its value.
        value: String,
    },
    /// A value looks like a range, but is not one.
    #[error("{0:?} is not a range of ascending whole numbers, such as 1..5: list the values with commas")]
    Range(String),
    /// There are too many parameters or combinations.
    #[error("a sweep has at most {PARAMETERS_MAX} parameters and {ARRAY_ELEMENTS_MAX} combinations")]
    TooLarge,
}

/// The parameters of a sweep with their values. The last parameter changes fastest from one index to the next.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sweep {
    parameters: Vec<(String, Vec<String>)>,
}

impl Sweep {
    /// Parses entries such as `lr=0.1,0.01` and `seed=1..5`.
    pub fn parse(entries: &[String]) -> Result<Self, SweepError> {
        let mut sweep = Self::default();

        for entry in entries {
            let (name, values) = entry.split_once('=').ok_or_else(|| SweepError::Syntax(shortened(entry)))?;
            let name = name.trim();
            if !is_variable_name(name) || name.starts_with("CAUSEWAY_") || name.len() > NAME_CHARS_MAX {
                return Err(SweepError::Name(shortened(name)));
            }
            if sweep.names().any(|earlier| earlier == name) {
                return Err(SweepError::RepeatedName(name.to_owned()));
            }

            sweep.parameters.push((name.to_owned(), values_of(name, values)?));
            if sweep.parameters.len() > PARAMETERS_MAX || sweep.combinations() > ARRAY_ELEMENTS_MAX {
                return Err(SweepError::TooLarge);
            }
        }
        Ok(sweep)
    }

    /// The sweep of a valid document, if it has one.
    pub fn of(entries: &[String]) -> Option<Self> {
        Self::parse(entries).ok().filter(|sweep| !sweep.parameters.is_empty())
    }

    /// The names of the parameters.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.parameters.iter().map(|(name, _)| name.as_str())
    }

    /// The number of elements.
    pub fn combinations(&self) -> usize {
        self.parameters.iter().map(|(_, values)| values.len()).fold(1, usize::saturating_mul)
    }

    /// The array that has all combinations.
    pub fn array(&self) -> TaskArray {
        TaskArray { indices: format!("0-{}", self.combinations() - 1), concurrency: None }
    }

    /// Each parameter with its value in the element `index`.
    pub fn values(&self, index: u32) -> Vec<(&str, &str)> {
        let mut rest = index as usize;
        let mut pairs = Vec::new();

        for (name, values) in self.parameters.iter().rev() {
            pairs.push((name.as_str(), values[rest % values.len()].as_str()));
            rest /= values.len();
        }
        pairs.reverse();
        pairs
    }

    fn label(&self, index: u32) -> String {
        let pairs: Vec<String> = self.values(index).iter().map(|(name, value)| format!("{name}={value}")).collect();
        pairs.join(",")
    }

    /// The folder of an element's outputs, as in `3-lr=0.1,seed=4`. The index keeps it unique.
    pub fn folder(&self, index: u32) -> String {
        let portable = |c: char| if c.is_alphanumeric() || "=,.+-".contains(c) { c } else { '_' };
        let mut label: String = self.label(index).chars().map(portable).collect();

        label.truncate(label.floor_char_boundary(FOLDER_CHARS_MAX));
        format!("{index}-{}", label.trim_end_matches('.'))
    }

    /// The name of an element, as in `train[lr=0.1,seed=4]`.
    fn element_name(&self, name: &str, index: u32) -> String {
        labelled_name(name, &self.label(index))
    }
}

/// `name[label]`, with both shortened to fit a task's name.
pub(super) fn labelled_name(name: &str, label: &str) -> String {
    let room = NAME_CHARS_MAX - "[]".len();
    let label: String = label.chars().take(room - name.chars().count().min(STEM_CHARS_MIN)).collect();
    let stem: String = name.chars().take(room - label.chars().count()).collect();
    format!("{stem}[{label}]")
}

fn shortened(text: &str) -> String {
    text.chars().take(40).collect()
}

fn values_of(name: &str, list: &str) -> Result<Vec<String>, SweepError> {
    let mut values = Vec::new();

    for value in list.split([',', '，']).map(str::trim) {
        if !(1..=VALUE_CHARS_MAX).contains(&value.chars().count()) || value.contains(char::is_control) {
            return Err(SweepError::Value(name.to_owned()));
        }

        match range_of(value)? {
            Some((first, last)) if last.abs_diff(first) >= ARRAY_ELEMENTS_MAX as u64 => {
                return Err(SweepError::TooLarge);
            }
            Some((first, last)) => values.extend((first..=last).map(|number| number.to_string())),
            None => values.push(value.to_owned()),
        }
        if values.len() > ARRAY_ELEMENTS_MAX {
            return Err(SweepError::TooLarge);
        }
    }

    let mut seen = BTreeSet::new();
    if let Some(value) = values.iter().find(|value| !seen.insert(*value)) {
        return Err(SweepError::RepeatedValue { name: name.to_owned(), value: value.clone() });
    }
    Ok(values)
}

/// The ends of `1..5`. Other text with two dots, such as `../data`, is a plain value unless both ends are numbers.
fn range_of(value: &str) -> Result<Option<(i64, i64)>, SweepError> {
    let is_number = |text: &str| text.trim().parse::<f64>().is_ok();
    let Some((first, last)) = value.split_once("..").filter(|(first, last)| is_number(first) && is_number(last)) else {
        return Ok(None);
    };

    match (first.trim().parse(), last.trim().parse()) {
        (Ok(first), Ok(last)) if first <= last => Ok(Some((first, last))),
        _ => Err(SweepError::Range(shortened(value))),
    }
}

/// Replaces each `{name}` once. `${name}` is left to the shell, which finds the value among its variables.
fn substitute(text: &str, values: &[(&str, &str)]) -> String {
    let mut result = String::new();
    let mut rest = text;

    while let Some((before, after)) = rest.split_once('{') {
        result.push_str(before);

        let named = values.iter().find_map(|(name, value)| Some((value, after.strip_prefix(name)?.strip_prefix('}')?)));
        match named.filter(|_| !before.ends_with('$')) {
            Some((value, following)) => {
                result.push_str(value);
                rest = following;
            }
            None => {
                result.push('{');
                rest = after;
            }
        }
    }
    result + rest
}

impl TaskDocument {
    /// Turns a sweep into its element `index`. The values go into the command, the paths, the variables and the name.
    pub fn select_sweep_element(&mut self, index: u32) {
        let Some(sweep) = Sweep::of(&std::mem::take(&mut self.job.sweep)) else { return };
        self.apply_values(&sweep.values(index));
        self.spec.name = sweep.element_name(&self.spec.name, index);
    }

    /// Writes each value in place of its `{name}`, and sets it as a variable.
    pub(super) fn apply_values(&mut self, values: &[(&str, &str)]) {
        let Self { spec, job } = self;
        let of_variants = spec.variants.iter_mut().flat_map(|variant| &mut variant.command);
        let words = spec.command.iter_mut().chain(of_variants).chain(job.args.iter_mut().flatten());
        for text in words.chain(spec.env.values_mut()) {
            *text = substitute(text, values);
        }
        self.each_path(|_, _, _, text| *text = substitute(text, values));

        self.spec.env.extend(values.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn parse(entries: &[&str]) -> Result<Sweep, SweepError> {
        Sweep::parse(&entries.iter().map(|entry| (*entry).to_owned()).collect::<Vec<_>>())
    }

    #[test]
    fn each_combination_has_one_index() {
        let sweep = parse(&["lr=0.1, 0.01", "seed=1..2,7"]).unwrap();
        let labels: Vec<String> = (0..6).map(|index| sweep.label(index)).collect();

        assert_eq!(sweep.array().indices, "0-5");
        assert_eq!(labels[..4], ["lr=0.1,seed=1", "lr=0.1,seed=2", "lr=0.1,seed=7", "lr=0.01,seed=1"]);
        assert_eq!(labels.iter().collect::<BTreeSet<_>>().len(), 6);
    }

    #[test]
    fn doubtful_entries_are_refused() {
        let refused: [&[&str]; 9] = [
            &["0.01"],
            &["a.b=1"],
            &["CAUSEWAY_RANK=1"],
            &["a=1", "a=2"],
            &["a=1,,2"],
            &["a=1..3,2"],
            &["a=0.1..0.5"],
            &["a=5..1"],
            &["a=1..1000", "b=1..1000"],
        ];
        for entries in refused {
            assert!(parse(entries).is_err(), "{entries:?}");
        }

        assert_eq!(parse(&["a=0..9223372036854775807"]), Err(SweepError::TooLarge));
        assert_eq!(parse(&["data=../a"]).unwrap().values(0), [("data", "../a")]);
    }

    #[test]
    fn an_element_has_its_values_only_where_a_declared_name_stands() {
        let document = json!({
            "name": "fit",
            "command": ["train", "--lr={lr}", "{other} {} ${lr} {{lr}}", "{tag}"],
            "outputs": [{ "path": "model-{lr}.pt" }],
            "sweep": ["lr=0.1,0.01", "tag={lr}"],
        });
        let mut task: TaskDocument = serde_json::from_value(document).unwrap();
        assert_eq!(task.job.array.as_ref().unwrap().indices, "0-1");

        task.select_sweep_element(1);
        assert_eq!(task.command, ["train", "--lr=0.01", "{other} {} ${lr} {0.01}", "{lr}"]);
        assert_eq!(task.outputs[0].path, "model-0.01.pt");
        assert_eq!(task.env["lr"], "0.01");
        assert_eq!(task.name, "fit[lr=0.01,tag={lr}]");
        assert!(task.job.sweep.is_empty());
    }

    #[test]
    fn names_and_folders_stay_valid_with_any_values() {
        let sweep = parse(&["model=org/../name", &format!("text={}", "长".repeat(200))]).unwrap();

        assert!(sweep.folder(0).starts_with("0-model=org_.._name,text=长"));
        assert!(sweep.folder(0).len() < 110);
        for name in ["a", &"n".repeat(64)] {
            assert_eq!(sweep.element_name(name, 0).chars().count(), 64);
        }
    }
}
