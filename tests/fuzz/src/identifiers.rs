//! The text form of an identifier.

use crate::Target;
use cpi::identifier::{Cpi, Relayed};

/// The five test vectors from the identifier specification.
pub const VECTORS: [&str; 5] = [
    "cpi:1:C91110108MA00CP019A-GI6450-G110100-A01.GC-VM-2870TF64-20P-400G-INX8480P_800.RS-INX8480P-112-1024G-15T-400~2VHNVZS",
    "cpi:1:C91210231MA00CP027A-GI6450-G210200-B01.IC-CT-1010PF16-8P-800G-NVH800S80_1024.GP-INX8480P-112-2048G-30T-128/N0A1C2D3/GPU/NVH800S80/U5F0C8E1A9B3D4C7E8A1B2C3D4E5F6071~36GEFEP",
    "cpi:1:C91330702MA00CP035X-GM7320-G330700-A01.IC-BM-289PB16-5P-1T-HWA910C_384.SN-HWKP920-256-2048G-8T-48/V20010DB8000000000000000000000A1B/NPU/HWA910C/D0123456789ABCDEF0123456789ABCDEF01234567~RV3~0BCX4HA",
    "cpi:1:C12440000MA00CP043P-GM7310-G440100-S01.SC-JB-136PF64-19P-1T-HG7285_6144_HGZ100_12288.HP-HG7285-64-256G-0-3072/N0SLURM01/ANY/ANY/ANY~PNHPC01~18E77S7",
    "cpi:1:L999900CPITESTFRA0174-SJ6311-UDEFRA-F01.IC-FP-12100TI08-500T-100G-XLU250_128_XLU280_320.FP-AMEP7763-128-512G-8T-56/IC6120A05/FPG/XLU280/B0000C1000~1QM227D",
];

pub(crate) const TEXT: Target = Target {
    name: "identifier",
    seeds: || VECTORS.map(Vec::from).into(),
    words: "cpi:1:|cpi:2:|~|/|.|-|_|ANY|/ANY|U|00|999999|1000000|F64|B16|GC|IC|SC|N0|IC0A80001|~XA1|~RV3|\
            C91110108MA00CP019A|L999900CPITESTFRA0174|P00000001|UDEFRA|G110100|é",
    check: text,
};

/// A parsed identifier is canonical, has a stable key, and round-trips.
fn text(input: &[u8]) -> bool {
    if let Ok(text) = str::from_utf8(input) {
        // The checksum would reject nearly every mutation, so also try the text with a correct one.
        Cpi::seal(text.rsplit_once('~').map_or(text, |(body, _)| body)).iter().for_each(round_trips);
        if let Ok(relayed) = Relayed::parse(text) {
            assert_eq!(Relayed::parse(relayed.as_str()).as_ref(), Ok(&relayed));
        }
    }
    Cpi::parse_octets(input).inspect(round_trips).is_ok()
}

fn round_trips(cpi: &Cpi) {
    let again = Cpi::parse(cpi.as_str()).expect("its own text");
    assert_eq!((&again, again.as_str(), again.stable_key()), (cpi, cpi.as_str(), cpi.stable_key()));
    assert!(cpi.as_str().starts_with("cpi:"), "{}", cpi.as_str());
}
