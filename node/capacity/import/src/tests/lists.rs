//! Lists in the shapes that clouds, computing centres and cluster traces publish import with options alone.

use super::report;

fn assert_has(found: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| found.contains(part)), "{found}");
}

#[test]
fn a_catalogue_with_a_price_for_each_instance() {
    let file = "InstanceType,AcceleratorName,AcceleratorCount,vCPUs,MemoryGiB,Region,SpotPrice,Price\n\
                one,H100,1.0,16.0,96.0,north,,3.00\neight,H100,8.0,128.0,768.0,north,,24.00\nold,T4,2.0,8,32.0,north,,1.10";
    assert_has(&report(file, ""), &["has no column `pool`, `servers`", "not recognized: \"Region\""]);
    let flags = "set pool=cloud; set servers=1; map H100=NVH100S80; map Price=price(USD per server per hour)";
    let expected = [
        "cloud-nvh100s80: 1x 128c 768GiB 0GB 8*NVH100S80 core=0 chip=3 USD",
        "cloud-nvt4: 1x 8c 32GiB 0GB 2*NVT4 core=0 chip=0.55",
    ];
    assert_has(&report(file, flags), &expected);
}

#[test]
fn a_table_with_a_price_for_each_priority() {
    let file = "序号,费用名称,单位,单价/元,QOS,分区名,节点数,核心数,GPU数,内存\n\
                1,计算,核心小时,0.02,low,C32,10,32,0,128G\n2,,,0.03,normal,,,,,\n\
                3,加速,卡小时,2.00,low,G80,3,48,4,384G\n4,,,3.50,normal,,,,,";
    let flags = "map 分区名=pool; map 费用名称=ignore; set G80:chip=A100-80G";
    assert_has(&report(file, flags), &["row 3: is another price for the servers of row 2"]);
    let expected = [
        "c32: 10x 32c 128GiB 0GB 0*none core=0.03 chip=0 CNY",
        "g80: 3x 48c 384GiB 0GB 4*NVA100S80 core=0 chip=3.5 CNY",
    ];
    assert_has(&report(file, &format!("{flags}; only QOS=normal")), &expected);
}

#[test]
fn a_table_with_the_unit_in_each_price() {
    let file = "Price (RMB),Net cost(RMB),Queue name,Node number,Core number,GPU number,Ram\n\
                0.05 RMB/CORE·HOUR,see below,q_std,20,40,0,256GB\n1.50 RMB/V100·HOUR,,q_gpu,2,40,8,1TB";
    assert_has(&report(file, ""), &["column B (Net cost(RMB)): may be a price"]);
    let expected =
        ["q-std: 20x 40c 256GiB 0GB 0*none core=0.05", "q-gpu: 2x 40c 1024GiB 0GB 8*NVV100S32 core=0 chip=1.5 CNY"];
    assert_has(&report(file, "map Queue name=pool; map B=ignore; set chip=V100-32G"), &expected);
}

#[test]
fn lists_of_hosts() {
    let rows = (0..300).map(|host| format!("{},8,96,{host}\n", ["GPU-series-9", "H800", "A100"][host % 3]));
    let file = format!("gpu_model,gpu_capacity_num,cpu_num,node_name\n{}", rows.collect::<String>());
    let refused = report(&file, "set pool=trace; set memory=1T");
    assert!(refused.lines().count() == 1 && refused.contains("(and 99 more like it)"), "{refused}");
    let expected = ["100x 96c 1024GiB 0GB 8*GENGPU", "100x 96c 1024GiB 0GB 8*NVA100S80"];
    assert_has(&report(&file, "set pool=trace; set memory=1T; map A100=A100-80G"), &expected);

    let file = "sn,cpu_milli,memory_mib,gpu,model\na,16000,65536,0,\nb,48000,196608,4,V100M32";
    let expected = ["1x 16c 64GiB 0GB 0*none", "1x 48c 192GiB 0GB 4*NVV100S32"];
    assert_has(&report(file, "set pool=trace; map gpu=chips; map model=chip"), &expected);
}

#[test]
fn unknown_headers_are_listed_and_can_all_be_mapped() {
    let file = "Liste\nGruppe;Anzahl;Kerne;Speicher (GB)\na;2;8;32";
    assert_has(&report(file, ""), &["has no header row", "row 2 has \"Gruppe\", \"Anzahl\", \"Kerne\""]);
    let flags = "map Gruppe=pool; map Anzahl=servers; map Kerne=cores; map Speicher (GB)=memory";
    assert_has(&report(file, flags), &["a: 2x 8c 32GiB"]);
}

#[test]
fn one_repeated_error_leaves_room_for_others() {
    let rows: String = (1..500).map(|size| format!("p,1,8,{size}\n")).collect();
    let refused = report(format!("pool,servers,cores,memory\n{rows}p,many,8,1G"), "");
    assert!(refused.lines().count() == 9 && refused.contains("491 more") && refused.contains("many"), "{refused}");
}
