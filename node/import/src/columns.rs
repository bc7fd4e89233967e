//! The columns, their English and Chinese headers, and the header row.

use crate::grid::Rows;
use crate::{Problem, quote};
use std::collections::BTreeMap;

/// The header is among this many first rows that are not empty.
pub(crate) const TITLE_ROWS_MAX: usize = 30;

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
    Backend,
    Partner,
    ComputeClass,
    Firmness,
    Currency,
    CorePrice,
    MemoryPrice,
    ChipPrice,
    Carbon,
    /// Expected in such sheets, and not used.
    Remark,
}

/// The headers of each column, in lower case and without spaces or punctuation.
#[rustfmt::skip]
const HEADERS: &[(Column, &str)] = &[
    (Column::Pool, "pool poolname resourcepool 资源池 资源池名称 资源池名 池名称 算力池"),
    (Column::ServerClass, "serverclass class classname servertype flavor flavour 机型 规格 规格名称 服务器类型 服务器规格 服务器型号"),
    (Column::Servers, "servers servercount count quantity qty nodes 数量 台数 服务器数量 服务器数 服务器台数 节点数 节点数量"),
    (Column::Host, "host hostname serial serialnumber sn 主机名 主机名称 序列号 资产编号"),
    (Column::CpuModel, "cpumodel cpu processor cpu型号 处理器 处理器型号"),
    (Column::Cores, "cores cpucores vcpus vcpu coresperserver 核数 核心数 cpu核数 cpu核心数"),
    (Column::Memory, "memory ram mem memoryperserver 内存 内存容量 内存大小"),
    (Column::Storage, "storage disk 存储 存储容量 硬盘 磁盘 硬盘容量 磁盘容量"),
    (Column::Chip, "chip chipmodel gpu gpumodel gputype accelerator acceleratormodel 芯片 芯片型号 gpu型号 加速卡 加速卡型号 显卡 显卡型号 卡型号"),
    (Column::Chips, "chips chipcount chipsperserver gpus gpucount gpusperserver accelerators cards 卡数 单机卡数 每台卡数 gpu数量 gpu数 gpu卡数 芯片数量 芯片数 加速卡数量 显卡数量"),
    (Column::Backend, "backend adapter 后端 适配器"),
    (Column::Partner, "partner 合作伙伴 合作方"),
    (Column::ComputeClass, "computeclass 算力类型 资源类型"),
    (Column::Firmness, "firmness 保障方式"),
    (Column::Currency, "currency 币种 货币"),
    (Column::CorePrice, "coreprice cpuprice corehourprice pricepercorehour 核时单价 核时价格 cpu单价"),
    (Column::MemoryPrice, "memoryprice 内存单价 内存价格"),
    (Column::ChipPrice, "chipprice gpuprice chiphourprice pricepergpuhour priceperchiphour 卡时单价 卡时价格 gpu单价"),
    (Column::Carbon, "carbon carbonintensity carbongperkwh 碳强度 碳排放强度"),
    (Column::Remark, "no note notes remark remarks comment comments 序号 备注 说明"),
];

/// Signs of money anywhere in a header.
const MONEY_PARTS: &str = "price pricing cost rent tariff charge amount payment monthly yearly annual hourly dollar \
                           价 價 费 費 租 金额 金額 成本 包月 包年 包日 包天 每月 每年 /月 /年 元 币 幣 美金 $ ¥ ￥ € £";
/// Signs of money that count only as whole words.
const MONEY_WORDS: &str = "fee fees rate rates lease quote month yuan euro euros rmb cny usd eur gbp hkd jpy sgd chf";
/// Words that contain one of [`MONEY_PARTS`] and are not about money.
const NOT_MONEY: [&str; 7] = ["current", "parent", "in charge", "单元", "元数据", "租户", "评价"];

fn mentions_money(header: &str) -> bool {
    let header = NOT_MONEY.iter().fold(header.to_lowercase(), |header, word| header.replace(word, " "));
    let mut words = header.split(|c: char| !c.is_ascii_alphabetic());
    MONEY_PARTS.split(' ').any(|part| header.contains(part))
        || words.any(|word| MONEY_WORDS.split(' ').any(|money| money == word))
}

/// Whether a header is about money, but is not that of a price or the currency: `月租(元)`, `CPU(元/月)`.
fn is_unknown_price(header: &str) -> bool {
    match recognize(header) {
        None => mentions_money(header),
        Some((Column::Currency | Column::CorePrice | Column::MemoryPrice | Column::ChipPrice, _)) => false,
        Some((_, unit)) => mentions_money(&unit),
    }
}

/// Returns the column that a header names, and its unit: `Memory (GB)`, `memory_gib`, `内存/GB`.
fn recognize(header: &str) -> Option<(Column, String)> {
    if header.len() > 200 {
        return None;
    }
    let header = header.to_lowercase();
    let (name, unit) = header.split_once(['(', '[', '/', '【']).unwrap_or((&header, ""));
    let name: String = name.chars().filter(|c| c.is_alphanumeric()).collect();
    let find = |name: &str| HEADERS.iter().find(|(_, all)| all.split(' ').any(|one| one == name)).map(|found| found.0);
    if let Some(column) = find(&name) {
        return Some((column, unit.trim_matches([')', ']', '】', '*', ' ']).to_owned()));
    }
    ["gib", "gb", "tib", "tb", "mib", "mb"].into_iter().find_map(|unit| {
        let column = find(name.strip_suffix(unit)?).filter(|column| matches!(column, Column::Memory | Column::Storage));
        Some((column?, unit.to_owned()))
    })
}

pub(crate) fn known_columns(cells: &[String]) -> usize {
    cells.iter().filter_map(|cell| recognize(cell)).count()
}

/// The number of the row with the most known headers, if one has at least three.
pub(crate) fn find_header(rows: &Rows) -> Option<usize> {
    let scored = rows.iter().take(TITLE_ROWS_MAX).map(|(row, cells)| (known_columns(cells), *row));
    scored.filter(|(known, _)| *known >= 3).min_by_key(|(known, _)| usize::MAX - known).map(|(_, row)| row)
}

pub(crate) struct Header<'a> {
    pub(crate) row: usize,
    pub(crate) cells: &'a [String],
    /// Whether the rows are the server classes of a form, counted from 1.
    pub(crate) is_form: bool,
    /// The position and unit of each column.
    pub(crate) columns: BTreeMap<Column, (usize, String)>,
}

impl<'a> Header<'a> {
    /// Finds the header, and notes the columns that are ignored.
    pub(crate) fn of(rows: &'a Rows, notes: &mut Vec<String>) -> Result<Self, Problem> {
        let expected = "expected at least the columns pool, servers, cores and memory";
        let row = find_header(rows).ok_or_else(|| Problem::of_file(format!("has no header row: {expected}")))?;
        let mut header = Self { row, cells: &rows[&row], is_form: false, columns: BTreeMap::new() };
        let mut unknown = Vec::new();
        for (index, cell) in header.cells.iter().enumerate().filter(|(_, cell)| !cell.is_empty()) {
            match recognize(cell) {
                // Ignoring it would offer the pool for free.
                _ if is_unknown_price(cell) => {
                    let place = place(row, index, cell);
                    let message = "may be a price, but not of what: name it core_price, memory_price or chip_price, \
                                   or remove it";
                    return Err(Problem { place, message: message.to_owned() });
                }
                None if cell != "#" => unknown.push(quote(cell)),
                None | Some((Column::Remark, _)) => {}
                // A host name and a serial number identify the same server.
                Some((Column::Host, _)) if header.columns.contains_key(&Column::Host) => {}
                Some((column, unit)) => {
                    if let Some((other, _)) = header.columns.insert(column, (index, unit)) {
                        let message = format!("means the same as column {}: remove one", letter(other));
                        return Err(header.problem(row, column, message));
                    }
                }
            }
        }
        let has = |column| header.columns.contains_key(&column);
        let required = [
            ("pool", has(Column::Pool)),
            ("servers", has(Column::Servers) || has(Column::Host)),
            ("cores", has(Column::Cores)),
            ("memory", has(Column::Memory)),
        ];
        let unknown = (!unknown.is_empty()).then(|| unknown.join(", "));
        if let Some((name, _)) = required.iter().find(|(_, found)| !found) {
            let unknown = unknown.map(|unknown| format!("; not recognized: {unknown}")).unwrap_or_default();
            return Err(Problem::of_row(row, format!("has no column `{name}`: {expected}{unknown}")));
        }
        notes.extend(unknown.map(|unknown| format!("ignored the unknown columns {unknown}")));
        Ok(header)
    }

    /// The header of a form with these fields.
    pub(crate) fn of_form(cells: &'a [String]) -> Self {
        let columns = cells.iter().enumerate().filter_map(|(index, cell)| {
            let column = recognize(cell)?.0;
            let unit = if matches!(column, Column::Memory | Column::Storage) { "gb" } else { "" };
            Some((column, (index, unit.to_owned())))
        });
        Self { row: 0, cells, is_form: true, columns: columns.collect() }
    }

    pub(crate) fn problem(&self, row: usize, column: Column, message: impl Into<String>) -> Problem {
        let Some((index, _)) = self.columns.get(&column) else { return Problem::of_row(row, message) };
        let name = &self.cells[*index];
        let place = match self.is_form {
            true if crate::form::POOL_FIELDS.contains(&name.as_str()) => name.clone(),
            true => format!("classes.{}.{name}", row - 1),
            false => place(row, *index, name),
        };
        Problem { place, message: message.into() }
    }
}

/// Names a cell. The header is the user's text, so it is shortened and escaped.
fn place(row: usize, index: usize, header: &str) -> String {
    format!("row {row}, column {} ({})", letter(index), quote(header).replace('"', ""))
}

/// The name of a column in a spreadsheet program.
pub(crate) fn letter(index: usize) -> String {
    let last = char::from(b'A' + (index % 26) as u8);
    if index < 26 { last.to_string() } else { format!("{}{last}", letter(index / 26 - 1)) }
}
