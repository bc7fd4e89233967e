//! Finds the accelerators of a class's hosts, and the passthrough devices with which a machine gets them.

use super::adapter::VmwareAdapter;
use super::config::{Class, Pci};
use super::vim::{DEVICES, Object};
use super::xml::{Element, escaped, printable};
use adapter_contract::chips::Accelerator;
use adapter_contract::contract::AdapterError;
use adapter_contract::dictionary;
use adapter_contract::sync::lock;
use cpi::reason::ReasonCode;
use cpi::resource::{ChipKind, ChipModel};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long the device lists of hosts are cached. They are long and rarely change.
const CARDS_TTL: Duration = Duration::from_secs(60);
const CARD_PROPERTIES: [&str; 3] = ["hardware.pciDevice", "config.pciPassthruInfo", "config.graphicsInfo"];
/// PCI base classes: display controller and processing accelerator.
const ACCELERATOR_CLASSES: [u16; 2] = [0x03, 0x12];
/// A device that maps more than this needs EFI and a 64-bit MMIO window.
const MMIO_32_BYTES_MAX: u64 = 16 << 30;
/// The memory assumed for a device of unknown size.
const UNKNOWN_MEMORY_GIB: u64 = 128;

/// An accelerator that a host can give to machines.
#[derive(Debug)]
pub(super) struct Card {
    host: String,
    pci: Pci,
    name: String,
    /// Whether it serves vGPUs instead of being passed through whole.
    is_shared: bool,
}

/// The cards of each cluster, and when they were listed.
pub(super) type CardCache = BTreeMap<String, (Instant, Arc<Vec<Card>>)>;

/// The accelerators of one class.
#[derive(Debug, Default)]
pub(super) struct Chips {
    pub(super) model: Option<ChipModel>,
    /// Why the model is generic.
    pub(super) note: Option<String>,
    /// The chips of each host, if the pool does not declare them.
    per_host: BTreeMap<String, u64>,
    declared_milli: u64,
    vgpu: Option<String>,
    /// The PCI devices that are this chip. If empty, every PCI device counts as one in use.
    pci: Vec<Pci>,
    /// The memory of one device.
    memory_bytes: Option<u64>,
}

/// The backing of a passthrough device.
#[derive(Debug)]
pub(super) enum PassthroughDevice {
    Vgpu,
    /// One of these PCI devices. Empty if the vCenter does not identify it.
    Pci(Vec<Pci>),
}

impl Chips {
    /// The chips of a host, in thousandths.
    pub(super) fn total_milli(&self, host: &str) -> u64 {
        self.per_host.get(host).map_or(self.declared_milli, |count| count * 1000)
    }

    /// The chip capacity that `devices` use, in thousandths. Each matching device is one whole chip.
    pub(super) fn taken_milli<'a>(&self, devices: impl Iterator<Item = &'a PassthroughDevice>) -> u64 {
        let is_gpu = self.model.as_ref().is_some_and(|chip| chip.kind == ChipKind::Gpu);
        let is_one = |device: &&PassthroughDevice| match device {
            PassthroughDevice::Vgpu => is_gpu || self.vgpu.is_some(),
            PassthroughDevice::Pci(any) => {
                any.is_empty() || self.pci.is_empty() || any.iter().any(|pci| self.pci.contains(pci))
            }
        };
        devices.filter(is_one).map(|_| 1000).sum()
    }

    /// The `deviceChange` elements that add `count` chips to a machine of `class`.
    pub(super) fn device_changes(&self, class: &Class, count: u64) -> Result<String, AdapterError> {
        let backing = match (&self.vgpu, &self.pci[..]) {
            _ if count == 0 => return Ok(String::new()),
            (Some(profile), _) => format!(
                r#"<backing xsi:type="VirtualPCIPassthroughVmiopBackingInfo"><vgpu>{}</vgpu></backing>"#,
                escaped(profile)
            ),
            (None, []) => {
                let why = format!(
                    "class {}: no PCI id is known for its chips; set vgpu or pci in config.classes",
                    class.class
                );
                return Err(AdapterError::fatal(ReasonCode::BackendUnsupported, why));
            }
            (None, ids) => {
                let allowed = |Pci { vendor_id, device_id }: &Pci| {
                    format!(
                        "<allowedDevice><vendorId>{vendor_id}</vendorId><deviceId>{device_id}</deviceId></allowedDevice>"
                    )
                };
                format!(
                    r#"<backing xsi:type="VirtualPCIPassthroughDynamicBackingInfo"><deviceName></deviceName>{}</backing>"#,
                    ids.iter().map(allowed).collect::<String>()
                )
            }
        };
        let change = |number| {
            format!(
                r#"<deviceChange><operation>add</operation><device xsi:type="VirtualPCIPassthrough"><key>-{number}</key>{backing}</device></deviceChange>"#
            )
        };
        Ok((1..=count).map(change).collect())
    }

    /// Whether a machine with such a chip is known not to start with BIOS firmware.
    pub(super) fn needs_efi(&self) -> bool {
        self.memory_bytes.is_some_and(|bytes| bytes > MMIO_32_BYTES_MAX)
    }

    /// The size of the 64-bit MMIO window for `count` chips, in GiB. Each maps its memory, rounded up to a power of two,
    /// and a few small regions; the window must be a power of two as well.
    pub(super) fn mmio_gib(&self, count: u64) -> u64 {
        let each = self.memory_bytes.map_or(UNKNOWN_MEMORY_GIB, |bytes| bytes.div_ceil(1 << 30).next_power_of_two());
        (each * count + 1).next_power_of_two()
    }
}

impl PassthroughDevice {
    fn of(device: &Element) -> Option<Self> {
        if device.kind() != "VirtualPCIPassthrough" {
            return None;
        }
        let backing = device.child("backing")?;
        if backing.child("vgpu").is_some() {
            return Some(Self::Vgpu);
        }
        // A fixed device has a hexadecimal device ID; allowed devices have decimal IDs.
        let allowed = backing.all("allowedDevice").filter_map(|allowed| pci_of(allowed, 10));
        Some(Self::Pci(allowed.chain(pci_of(backing, 16)).collect()))
    }
}

/// Parses a 16-bit ID. Those from 0x8000 up may be encoded as negative shorts.
fn short(text: &str, radix: u32) -> Option<u16> {
    u16::try_from(i64::from_str_radix(text, radix).ok()? & 0xffff).ok()
}

fn pci_of(element: &Element, device_radix: u32) -> Option<Pci> {
    let vendor_id = short(element.text_at("vendorId"), 10)?;
    Some(Pci { vendor_id, device_id: short(element.text_at("deviceId"), device_radix)? })
}

/// The accelerators of a host that are set up for passthrough or for vGPUs.
fn cards_of(host: Object) -> Vec<Card> {
    let [devices, passthrough, graphics] = CARD_PROPERTIES.map(|name| host.list(name));
    let card = |device: &Element| {
        let address = device.text_at("id");
        let is_passed = |info: &Element| info.text_at("id") == address && info.text_at("passthruActive") == "true";
        let is_shared =
            |info: &Element| info.text_at("pciId") == address && info.text_at("graphicsType") == "sharedDirect";
        let (is_passed, is_shared) = (passthrough.iter().any(is_passed), graphics.iter().any(is_shared));
        let is_accelerator = ACCELERATOR_CLASSES.contains(&(short(device.text_at("classId"), 10)? >> 8));
        let (pci, name) = (pci_of(device, 10)?, device.text_at("deviceName").to_owned());
        let is_usable = is_accelerator && (is_passed || is_shared);
        is_usable.then(|| Card { host: host.id.clone(), pci, name, is_shared: !is_passed })
    };
    devices.iter().filter_map(card).collect()
}

impl VmwareAdapter {
    async fn cards(&self, cluster: &Object) -> Result<Arc<Vec<Card>>, AdapterError> {
        let cached = lock(&self.cards).get(&cluster.id).cloned();
        if let Some((_, cards)) = cached.filter(|(listed, _)| listed.elapsed() < CARDS_TTL) {
            return Ok(cards);
        }
        let hosts = self.soap.within(Some(&cluster.id), "HostSystem", &CARD_PROPERTIES, cards_of).await;
        let cards = Arc::new(hosts.map_err(|error| self.refusal(error))?.into_iter().flatten().collect::<Vec<_>>());
        lock(&self.cards).insert(cluster.id.clone(), (Instant::now(), Arc::clone(&cards)));
        Ok(cards)
    }

    /// The chips of a class: those that its pool declares, or else the most common card of its cluster.
    pub(super) async fn chips(&self, class: &Class, cluster: &Object) -> Result<Chips, AdapterError> {
        let declared = self.declared(class);
        let mut chips = Chips { vgpu: class.vgpu.clone(), pci: class.pci.into_iter().collect(), ..Chips::default() };
        if declared.is_some_and(|declared| declared.chip.is_none()) {
            chips.declared_milli = declared.map_or(0, |declared| declared.per_server.chip_milli);
            return Ok(chips);
        }
        let all = self.cards(cluster).await?;
        let mut cards: BTreeMap<Pci, Vec<&Card>> = BTreeMap::new();
        for card in all.iter().filter(|card| card.is_shared == class.vgpu.is_some()) {
            cards.entry(card.pci).or_default().push(card);
        }
        cards.retain(|pci, _| class.pci.is_none_or(|own| own == *pci));
        let recognise = |card: &Card| {
            let id = card.pci.to_string();
            let (names, resource) = match &class.vgpu {
                Some(profile) => (vec![profile.as_str()], "vgpu"),
                None => (vec![id.as_str(), card.name.as_str()], "pci"),
            };
            let accelerator = Accelerator { names: &names, resource, kind: ChipKind::Gpu, memory_bytes: None };
            self.catalog.recognise(&class.pool, &accelerator)
        };
        let dictionary = dictionary::active();
        let share = class.vgpu.as_deref().and_then(|profile| dictionary.vgpu_share(profile));
        if let Some((declared, model)) = declared.and_then(|declared| Some((declared, declared.chip.as_ref()?))) {
            chips.model = Some(model.clone());
            chips.declared_milli = declared.per_server.chip_milli;
            if chips.pci.is_empty() {
                chips.pci.extend(self.rules.device(&class.pool, &model.model));
            }
            if chips.pci.is_empty() {
                let seen = cards.iter().filter(|(_, cards)| recognise(cards[0]).chip == *model).map(|(pci, _)| *pci);
                let listed = dictionary.chips.get(&model.model).into_iter().flat_map(|chip| chip.pci_ids());
                chips.pci.extend(seen.chain(listed.filter_map(Pci::parse)));
                chips.pci.sort();
                chips.pci.dedup();
            }
        } else if let Some((pci, cards)) = cards.iter().max_by_key(|(_, cards)| cards.len()) {
            let found = recognise(cards[0]);
            (chips.model, chips.note, chips.pci) = (Some(found.chip), found.note, vec![*pci]);
            for card in cards {
                *chips.per_host.entry(card.host.clone()).or_default() += share.map_or(1, |(_, milli)| 1000 / milli);
            }
        } else if let Some(card) = all.iter().find(|card| card.is_shared && class.vgpu.is_none()) {
            let (name, class) = (printable(&card.name), &class.class);
            chips.note = Some(format!("class {class}: its hosts serve vGPUs of {name:?}; set `vgpu` to offer them"));
        }
        let model = chips.model.as_ref().and_then(|chip| dictionary.chips.get(&chip.model));
        chips.memory_bytes = match (&class.vgpu, share) {
            (Some(_), Some((card, milli))) => card.memory_bytes.map(|bytes| bytes / 1000 * milli),
            (Some(_), None) => None,
            (None, _) => model.and_then(|chip| chip.memory_bytes),
        };
        Ok(chips)
    }

    /// The passthrough devices of a cluster's machines, by machine, whoever created them. Device lists are long, so
    /// everything else is dropped.
    pub(super) async fn devices_in_use(
        &self,
        cluster: &Object,
    ) -> Result<BTreeMap<String, Vec<PassthroughDevice>>, AdapterError> {
        let devices = |machine: Object| {
            (machine.id.clone(), machine.list(DEVICES).iter().filter_map(PassthroughDevice::of).collect())
        };
        let all = self.soap.within(Some(&cluster.id), "VirtualMachine", &[DEVICES], devices).await;
        Ok(all.map_err(|error| self.refusal(error))?.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vmware::xml::parse;

    #[test]
    fn a_device_counts_unless_it_is_known_to_be_something_else() {
        let taken = |pci: Option<Pci>, backing: &str| {
            let device = parse(&format!(r#"<d xsi:type="VirtualPCIPassthrough"><backing>{backing}</backing></d>"#));
            let chips = Chips { pci: pci.into_iter().collect(), ..Chips::default() };
            chips.taken_milli(PassthroughDevice::of(&device.unwrap()).iter())
        };
        let own = Some(Pci { vendor_id: 0x8086, device_id: 0xd802 });
        let card = "<deviceId>1017</deviceId><vendorId>5555</vendorId>";
        assert_eq!(taken(own, "<deviceId>d802</deviceId><vendorId>-32634</vendorId>"), 1000);
        assert_eq!((taken(own, card), taken(None, card), taken(own, "")), (0, 1000, 1000));
        assert_eq!(taken(own, "<vgpu>grid_t4-1q</vgpu>"), 0);
    }
}
