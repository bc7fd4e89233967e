//! A task's resource requirements in the form that peers compare and check, resolved once at the origin.
//!
//! The document itself travels as its JSON text and is read only by the origin and by the region that runs it.

use super::amount::total_of;
use super::contents::long_contents;
use crate::admission::Release;
use cpi::dictionary::Dictionary;
use cpi::filter::{Filter, FilterError};
use cpi::ids::{ContentDigest, RegionName};
use cpi::resource::{ChipKind, ChipModel, Quantity, VolumePlace};
use cpi::task::{
    Budget, ChipRequest, Durability, Objective, OnPartition, RANKS_MAX, Resources, TaskDocument, TaskSpec, VOLUMES_MAX,
};
use cpi::units::ComputeAmount;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

/// Maximum number of variants of a task, including the main one.
pub const VARIANTS_MAX: usize = 9;
/// Maximum size of a task document, in bytes of JSON.
pub const DOCUMENT_BYTES_MAX: usize = 128 << 10;

/// The requirements that an origin sends to providers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Need {
    /// The task's variants; the first is the main one.
    pub variants: Vec<VariantNeed>,
    /// How long one run may take.
    pub max_runtime_ms: u64,
    /// Total size of the inputs, in bytes.
    pub input_bytes: u64,
    /// The areas that the task must stay in, in the syntax of [`cpi::residency`]; empty for anywhere. The accepting
    /// node narrows this to the members cleared for the task's classification.
    pub residency: Vec<String>,
    /// 0 to 100.
    pub priority: u8,
    /// What a run does when its lease expires. The first two cases encode like the boolean that older releases have
    /// here.
    pub on_partition: OnPartition,
}

/// One way to run a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VariantNeed {
    /// Cores, memory and storage; its `chip_milli` is 0, see `chips`.
    pub base: Quantity,
    /// Accelerators.
    pub chips: ChipNeed,
    /// Whether it is a container image rather than a command.
    pub image: bool,
    /// Total size of the scratch volumes, which `base` excludes; see [`Self::at`].
    pub volume_bytes: u64,
    /// Number of servers of one class used at once, each with all of the above. At least 1.
    pub ranks: u32,
}

/// Wire form of `image`, `volume_bytes` and `ranks`. The first two cases encode like the `image` boolean of older
/// releases, so needs without volumes or ranks are compatible in both directions.
#[derive(Serialize, Deserialize)]
enum Payload {
    Command,
    Image,
    OnVolumes { image: bool, bytes: u64 },
    InRanks { image: bool, bytes: u64, ranks: u32 },
}

impl Serialize for VariantNeed {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let payload = match (self.ranks, self.volume_bytes, self.image) {
            (1, 0, false) => Payload::Command,
            (1, 0, true) => Payload::Image,
            (1, bytes, image) => Payload::OnVolumes { image, bytes },
            (ranks, bytes, image) => Payload::InRanks { image, bytes, ranks },
        };
        (&self.base, &self.chips, payload).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for VariantNeed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (base, chips, payload): (Quantity, ChipNeed, Payload) = Deserialize::deserialize(deserializer)?;
        let (image, volume_bytes, ranks) = match payload {
            Payload::Command => (false, 0, 1),
            Payload::Image => (true, 0, 1),
            // Keep the encoding canonical.
            Payload::OnVolumes { bytes: 0, .. } => return Err(D::Error::custom("volumes without a size")),
            Payload::OnVolumes { image, bytes } => (image, bytes, 1),
            Payload::InRanks { ranks, .. } if !(2..=RANKS_MAX).contains(&ranks) => {
                return Err(D::Error::custom("ranks: expected 2 to 256"));
            }
            Payload::InRanks { image, bytes, ranks } => (image, bytes, ranks),
        };
        Ok(Self { base, chips, image, volume_bytes, ranks })
    }
}

/// Accelerators asked for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChipNeed {
    /// None.
    None,
    /// An amount of chips, optionally restricted by model, kind or both.
    Milli {
        /// Dictionary code.
        model: Option<String>,
        /// Kind.
        kind: Option<ChipKind>,
        /// Thousandths.
        milli: u64,
    },
    /// For each suitable model, the thousandths that provide the requested compute.
    AnyOf(Vec<(String, u64)>),
}

impl ChipNeed {
    /// A clause that compares the memory, if each of `models` has less than every model that is asked for.
    pub(crate) fn memory_shortfall(&self, models: &[&str]) -> Option<String> {
        let dictionary = Dictionary::latest();
        let gigabytes = |model: &str| {
            let bytes = dictionary.chips.get(model)?.memory_bytes?;
            Some(if bytes.is_multiple_of(1 << 30) { bytes >> 30 } else { bytes / 1_000_000_000 })
        };
        let least = match self {
            Self::None => None,
            Self::Milli { model, .. } => gigabytes(model.as_deref()?),
            Self::AnyOf(options) => options.iter().map(|(model, _)| gigabytes(model)).min()?,
        }?;
        let most = models.iter().map(|model| gigabytes(model)).collect::<Option<Vec<u64>>>()?.into_iter().max()?;
        (most < least).then(|| format!(", with {most} GB of chip memory; the chips asked for have {least} GB or more"))
    }

    /// Keeps the models whose codes begin with `vendor`. If there are none, no chip satisfies the result.
    fn limit_to_vendor(&mut self, vendor: &str, dictionary: &Dictionary) {
        let mut options = match self {
            Self::None => return,
            Self::Milli { model: Some(model), .. } if model.starts_with(vendor) => return,
            Self::Milli { model: Some(_), .. } => Vec::new(),
            Self::Milli { model: None, kind, milli } => {
                let of_kind = dictionary.chips.iter().filter(|chip| kind.is_none_or(|kind| kind == chip.kind));
                of_kind.map(|chip| (chip.code.code.clone(), *milli)).collect()
            }
            Self::AnyOf(options) => std::mem::take(options),
        };

        options.retain(|(model, _)| model.starts_with(vendor));
        *self = Self::AnyOf(options);
    }

    /// Thousandths of `chip` that satisfy this; `None` if that chip cannot.
    pub fn milli_on(&self, chip: Option<&ChipModel>) -> Option<u64> {
        match (self, chip) {
            (Self::None, _) => Some(0),
            (_, None) => None,
            (Self::Milli { model, kind, milli }, Some(chip)) => {
                let model_fits = model.as_ref().is_none_or(|m| *m == chip.model);
                let kind_fits = kind.is_none_or(|k| k == chip.kind);
                (model_fits && kind_fits).then_some(*milli)
            }
            (Self::AnyOf(options), Some(chip)) => {
                options.iter().find(|(model, _)| *model == chip.model).map(|(_, milli)| *milli)
            }
        }
    }
}

impl VariantNeed {
    /// The quantity needed on one server with this chip, excluding volumes. `None` if the chip is unsuitable.
    pub fn on(&self, chip: Option<&ChipModel>) -> Option<Quantity> {
        self.chips.milli_on(chip).map(|chip_milli| Quantity { chip_milli, ..self.base })
    }

    /// Like `on`, but adds the volumes to the storage if the pool puts them on the server.
    pub fn at(&self, chip: Option<&ChipModel>, volumes: VolumePlace) -> Option<Quantity> {
        let mut quantity = self.on(chip)?;
        if volumes == VolumePlace::Server {
            quantity.storage_bytes = quantity.storage_bytes.saturating_add(self.volume_bytes);
        }
        Some(quantity)
    }

    /// The total over all ranks, given the per-server quantity `each`.
    pub fn in_all(&self, each: &Quantity) -> Quantity {
        total_of(each, self.ranks)
    }

    /// What is charged of the allocated total `quantity`: it also includes volumes that lie outside the servers.
    pub(crate) fn charged(&self, quantity: &Quantity, volumes: VolumePlace) -> Quantity {
        let outside = if volumes == VolumePlace::Platform { self.volume_bytes } else { 0 };
        quantity.saturating_add(&self.in_all(&Quantity { storage_bytes: outside, ..Quantity::default() }))
    }

    /// Whether the variant needs several servers and the backend does not support gangs.
    pub fn lacks_gangs(&self, gangs: bool) -> bool {
        self.ranks > 1 && !gangs
    }

    /// Whether the variant needs volumes and the pool provides none.
    pub fn lacks_volumes(&self, volumes: VolumePlace) -> bool {
        self.volume_bytes > 0 && volumes == VolumePlace::None
    }
}

impl Need {
    /// Content digest of the canonical encoding. Offers refer to the need by it.
    pub fn digest(&self) -> ContentDigest {
        ContentDigest::of(&consensus_base::codec::encode(1, self).expect("a need has only plain fields"))
    }

    /// Reads the need out of a task document; chip names and amounts of compute are resolved with the dictionary.
    pub fn of(task: &TaskSpec, dictionary: &Dictionary) -> Self {
        let variant = |resources: &Resources, image: bool| VariantNeed {
            base: Quantity {
                cpu_milli: resources.cpu.milli,
                memory_bytes: resources.memory.0,
                storage_bytes: resources.storage.0,
                chip_milli: 0,
            },
            chips: match (&resources.chips, &resources.compute) {
                (Some(chips), _) => chip_need(chips, dictionary),
                (None, Some(amount)) => ChipNeed::AnyOf(chips_for(amount, dictionary)),
                (None, None) => ChipNeed::None,
            },
            image,
            volume_bytes: task.volume_bytes(),
            ranks: task.ranks,
        };
        let resources = std::iter::once(&task.resources).chain(task.variants.iter().map(|way| &way.resources));
        Self {
            variants: resources.zip(images(task)).map(|(resources, image)| variant(resources, image)).collect(),
            max_runtime_ms: task.max_runtime.ms,
            input_bytes: stated_bytes(task),
            residency: task.placement.residency.clone(),
            priority: task.priority,
            on_partition: task.on_partition,
        }
    }

    /// Like [`Self::of`], with only the chips that the task's environment is built for.
    pub fn of_document(task: &TaskDocument, dictionary: &Dictionary) -> Self {
        let mut need = Self::of(task, dictionary);
        let resolved = task.job.environment.as_ref().and_then(|environment| environment.resolved.as_ref());

        if let Some(vendor) = resolved.and_then(|resolved| resolved.vendor.as_deref()) {
            for variant in &mut need.variants {
                variant.chips.limit_to_vendor(vendor, dictionary);
            }
        }
        need
    }

    /// Whether runs must stop by themselves on lease expiry and the pool cannot guarantee that.
    pub fn lacks_stop(&self, stops_on_lapse: bool) -> bool {
        self.on_partition == OnPartition::MustStop && !stops_on_lapse
    }

    /// Whether the document stays within the need that the provider evaluated: no longer run time, no larger inputs or
    /// volumes, the same number of ranks, and images in the same variants. The lease limits per-server resources.
    pub fn covers(&self, task: &TaskSpec) -> bool {
        task.max_runtime.ms <= self.max_runtime_ms
            && stated_bytes(task) <= self.input_bytes
            // Platforms round each volume's size up, so limit the count too.
            && task.volumes.len() <= VOLUMES_MAX
            && self.variants.iter().all(|way| task.volume_bytes() <= way.volume_bytes && task.ranks == way.ranks)
            && self.variants.iter().map(|way| way.image).eq(images(task))
    }
}

/// For each variant, whether it is a container image.
fn images(task: &TaskSpec) -> impl Iterator<Item = bool> {
    let main = task.image.is_some();
    std::iter::once(main).chain(task.variants.iter().map(move |way| main || way.image.is_some())).take(VARIANTS_MAX)
}

/// Total size of the inputs that declare one.
pub(super) fn stated_bytes(task: &TaskSpec) -> u64 {
    task.inputs.iter().filter_map(|input| input.size_bytes).fold(0, u64::saturating_add)
}

/// Replaces a chip's name with its code, and a family's name with the codes of all its models.
fn chip_need(chips: &ChipRequest, dictionary: &Dictionary) -> ChipNeed {
    let (kind, milli) = (chips.kind, chips.chip_milli());
    match chips.models(dictionary)[..] {
        [] => ChipNeed::Milli { model: chips.model.clone(), kind, milli },
        [code] => ChipNeed::Milli { model: Some(code.to_owned()), kind, milli },
        ref codes => ChipNeed::AnyOf(codes.iter().map(|code| ((*code).to_owned(), milli)).collect()),
    }
}

/// For each suitable chip model in the dictionary, the thousandths that provide `amount`.
fn chips_for(amount: &ComputeAmount, dictionary: &Dictionary) -> Vec<(String, u64)> {
    let chips = dictionary.chips.iter();
    chips.filter_map(|chip| Some((chip.code.code.clone(), amount.chip_milli(&chip.peaks)?))).collect()
}

/// A task's placement constraints and preferences. They are not sent to providers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Preferences {
    /// A filter that an identifier of the pool must match.
    pub filter: Option<Filter>,
    /// A prefix that an identifier of the pool must have.
    pub prefix: Option<String>,
    /// Only these regions, if any are named.
    pub regions: Vec<RegionName>,
    /// None of these regions.
    pub exclude_regions: Vec<RegionName>,
    /// Only these cities, if any are named.
    pub cities: Vec<String>,
    /// Soft preferences with weights from -100 to 100.
    pub affinity: Vec<(Filter, i8)>,
    /// The environment variable by whose value tasks are spread, and this task's value.
    pub spread: Option<(String, String)>,
    /// Maximum total cost.
    pub budget: Option<Budget>,
    /// The goal that ranking favours.
    pub objective: Objective,
    /// The requested replication, if the task specifies it.
    pub durability: Option<Durability>,
    /// Large inputs and their sizes. Regions that already have them rank higher.
    pub inputs: Vec<(ContentDigest, u64)>,
    /// The oldest release that may run the task. The negotiator copies it from the admission record.
    pub min_release: Release,
}

impl Preferences {
    /// Extracts the preferences from a task document.
    ///
    /// # Errors
    /// [`FilterError`] if the filter or an affinity filter does not parse.
    pub fn of(task: &TaskSpec) -> Result<Self, FilterError> {
        let placement = &task.placement;
        let affinity = placement.affinity.iter().map(|a| Ok((Filter::parse(&a.filter)?, a.weight)));
        Ok(Self {
            filter: super::confinement::pool_filter(task).map(Filter::parse).transpose()?,
            prefix: placement.prefix.clone(),
            regions: placement.regions.clone(),
            exclude_regions: placement.exclude_regions.clone(),
            cities: placement.cities.clone(),
            affinity: affinity.collect::<Result<_, _>>()?,
            spread: placement
                .spread
                .as_ref()
                .map(|label| (label.clone(), task.env.get(label).cloned().unwrap_or_default())),
            budget: task.budget.clone(),
            objective: task.objective,
            durability: task.durability,
            inputs: long_contents(task.inputs.iter().filter_map(|input| Some((input.digest?, input.size_bytes?)))),
            min_release: Release::BASELINE,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use consensus_base::codec::{FRAME_BYTES_MAX, decode, encode};

    #[test]
    fn a_refusal_compares_the_chip_memory_only_if_that_is_short() {
        let need = ChipNeed::AnyOf(vec![("NVH800S80".to_owned(), 1000), ("NVA100S80".to_owned(), 1000)]);
        let clause = need.memory_shortfall(&["NVT4"]).unwrap();
        assert_eq!(clause, ", with 16 GB of chip memory; the chips asked for have 80 GB or more");
        assert_eq!(
            [&["NVT4", "NVH100S80"][..], &["GENGPU"], &[]].map(|has| need.memory_shortfall(has)),
            [None, None, None]
        );
    }

    /// A variant as encoded by releases without volumes.
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct OldWay {
        base: Quantity,
        chips: ChipNeed,
        image: bool,
    }

    fn way(image: bool, volume_bytes: u64) -> VariantNeed {
        let base = Quantity { cpu_milli: 500, memory_bytes: 1 << 30, storage_bytes: 7, chip_milli: 0 };
        VariantNeed { base, chips: ChipNeed::AnyOf(vec![("X".to_owned(), 2000)]), image, volume_bytes, ranks: 1 }
    }

    #[test]
    fn variant_without_volumes_keeps_the_old_encoding() {
        for image in [false, true] {
            let new = way(image, 0);
            let old = OldWay { base: new.base, chips: new.chips.clone(), image };
            let bytes = encode(1, &old).unwrap();
            assert_eq!(encode(1, &new).unwrap(), bytes);
            assert_eq!(decode::<VariantNeed>(1, &bytes, FRAME_BYTES_MAX).unwrap(), new);
            let with = way(image, 5 << 30);
            let bytes = encode(1, &with).unwrap();
            assert_eq!(decode::<VariantNeed>(1, &bytes, FRAME_BYTES_MAX).unwrap(), with);
            assert!(decode::<OldWay>(1, &bytes, FRAME_BYTES_MAX).is_err(), "an older release refuses it");
            for bytes in [0, 5 << 30] {
                let gang = VariantNeed { ranks: 4, ..way(image, bytes) };
                assert_eq!(decode::<VariantNeed>(1, &encode(1, &gang).unwrap(), FRAME_BYTES_MAX).unwrap(), gang);
            }
        }
        // Golden bytes: half a core, 1 GiB, 7 bytes, two chips of model X, a command.
        let golden = [1, 251, 244, 1, 252, 0, 0, 0, 64, 7, 0, 2, 1, 1, 88, 251, 208, 7, 0];
        assert_eq!(encode(1, &way(false, 0)).unwrap(), golden);
        let sizeless = encode(1, &(way(false, 0).base, ChipNeed::None, 2_u32, false, 0_u64)).unwrap();
        assert!(decode::<VariantNeed>(1, &sizeless, FRAME_BYTES_MAX).is_err());
        for ranks in [0, 1, 257] {
            let odd = encode(1, &VariantNeed { ranks, ..way(false, 0) }).unwrap();
            assert_eq!(decode::<VariantNeed>(1, &odd, FRAME_BYTES_MAX).is_ok(), ranks == 1, "{ranks}");
        }
    }

    #[test]
    fn a_family_name_is_met_by_each_of_its_models_only() {
        let need = chip_need(&ChipRequest::parse("a100:2").unwrap(), &Dictionary::first());
        let on = |model: &str| need.milli_on(Some(&ChipModel { model: model.to_owned(), kind: ChipKind::Gpu }));
        assert_eq!([on("NVA100P40"), on("NVA100S80"), on("NVA10")], [Some(2000), Some(2000), None]);
    }

    #[test]
    fn need_without_cpu_or_memory_is_rejected() {
        let is_accepted = |cpu_milli, memory_bytes| {
            let base = Quantity { cpu_milli, memory_bytes, ..Quantity::default() };
            let need = Need {
                variants: vec![way(false, 0), VariantNeed { base, ..way(false, 0) }],
                max_runtime_ms: 1_000,
                input_bytes: 0,
                residency: Vec::new(),
                priority: 50,
                on_partition: OnPartition::Stop,
            };
            need.is_bounded()
        };
        assert!(is_accepted(1, 1 << 20));
        assert!(!is_accepted(0, 1 << 20));
        assert!(!is_accepted(1, (1 << 20) - 1));
        assert!(!is_accepted(0, 0));
    }

    #[test]
    fn on_partition_encodes_like_the_old_flag() {
        for (on_partition, flag) in [(OnPartition::Stop, false), (OnPartition::Finish, true)] {
            assert_eq!(encode(1, &on_partition).unwrap(), encode(1, &flag).unwrap());
        }
        let newer = encode(1, &OnPartition::MustStop).unwrap();
        assert!(decode::<bool>(1, &newer, FRAME_BYTES_MAX).is_err(), "an older release refuses it");
    }

    #[test]
    fn volumes_count_against_the_storage_of_their_server_only() {
        let way = way(false, 5);
        let chip = ChipModel { model: "X".to_owned(), kind: ChipKind::Gpu };
        let storage = |place| way.at(Some(&chip), place).map(|quantity| quantity.storage_bytes);
        assert_eq!((storage(VolumePlace::Server), storage(VolumePlace::Platform)), (Some(12), Some(7)));
        assert!(way.lacks_volumes(VolumePlace::None) && !way.lacks_volumes(VolumePlace::Platform));
        assert_eq!(way.at(None, VolumePlace::Server), None);
    }
}
