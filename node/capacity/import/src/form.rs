//! Reads a form as a sheet with one row for each server class, so that its values mean what they mean in a file.

use crate::grid::{Grid, Row};
use crate::header::Header;
use crate::options::Rules;
use crate::values::normalize;
use crate::{Import, Models, Problem};
use cpi::dictionary::Dictionary;

/// The fields that describe the whole pool. Each is also the header of a column.
pub const POOL_FIELDS: [&str; 10] = [
    "pool",
    "backend",
    "partner",
    "compute_class",
    "firmness",
    "currency",
    "core_price",
    "memory_price",
    "chip_price",
    "carbon",
];
/// The fields that describe one server class.
pub const CLASS_FIELDS: [&str; 8] =
    ["server_class", "servers", "cpu_model", "cores", "memory", "storage", "chip", "chips"];
/// The most server classes in a form.
pub const CLASSES_MAX: usize = 100;

/// Reads the values of [`POOL_FIELDS`] and [`CLASS_FIELDS`]. An empty one is not stated. Memory without a unit is in GiB,
/// and storage in GB.
///
/// # Errors
/// Problems whose place is a field, such as `currency` or `classes.0.memory`.
pub fn read(pool: &[String; 10], classes: &[[String; 8]], dictionary: &Dictionary) -> Result<Import, Vec<Problem>> {
    if !(1..=CLASSES_MAX).contains(&classes.len()) {
        let message = format!("expected 1 to {CLASSES_MAX} server classes");
        return Err(vec![Problem { place: "classes".to_owned(), message }]);
    }
    let names: Vec<String> = POOL_FIELDS.into_iter().chain(CLASS_FIELDS).map(str::to_owned).collect();
    let mut grid = Grid::default();
    for (number, class) in (1..).zip(classes) {
        let mut row = Row::default();
        pool.iter().chain(class).enumerate().for_each(|(column, text)| row.set(column, &normalize(text)));
        grid.rows.insert(number, row);
    }
    // A form labels each field with its unit, so an implausible value gets only a note.
    let mut rules = Rules::default();
    rules.confirm = true;
    crate::rows::read(&Header::of_form(names), &grid, &rules, &Models::new(dictionary)).map(|reading| reading.import)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn form(pool: &str, classes: &[&str]) -> Result<Import, Vec<Problem>> {
        fn cells<const N: usize>(text: &str) -> [String; N] {
            std::array::from_fn(|index| text.split('|').nth(index).unwrap_or_default().to_owned())
        }
        read(&cells(pool), &classes.iter().map(|class| cells(class)).collect::<Vec<_>>(), &Dictionary::latest())
    }

    #[test]
    fn a_form_gives_the_same_pool_as_a_clean_file() {
        let filled = form("Total|fake||智算|||||１２.５元", &["a|４台||2*32|512|3.84T|A100-80G|8卡"]).unwrap();
        let file = "server_class,pool,backend,compute_class,currency,chip_price,servers,cores,memory,storage,chip,chips\n\
                    a,total,fake,IC,CNY,12.5,4,64,512G,3840G,NVA100S80,8\n";
        let [clean] = &crate::read(file.as_bytes(), None, &Dictionary::latest()).unwrap().pools[..] else { panic!() };
        assert_eq!(filled.pools, [crate::Pool { row: 1, ..clean.clone() }]);
    }

    #[test]
    fn each_problem_names_its_field_once() {
        let problems = form("p|||||dollars", &["a|1||8|lots", "b|1||8|32||A100|8", ""]).unwrap_err();
        let places: Vec<&str> = problems.iter().map(|problem| problem.place.as_str()).collect();
        let expected = [
            "classes.0.memory",
            "currency",
            "classes.1.chip",
            "classes.2.servers",
            "classes.2.cores",
            "classes.2.memory",
        ];
        assert_eq!(places, expected);
        assert_eq!(form("p", &[]).unwrap_err()[0].place, "classes");
    }
}
