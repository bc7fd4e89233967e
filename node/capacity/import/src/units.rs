//! Reads the words around a number, in English or Chinese: `万元/卡/月`, `USD per GPU-hour`, `total`, `GB`.

use crate::quote;
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// What is counted or priced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Thing {
    Server,
    Chip,
    Core,
    Thread,
    /// A core to some, and a socket to others.
    Cpu,
    Socket,
    /// A memory module or a disk.
    Module,
}

impl Thing {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Server => "server",
            Self::Chip => "chip",
            Self::Core => "core",
            Self::Thread => "thread",
            Self::Cpu => "CPU",
            Self::Socket => "socket",
            Self::Module => "module",
        }
    }
}

/// An ISO 4217 code, or one of the signs `$` and `¥`, which several currencies share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Currency(pub(crate) &'static str);

impl Currency {
    /// The codes that it can mean, the most common first.
    pub(crate) fn codes(&self) -> &[&'static str] {
        match self.0 {
            "$" => &["USD", "HKD", "SGD", "AUD", "CAD", "NZD", "TWD", "MXN"],
            "¥" => &["CNY", "JPY"],
            _ => std::slice::from_ref(&self.0),
        }
    }

    pub(crate) fn is_sign(self) -> bool {
        self.codes().len() > 1
    }

    /// The more exact of the two, if they can be the same.
    pub(crate) fn with(self, other: Self) -> Option<Self> {
        if self == other || other.codes().contains(&self.0) {
            Some(self)
        } else {
            self.codes().contains(&other.0).then_some(other)
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Period {
    pub(crate) name: &'static str,
    pub(crate) seconds: u32,
}

pub(crate) const HOUR: Period = Period { name: "hour", seconds: 3600 };
const DAY: Period = Period { name: "day", seconds: 24 * 3600 };
const WEEK: Period = Period { name: "week", seconds: 168 * 3600 };
const MONTH: Period = Period { name: "month", seconds: 730 * 3600 };
const YEAR: Period = Period { name: "year", seconds: 8760 * 3600 };

/// What a text states about a number.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Unit {
    pub(crate) currency: Option<Currency>,
    /// 10,000 for `万`.
    pub(crate) scale: Option<u32>,
    pub(crate) period: Option<Period>,
    /// The chips in `chips per server`.
    pub(crate) of: Option<Thing>,
    /// The server in `chips per server`.
    pub(crate) per: Option<Thing>,
    /// A unit of bytes, in lower case.
    pub(crate) size: Option<&'static str>,
    pub(crate) is_total: bool,
    /// Whether the number is in thousandths.
    pub(crate) is_milli: bool,
    /// Whether the period is that of a rate, as in `/月`, and so not part of a date.
    pub(crate) is_rate: bool,
    /// Whether it has a currency or a word such as `price`.
    pub(crate) is_money: bool,
    pub(crate) has_tax: bool,
}

#[derive(Clone, Copy)]
enum Word {
    Code(&'static str),
    /// Each word is a currency's code.
    Codes,
    Scale(u32),
    Time(Period),
    Rate(Period),
    Noun(Thing),
    Per,
    PerServer,
    Size,
    Total,
    Milli,
    Money,
    Tax,
    Filler,
    Unclear,
}

#[rustfmt::skip]
const WORDS: &[(Word, &str)] = &[
    (Word::Codes, "CNY USD EUR GBP HKD JPY SGD CHF AUD CAD NZD TWD KRW INR SEK NOK DKK PLN AED SAR MYR THB BRL MXN RUB $ ¥"),
    (Word::Code("CNY"), "元 块钱 人民币 rmb yuan"), (Word::Code("USD"), "美元 美金"), (Word::Code("EUR"), "欧元 € euro euros"),
    (Word::Code("GBP"), "英镑 £"), (Word::Code("HKD"), "港元 港币"), (Word::Code("JPY"), "日元 円 yen"),
    (Word::Code("SGD"), "新元 新加坡元"), (Word::Code("TWD"), "新台币 台币"), (Word::Code("KRW"), "韩元 ₩"),
    (Word::Code("AUD"), "澳元"), (Word::Code("CAD"), "加元"), (Word::Code("INR"), "₹"), (Word::Code("$"), "dollar dollars"),
    (Word::Scale(1000), "千 k thousand thousands"), (Word::Scale(10_000), "万 萬 w"),
    (Word::Scale(1_000_000), "百万 million millions"),
    (Word::Time(Period { name: "second", seconds: 1 }), "秒 sec second"),
    (Word::Time(Period { name: "minute", seconds: 60 }), "分钟 min minute"),
    (Word::Time(HOUR), "时 時 小时 小時 h hr hrs hour hours"), (Word::Time(DAY), "天 日 d day"),
    (Word::Time(WEEK), "周 星期 wk week"), (Word::Time(MONTH), "月 个月 月度 mo mon mth month"),
    (Word::Time(Period { name: "quarter", seconds: 2190 * 3600 }), "季 季度 quarter"),
    (Word::Time(YEAR), "年 年度 y yr year annum"),
    (Word::Rate(HOUR), "时租 hourly"), (Word::Rate(DAY), "日租 包天 包日 daily"), (Word::Rate(WEEK), "周租 包周 weekly"),
    (Word::Rate(MONTH), "月租 月租金 月付 月费 包月 monthly"), (Word::Rate(YEAR), "年租 年租金 年付 年费 包年 yearly annual annually"),
    (Word::Noun(Thing::Server), "台 臺 机 节点 结点 服务器 主机 实例 server servers node nodes host hosts machine machines instance instances vm"),
    (Word::Noun(Thing::Chip), "卡 张 块 片 显卡 加速卡 芯片 gpu gpus npu npus dcu card cards chip chips accelerator accelerators"),
    (Word::Noun(Thing::Core), "核 核心 c core cores vcpu vcpus vcore vcores"),
    (Word::Noun(Thing::Thread), "线程 thread threads"), (Word::Noun(Thing::Cpu), "cpu cpus 处理器"),
    (Word::Noun(Thing::Socket), "颗 路 插槽 socket sockets"),
    (Word::Noun(Thing::Module), "条 根 盘 module modules dimm dimms disk disks drive drives"),
    (Word::Per, "/ 每 单 按 per"), (Word::PerServer, "整机 each"),
    (Word::Size, "m mb mi mib g gb gi gib t tb ti tib p pb pi pib"),
    (Word::Total, "总 總 共 总计 合计 共计 总共 全部 total totals sum overall aggregate combined"), (Word::Milli, "milli"),
    (Word::Money, "价 價 单价 价格 报价 售价 定价 租金 price prices pricing rate rates rent"),
    (Word::Tax, "含税 含增值税 incl including gross"),
    (Word::Filler, "个 数 数量 量 容量 单位 计费 计价 结算 币种 货币 以上 以下 所有 本表 表中 均 为 以 计 注 的 不含税 未税 税前 税 \
                    必填 选填 可选 物理 可用 可售 本地 固态 x pcs unit units count number num no qty of in are is all a an and \
                    currency note billed quoted excl excluding net tax vat required optional physical available usable \
                    local ssd hdd nvme sata sas ecc ddr3 ddr4 ddr5"),
    // A `机时` is an hour of a core at some centres, and of a server at others.
    (Word::Unclear, "机时 单元 元数据 思元"),
];

static BY_TEXT: LazyLock<BTreeMap<String, (Word, &str)>> = LazyLock::new(|| {
    let all = WORDS.iter().flat_map(|(word, texts)| texts.split_whitespace().map(|text| (*word, text)));
    all.map(|(word, text)| (text.to_lowercase(), (word, text))).collect()
});

/// The first word: a run of Latin letters and digits, a number, or the longest known run of other characters.
fn first_word(text: &str) -> &str {
    let run = |test: fn(char) -> bool| &text[..text.find(|c| !test(c)).unwrap_or(text.len())];
    match text.chars().next() {
        Some('a'..='z') => run(|c| c.is_ascii_alphanumeric()),
        Some('0'..='9') => run(|c| c.is_ascii_digit() || ".%".contains(c)),
        _ => {
            let starts = text.char_indices().take(4).map(|(at, c)| &text[..at + c.len_utf8()]);
            starts.reduce(|best, longer| if BY_TEXT.contains_key(longer) { longer } else { best }).unwrap_or_default()
        }
    }
}

/// Lower case, with `PricePerMonth` split into words and spellings of one word joined.
fn prepare(text: &str) -> String {
    let (mut spaced, bytes) = (String::new(), text.as_bytes());
    for (at, c) in text.char_indices() {
        let starts_word = bytes.get(at + 1..at + 3).is_some_and(|next| next.iter().all(u8::is_ascii_lowercase));
        spaced.extend((c.is_ascii_uppercase() && starts_word).then_some(' '));
        spaced.extend(c.to_lowercase());
    }
    [("us$", " usd "), ("hk$", " hkd "), ("nt$", " twd "), ("cpu核", "核"), ("cpu core", "core"), ("颗cpu", "颗")]
        .iter()
        .fold(spaced, |text, (from, to)| text.replace(from, to))
}

/// Fills an empty slot. Returns whether the slot then holds `value`.
fn fill<T: PartialEq + Copy>(slot: &mut Option<T>, value: T) -> bool {
    *slot.get_or_insert(value) == value
}

impl Unit {
    /// Reads the words that it knows. Also returns the first that is unknown or contradicts an earlier one.
    pub(crate) fn scan(text: &str) -> (Self, Option<String>) {
        let text = prepare(text);
        let (mut unit, mut unknown, mut is_per, mut rest) = (Self::default(), None, false, text.as_str());
        while !rest.is_empty() {
            let word = first_word(rest);
            rest = &rest[word.len()..];
            if word.ends_with('%') || word.chars().all(|c| " ·•・.,;:-_*×()[]【】".contains(c)) {
                continue;
            }
            // `RMB/V100·hour`
            let is_model = is_per && word.starts_with(char::is_alphabetic) && word.contains(char::is_numeric);
            let found = BY_TEXT.get(word).copied().or(is_model.then_some((Word::Noun(Thing::Chip), "")));
            let (meaning, spelling) = found.unwrap_or((Word::Unclear, ""));
            if !unit.add(meaning, spelling, is_per) {
                unknown.get_or_insert_with(|| word.to_owned());
            }
            is_per = matches!(meaning, Word::Per) || is_per && matches!(meaning, Word::Filler);
        }
        (unit, unknown)
    }

    /// Reads a text that has only known words.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        match Self::scan(text) {
            (unit, None) => Ok(unit),
            (_, Some(word)) => {
                Err(format!("has {} in its unit, which is unknown or contradicts the rest", quote(&word)))
            }
        }
    }

    fn add(&mut self, word: Word, spelling: &'static str, is_per: bool) -> bool {
        match word {
            Word::Codes => return self.add(Word::Code(spelling), spelling, is_per),
            Word::Code(code) => {
                let Some(both) = self.currency.unwrap_or(Currency(code)).with(Currency(code)) else { return false };
                (self.currency, self.is_money) = (Some(both), true);
            }
            // `元/千核时` would divide.
            Word::Scale(scale) => return !is_per && self.scale.replace(scale).is_none(),
            Word::Time(period) => {
                self.is_rate |= is_per || self.per.is_some();
                return fill(&mut self.period, period);
            }
            Word::Rate(period) => {
                (self.is_rate, self.is_money) = (true, true);
                return fill(&mut self.period, period);
            }
            Word::Noun(thing) => return fill(if is_per { &mut self.per } else { &mut self.of }, thing),
            Word::PerServer => return fill(&mut self.per, Thing::Server),
            Word::Size => return fill(&mut self.size, spelling),
            Word::Total => self.is_total = true,
            Word::Milli => self.is_milli = true,
            Word::Money => self.is_money = true,
            Word::Tax => self.has_tax = true,
            Word::Per | Word::Filler => {}
            Word::Unclear => return false,
        }
        true
    }

    /// Takes what it does not state from `other`.
    pub(crate) fn or(self, other: Self) -> Self {
        Self {
            currency: self.currency.or(other.currency),
            scale: self.scale.or(other.scale),
            period: self.period.or(other.period),
            of: self.of.or(other.of),
            per: self.per.or(other.per.filter(|_| !self.is_total)),
            size: self.size.or(other.size),
            is_total: self.is_total || other.is_total && self.per.is_none(),
            is_milli: self.is_milli || other.is_milli,
            is_rate: self.is_rate || other.is_rate,
            is_money: self.is_money || other.is_money,
            has_tax: self.has_tax || other.has_tax,
        }
    }

    /// What a price is for.
    pub(crate) fn basis(&self) -> Option<Thing> {
        self.per.or(self.of)
    }

    /// Joins two statements about one price. `outer` is the more general, such as a header for a cell.
    ///
    /// # Errors
    /// What each of them says, if they disagree.
    pub(crate) fn and(self, outer: Self) -> Result<Self, [String; 2]> {
        fn differ<T: PartialEq>(both: [Option<T>; 2], word: impl Fn(T) -> String) -> Result<(), [String; 2]> {
            match both {
                [Some(one), Some(other)] if one != other => Err([word(one), word(other)]),
                _ => Ok(()),
            }
        }
        differ([self.basis(), outer.basis()], |thing| format!("per {}", thing.name()))?;
        differ([self.period, outer.period], |period| format!("per {}", period.name))?;
        differ([self.size, outer.size].map(|size| size?.get(..1)), |size| format!("per {}B", size.to_uppercase()))?;
        differ([self.scale.or(self.currency.map(|_| 1)), outer.scale], |scale| format!("in units of {scale}"))?;
        let currency = match (self.currency, outer.currency) {
            (Some(one), Some(other)) => Some(one.with(other).ok_or([one, other].map(|one| format!("in {}", one.0)))?),
            (one, other) => one.or(other),
        };
        let is_total = self.is_total || outer.is_total;
        Ok(Self { currency, per: self.basis().or(outer.basis()), of: None, is_total, ..self.or(outer) })
    }
}
