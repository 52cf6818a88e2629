//! The members of a group that broadcasts to gRPC clients. Each client pops as its own group `GROUP#HASH`, which needs
//! no entry in the table of groups. No new group can have `#` in its name.

use crate::body::group::SubscriptionGroupConfig;
use crate::model::GROUP_LENGTH_MAX;

/// The group attribute that selects the model.
pub const CONSUME_MODEL: &str = "consume.model";
/// Its value for a group with members.
pub const BROADCASTING: &str = "BROADCASTING";

/// Header field of a member's pop: the milliseconds since it started the topic. The member starts each queue at that time.
pub const MEMBER_AGE_MS: &str = "memberAgeMs";
/// Header field of a pop that only logs its member's start and gives it offsets. Without [`MEMBER_AGE_MS`], the pop changes
/// nothing, and its response has that field if the broker remembers the member.
pub const JOIN_ONLY: &str = "joinOnly";
/// Header field of an `UNREGISTER_CLIENT` that removes a member: the ID of the proxy at which its client has terminated.
pub const LEAVING_PROXY: &str = "leavingProxy";

/// `#` and 16 hexadecimal digits.
const SUFFIX_LENGTH: usize = 17;

/// The longest name of a group whose members have valid names.
pub const PARENT_LENGTH_MAX: usize = GROUP_LENGTH_MAX - SUFFIX_LENGTH;

/// Whether a group has `consume.model=BROADCASTING`.
#[must_use]
pub fn has_members(config: &SubscriptionGroupConfig) -> bool {
    config
        .attributes
        .get(CONSUME_MODEL)
        .is_some_and(|model| model == BROADCASTING)
}

/// The name of the member with this hash of a client's identity.
#[must_use]
pub fn name(parent: &str, hash: u64) -> String {
    format!("{parent}#{hash:016x}")
}

/// The range in which the names of a group's members sort.
#[must_use]
pub fn names_of(parent: &str) -> std::ops::Range<String> {
    format!("{parent}#")..format!("{parent}$")
}

/// The parent group, if the name is that of a member.
#[must_use]
#[inline]
pub fn parent_of(group: &str) -> Option<&str> {
    let length = group.len().checked_sub(SUFFIX_LENGTH)?;
    let (b'#', hash) = group.as_bytes()[length..].split_first()? else {
        return None;
    };
    hash.iter().all(u8::is_ascii_hexdigit).then(|| &group[..length])
}

/// The group whose permissions, quotas, statistics and dead letters apply: a member's parent, or the group itself.
#[must_use]
#[inline]
pub fn owner_of(group: &str) -> &str {
    parent_of(group).unwrap_or(group)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_hash_makes_a_member() {
        assert_eq!(parent_of(&name("cache", 7)), Some("cache"));
        for other in [
            "cache",
            "cache#7",
            "cache#000000000000000g",
            "cache-0000000000000007",
            "é0000000000000007",
        ] {
            assert_eq!(parent_of(other), None, "{other}");
        }
    }
}
