//! The order of the nodes in a lock's queue.

pub(crate) mod entry;

use std::collections::HashMap;

use lock_core::backend::Shares;

use self::entry::{QueueEntry, shares};

/// The text before the sequence number of a node in the queue: `lock-` for polylock and Curator, `__lock__`
/// for kazoo.
const MARKERS: [&str; 2] = ["lock-", "__lock__"];

/// The position of a node in the queue.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Position<'a> {
    /// The node is first, or can share the lock with all earlier nodes. Its claim holds the lock for as long as the
    /// node exists.
    Holds,
    /// Earlier nodes leave too few shares, so the claim must wait.
    Behind {
        /// The node directly ahead of the claim's node.
        predecessor: &'a str,
        /// The node before the predecessor. `None` if the predecessor is the first.
        second: Option<&'a str>,
    },
}

/// The sort key of a node in a queue. Nodes with a unique sequence number come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Order {
    /// The sequence number.
    Number(i32),
    /// The transaction that created the node, which is used once the sequence numbers are exhausted.
    Transaction(i64),
}

/// Returns the children that are in the queue.
pub(crate) fn claims(children: &[String]) -> impl Iterator<Item = &str> {
    children.iter().map(String::as_str).filter(|child| sequence(child).is_some())
}

/// Returns the first node in the queue, or all candidates if exhausted sequence numbers leave the order open.
pub(crate) fn first(children: &[String]) -> Vec<&str> {
    let number = |child: &&str| sequence(child).filter(|number| !is_used_up(*number));
    match claims(children).filter(|child| number(child).is_some()).min_by_key(number) {
        Some(first) => vec![first],
        None => claims(children).collect(),
    }
}

/// Returns a node's sort key. Returns `None` if the node is not a claim, or if the sequence numbers are exhausted and
/// `created` is `None`.
pub(crate) fn order(child: &str, created: Option<i64>) -> Option<Order> {
    match sequence(child)? {
        number if is_used_up(number) => created.map(Order::Transaction),
        number => Some(Order::Number(number)),
    }
}

/// Returns the nodes that lack a unique sequence number, or nothing if the node `own` has such a number.
///
/// Such nodes appear only after 2^31 claims on a lock whose directory was never deleted. The server then stops
/// counting, and gives every further node the same number.
pub(crate) fn without_number<'a>(children: &'a [String], own: &str) -> impl Iterator<Item = &'a str> {
    let is_affected = sequence(own).is_some_and(is_used_up);
    let nodes = claims(children).filter(|child| sequence(child).is_some_and(is_used_up));
    nodes.take(if is_affected { usize::MAX } else { 0 })
}

/// Returns the position of the node `own` among the children of its directory, or `None` if the node is missing.
///
/// Children that are not claims are ignored. `created` maps each node from [`without_number`] to the transaction that
/// created it. Such a node counts as deleted if it is missing from the map.
pub(crate) fn position<'a>(
    children: &'a [String],
    own: &str,
    created: &HashMap<&str, i64>,
) -> Option<Position<'a>> {
    let order = |child: &str| order(child, created.get(child).copied());
    if !children.iter().any(|child| child == own) {
        return None;
    }
    let (own, mut taken) = (order(own)?, shares(own).count());
    let (mut predecessor, mut second) = (None, None);
    for child in children {
        let Some(earlier) = order(child).filter(|order| *order < own).map(|order| (order, child.as_str()))
        else {
            continue;
        };
        taken += shares(child).count();
        if predecessor.is_none_or(|predecessor| earlier > predecessor) {
            (predecessor, second) = (Some(earlier), predecessor);
        } else if second.is_none_or(|second| earlier > second) {
            second = Some(earlier);
        }
    }
    Some(match predecessor {
        Some((_, predecessor)) if taken > Shares::ALL.count() => {
            Position::Behind { predecessor, second: second.map(|(_, child)| child) }
        }
        _ => Position::Holds,
    })
}

/// Returns the nearest exclusive node ahead of the node `own`, or `None` if the sequence numbers show no such node.
pub(crate) fn writer_ahead<'a>(children: &'a [String], own: &str) -> Option<&'a str> {
    let own = order(own, None)?;
    let writers = claims(children).filter(|child| shares(child) == Shares::ALL);
    let ordered = writers.filter_map(|child| Some((order(child, None)?, child)));
    ordered.filter(|(order, _)| *order < own).max().map(|(_, child)| child)
}

/// Returns `true` if this claim can share the lock with all claims in the queue, or already has a node there.
pub(crate) fn may_hold(children: &[String], entry: &QueueEntry, wanted: Shares) -> bool {
    claims(children).any(|child| child.starts_with(entry.prefix()))
        || Shares::fit(claims(children).map(shares).chain([wanted]))
}

/// Returns `true` if this number shows that the sequence is exhausted. The counter stops at `i32::MAX`, but concurrent
/// requests can overflow it and get negative numbers.
fn is_used_up(number: i32) -> bool {
    number == i32::MAX || number < 0
}

/// Returns the sequence number of a node in the queue. `None` for other children.
fn sequence(child: &str) -> Option<i32> {
    MARKERS.iter().find_map(|marker| {
        let number = &child[child.rfind(marker)? + marker.len()..];
        let digits = number.strip_prefix('-').unwrap_or(number);
        let is_number = number.len() >= 10 && digits.bytes().all(|byte| byte.is_ascii_digit());
        is_number.then(|| number.parse().ok())?
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn behind<'a>(predecessor: &'a str, second: Option<&'a str>) -> Option<Position<'a>> {
        Some(Position::Behind { predecessor, second })
    }

    fn position_of<'a>(children: &'a [String], own: &str) -> Option<Position<'a>> {
        position(children, own, &HashMap::new())
    }

    #[test]
    fn the_smallest_number_is_first_whoever_created_it() {
        let children = [
            "_c_b-lock-0000000012",
            "_c_0e7a-lock-0000000009",
            "a7f__lock__0000000010",
            "_c_c-lock-0000000013",
        ]
        .map(str::to_owned);
        assert_eq!(position_of(&children, "_c_0e7a-lock-0000000009"), Some(Position::Holds));
        assert_eq!(position_of(&children, "a7f__lock__0000000010"), behind("_c_0e7a-lock-0000000009", None));
        let (first, second) = ("_c_0e7a-lock-0000000009", "a7f__lock__0000000010");
        assert_eq!(position_of(&children, "_c_b-lock-0000000012"), behind(second, Some(first)));
        assert_eq!(
            position_of(&children, "_c_c-lock-0000000013"),
            behind("_c_b-lock-0000000012", Some(second))
        );
        assert_eq!(position_of(&children, "_c_x-lock-0000000014"), None);
        assert_eq!(super::first(&children), [first]);
    }

    #[test]
    fn claims_that_fit_together_are_all_first_unless_one_waits_before_them() {
        let half = Shares::ALL.count() / 2;
        let nodes = [half, 1, half, 1].into_iter().enumerate();
        let children: Vec<_> =
            nodes.map(|(number, shares)| format!("_c_{number:032x}.{shares}-lock-{number:010}")).collect();
        let holds = |children: &[String], own| position_of(children, own) == Some(Position::Holds);
        let holders: Vec<_> = children.iter().map(|child| holds(&children, child)).collect();
        assert_eq!(holders, [true, true, false, false]);
        assert!(holds(&children[1..], &children[2]) && holds(&children[1..], &children[3]));
        assert_eq!(position_of(&children, &children[2]), behind(&children[1], Some(&children[0])));
    }

    #[test]
    fn nodes_with_used_up_numbers_are_ordered_by_transaction() {
        let children = ["x-lock-2147483647", "y-lock--2147483648", "z-lock-2147483647", "a-lock-2147483646"]
            .map(str::to_owned);
        let [x, y, z, a] = &children;
        // A node with a unique sequence number can be ordered without knowing which transaction created it.
        assert_eq!(without_number(&children, a).count(), 0);
        assert_eq!(position(&children, a, &HashMap::new()), Some(Position::Holds));
        assert_eq!(without_number(&children, x).collect::<Vec<_>>(), [x, y, z]);
        let mut created = HashMap::from([(x.as_str(), 12), (y, 11), (z, 10)]);
        assert_eq!(position(&children, z, &created), behind(a, None));
        assert_eq!(position(&children, y, &created), behind(z, Some(a)));
        assert_eq!(position(&children, x, &created), behind(y, Some(z)));
        created.remove(y.as_str());
        assert_eq!(position(&children, x, &created), behind(z, Some(a)));
        assert_eq!(position(&children, y, &created), None);
        assert_eq!(first(&children), [a]);
        assert_eq!(first(&children[..3]), [x, y, z]);
    }

    #[test]
    fn other_children_do_not_count() {
        for other in [
            "config",
            "0000000001",
            "lock-",
            "lock-1",
            "lock-00000000x1",
            "lock-+000000001",
            "lock-99999999999",
            "a__rlock__0000000001",
            "_c_a-__READ__0000000001",
            "_c_a-lock-0000000001.bak",
            "ü-lock-",
        ] {
            assert_eq!(sequence(other), None, "{other}");
        }
        let children = ["config", "_c_a-lock-0000000001", "_c_a-lock-0000000001.bak"].map(str::to_owned);
        assert_eq!(first(&children), ["_c_a-lock-0000000001"]);
        assert_eq!(position_of(&children, "_c_a-lock-0000000001"), Some(Position::Holds));
    }
}
