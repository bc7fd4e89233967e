//! The columns, and what an English or Chinese header says about its column and unit.

use crate::units::{Thing, Unit};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Column {
    Pool,
    ServerClass,
    Servers,
    Host,
    CpuModel,
    Cores,
    Memory,
    Storage,
    Chip,
    Chips,
    /// The cores of all the row's servers. Likewise the next three.
    TotalCores,
    TotalMemory,
    TotalStorage,
    TotalChips,
    Sockets,
    Modules,
    Disks,
    Backend,
    Partner,
    ComputeClass,
    Firmness,
    Currency,
    CorePrice,
    MemoryPrice,
    ChipPrice,
    /// The row's only price. Its unit says what it is for.
    Price,
    PriceUnit,
    /// The unit of a plain count, of the price, or of both.
    Unit,
    Carbon,
    ServiceTypes,
    ExternalBandwidth,
    ComputingAddress,
    /// Free text, which may state the unit of the row's prices.
    Remark,
    Ignored,
}

/// Each column's name, the unit that some headers imply, and those headers, in lower case and without punctuation.
#[rustfmt::skip]
const HEADERS: &[(Column, &str, &str, &str)] = &[
    (Column::Pool, "pool", "", "pool poolname resourcepool 资源池 资源池名称 资源池名 池名称 算力池"),
    (Column::ServerClass, "server_class", "", "serverclass class classname servertype instancetype flavor flavour 机型 规格 规格名称 服务器类型 服务器规格 服务器型号"),
    (Column::Servers, "servers", "servers", "servers servercount nodes nodecount nodenumber numberofnodes numberofservers 台数 服务器数量 服务器数 服务器台数 节点数 节点数量 机器数量 机器数"),
    (Column::Servers, "servers", "", "count quantity qty 数量"),
    (Column::Host, "host", "", "host hostname nodename serial serialnumber sn 主机名 主机名称 节点名 节点名称 序列号 资产编号"),
    (Column::CpuModel, "cpu_model", "", "cpumodel cpu processor cpu型号 处理器 处理器型号"),
    (Column::Cores, "cores", "", "cores cpucores corecount corenumber cpunum vcpus vcpu 核数 核心数 核心数量 cpu核数 cpu核心数 cpu核心"),
    (Column::Cores, "cores", "milli", "cpumilli"),
    (Column::Memory, "memory", "", "memory ram mem memorysize 内存 内存量 内存容量 内存大小"),
    (Column::Storage, "storage", "", "storage disk disksize 存储 存储量 存储容量 硬盘 磁盘 硬盘容量 磁盘容量"),
    (Column::Chip, "chip", "", "chip chipmodel gpu gpumodel gputype gpuname npu npumodel accelerator acceleratormodel acceleratorname acceleratortype 芯片 芯片型号 gpu型号 gpu类型 npu型号 dcu型号 加速卡 加速卡型号 显卡 显卡型号 卡型号 卡型"),
    (Column::Chips, "chips", "", "chips chipcount gpus gpucount gpunumber gpunum gpucapacitynum numberofgpus npus npucount accelerators acceleratorcount cards 卡数 卡数量 gpu数量 gpu数 gpu卡数 npu数量 npu数 npu卡数 dcu数量 芯片数量 芯片数 加速卡数量 加速卡数 显卡数量 显卡数"),
    (Column::Sockets, "sockets", "", "sockets cpusockets cpucount cpu数量 cpu数 cpu个数 cpu颗数 cpu路数 路数 处理器数量"),
    (Column::Modules, "modules", "", "modules dimms memorymodules 内存条数 内存数量 内存条数量"),
    (Column::Disks, "disks", "", "disks drives diskcount 硬盘数量 硬盘数 硬盘块数 磁盘数量 盘数"),
    (Column::Backend, "backend", "", "backend adapter 后端 适配器"),
    (Column::Partner, "partner", "", "partner 合作伙伴 合作方"),
    (Column::ComputeClass, "compute_class", "", "computeclass 算力类型 资源类型"),
    (Column::Firmness, "firmness", "", "firmness 保障方式"),
    (Column::Currency, "currency", "", "currency 币种 货币"),
    (Column::CorePrice, "core_price", "", "coreprice cpuprice cpu单价 cpu价格"),
    (Column::MemoryPrice, "memory_price", "", "memoryprice 内存单价 内存价格"),
    (Column::ChipPrice, "chip_price", "", "chipprice gpuprice gpu单价"),
    (Column::ChipPrice, "chip_price", "per chip hour", "chiphourprice pricepergpuhour priceperchiphour"),
    (Column::CorePrice, "core_price", "per core hour", "corehourprice pricepercorehour"),
    (Column::Price, "price", "", "price"),
    (Column::PriceUnit, "price_unit", "", "priceunit billingunit billingperiod billingcycle billing period 计费单位 计价单位 价格单位 计费周期 计费方式 周期"),
    (Column::Unit, "unit", "", "unit units 单位 数量单位 计量单位"),
    (Column::Carbon, "carbon", "", "carbon carbonintensity carbongperkwh 碳强度 碳排放强度"),
    // In an inventory, a plain `bandwidth` or `address` is that of one server.
    (Column::ServiceTypes, "service_types", "", "servicetypes 算力服务类型"),
    (Column::ExternalBandwidth, "external_bandwidth", "", "externalbandwidth 对外带宽"),
    (Column::ComputingAddress, "computing_address", "", "computingaddress 算力地址"),
    (Column::Remark, "remark", "", "note notes remark remarks comment comments 备注 说明"),
    (Column::Ignored, "ignore", "", "no 序号"),
];

/// Words before or after the header of a quantity, and the unit that they state.
#[rustfmt::skip]
const AFFIXES: &[(&str, &str)] = &[
    ("per server", "perserver pernode perhost permachine 单机 单台 每台 整机 单节点 每节点"),
    ("per socket", "persocket percpu 单颗 每颗 单路 每路 单cpu 每cpu"), ("per chip", "pergpu perchip percard 每卡 单卡"),
    ("per core", "percore 每核 单核"), ("per module", "permodule perdimm perdisk 单条 每条 单盘 单块"),
    ("total", "total 合计 总计 总"),
    ("gib", "gib"), ("gb", "gb"), ("tib", "tib"), ("tb", "tb"), ("mib", "mib"), ("mb", "mb"),
];

impl Column {
    pub(crate) const PRICES: [Self; 4] = [Self::CorePrice, Self::MemoryPrice, Self::ChipPrice, Self::Price];
    /// Each quantity of one server, and its total.
    pub(crate) const TOTALS: [(Self, Self); 4] = [
        (Self::Cores, Self::TotalCores),
        (Self::Memory, Self::TotalMemory),
        (Self::Storage, Self::TotalStorage),
        (Self::Chips, Self::TotalChips),
    ];

    /// The column with this name in options.
    pub(crate) fn named(name: &str) -> Option<Self> {
        let name = name.trim().to_lowercase().replace(['-', ' '], "_");
        HEADERS.iter().find(|known| known.1 == name).map(|known| known.0)
    }

    pub(crate) fn name(self) -> &'static str {
        HEADERS.iter().find(|known| known.0 == self.each()).map_or("", |known| known.1)
    }

    pub(crate) fn names() -> String {
        let mut names: Vec<&str> = HEADERS.iter().map(|known| known.1).collect();
        names.sort_unstable();
        names.dedup();
        names.join(", ")
    }

    pub(crate) fn total(self) -> Option<Self> {
        Self::TOTALS.iter().find(|(each, _)| *each == self).map(|(_, total)| *total)
    }

    fn each(self) -> Self {
        Self::TOTALS.iter().find(|(_, total)| *total == self).map_or(self, |(each, _)| *each)
    }

    /// Whether its values are numbers, which a unit would change.
    pub(crate) fn has_unit(self) -> bool {
        self == Self::Servers || self.each().total().is_some() || Self::PRICES.contains(&self)
    }
}

/// What a header says.
#[derive(Debug, Clone)]
pub(crate) struct Heading {
    pub(crate) column: Column,
    pub(crate) unit: Unit,
    /// A word of its unit that is not understood.
    pub(crate) unknown: Option<String>,
}

impl Heading {
    /// Moves it to the column that its unit implies: `数量（卡）` is the total of chips.
    pub(crate) fn settled(self) -> Self {
        let Unit { of, per, is_total, .. } = self.unit;
        let column = match (self.column, of) {
            (Column::Servers, Some(Thing::Chip)) if per.is_none() => Column::TotalChips,
            (Column::Servers | Column::Chip, Some(Thing::Chip)) => Column::Chips,
            (Column::Chip, _) if is_total => Column::Chips,
            (Column::CpuModel, Some(Thing::Core)) => Column::Cores,
            // The columns of one kind of price default to an hour.
            (Column::Price, _) if self.unit.period.is_none() => Column::Price,
            (Column::Price, _) if self.unit.basis() == Some(Thing::Chip) => Column::ChipPrice,
            (Column::Price, _) if self.unit.basis() == Some(Thing::Core) => Column::CorePrice,
            (column, _) => column,
        };
        Self { column: column.total().filter(|_| is_total && per.is_none()).unwrap_or(column), ..self }
    }
}

/// Splits a header into its name and the unit after it.
pub(crate) fn split_unit(header: &str) -> (&str, &str) {
    header.split_at(header.find(['(', '[', '/', '【']).unwrap_or(header.len()))
}

/// Finds a compact name, with up to `depth` affixes. Returns its column and the words of its unit.
fn find(name: &str, depth: u8) -> Option<(Column, String)> {
    if let Some(known) = HEADERS.iter().find(|known| known.3.split(' ').any(|one| one == name)) {
        return Some((known.0, known.2.to_owned()));
    }
    let affixes = AFFIXES.iter().flat_map(|(unit, all)| all.split(' ').map(move |affix| (unit, affix)));
    affixes.filter(|(_, affix)| depth > 0 && name.contains(affix)).find_map(|(unit, affix)| {
        let (column, words) = find(&name.replacen(affix, "", 1), depth - 1)?;
        let is_size = unit.ends_with('b');
        let fits = match column {
            Column::Memory | Column::Storage => true,
            Column::Servers | Column::Cores | Column::Chips => !is_size,
            Column::Sockets | Column::Modules | Column::Disks => *unit == "per server",
            _ => column == Column::Chip && *unit == "total",
        };
        fits.then(|| (column, format!("{words} {unit}")))
    })
}

/// Reads a header such as `Memory (GB)`, `memory_gib`, `GPU总数` or `单价（元/台/月）`.
pub(crate) fn recognize(header: &str) -> Option<Heading> {
    if header.len() > 200 {
        return None;
    }
    let (name, unit) = split_unit(header);
    let name: String = name.to_lowercase().chars().filter(|c| c.is_alphanumeric()).collect();
    if let Some((column, implied)) = find(&name, 2) {
        let is_price = Column::PRICES.contains(&column) || matches!(column, Column::Currency | Column::PriceUnit);
        if is_price || !mentions_money(unit) {
            let (unit, unknown) = Unit::scan(&format!("{implied} {unit}"));
            return Some(Heading { column, unit, unknown });
        }
    }
    let unit = Unit::parse(header).ok().filter(|unit| unit.is_money && !unit.is_total)?;
    // A number, such as `12元`, has an unknown word, so this is a header.
    Some(Heading { column: Column::Price, unit, unknown: None })
}

/// Signs of money anywhere in a header.
const MONEY_PARTS: &str = "price pricing cost rent tariff charge amount payment monthly yearly annual hourly dollar \
                           价 價 费 費 租 金额 金額 成本 包月 包年 包日 包天 每月 每年 /月 /年 元 币 幣 美金 $ ¥ ￥ € £";
/// Signs of money that count only as whole words.
const MONEY_WORDS: &str = "fee fees rate rates lease quote month yuan euro euros rmb cny usd eur gbp hkd jpy sgd chf";
/// Words that contain one of [`MONEY_PARTS`] and are not about money.
const NOT_MONEY: [&str; 7] = ["current", "parent", "in charge", "单元", "元数据", "租户", "评价"];

pub(crate) fn mentions_money(header: &str) -> bool {
    let header = NOT_MONEY.iter().fold(header.to_lowercase(), |header, word| header.replace(word, " "));
    let mut words = header.split(|c: char| !c.is_ascii_alphabetic());
    MONEY_PARTS.split(' ').any(|part| header.contains(part))
        || words.any(|word| MONEY_WORDS.split(' ').any(|money| money == word))
}
