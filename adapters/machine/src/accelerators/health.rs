//! Compares a vendor's new listing with the previous one. A device stays known once it was detected, so a failure
//! changes its health and not the machine's hardware.

use super::detect::{Detected, Device};
use crate::warning::Warning;
use adapter_contract::host::Severity;

/// Applies the result of a check to what was `known`.
pub(super) fn update(known: &mut Result<Detected, Warning>, found: Result<Detected, Warning>) {
    match (known, found) {
        (Ok(known), Ok(mut found)) => {
            for mut device in std::mem::take(&mut known.devices) {
                if found.devices.iter().any(|listed| listed.id == device.id) {
                    continue;
                }
                match found.unusable.get(&device.id) {
                    Some(why) => device.problem = Some(Severity::Transient.because(why)),
                    None => miss(&mut device, "the vendor's tool no longer lists it"),
                }
                found.devices.push(device);
            }
            *known = found;
        }
        (Ok(known), Err(Warning { problem, .. })) => {
            for device in &mut known.devices {
                // `nvidia-smi` can fail as a whole, with the PCI address of the GPU that fell off the bus.
                if !device.bus.is_empty() && problem.to_ascii_lowercase().contains(&device.bus) {
                    miss(device, &problem);
                } else {
                    device.problem = Some(Severity::Transient.because(&problem));
                }
            }
        }
        (known, found) => *known = found,
    }
}

/// A loss stops the device's runs, so a second check must confirm it.
fn miss(device: &mut Device, why: &str) {
    let is_confirmed = std::mem::replace(&mut device.is_missing, true);
    device.problem = Some(if is_confirmed { Severity::Lost } else { Severity::Broken }.because(why));
}

#[cfg(test)]
mod tests {
    use super::*;
    use Severity::{Broken, Lost, Transient};
    use cpi::resource::{ChipKind, ChipModel};

    fn listing(ids: &[&str]) -> Result<Detected, Warning> {
        let device = |id: &&str| Device {
            id: id.to_string(),
            runtime_ids: Vec::new(),
            name: String::new(),
            chip: ChipModel { model: "GENGPU".to_owned(), kind: ChipKind::Gpu },
            own: Default::default(),
            bus: format!("0000:{id}:00.0"),
            problem: None,
            is_missing: false,
        };
        Ok(Detected { devices: ids.iter().map(device).collect(), ..Detected::default() })
    }

    #[test]
    fn only_a_device_that_two_checks_miss_is_lost() {
        let failure = |text: &str| Err(Warning::new(text.to_owned(), "fix it"));
        let fell_off = "Unable to determine the device handle for GPU1: 0000:C1:00.0: Unknown Error";
        let mut known = listing(&["07", "c1"]);
        for (found, expected) in [
            (failure("did not respond"), [Some(Transient); 2]),
            (failure("did not respond"), [Some(Transient); 2]),
            (listing(&["07"]), [None, Some(Broken)]),
            (listing(&["07", "c1"]), [None; 2]),
            (failure(fell_off), [Some(Transient), Some(Broken)]),
            (listing(&["07"]), [None, Some(Lost)]),
        ] {
            update(&mut known, found);
            let devices = known.iter().flat_map(|known| &known.devices);
            assert_eq!(devices.map(|device| Some(device.problem.as_ref()?.severity)).collect::<Vec<_>>(), expected);
        }
    }
}
