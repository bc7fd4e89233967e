//! Reads dstack's `resources`.

use super::DROPPED;
use crate::task::import::cloud::amounts::{self, bound, least, models};
use crate::task::import::cloud::job::Job;
use crate::task::import::cloud::one_or_more;
use crate::task::import::draft::Draft;
use crate::task::import::kubernetes::Object;
use cpi::text::Node;
use cpi::units::{ByteSize, CpuAmount};

/// dstack's names of vendors, the dictionary's, and the kind of their accelerators.
const VENDORS: [(&str, &str, &str); 6] = [
    ("nvidia", "NVIDIA", "GPU"),
    ("amd", "AMD", "GPU"),
    ("intel", "Intel", "Gaudi"),
    ("google", "Google", "TPU"),
    ("tpu", "Google", "TPU"),
    ("tenstorrent", "Tenstorrent", "Tenstorrent"),
];

pub(super) struct Resources {
    /// Of `gpu`.
    line: u64,
    machine: Machine,
}

#[derive(PartialEq)]
struct Machine {
    cpu: Option<CpuAmount>,
    memory: Option<ByteSize>,
    disk: Option<ByteSize>,
    shared_memory: Option<ByteSize>,
    gpu: Option<Gpu>,
}

/// The least of each range.
#[derive(Default, PartialEq)]
struct Gpu {
    /// An index of [`VENDORS`].
    vendor: Option<usize>,
    names: Vec<String>,
    memory: Option<String>,
    count: String,
}

impl Resources {
    pub fn read(mut fields: Object<'_>, draft: &mut Draft) -> Result<Self, String> {
        if let Some(cpu) = fields.peek("cpu")
            && let Some(architecture) = amounts::architecture(cpu)
        {
            draft.note(cpu.at.line, architecture, "dropped: choose a cpu_model in placement.filter if it matters");
        }

        let line = fields.peek("gpu").map_or(fields.line, |gpu| gpu.at.line);
        let machine = Machine {
            cpu: amounts::cores(&mut fields, "cpu")?,
            memory: amounts::size(&mut fields, "memory")?,
            disk: amounts::size(&mut fields, "disk")?,
            shared_memory: amounts::size(&mut fields, "shm_size")?,
            gpu: fields.take("gpu").map(|gpu| Gpu::read(gpu, draft)).transpose()?,
        };

        fields.finish_with(draft, DROPPED);
        Ok(Self { line, machine })
    }

    pub fn is_like(&self, other: &Self) -> bool {
        self.machine == other.machine
    }

    pub fn apply(self, job: &mut Job, draft: &mut Draft) {
        draft.cpu = self.machine.cpu;
        draft.memory = self.machine.memory;
        draft.storage = self.machine.disk;
        job.shared_memory = self.machine.shared_memory.map_or(0, |size| size.0);

        let Some(gpu) = self.machine.gpu.filter(|gpu| gpu.count != "0") else { return };
        let mut requests: Vec<String> = gpu.names.iter().take(64).flat_map(|name| gpu.requests_for(name)).collect();

        if gpu.names.is_empty() {
            let vendor = gpu.vendor.or(vendor_of_image(draft.image.as_deref())).map(|index| VENDORS[index]);
            match vendor {
                Some((_, name, _)) => draft.filter = Some(format!("vendor = {name}")),
                None => draft.note(self.line, "gpu", "any vendor's may be chosen; for CUDA, name a model or `nvidia`"),
            }

            let kind = vendor.map_or("GPU", |(_, _, kind)| kind);
            requests.push(format!("{}:{}", gpu.memory.as_deref().filter(|_| kind == "GPU").unwrap_or(kind), gpu.count));
        }
        amounts::choose_chips(draft, self.line, &requests);
    }
}

fn vendor(name: &str) -> Option<usize> {
    VENDORS.iter().position(|(known, ..)| known.eq_ignore_ascii_case(name))
}

/// The vendor whose toolkit an image's name shows. dstack's own image has CUDA.
fn vendor_of_image(image: Option<&str>) -> Option<usize> {
    match image {
        Some(name) if name.contains("rocm") => vendor("amd"),
        Some(name) if !["nvidia", "nvcr.io", "cuda", "-cu1"].iter().any(|part| name.contains(part)) => None,
        _ => vendor("nvidia"),
    }
}

fn gigabytes(size: &str) -> String {
    format!("{}GB", least(size).trim_end_matches(char::is_alphabetic).trim())
}

impl Gpu {
    /// A map, or its values in any order: `nvidia:A100,H100:40GB..:2`.
    fn read(node: &Node, draft: &mut Draft) -> Result<Self, String> {
        let mut gpu = Self { count: "1".to_owned(), ..Self::default() };
        let names = |text: &str| text.split(',').map(|name| name.trim().to_owned()).collect::<Vec<_>>();

        if let Some(text) = node.text() {
            for part in text.split(':').map(str::trim) {
                let is_number = |text: &str| text.parse::<f64>().is_ok();
                match least(part) {
                    _ if vendor(part).is_some() => gpu.vendor = vendor(part),
                    value if is_number(value) => value.clone_into(&mut gpu.count),
                    value if value.to_ascii_uppercase().strip_suffix("GB").is_some_and(is_number) => {
                        gpu.memory = Some(gigabytes(value));
                    }
                    _ => gpu.names.extend(names(part)),
                }
            }
            return Ok(gpu);
        }

        let mut fields = Object::new(node, "resources.gpu")?;
        gpu.vendor = fields.text("vendor")?.and_then(vendor);
        gpu.memory = fields.take("memory").and_then(bound).map(gigabytes);
        fields.take("count").and_then(bound).map_or("1", least).clone_into(&mut gpu.count);

        let listed = fields.take("name").map(one_or_more).unwrap_or_default();
        gpu.names.extend(listed.iter().filter_map(Node::text).flat_map(names));
        fields.finish_with(draft, DROPPED);
        Ok(gpu)
    }

    /// The requests for the models of a family that have enough memory.
    fn requests_for(&self, name: &str) -> Vec<String> {
        let request = |name: &str| format!("{name}:{}", self.count);
        let Some(memory) = &self.memory else { return vec![request(name)] };

        let family = models(&request(name));
        let large = models(&request(memory));
        let suitable: Vec<String> = family.iter().filter(|model| large.contains(model)).cloned().collect();

        let exact = request(&format!("{name}-{memory}"));
        if suitable == family {
            vec![request(name)]
        } else if suitable.is_empty() || suitable == models(&exact) {
            vec![exact]
        } else {
            suitable.iter().map(|model| request(model)).collect()
        }
    }
}
