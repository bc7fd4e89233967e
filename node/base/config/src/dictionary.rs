//! Compares a configuration with a dictionary release: the region's country, and the models of its pools.
//!
//! These problems do not stop a node from starting. Its country is fixed in the registry at admission, and its
//! federation may publish a model later.

use crate::config::Config;
use crate::load::Loaded;
use crate::{ConfigProblem, RegionConfig};
use adapter_contract::chips::suspect_model;
use cpi::dictionary::{Dictionary, generic_model};
use cpi::resource::ChipKind;

impl RegionConfig {
    /// The country of `city`: from the dictionary, or else from the form of the code. `None` if the code is malformed.
    pub fn country_of_city(&self) -> Option<String> {
        if let Some(country) = Dictionary::first().country(&self.city) {
            return Some(country.to_owned());
        }
        match self.city.split_at_checked(1)? {
            ("G", _) => Some("CN".to_owned()),
            ("U", locode) => locode.get(..2).filter(|country| crate::validate::is_country(country)).map(str::to_owned),
            _ => None,
        }
    }
}

impl Config {
    /// The key, code and kind of every CPU and accelerator model that the pools declare.
    fn models(&self) -> impl Iterator<Item = (String, &str, ChipKind)> {
        self.pools.iter().enumerate().flat_map(|(pool_index, pool)| {
            pool.classes.iter().enumerate().flat_map(move |(index, class)| {
                let key = |field: &str| format!("pools.{pool_index}.classes.{index}.{field}");
                // An empty CPU model means that it is not stated.
                let cpu = (!class.cpu_model.is_empty()).then(|| (key("cpu_model"), &*class.cpu_model, ChipKind::Cpu));
                cpu.into_iter().chain(class.chip.as_ref().map(|chip| (key("chip"), &*chip.model, chip.kind)))
            })
        })
    }
}

impl Loaded {
    /// Returns a problem if `region.country` is not the country of `region.city`.
    pub fn country_problem(&self) -> Option<ConfigProblem> {
        let RegionConfig { city, country, .. } = &self.config.region;
        let expected = self.config.region.country_of_city().filter(|expected| expected != country)?;
        Some(ConfigProblem {
            place: self.place_of("region.country"),
            key: "region.country".to_owned(),
            message: format!("is {country}, but `region.city` {city} is in {expected}"),
            hint: Some("correct the city, or remove the country to derive it from the city".to_owned()),
        })
    }

    /// Returns a problem for each model in `chip_names` or the described devices that the active dictionary lacks, if it
    /// looks mistyped or cannot be used.
    pub fn name_problems(&self) -> Vec<ConfigProblem> {
        let mut problems = Vec::new();
        let mut report = |key: String, message: String| {
            let hint = Some("if the chip is new, add it with `causeway dict add chip`".to_owned());
            problems.push(ConfigProblem { place: self.place_of(&key), key, message, hint });
        };

        for (key, model) in self.config.named_models() {
            if let Some(message) = suspect_model(&model) {
                report(key, message);
            }
        }

        for (model, why) in self.config.adapters.local.devices.unresolved() {
            if suspect_model(model).is_none() {
                report("adapters.local.devices".to_owned(), format!("chips {model:?}: {why}"));
            }
        }
        problems
    }

    /// Returns a problem for each model of the pools that `dictionary` lacks or lists as another kind of chip.
    pub fn model_problems(&self, dictionary: &Dictionary) -> Vec<ConfigProblem> {
        let problem = |(key, model, kind): (String, &str, ChipKind)| {
            let (message, hint) = match dictionary.chips.get(model) {
                Some(chip) if chip.kind == kind => return None,
                Some(chip) => (format!("{model} is of kind {}, not {}", chip.kind.code(), kind.code()), None),
                None if Dictionary::latest().chips.get(model).is_some() => (
                    format!("{model} is not in the federation's dictionary release {}", dictionary.release()),
                    Some("`causeway dict upgrade` adds it".to_owned()),
                ),
                None => {
                    let named = Some(dictionary.recognise_chip(model)).filter(|chips| !chips.is_empty());
                    let similar = named.unwrap_or_else(|| dictionary.similar_chips(model));
                    let codes: Vec<&str> = similar.iter().map(|chip| chip.code.code.as_str()).collect();
                    let nearest = (!codes.is_empty()).then(|| format!("did you mean {}? ", codes.join(" or ")));
                    let hint = format!(
                        "{}`causeway dict get chips` lists the models; use {} for any other",
                        nearest.unwrap_or_default(),
                        generic_model(kind)
                    );
                    (format!("{model:?} is not in dictionary release {}", dictionary.release()), Some(hint))
                }
            };
            Some(ConfigProblem { place: self.place_of(&key), key, message, hint })
        };
        self.config.models().filter_map(problem).collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::tests::load;
    use cpi::dictionary::Dictionary;

    #[test]
    fn the_country_is_derived_from_the_city_unless_it_is_set() {
        for (city, country) in [("UDEFRA", "DE"), ("G440300", "CN"), ("UHKHKG", "HK"), ("UISXYZ", "IS")] {
            let loaded = load(&format!("[region]\ncity = \"{city}\""), &[], &[]).expect("loads");
            assert_eq!((&*loaded.config.region.country, loaded.country_problem()), (country, None));
        }
        let loaded = load("[region]\ncity = \"UDEFRA\"\ncountry = \"CN\"", &[], &[]).expect("a node still starts");
        let problem = loaded.country_problem().expect("a mismatch");
        assert!(problem.place.ends_with(":3") && problem.message.contains("UDEFRA is in DE"), "{problem}");
    }

    #[test]
    fn a_node_starts_with_chips_that_only_its_federation_has() {
        let text = "[[adapters.local.devices.chips]]\nmodel = 'MTS5000'\nnodes = { 0 = ['/dev/null'] }\n\
            [[pools]]\nname = 'p'\nbackend = 'local'\nclass = 'GC'\nfirmness = 'held'\n\
            chip_names = { card = 'Acme Q7000' }\n[[pools.classes]]\nname = 'c'\ncpu_model = 'GENCPU'\nservers = 1\n\
            per_server = { cpu_milli = 1, memory_bytes = 1, storage_bytes = 1, chip_milli = 0 }";
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        let input = crate::ConfigInput { file: Some(file.path().to_owned()), env: Vec::new(), flags: Vec::new() };
        let problems = crate::load::load_from(&input).expect("a node starts").name_problems();

        let keys: Vec<&str> = problems.iter().map(|problem| problem.key.as_str()).collect();
        assert_eq!(keys, ["pools.0.chip_names", "adapters.local.devices"]);
        assert!(problems[1].message.contains("did you mean MTS4000?"), "{problems:?}");
    }

    #[test]
    fn models_are_compared_with_the_dictionary() {
        let pool = |cpu: &str, chip: &str| {
            let text = format!(
                "[[pools]]\nname = \"p\"\nbackend = \"local\"\nclass = \"GC\"\nfirmness = \"held\"\n[[pools.classes]]\n\
                 name = \"c\"\ncpu_model = \"{cpu}\"\nchip = {{ model = \"{chip}\", kind = \"GPU\" }}\nservers = 1\n\
                 per_server = {{ cpu_milli = 1, memory_bytes = 1, storage_bytes = 1, chip_milli = 1 }}"
            );
            load(&text, &[], &[]).expect("a node still starts")
        };
        let problems = |cpu, chip, dictionary: &Dictionary| {
            pool(cpu, chip).model_problems(dictionary).iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
        };
        let latest = Dictionary::latest();
        assert_eq!(problems("GENCPU", "NVL40", &latest), "");
        let unknown = problems("MYOWNCPU", "NVH800S8", &latest);
        assert!(unknown.contains("use GENCPU") && unknown.contains("did you mean NVH800S80?"), "{unknown}");
        assert!(problems("NVT4", "NVT4", &latest).contains("NVT4 is of kind GPU, not CPU"));
        assert!(problems("GENCPU", "NVT4", &Dictionary::first()).contains("dict upgrade"));
    }
}
