//! Files as people save them, files that are wrong, and files past the limits.

mod attributes;
mod lists;
mod units;

use super::*;
use cpi::resource::{GIB, Quantity};
use std::io::{Cursor, Write as _};

const CLEAN: &str = "pool,servers,cores,memory,storage,chip,chips,currency,chip_price\n\
                     gpu,1200,64,512GiB,7680GB,NVA100S80,8,CNY,12.5\ncpu,3,128,1024GiB,,,,,\n";

fn pools(bytes: &[u8]) -> Vec<Pool> {
    let pools = read(bytes, None, &Dictionary::first()).unwrap().pools;
    pools.into_iter().map(|pool| Pool { row: 0, ..pool }).collect()
}

fn problems(bytes: &[u8]) -> String {
    let problems = read(bytes, None, &Dictionary::first()).unwrap_err();
    problems.iter().map(|problem| format!("{}: {}\n", problem.place, problem.message)).collect()
}

/// Reads a file with flags such as `map A=B; confirm`. Returns each class in a line, and then the notes or problems.
fn report(bytes: impl AsRef<[u8]>, flags: &str) -> String {
    let mut options = Options::default();
    for (flag, value) in flags.split("; ").map(|flag| flag.split_once(' ').unwrap_or((flag, ""))) {
        match flag {
            "map" => options.map.push(value.to_owned()),
            "set" => options.set.push(value.to_owned()),
            "only" => options.only.push(value.to_owned()),
            "currency" => options.currency = Some(value.to_owned()),
            _ => options.confirm = flag == "confirm",
        }
    }
    let import = match read_with(bytes.as_ref(), &options, &Dictionary::latest()) {
        Ok(reading) => reading.import,
        Err(all) => return all.iter().map(|one| format!("refused: {}: {}\n", one.place, one.message)).collect(),
    };
    let classes = import.pools.iter().flat_map(|pool| pool.classes.iter().map(move |class| (pool, class)));
    let lines = classes.map(|(Pool { name, settings, .. }, class)| {
        let Quantity { cpu_milli, memory_bytes, storage_bytes, chip_milli } = class.per_server;
        let [core, chip] = [settings.cpu_core_hour_micro, settings.chip_hour_micro]
            .map(|micro| prices::decimal(micro.unwrap_or_default().into()));
        format!(
            "{name}: {}x {}c {}GiB {}GB {}*{} core={core} chip={chip} {}",
            class.servers,
            cpu_milli / 1000,
            memory_bytes >> 30,
            storage_bytes / 1_000_000_000,
            chip_milli / 1000,
            class.chip.as_ref().map_or("none", |chip| &chip.model),
            settings.currency.as_deref().unwrap_or("-"),
        )
    });
    lines.chain(import.notes.iter().cloned()).map(|line| line + "\n").collect()
}

/// A workbook whose only sheet has this content.
fn workbook(sheet: &str) -> Vec<u8> {
    formatted_workbook(sheet, "General")
}

/// The same, with this number format for cells of style 1.
fn formatted_workbook(sheet: &str, format: &str) -> Vec<u8> {
    let styles = format!(
        r#"<styleSheet><numFmts><numFmt numFmtId="164" formatCode='{format}'/></numFmts>
           <cellXfs><xf numFmtId="0"/><xf numFmtId="164"/></cellXfs></styleSheet>"#
    );
    let kind = "http://schemas.openxmlformats.org/officeDocument/2006/relationships";
    let link = |name: &str, target: &str| {
        format!(r#"<Relationships><Relationship Id="r1" Type="{kind}/{name}" Target="{target}"/></Relationships>"#)
    };
    let mut archive = zip::ZipWriter::new(Cursor::new(Vec::new()));
    for (name, content) in [
        ("xl/styles.xml", styles),
        ("_rels/.rels", link("officeDocument", "xl/workbook.xml")),
        ("xl/_rels/workbook.xml.rels", link("worksheet", "worksheets/sheet1.xml")),
        (
            "xl/workbook.xml",
            format!(r#"<workbook xmlns:r="{kind}"><sheets><sheet name="S" r:id="r1"/></sheets></workbook>"#),
        ),
        ("xl/worksheets/sheet1.xml", format!(r#"<worksheet><dimension ref="A1:XFD1048576"/>{sheet}</worksheet>"#)),
    ] {
        archive.start_file(name, zip::write::SimpleFileOptions::default()).unwrap();
        archive.write_all(content.as_bytes()).unwrap();
    }
    archive.finish().unwrap().into_inner()
}

fn sheet_rows(csv: &str) -> String {
    let cell = |text: &str| match text.parse::<f64>() {
        Ok(_) => format!("<c><v>{text}</v></c>"),
        Err(_) => format!(r#"<c t="inlineStr"><is><t>{text}</t></is></c>"#),
    };
    csv.lines().map(|line| format!("<row>{}</row>", line.split(',').map(cell).collect::<String>())).collect()
}

#[test]
fn the_template_is_read_exactly() {
    let import = read(TEMPLATE.as_bytes(), None, &Dictionary::first()).unwrap();
    assert_eq!((import.rows, import.pools.len(), import.notes), (3, 3, Vec::new()));
    let (pool, class) = (&import.pools[0], &import.pools[0].classes[0]);
    assert_eq!((pool.settings.cpu_core_hour_micro, pool.settings.chip_hour_micro), (Some(50_000), Some(12_500_000)));
    assert_eq!((&*class.cpu_model, &*class.chip.as_ref().unwrap().model, class.servers), ("INX8380", "NVA100S80", 4));
    let Quantity { cpu_milli, memory_bytes, storage_bytes, chip_milli } = class.per_server;
    assert_eq!((cpu_milli, memory_bytes, storage_bytes, chip_milli), (80_000, 1024 * GIB, 15_360_000_000_000, 8000));
}

#[test]
fn files_as_people_save_them_equal_the_clean_one() {
    let typed = "算力资源清单;;\r\n\r\n序号;资源池;台数;CPU核数;内存（GB）;存储;GPU型号;卡数;卡时单价(元)\r\n\
                 1;GPU;1 200台;2*32;５１２Ｇ;7,68T;A100-80G;8卡;12,50\r\n;;;\r\n2; cpu ;３;128核;1,024;-;无;0;\r\n合计;;1203\r\n";
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
    let files = [
        typed.as_bytes().to_vec(),
        encoding_rs::GB18030.encode(typed).0.into_owned(),
        utf16(&format!("\u{feff}{}", typed.replace(';', "\t"))),
        utf16(CLEAN),
        format!("\u{feff}{}", CLEAN.to_uppercase().replace('\n', "\r")).into_bytes(),
        CLEAN.replace("NVA100S80,8", "8×NVIDIA A100 SXM 80GB,").into_bytes(),
        workbook(&format!("<sheetData>{}</sheetData>", sheet_rows(CLEAN))),
    ];
    for (index, file) in files.iter().enumerate() {
        assert_eq!(pools(file), pools(CLEAN.as_bytes()), "file {index}");
    }
}

#[test]
fn accented_letters_are_not_taken_for_chinese() {
    let text = "pool,city\ngpu,München\n";
    assert_eq!(crate::decode(&encoding_rs::WINDOWS_1252.encode(text).0).unwrap(), text);
}

#[test]
fn a_wrong_or_ambiguous_value_is_named_with_its_row_and_column() {
    for (from, to, expected) in [
        ("NVA100S80", "A100", "row 3, column F (chip): \"A100\" is ambiguous"),
        ("NVA100S80", "昇腾910B", "write one of Ascend 910B1"),
        ("NVA100S80", "V100+T4", "did you mean Tesla V100"),
        ("NVA100S80", "80G", "\"80G\" is not in"),
        ("512GiB", "512", "row 3, column D (memory): \"512\" has no unit"),
        ("7680GB", "480G SSD + 7.68T NVMe", "has more than one size"),
        ("512GiB", "256G DDR4 and 256GB", "has more than one size"),
        ("chip_price", "总金额（元）", "row 2, column I (总金额(元)): may be a price"),
        ("1200", "1.200", "\"1.200\" is ambiguous"),
        ("1200", "-4", "\"-4\" is not a number"),
        ("12.5", "\"1,250\"", "\"1,250\" is ambiguous"),
        ("12.5", "900元/柜", "has \"柜\" in its unit"),
        ("12.5", "12,5", "which has no header"),
        ("12.5", "€12", "is in EUR, but the pool's currency is CNY"),
        (",8,", ",,", "needs the number of chips"),
        ("cpu,3", "\"cpu,3", "row 4: has an opening quote"),
        ("cores", "coers", "row 2: has no column `cores`"),
    ] {
        let found = problems(format!("\r\n{}", CLEAN.replace(from, to)).as_bytes());
        assert!(found.contains(expected), "{to}: {found}");
    }
}

#[test]
fn no_column_about_money_is_ignored() {
    let file = |header: &str| format!("pool,servers,cores,memory,{header}\np,1,8,32G,900").into_bytes();
    for header in
        ["月租（元）", "年租", "包月", "租金", "MonthlyRent", "fee", "per server (USD)", "￥/台", "CPU（元/月）"]
    {
        assert!(problems(&file(header)).contains("column E"), "{header}");
    }
    for header in ["机柜单元", "租户", "current owner", "power feed"] {
        assert_eq!(pools(&file(header)).len(), 1, "{header}");
    }
}

#[test]
fn every_model_is_found_by_its_dictionary_name() {
    let dictionary = Dictionary::latest();
    let models = Models::new(&dictionary);
    for chip in dictionary.chips.iter().filter(|chip| !chip.code.code.starts_with("GEN")) {
        let found = if chip.kind.code() == "CPU" { models.cpu(&chip.code.name) } else { models.chip(&chip.code.name) };
        assert_eq!(found.map(|found| found.model.model), Ok(chip.code.code.clone()));
    }
}

#[test]
fn servers_listed_one_by_one_add_up_and_merged_cells_apply_to_their_rows() {
    let rows = sheet_rows("pool,host,cores,memory\np,a,8,32G\n,b,8,32G");
    let file = workbook(&format!(r#"<sheetData>{rows}</sheetData><mergeCells><mergeCell ref="A2:A3"/></mergeCells>"#));
    assert_eq!(pools(&file)[0].classes[0].servers, 2);
    assert!(problems(b"pool,host,cores,memory\np,a,8,32G\np,a,8,32G").contains("\"a\" is also in row 2"));
}

#[test]
fn files_past_the_limits_are_refused() {
    let rows = |count| format!("pool,servers,cores,memory\n{}", "p,1,8,32G\n".repeat(count)).into_bytes();
    assert_eq!(pools(&rows(ROWS_MAX))[0].classes[0].servers as usize, ROWS_MAX);
    assert!(problems(&rows(ROWS_MAX + 1)).contains("more than 20000 rows"));
    assert!(problems(&workbook(&" ".repeat(33 << 20))).contains("expands to more than 32 MiB"));
    let far = r#"<row r="1048576"><c r="XFD1048576"><v>1</v></c></row>"#;
    let sparse = workbook(&format!("<sheetData>{}{far}</sheetData>", sheet_rows(CLEAN)));
    assert!(problems(&sparse).contains("beyond the first 64 columns"));
}

#[test]
fn no_cut_or_changed_byte_causes_a_panic() {
    let (dictionary, mut refused) = (Dictionary::first(), 0);
    for at in 0..CLEAN.len() {
        for byte in *b"\0\",.\n\xffx" {
            let mut file = CLEAN.as_bytes().to_vec();
            file[at] = byte;
            refused += [&file[..], &file[..=at]].iter().filter(|file| read(file, None, &dictionary).is_err()).count();
        }
    }
    assert!(refused > CLEAN.len());
}

#[test]
fn a_header_is_escaped_and_shortened_in_messages() {
    let escaped = problems(b"pool,servers,cores\x1b,memory\na,1,many,1G\n");
    assert!(escaped.starts_with(r"row 2, column C (cores\u{1b}): "), "{escaped:?}");
    let long = problems(format!("pool,servers,cores,memory,price{}\na,1,1,1G,1\n", "x".repeat(10_000)).as_bytes());
    assert!(long.starts_with("row 1, column E (pricexx") && long.len() < 300, "{long}");
}
