//! `dict add`: builds a new entry of a table from flags.

use super::change::ChangeOptions;
use super::values;
use clap::{Args, Subcommand};
use cpi::units::ByteSize;
use jiff::civil::Date;
use node_api::dictionary_changes::DictionaryEdit;
use serde_json::{Map, Value, json};

/// The tables that `dict add` adds to.
#[derive(Debug, Subcommand)]
pub enum NewEntry {
    /// Adds a model of accelerator or processor.
    #[command(after_help = "Example:\n  causeway dict add chip MTS5000 --name 'MTT S5000' --vendor 'Moore Threads' \
        --kind GPU --memory 80GiB --peak fp16=989T")]
    Chip(Box<ChipArgs>),
    /// Adds a city. Its code is G and six digits of GB/T 2260, or U and a UN/LOCODE.
    #[command(
        after_help = "Example:\n  causeway dict add city UDEKSF --name Kassel --latitude 51.316 --longitude 9.498"
    )]
    City(CityArgs),
    /// Adds an industry. Its code is G (GB/T 4754) or S (ISIC), a section letter and four digits.
    Industry {
        #[command(flatten)]
        entry: CodeArgs,
        /// The classification. Default: that of the code's first letter.
        #[arg(long)]
        scheme: Option<String>,
    },
    /// Adds a service type. Its code has two letters.
    ServiceType(CodeArgs),
    /// Adds a server type. Its code has two letters.
    ServerType(CodeArgs),
    /// Adds a resource type, for a later version of identifiers. Its code has two letters.
    ResourceType(CodeArgs),
    /// Adds a chip type, for a later version of identifiers. Its code has three letters.
    ChipType(CodeArgs),
    /// Adds an extended resource of Kubernetes.
    KubernetesResource {
        /// The name that the device plugin publishes, such as `nvidia.com/gpu`.
        name: String,
        /// The kind of chip that it counts, such as GPU or NPU.
        #[arg(long)]
        kind: String,
        /// The chips' manufacturer.
        #[arg(long)]
        vendor: String,
        /// Remarks on the resource.
        #[arg(long, value_name = "TEXT")]
        notes: Option<String>,
        #[command(flatten)]
        options: ChangeOptions,
    },
}

/// What every entry with a code has.
#[derive(Debug, Args)]
pub struct CodeArgs {
    /// The code, as identifiers will have it. It can never be changed or removed.
    code: String,
    /// The English name.
    #[arg(long)]
    name: String,
    /// The Chinese name.
    #[arg(long, value_name = "NAME")]
    name_zh: Option<String>,
    /// The first day on which identifiers may use the code. Default: they may at once.
    #[arg(long, value_name = "DATE")]
    valid_from: Option<Date>,
    #[command(flatten)]
    options: ChangeOptions,
}

/// The arguments of `dict add chip`.
#[derive(Debug, Args)]
pub struct ChipArgs {
    #[command(flatten)]
    entry: CodeArgs,
    /// The manufacturer.
    #[arg(long)]
    vendor: String,
    /// CPU, GPU, NPU, TPU, DCU, DPU, FPG, ASC or QPU.
    #[arg(long)]
    kind: String,
    /// The memory of one chip, such as 80GiB.
    #[arg(long, value_name = "SIZE")]
    memory: Option<ByteSize>,
    /// The memory's bandwidth in GB/s.
    #[arg(long, value_name = "GB_PER_S", value_parser = values::thousandths)]
    memory_bandwidth: Option<i64>,
    /// A dense peak with the suffix G, T or P, such as fp16=989T or int8=1979TOPS; may be repeated.
    #[arg(long = "peak", value_name = "PRECISION=RATE", value_parser = values::peak)]
    peaks: Vec<values::Peak>,
    /// The design power in watts.
    #[arg(long, value_name = "WATTS")]
    tdp: Option<u32>,
    /// The PCI vendor and device, as `lspci -nn` prints them.
    #[arg(long, value_name = "VENDOR:DEVICE")]
    pci_id: Option<String>,
    /// Its generic resource on Slurm, such as gpu:s5000.
    #[arg(long, value_name = "NAME:TYPE")]
    slurm_gres: Option<String>,
    /// Its extended resource on Kubernetes; may be repeated. Default: that of the vendor's other chips, if they share one.
    #[arg(long, value_name = "RESOURCE")]
    kubernetes: Vec<String>,
    /// Its trait on OpenStack. Default: CUSTOM, the kind and the code, joined by underscores.
    #[arg(long, value_name = "TRAIT")]
    openstack_trait: Option<String>,
    /// Where the figures come from, such as a data sheet.
    #[arg(long, value_name = "TEXT")]
    source: Option<String>,
    /// How reliable the figures are. Default: low.
    #[arg(long, value_parser = ["high", "medium", "low"])]
    confidence: Option<String>,
    /// Remarks on the figures.
    #[arg(long, value_name = "TEXT")]
    notes: Option<String>,
}

/// The arguments of `dict add city`.
#[derive(Debug, Args)]
pub struct CityArgs {
    #[command(flatten)]
    entry: CodeArgs,
    /// Two letters of ISO 3166. Default: the country of the code.
    #[arg(long)]
    country: Option<String>,
    /// The same city's code in the other scheme.
    #[arg(long, value_name = "CODE")]
    same_as: Option<String>,
    /// Degrees north; negative for south.
    #[arg(long, value_name = "DEGREES", allow_negative_numbers = true, value_parser = values::thousandths)]
    latitude: Option<i64>,
    /// Degrees east; negative for west.
    #[arg(long, value_name = "DEGREES", allow_negative_numbers = true, value_parser = values::thousandths)]
    longitude: Option<i64>,
}

impl NewEntry {
    /// The edit that adds the entry, and how to submit it.
    pub(super) fn into_edit(self) -> (DictionaryEdit, ChangeOptions) {
        match self {
            Self::Chip(chip) => {
                let fields = chip.fields();
                chip.entry.into_edit("chips", fields)
            }
            Self::City(city) => {
                let fields = json!({
                    "country": city.country.map(|country| country.to_ascii_uppercase()),
                    "same_as": city.same_as,
                    "latitude_milli": city.latitude,
                    "longitude_milli": city.longitude,
                });
                city.entry.into_edit("cities", fields)
            }
            Self::Industry { entry, scheme } => entry.into_edit("industries", json!({ "scheme": scheme })),
            Self::ServiceType(entry) => entry.into_edit("service_types", json!({})),
            Self::ServerType(entry) => entry.into_edit("server_types", json!({})),
            Self::ResourceType(entry) => entry.into_edit("resource_types", json!({})),
            Self::ChipType(entry) => entry.into_edit("chip_types", json!({})),
            Self::KubernetesResource { name, kind, vendor, notes, options } => {
                let entry =
                    json!({ "name": name, "kind": kind.to_ascii_uppercase(), "vendor": vendor, "notes": notes });
                (addition("kubernetes_resources", entry), options)
            }
        }
    }
}

impl CodeArgs {
    fn into_edit(self, table: &str, mut entry: Value) -> (DictionaryEdit, ChangeOptions) {
        entry["code"] = json!(self.code);
        entry["name"] = json!(self.name);
        entry["name_zh"] = json!(self.name_zh);
        entry["valid_from"] = json!(self.valid_from.map(|day| day.to_string()));
        (addition(table, entry), self.options)
    }
}

impl ChipArgs {
    fn fields(&self) -> Value {
        let peaks: Map<String, Value> =
            self.peaks.iter().map(|peak| (peak.precision.clone(), json!(peak.gflops))).collect();
        json!({
            "vendor": self.vendor,
            "kind": self.kind.to_ascii_uppercase(),
            "peaks": peaks,
            "memory_bytes": self.memory.map(|size| size.0),
            "memory_mb_per_s": self.memory_bandwidth,
            "tdp_w": self.tdp,
            "pci_id": self.pci_id.as_ref().map(|id| id.to_ascii_lowercase()),
            "source": self.source,
            "confidence": self.confidence,
            "notes": self.notes,
            "platforms": {
                "kubernetes": (!self.kubernetes.is_empty()).then_some(&self.kubernetes),
                "slurm_gres": self.slurm_gres,
                "openstack_trait": self.openstack_trait,
            },
        })
    }
}

fn addition(table: &str, mut entry: Value) -> DictionaryEdit {
    remove_nulls(&mut entry);
    DictionaryEdit { table: table.to_owned(), add: entry.as_object().cloned(), ..DictionaryEdit::default() }
}

/// A null would remove the node's default.
fn remove_nulls(value: &mut Value) {
    if let Value::Object(fields) = value {
        fields.retain(|_, field| !field.is_null());
        fields.values_mut().for_each(remove_nulls);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Line {
        #[command(subcommand)]
        entry: NewEntry,
    }

    fn entry_of(line: &str) -> Value {
        let (edit, _) = Line::try_parse_from(line.split(' ')).unwrap().entry.into_edit();
        json!(edit.add)
    }

    #[test]
    fn flags_become_fields_in_the_units_of_the_dictionary() {
        let chip =
            entry_of("add chip Q7 --name Q --vendor Z --kind gpu --memory 1GiB --peak FP16=1.5P --pci-id 1ED5:0400");
        let expected = json!({
            "code": "Q7", "name": "Q", "vendor": "Z", "kind": "GPU", "memory_bytes": 1 << 30,
            "peaks": { "fp16": 1_500_000 }, "pci_id": "1ed5:0400", "platforms": {},
        });
        assert_eq!(chip, expected);

        let city = entry_of("add city UCLSCL --name Santiago --latitude -33.45");
        assert_eq!(city, json!({ "code": "UCLSCL", "name": "Santiago", "latitude_milli": -33_450 }));
    }
}
