//! What a site's router does to the packets that it forwards, as nftables rules.

use super::site::{Addresses, PROXY_HOST};

/// One behaviour of a router. It applies in both directions unless it names one, and always drops silently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition {
    /// Drops everything.
    Cut,
    /// Drops what comes from the site with this number.
    BlockedFrom(u8),
    /// Drops what goes to the site with this number.
    BlockedTo(u8),
    /// Drops this percentage of all packets, at random.
    Loss(u8),
    /// Drops packets of more than this many bytes.
    Mtu(u16),
    /// Drops TCP.
    TcpBlocked,
    /// Drops UDP.
    UdpBlocked,
    /// Drops this percentage of UDP packets, at random.
    UdpLoss(u8),
    /// Drops UDP beyond this many bytes per second.
    UdpThrottled(u32),
    /// Only other sites can open connections.
    InboundOnly,
    /// Only this site can open connections. Others see random ports, at the site's address that ends in this number.
    Nat(u8),
    /// Only the site's [proxy](super::Site::add_proxy_address) can send.
    ProxyOnly,
}

impl Condition {
    fn filter(self, site: Addresses) -> String {
        match self {
            Self::Cut => "drop".to_owned(),
            Self::BlockedFrom(number) => block("saddr", Addresses(number)),
            Self::BlockedTo(number) => block("daddr", Addresses(number)),
            Self::Loss(percent) => format!("numgen random mod 100 < {percent} drop"),
            Self::Mtu(bytes) => format!("meta length > {bytes} drop"),
            Self::TcpBlocked => "meta l4proto tcp drop".to_owned(),
            Self::UdpBlocked => "meta l4proto udp drop".to_owned(),
            Self::UdpLoss(percent) => format!("meta l4proto udp numgen random mod 100 < {percent} drop"),
            Self::UdpThrottled(rate) => {
                let policer = format!("meta l4proto udp limit rate over {rate} bytes/second drop");
                format!("iifname wan {policer}; oifname wan {policer}")
            }
            Self::InboundOnly => "ct state invalid drop; oifname wan ct state new drop".to_owned(),
            Self::Nat(_) => "ct state invalid drop; iifname wan ct state new drop".to_owned(),
            Self::ProxyOnly => format!("meta nfproto ipv6 drop; oifname wan ip saddr != {} drop", site.v4(PROXY_HOST)),
        }
    }
}

fn block(field: &str, other: Addresses) -> String {
    format!("ip {field} {}/24 drop; ip6 {field} {}/64 drop", other.v4(0), other.v6(0))
}

/// The whole ruleset of a router. It tracks connections in `zone`, so it knows none that it saw in another.
pub(super) fn ruleset(site: Addresses, zone: u16, conditions: &[Condition]) -> String {
    let mut filters = String::new();
    let mut translations = String::new();
    for condition in conditions {
        filters += &format!("{};", condition.filter(site));
        if let Condition::Nat(host) = *condition {
            translations += &format!("oifname wan snat ip to {} random;", site.v4(host));
            translations += &format!("oifname wan snat ip6 to {} random;", site.v6(host));
        }
    }

    // The router itself sends nothing to other sites, not even ICMP errors.
    format!(
        "flush ruleset
         table inet site {{
             chain track {{ type filter hook prerouting priority -300; ct zone set {zone}; }}
             chain own {{ type filter hook output priority 0; oifname wan drop; }}
             chain forwarded {{ type filter hook forward priority 0; {filters} }}
             chain translated {{ type nat hook postrouting priority 100; {translations} }}
         }}"
    )
}
