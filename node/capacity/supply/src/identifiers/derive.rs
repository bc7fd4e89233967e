//! Derives the identifiers of a server class.
//!
//! The partition extension holds a hash of the region, pool and class. It keeps the keys of similar classes apart, and
//! marks the identifier as derived.

use crate::plugins::PoolAttributes;
use cpi::dictionary::{Dictionary, generic_model};
use cpi::identifier::{ChipQuantity, Cpi, CpiError, CpiFields, Extension};
use cpi::ids::ContentDigest;
use cpi::measures::Precision;
use cpi::resource::{ChipKind, ComputeClass, GIB, PoolSpec, RegionPlace, ServerClass};
use node_config::IdentifiersSection;
use node_registry::identifiers::derived::{
    CONFIGURED_PREFIX, PRIMARY_EXTENSION, PRIMARY_SERVICE, STORED_PREFIX, is_whole_pool,
};

/// The largest number that the grammar allows before a unit.
const NUMBER_MAX: u64 = 999_999;

/// Whether a node derived this identifier for a pool that is not defined at run time.
pub(super) fn is_derived(cpi: &Cpi) -> bool {
    has_partition(cpi, CONFIGURED_PREFIX)
}

/// Whether a node derived this identifier for a pool that is defined at run time.
pub(super) fn is_of_stored_pool(cpi: &Cpi) -> bool {
    has_partition(cpi, STORED_PREFIX)
}

/// A chip that was registered by hand has its pool's partition, but is not derived.
fn has_partition(cpi: &Cpi, prefix: &str) -> bool {
    let partition = cpi.extension("PN");
    is_whole_pool(cpi) && partition.is_some_and(|partition| partition.len() == 16 && partition.starts_with(prefix))
}

/// The partition of one generation of a class's identifiers.
pub(super) fn partition(place: &RegionPlace, pool: &str, class: &str, generation: u32, is_stored: bool) -> String {
    let name = format!("{}\0{pool}\0{class}\0{generation}", place.region);
    let prefix = if is_stored { STORED_PREFIX } else { CONFIGURED_PREFIX };
    format!("{prefix}{}", &ContentDigest::of(name.as_bytes()).hex()[..12]).to_ascii_uppercase()
}

/// What all derived identifiers of a pool have in common.
pub(super) struct Deriver<'a> {
    pub(super) place: &'a RegionPlace,
    pub(super) enterprise: &'a str,
    pub(super) settings: &'a IdentifiersSection,
    pub(super) dictionary: &'a Dictionary,
    /// Whether the pool is defined at run time.
    pub(super) is_stored: bool,
    pub(super) attributes: &'a PoolAttributes,
}

impl Deriver<'_> {
    /// Returns the primary identifier of `class`. Each `generation` has its own key, because a retired key cannot be reused.
    pub(super) fn derive(&self, pool: &PoolSpec, class: &ServerClass, generation: u32) -> Result<Cpi, CpiError> {
        let servers = u64::from(class.servers);
        let chips = class.chip.as_ref().map(|chip| ChipQuantity {
            model: self.model(&chip.model, chip.kind),
            count: saturated(class.per_server.chip_milli.saturating_mul(servers).div_ceil(1000)),
        });
        let industry = match (self.settings.industry.as_str(), self.place.country.as_str()) {
            ("", "CN") => "GI6450",
            ("", _) => "SJ6311",
            (chosen, _) => chosen,
        };
        let server_type = match class.chip.as_ref().map(|chip| chip.kind) {
            Some(ChipKind::Gpu | ChipKind::Dcu) => "GP",
            Some(ChipKind::Npu | ChipKind::Tpu) => "NP",
            Some(ChipKind::Fpg) => "FP",
            _ => "RS",
        };
        let partition = partition(self.place, &pool.name, &class.name, generation, self.is_stored);
        let fields = CpiFields {
            enterprise: self.enterprise.to_owned(),
            industry: industry.to_owned(),
            city: self.place.city.clone(),
            zone: self.settings.zone.clone(),
            resource_type: pool.class.code().to_owned(),
            service_type: PRIMARY_SERVICE.to_owned(),
            capacity: chips.as_ref().and_then(|chips| self.capacity(pool.class, chips)).unwrap_or_else(unstated),
            storage: storage(class.per_server.storage_bytes.saturating_mul(servers)),
            bandwidth: self.attributes.bandwidth.clone().unwrap_or_else(unstated),
            chips: chips.into_iter().collect(),
            server_type: server_type.to_owned(),
            cpu_model: self.model(&class.cpu_model, ChipKind::Cpu),
            cores: saturated(class.per_server.cpu_milli.div_ceil(1000)),
            memory: match class.per_server.memory_bytes / GIB {
                gib @ 1..=NUMBER_MAX => format!("{gib}G"),
                _ => unstated(),
            },
            server_storage: storage(class.per_server.storage_bytes),
            servers: class.servers,
            path: self.attributes.path(),
            extensions: vec![Extension { key: "PN".to_owned(), value: partition }],
        };
        let cpi = fields.build()?;
        self.dictionary.check(&cpi, None)?;
        Ok(cpi)
    }

    /// Returns the identifier of the same servers as `primary` for another service type.
    pub(super) fn further(
        &self,
        primary: &Cpi,
        pool: &str,
        class: &str,
        service: &str,
        generation: u32,
    ) -> Result<Cpi, CpiError> {
        let mut fields = CpiFields::from(primary);
        service.clone_into(&mut fields.service_type);

        let own = partition(self.place, pool, class, generation, self.is_stored);
        let of_primary = primary.extension("PN").filter(|partition| *partition != own);
        fields.extensions = vec![Extension { key: "PN".to_owned(), value: own }];
        if let Some(partition) = of_primary {
            fields.extensions.push(Extension { key: PRIMARY_EXTENSION.to_owned(), value: partition.to_owned() });
        }

        let cpi = fields.build()?;
        self.dictionary.check(&cpi, None)?;
        Ok(cpi)
    }

    /// Returns `model` if the dictionary lists it as a chip of this kind, and the generic code otherwise.
    fn model(&self, model: &str, kind: ChipKind) -> String {
        let is_known = self.dictionary.chips.get(model).is_some_and(|chip| chip.kind == kind);
        if is_known { model.to_owned() } else { generic_model(kind) }
    }

    /// The accelerators' total peak, at the first precision that suits the pool and that the dictionary states. A class
    /// does not give its number of CPU sockets, so CPUs have no capacity.
    fn capacity(&self, class: ComputeClass, chips: &ChipQuantity) -> Option<String> {
        let preferred = match class {
            ComputeClass::General | ComputeClass::Super => [Precision::Fp64, Precision::Fp32],
            _ => [Precision::Fp16, Precision::Bf16],
        };
        let peaks = &self.dictionary.chips.get(&chips.model)?.peaks;
        let stated = |precision: Precision| Some((peaks.gflops(precision)?, precision));
        let (gflops, precision) = preferred.into_iter().chain(Precision::ALL).find_map(stated)?;
        Some(format!("{}G{}", gflops.saturating_mul(u64::from(chips.count)), precision.code()))
    }
}

fn unstated() -> String {
    "U".to_owned()
}

fn saturated(number: u64) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

/// Formats bytes in the smallest decimal unit that fits the grammar, rounded down.
fn storage(bytes: u64) -> String {
    let amounts = [(9, 'G'), (12, 'T'), (15, 'P')].map(|(exponent, unit)| (bytes / 10u64.pow(exponent), unit));
    match amounts.into_iter().find(|(number, _)| *number <= NUMBER_MAX) {
        Some((number @ 1.., unit)) => format!("{number}{unit}"),
        _ => unstated(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cpi::resource::{ChipModel, Firmness, PriceList, Quantity};

    fn class(cpu_model: &str, chip: Option<&str>, servers: u32) -> ServerClass {
        ServerClass {
            name: "c".to_owned(),
            cpu_model: cpu_model.to_owned(),
            chip: chip.map(|model| ChipModel { model: model.to_owned(), kind: ChipKind::Gpu }),
            per_server: Quantity {
                cpu_milli: 112_000,
                memory_bytes: 2048 * GIB,
                storage_bytes: 30_000_000_000_123,
                chip_milli: if chip.is_some() { 8000 } else { 0 },
            },
            servers,
        }
    }

    fn derive(dictionary: &Dictionary, class: &ServerClass, generation: u32) -> Result<Cpi, CpiError> {
        with_deriver(dictionary, &PoolAttributes::default(), |deriver, pool| deriver.derive(pool, class, generation))
    }

    fn with_deriver<T>(
        dictionary: &Dictionary,
        attributes: &PoolAttributes,
        run: impl FnOnce(&Deriver<'_>, &PoolSpec) -> T,
    ) -> T {
        let place =
            RegionPlace { region: "frankfurt".parse().unwrap(), city: "UDEFRA".to_owned(), country: "DE".to_owned() };
        let pool = PoolSpec {
            name: "p".to_owned(),
            backend: "local".to_owned(),
            class: ComputeClass::Intelligent,
            identifiers: Vec::new(),
            classes: Vec::new(),
            firmness: Firmness::Held,
            price: PriceList::default(),
            carbon_g_per_kwh: None,
            cordoned: false,
        };
        let settings = &IdentifiersSection::default();
        let enterprise = "PTEST0001";
        run(&Deriver { place: &place, enterprise, settings, dictionary, is_stored: false, attributes }, &pool)
    }

    #[test]
    fn a_bandwidth_and_an_address_keep_the_key() {
        let dictionary = Dictionary::first();
        let class = class("INX8480P", None, 1);
        let attributes = PoolAttributes {
            bandwidth: Some("400G".to_owned()),
            address: Some("NHALL3".to_owned()),
            ..PoolAttributes::default()
        };

        let cpi = with_deriver(&dictionary, &attributes, |deriver, pool| deriver.derive(pool, &class, 0)).unwrap();
        assert!(cpi.as_str().contains("-400G-") && cpi.as_str().contains("/NHALL3/ANY/ANY/ANY~PNAUTO"), "{cpi}");
        assert_eq!(cpi.stable_key(), derive(&dictionary, &class, 0).unwrap().stable_key());
        assert!(is_derived(&cpi));
    }

    #[test]
    fn every_generation_of_a_further_identifier_leads_to_the_primary() {
        let dictionary = Dictionary::first();
        let primary = derive(&dictionary, &class("INX8480P", None, 1), 0).unwrap();

        for generation in [0, 1] {
            let further = with_deriver(&dictionary, &PoolAttributes::default(), |deriver, _| {
                deriver.further(&primary, "p", "c", "VM", generation).unwrap()
            });
            assert_eq!(further.service_type(), "VM");
            assert_eq!(node_registry::identifiers::derived::primary_key(&further), Some(primary.stable_key()));
        }
    }

    #[test]
    fn a_class_is_described_with_the_peak_of_its_chips() {
        let cpi = derive(&Dictionary::first(), &class("INX8480P", Some("NVH800S80"), 128), 0).unwrap();
        let expected = "cpi:1:PTEST0001-SJ6311-UDEFRA-A01.IC-JB-1010PF16-3840T-U-NVH800S80_1024.\
                        GP-INX8480P-112-2048G-30T-128~PNAUTO";
        assert!(cpi.as_str().starts_with(expected) && is_derived(&cpi), "{}", cpi.as_str());
    }

    #[test]
    fn unknown_hardware_gets_generic_codes_and_no_capacity() {
        let unknown = class("", Some("MYOWNGPU"), 1);
        let cpi = derive(&Dictionary::latest(), &unknown, 0).unwrap();
        assert!(cpi.as_str().contains(".IC-JB-U-30T-U-GENGPU_8.GP-GENCPU-"), "{}", cpi.as_str());
        assert!(derive(&Dictionary::first(), &unknown, 0).is_err(), "release 1 has no generic codes");
    }

    #[test]
    fn the_key_depends_on_the_class_and_generation_but_not_on_quantities() {
        let key =
            |class: &ServerClass, generation| derive(&Dictionary::first(), class, generation).unwrap().stable_key();
        let one = class("INX8480P", None, 1);
        assert_eq!(key(&one, 0), key(&class("INX8480P", None, 900), 0));
        assert_ne!(key(&one, 0), key(&one, 1));
        assert_ne!(key(&one, 0), key(&ServerClass { name: "other".to_owned(), ..one.clone() }, 0));
    }
}
