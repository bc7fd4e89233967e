//! Tests of parsing and printing amounts.

use super::*;
use crate::measures::{Measures, Precision};

#[test]
fn bytes_are_read_exactly_and_printed_canonically() {
    for (text, bytes, printed) in [
        ("8 GiB", 8 << 30, "8 GiB"),
        ("1.5TB", 1_500_000_000_000, "1500 GB"),
        ("1024", 1024, "1 KiB"),
        ("0", 0, "0 B"),
        ("16G", 16 << 30, "16 GiB"),
        ("512M", 512 << 20, "512 MiB"),
        ("16gb", 16_000_000_000, "16 GB"),
        ("1 gib", 1 << 30, "1 GiB"),
        ("1.2Gi", 1_288_490_189, "1288490189 B"),
        ("999", 999, "999 B"),
        ("20 PB", 20_000_000_000_000_000, "20 PB"),
    ] {
        let size: ByteSize = text.parse().unwrap();
        assert_eq!(size, ByteSize(bytes), "{text}");
        assert_eq!(size.to_string(), printed);
        assert_eq!(printed.parse::<ByteSize>().unwrap(), size);
    }
    for text in ["", "GiB", "1.2.3 GB", "-1", "512m", "1,5G", "0.5", "99999999999 EB", "1. GB"] {
        assert!(text.parse::<ByteSize>().is_err(), "{text}");
    }
}

#[test]
fn cores_durations_and_compute() {
    assert_eq!("500m".parse::<CpuAmount>().unwrap().milli, 500);
    assert_eq!("0.5".parse::<CpuAmount>().unwrap().to_string(), "500m");
    assert!("0.0005".parse::<CpuAmount>().is_err());
    assert_eq!("1h30m".parse::<DurationText>().unwrap().ms, 5_400_000);
    assert_eq!("5400".parse::<DurationText>().unwrap().to_string(), "1h30m");
    assert_eq!("250ms".parse::<DurationText>().unwrap().to_string(), "250ms");
    for (text, printed) in [
        ("1-00:00:00", "1d"),
        ("2-12", "2d12h"),
        ("0-4:30", "4h30m"),
        ("01:30:00", "1h30m"),
        ("72:00:05", "3d5s"),
        ("10 min", "10m"),
        ("1 Hour 30 minutes", "1h30m"),
    ] {
        assert_eq!(text.parse::<DurationText>().unwrap().to_string(), printed, "{text}");
    }
    for text in ["", "h", "1m1h", "2 weeks", "1h2h", "-3", "4:00", "1M", "1:2:3:4", "1-1:2:3:4", "2026-01-01"] {
        assert!(text.parse::<DurationText>().is_err(), "{text}");
    }
    let amount: ComputeAmount = "5 PFLOPS FP16".parse().unwrap();
    assert_eq!(amount, ComputeAmount { gflops: 5_000_000, precision: Precision::Fp16 });
    assert_eq!(amount.to_string(), "5 PFLOPS FP16");
    let h800 = Measures { fp16: Some(989_000), ..Measures::default() };
    assert_eq!(amount.chips(&h800), Some(6));
    assert_eq!(amount.chip_milli(&h800), Some(5056));
    assert_eq!(amount.chips(&Measures::default()), None, "a missing peak is not 0");
    for text in ["5 PFLOPS", "5 PFLOPS INT8", "5 POPS FP16", "0 PFLOPS FP16", "FP16", "5 XFLOPS FP16"] {
        assert!(text.parse::<ComputeAmount>().is_err(), "{text}");
    }
}

#[test]
fn documents_hold_numbers_or_texts() {
    let sizes: Vec<ByteSize> = serde_json::from_str(r#"[1024, "1 KiB"]"#).unwrap();
    assert_eq!(sizes[0], sizes[1]);
    assert_eq!(serde_json::to_string(&sizes).unwrap(), "[1024,1024]");
    let cores: Vec<CpuAmount> = serde_json::from_str(r#"[2, 0.5, "250m"]"#).unwrap();
    assert_eq!(serde_json::to_string(&cores).unwrap(), r#"[2,"500m","250m"]"#);
    let error = serde_json::from_str::<ByteSize>(r#""8 gigs""#).unwrap_err().to_string();
    assert!(error.contains("8 gigs") && error.contains("GiB"), "{error}");
}

#[test]
fn a_whole_number_parses_like_its_string() {
    fn same<T: Amount + serde::de::DeserializeOwned + PartialEq + fmt::Debug>(number: u64) {
        let text = number.to_string();
        assert_eq!(serde_json::from_str::<T>(&text).ok(), text.parse().ok(), "{text}");
    }
    for number in [0, 1, 3_600, u64::MAX / 1000, u64::MAX / 1000 + 1, u64::MAX] {
        same::<ByteSize>(number);
        same::<CpuAmount>(number);
        same::<DurationText>(number);
    }
}
