//! Server-side assignment of a topic's queues to the members of a consumer group. Each member requests its own share,
//! so queues and members must be sorted for the shares to be consistent.

/// Returns the queues of one member, or `None` if the strategy is unknown.
#[must_use]
pub fn assign<Q: Clone>(strategy: &str, queues: &[Q], members: &[String], member: &str) -> Option<Vec<Q>> {
    let allocate = match strategy {
        "AVG" => averagely,
        "AVG_BY_CIRCLE" => by_circle,
        _ => return None,
    };
    let Some(place) = members.iter().position(|known| known == member) else {
        return Some(Vec::new());
    };
    Some(allocate(queues, members.len(), place))
}

/// Like [`assign`], for pop consumers, which can share queues: a member also gets the queues of the next `shares`
/// members.
#[must_use]
pub fn assign_shared<Q: Clone>(
    strategy: &str,
    queues: &[Q],
    members: &[String],
    member: &str,
    shares: usize,
) -> Option<Vec<Q>> {
    let place = members.iter().position(|known| known == member);
    if members.len() > queues.len() {
        let own = place.and_then(|place| queues.get(place % queues.len().max(1)));
        return Some(own.cloned().into_iter().collect());
    }
    let mut all = assign(strategy, queues, members, member)?;
    let following = place.map(|place| members.iter().cycle().skip(place + 1).take(shares));
    for other in following.into_iter().flatten() {
        all.extend(assign(strategy, queues, members, other)?);
    }
    Some(all)
}

/// Assigns contiguous ranges. The first members get one extra queue each if there is a remainder.
fn averagely<Q: Clone>(queues: &[Q], members: usize, place: usize) -> Vec<Q> {
    let (each, more) = (queues.len() / members, queues.len() % members);
    let first = place * each + place.min(more);
    let count = each + usize::from(place < more);
    queues.iter().skip(first).take(count).cloned().collect()
}

/// Assigns queues round-robin.
fn by_circle<Q: Clone>(queues: &[Q], members: usize, place: usize) -> Vec<Q> {
    queues.iter().skip(place).step_by(members).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(count: usize) -> Vec<String> {
        (0..count).map(|number| format!("member-{number:02}")).collect()
    }

    #[test]
    fn each_queue_is_assigned_once_and_shares_are_balanced() {
        for strategy in ["AVG", "AVG_BY_CIRCLE"] {
            for (queues, count) in [(8, 3), (3, 8), (4, 4), (0, 2), (17, 5)] {
                let queues: Vec<u32> = (0..queues).collect();
                let members = members(count);
                let parts: Vec<Vec<u32>> = members
                    .iter()
                    .map(|member| assign(strategy, &queues, &members, member).unwrap())
                    .collect();
                let mut all = parts.concat();
                all.sort_unstable();
                assert_eq!(all, queues, "{strategy}");
                let sizes = parts.iter().map(Vec::len);
                assert!(sizes.clone().max().unwrap() - sizes.min().unwrap() <= 1, "{strategy}");
            }
        }
    }

    #[test]
    fn assignments_match_the_java_client() {
        let (queues, members) = ([0, 1, 2, 3, 4, 5, 6, 7], members(3));
        let of = |strategy, place: usize| assign(strategy, &queues, &members, &members[place]).unwrap();
        assert_eq!([of("AVG", 0), of("AVG", 1)], [[0, 1, 2], [3, 4, 5]]);
        assert_eq!(of("AVG", 2), [6, 7]);
        assert_eq!(of("AVG_BY_CIRCLE", 1), [1, 4, 7]);
        assert_eq!(assign("CONSISTENT_HASH", &queues, &members, &members[0]), None);
        assert_eq!(assign("AVG", &queues, &members, "non-member").unwrap(), [0; 0]);
    }

    #[test]
    fn pop_consumers_share_the_queues_of_the_next_members() {
        let (queues, some) = ([0, 1, 2, 3], members(4));
        assert_eq!(assign_shared("AVG", &queues, &some, &some[3], 2).unwrap(), [3, 0, 1]);
        let many = members(6);
        assert_eq!(assign_shared("AVG", &queues, &many, &many[5], 2).unwrap(), [1]);
    }
}
