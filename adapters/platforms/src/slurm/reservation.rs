//! Slurm reservations that an operator created for a pool: whether one is active, and which nodes it has.

use super::answers::{Node, Reservation};

/// Why the reservation cannot be used at `now` (seconds since 1970); `None` if it is active.
pub(super) fn closed(reservation: Option<&Reservation>, now: i64) -> Option<&'static str> {
    match reservation {
        None => Some("does not exist: create it with scontrol, or change config.reservations"),
        Some(found) if now < found.start_time => Some("has not begun"),
        Some(found) if (1..=now).contains(&found.end_time) => Some("is over"),
        Some(_) => None,
    }
}

/// If `node` is in the reservation, returns it without the `RESERVED` flag, which excludes only other jobs.
pub(super) fn inside(reservation: &Reservation, node: &Node) -> Option<Node> {
    lists(&reservation.node_list, &node.name).then(|| {
        let mut node = node.clone();
        node.state.retain(|word| word != "RESERVED");
        node.state_flags.retain(|word| word != "RESERVED");
        node
    })
}

/// Whether a host list such as `login,n[01-04,07]` contains `name`. Slurm puts ranges only at the end of names.
pub(super) fn lists(hosts: &str, name: &str) -> bool {
    hosts.split(']').any(|piece| {
        let Some((names, ranges)) = piece.split_once('[') else { return piece.split(',').any(|one| one == name) };
        let mut names = names.split(',');
        let digits = names.next_back().and_then(|prefix| name.strip_prefix(prefix));
        names.any(|one| one == name) || digits.is_some_and(|digits| ranges.split(',').any(|range| spans(range, digits)))
    })
}

fn spans(range: &str, digits: &str) -> bool {
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    let [Ok(low), Ok(high), Ok(number)] = [first, last, digits].map(str::parse::<u64>) else { return false };
    (low..=high).contains(&number) && digits.len() == number.to_string().len().max(first.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_lists_respect_leading_zeros() {
        let hosts = "login,n[01-04,07],r1g[8-12],last";
        for name in ["login", "n01", "n04", "n07", "r1g9", "r1g12", "last"] {
            assert!(lists(hosts, name), "{name}");
        }
        for name in ["n", "n1", "n05", "07", "r1g09", "r1g13", "log"] {
            assert!(!lists(hosts, name), "{name}");
        }
    }

    #[test]
    fn reservation_is_active_from_start_to_end() {
        let one = Reservation { start_time: 10, end_time: 20, ..Reservation::default() };
        assert_eq!([9, 10, 20].map(|now| closed(Some(&one), now)), [Some("has not begun"), None, Some("is over")]);
    }
}
