//! Units in cells, headers, titles and cell formats are converted or refused.

use super::{formatted_workbook, report, sheet_rows, workbook};

/// Checks cases of the form `FILE | FLAGS | EXPECTED`. In a file, `¶` ends a row.
fn check(cases: &str, file: impl Fn(&str) -> String) {
    let failures = cases.lines().filter(|case| !case.trim().is_empty()).filter_map(|case| {
        let [text, flags, expected] = case.split('|').map(str::trim).collect::<Vec<_>>()[..] else { panic!("{case}") };
        let found = report(file(text).replace('¶', "\n"), flags);
        (!expected.split(" & ").all(|part| found.contains(part))).then(|| format!("{case}\n{found}"))
    });
    assert!(failures.clone().count() == 0, "\n{}", failures.collect::<String>());
}

/// Adds the columns of `rest`, which is a header and a row, to every row below the titles.
fn with(text: &str, rest: [&str; 2]) -> String {
    let mut is_below = false;
    let row = |line: &str| match line.strip_prefix('~') {
        Some(remark) => format!("{remark}\n"),
        None => format!("{},{line}\n", rest[usize::from(std::mem::replace(&mut is_below, true))]),
    };
    text.split('¶').map(row).collect()
}

#[test]
fn chips_and_totals_are_not_taken_for_servers() {
    let cases = "
        数量,卡数¶64卡,8 | | p: 8x & 8*NVH800S80 & read 64 chips as 8 servers with 8 each
        数量（卡）,单机卡数¶64,8 | | p: 8x
        数量,单位,卡数¶64,张,8 | | p: 8x
        ~单位：卡¶数量,卡数¶64,8 | | p: 8x
        qty (GPUs),GPUs/node¶64,8 | | p: 8x
        台数,总卡数¶8,64 | | p: 8x & 8*NVH800S80 & divided the total 64 among 8 servers
        台数,数量(卡)¶8,64 | | p: 8x & 8*NVH800S80
        servers,GPUs (total)¶4,32 | | p: 4x & 8*NVH800S80
        servers,Total GPUs¶4,32 | | 8*NVH800S80
        台数,卡数¶4,共32卡 | | 8*NVH800S80
        台数,卡数¶4,8卡/台 | | 8*NVH800S80
        台数,卡数¶4,8张卡 | | 8*NVH800S80
        Size,卡数¶64卡,8 | map Size=servers | p: 8x
        卡的规模,卡数¶64,8 | map 卡的规模=servers | p: 8x
        数量¶64卡 | | refused & counts 64 chips, not servers
        数量¶64卡 | set chips=8 | p: 8x
        数量,卡数¶60卡,8 | | refused & do not fill whole servers
        台数,卡数,GPU总数¶4,8,64 | | refused & the total 64 is not 4 servers times 8
        台数,GPU总数¶3,32 | | refused & cannot be divided evenly
        数量（柜）,卡数¶4,8 | | refused & has \"柜\" in its unit
        数量,卡数¶512核,8 | | refused & counts cores, not servers
        数量,卡数¶100P,8 | | refused & is not a count
        台数,卡数¶4,8台 | | refused & counts servers, not chips
        服务器数量,GPU数量¶128,1024 | | refused & implausibly much & --map 'F=chips(total)'
        服务器数量,GPU数量¶128,1024 | map F=chips(total) | p: 128x & 8*NVH800S80
        服务器数量,GPU数量¶2,16 | | refused & implausibly much
        服务器数量,GPU数量¶2,16 | confirm | 16*NVH800S80 & implausibly much
        服务器数量,单机卡数¶2,16 | | 16*NVH800S80
        主机名,台数,卡数¶a,3,8¶b,,8¶c,,8 | | p: 3x
        主机名,台数,卡数¶a,3,8¶b,,8 | | refused & spans the rows of 2 hosts
        主机名,台数,卡数¶a,2,8¶b,2,8 | | refused & for the one host
        主机名,台数,卡数¶n[1-8],8,8 | | p: 8x
        主机名,卡数¶n[1-8],8 | | refused & names several hosts";
    check(cases, |text| with(text, ["pool,cores,memory,chip", "p,112,2T,H800"]));
}

#[test]
fn sockets_and_modules_are_multiplied_or_questioned() {
    let cases = "
        核数,内存,存储¶96核心,64G 32条,3.84T 4块 | | 4x 96c 2048GiB 15360GB & read \"64G 32条\" as 2 TiB
        核数,内存,存储¶112C/224T,32条64GB DDR5 4800,4 x 3.84TB NVMe U.2 | | 112c 2048GiB 15360GB
        核数,内存,存储¶112核224线程,64G DDR5*32,3.84T SSD x4 | | 112c 2048GiB 15360GB
        核数,内存,存储¶2颗*56核,2T（32*64G）,NVMe 3.84T | | 112c 2048GiB 3840GB
        cores (total),总内存¶448,8T | | 112c 2048GiB
        单机总核数,每核内存¶112,4G | | 112c 448GiB
        CPU数量,单颗核数,内存条数,单条内存¶2,56,32,64G | | 112c 2048GiB
        CPU型号,核数/颗,内存¶2*Xeon 8480+,56,2T | | 112c
        CPU,内存¶64核,2T | map CPU=cores | 64c
        核数,内存¶2颗,2T | | refused & counts sockets, not cores
        核数（颗）,内存¶2,2T | | refused & counts sockets
        核数,内存¶2,2T | | refused & implausibly few
        核数,内存¶56核/颗,2T | | refused & is per socket
        核数,内存¶2路56核,2T | | refused
        CPU数量,核数,内存¶2,56,2T | | refused & one of its 2 sockets
        CPU数量,核数,内存¶2,56,2T | map 核数=cores(per socket) | 112c
        核数,内存,内存条数¶112,64G,32 | | refused & one of its 32 modules
        核数,内存¶112,64G 32 | | refused & is not a size
        核数,内存¶112,64G 八条 | | refused & is not a size
        核数,内存,存储¶112,2T,3.84T PCIe x4 | | refused & is not a size
        核数,内存(MB)¶112,2048 | | refused & implausibly little";
    check(cases, |text| with(text, ["pool,servers", "p,4"]));
}

#[test]
fn a_price_keeps_its_currency_period_and_basis() {
    let cases = "
        单价（元/卡时）¶12 | | core=0 chip=12 CNY
        卡时单价（含税）¶12元 | | chip=12 CNY & includes tax
        单价（元/台/月）¶58400 | | chip=10 CNY & converted 58400 CNY per server of 8 chips and month of 730 hours to 10 CNY
        单价（元/台/月）¶58400 | map 单价（元/台/月）=chip_price | chip=10 CNY
        Monthly cost per node¶58400 | map Monthly cost per node=chip_price | chip=10 -
        chip_price¶\"7,300元/月\" | | chip=10 CNY
        chip_price¶0.73万元/卡/月 | | chip=10 CNY
        GPU单价（万元/月）¶0.73 | | chip=10 CNY
        price per GPU per day (EUR)¶240 | | chip=10 EUR
        ~单位：万元/卡/月¶GPU单价¶0.73 | | chip=10 CNY
        ~2026年12月报价（单位：万元/台/月）¶单价¶5.84 | | chip=10 CNY
        GPU单价¶7300¶~注：以上价格均为包月价 | | chip=10 -
        GPU单价,备注¶7300,元/月 | | chip=10 CNY
        单价,计费单位¶58400,元/台·月 | | chip=10 CNY
        GPU单价,单位¶10,台 | | chip=10 -
        ~All prices in USD¶chip_price¶2.5 | currency CNY | chip=2.5 USD
        ~元宇宙算力 2026年12月 万卡集群¶chip_price¶2.5 | | chip=2.5 -
        ~单位：万元/卡/月¶GPU单价¶12元/卡时 | | chip=12 CNY
        ~我司按月收取费用¶GPU单价¶7300 | | refused & may have the unit
        ~我司按月收取费用¶GPU单价¶7300 | set price_unit=元/月 | chip=10 CNY
        ~单位：万元/卡/月¶卡时单价¶0.9 | | refused & is per hour, but
        GPU单价（万元）¶12元 | | refused & in units of 10000
        卡时单价¶$2.50 | currency CNY | refused & is in $, but the pool's currency is CNY
        卡时单价¶$2.50 | currency HKD | chip=2.5 HKD
        卡时单价¶$2.50 | | chip=2.5 USD & read $ as USD
        卡时单价¶US$2.50 | currency CNY | chip=2.5 USD
        卡时单价¶¥2.50 | currency USD | refused
        卡时单价(元)¶$2.50 | | refused & is in $, but its header says in CNY
        卡时单价¶2 USD¶2 | currency CNY | refused & names no currency
        核时单价¶12元/卡时 | | refused & is per chip, but its header says per core
        core_price¶12元/卡时 | | refused & is a price per chip
        卡时单价¶9000元/月 | | refused & is per month
        卡时单价¶12元/8卡 | | refused
        卡时单价¶10-12 | | refused
        卡时单价¶面议 | | refused
        卡时单价¶#REF! | | refused & of a formula
        月租（元）¶58400 | | refused & does not state what it is for
        月租（元）¶58400 | map G=price(per server) | chip=10 CNY
        单价（元/卡）¶12 | | refused & does not state its period
        chip_price¶9000 | currency CNY | refused & implausibly high
        core_price,单价（元/台/月）¶0.1,58400 | | refused & also prices its parts";
    check(cases, |text| with(text, ["pool,servers,cores,memory,chip,chips", "p,4,112,2T,H800,8"]));
}

#[test]
fn different_prices_divide_a_pool_and_no_chip_takes_the_price_of_another() {
    let cases = "
        chip,chip_price¶8*RTX4090,2¶8*H800,12¶, | | p-nvrtx4090: 4x & chip=2 & p-nvh800s80: 4x & chip=12 & p-cpu: 4x
        chip,chip_price¶8*H800,12¶4*H800,¶, | | p: 4x 64c 512GiB 0GB 4*NVH800S80 core=0 chip=12 & p: 4x 64c 512GiB 0GB 0*none
        chip,chip_price¶8*H800,12¶4*H800,13 | | p-nvh800s80x8-64c-512g: & p-nvh800s80x4-64c-512g:
        chip,单价（元/台/小时）¶8*H800,80¶,6.4 | | 8*NVH800S80 core=0 chip=10 & p-cpu: & core=0.1 chip=0
        chip,chip_price¶8*RTX4090,2元¶8*H800,/ | | refused: row 3 & is blank
        chip,chip_price¶8*RTX4090,2元¶8*H800,/ | set chip_price=12 | chip=12
        Beschleuniger,chip_price¶8*H800,12 | | refused & has no chips & \"Beschleuniger\"
        NPU型号,NPU数量,卡时单价¶昇腾910B3,8,12 | | 8*HWA910B3 core=0 chip=12";
    check(cases, |text| with(text, ["pool,servers,cores,memory", "p,4,64,512G"]));
}

#[test]
fn models_and_names_are_read_as_sellers_write_them() {
    let cases = "
        pool,chip,chips¶p,NVIDIA HGX H800 80GB,8 | | 8*NVH800S80
        pool,chip,chips¶p,A100 80G NVLink,8 | | 8*NVA100S80
        pool,chip,chips¶p,H800（8卡）, | | 8*NVH800S80
        pool,chip,chips¶p,8张H800, | | 8*NVH800S80
        pool,chip,chips¶p,MLU370-X8,4 | | 4*CNMLU370X8
        pool,chip,chips¶p,H800 NVL,8 | | 8*GENGPU & \"H800 NVL\" is not in the dictionary
        pool,chip,chips¶p,RTX 4080,8¶p,A10G,8 | | \"RTX 4080\" is not in & \"A10G\" is not in
        pool,chip,chips¶p,昇腾950,8 | | 8*GENNPU
        pool,chip,chips¶p,8*A100, | map A100=NVA100S40 | 8*NVA100S40
        pool,chip,chips¶p,待定,8 | | refused
        pool,chip,chips¶智算一区,,¶智算二区,, | map 智算二区=east | pool- & east: 4x & named \"智算一区\" pool-
        pool,chip,chips¶q_a,,¶q-a,, | | refused & would both be q-a
        pool,chip,chips¶p,, | set pool=q | p: 4x & had no effect
        pool,chip,chips¶p,, | map chip=modle | refused & names no column
        pool,chip,chips¶p,, | map Nope=host | refused & is not among the headers";
    check(cases, |text| with(text, ["servers,cores,memory", "4,64,512G"]));
}

#[test]
fn a_header_may_have_two_rows() {
    let file = "资源池,台数,核数,内存,GPU,,单价\n,,,GB,型号,数量,元/卡/月\np,4,112,2048,H800,8,7300";
    assert!(
        report(file, "").starts_with("p: 4x 112c 2048GiB 0GB 8*NVH800S80 core=0 chip=10 CNY"),
        "{}",
        report(file, "")
    );
}

#[test]
fn cell_formats_formulas_and_merged_counts_are_not_misread() {
    let rows = sheet_rows("pool,servers,cores,memory,chip,chip_price\np,4,112,2T,8*H800,7300");
    let sheet = |cell: &str| format!("<sheetData>{}</sheetData>", rows.replace("<c><v>7300</v></c>", cell));
    let styled = sheet(r#"<c s="1"><v>7300</v></c>"#);
    assert!(report(formatted_workbook(&styled, r#"0"元/月""#), "").contains("chip=10 CNY"));
    assert!(report(formatted_workbook(&styled, "\"$\"#,##0"), "currency CNY; confirm").contains("is in $"));
    assert!(report(workbook(&sheet("<c><f>1/2</f><v/></c>")), "").contains("formula without a saved result"));
    assert!(report(workbook(&sheet("<c><f>1/2</f><v>0.5</v></c>")), "").contains("chip=0.5"));

    let merged = |csv: &str| {
        let range = r#"<mergeCells><mergeCell ref="B2:B3"/></mergeCells>"#;
        report(workbook(&format!("<sheetData>{}</sheetData>{range}", sheet_rows(csv))), "")
    };
    assert!(merged("pool,servers,host,cores,memory\np,2,a,8,32G\np,,b,8,32G").starts_with("p: 2x"));
    assert!(merged("pool,servers,host,cores,memory\np,3,a,8,32G\np,,b,8,32G").contains("spans the rows of 2 hosts"));
    assert!(merged("pool,servers,cores,memory\np,2,8,32G\np,,16,32G").contains("is merged over several rows"));
    assert!(merged("pool,total cores,servers,memory\np,32,2,32G\np,,2,64G").contains("is a total that is merged"));
}
