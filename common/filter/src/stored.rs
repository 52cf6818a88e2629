//! The form in which a broker stores the filter of a read.
//!
//! | first byte | filter | rest |
//! |---|---|---|
//! | `*` | all messages | |
//! | `-` | no message | |
//! | `T` | tags | for each, its Java hash i32 and its second hash u32, or 0 |
//! | `S`, `L` | SQL92, or the rule of a lane | the expression |
//! | `+`, `!` | the part of a lane, or of its base | length u32 of the rule, the rule, the consumer's own filter |

use crate::{Filter, Sql, Tags};
use std::num::NonZeroU32;
use std::sync::Arc;

impl Filter {
    /// Appends the stored form, which omits the wrapper for compacted topics. Returns false if the filter has none.
    pub fn encode(&self, out: &mut Vec<u8>) -> bool {
        match self {
            Filter::All => out.push(b'*'),
            Filter::Nothing => out.push(b'-'),
            Filter::Tags(tags) => {
                out.push(b'T');
                for &(hash, second) in &tags.0 {
                    out.extend(hash.to_be_bytes());
                    out.extend(second.map_or(0, NonZeroU32::get).to_be_bytes());
                }
            }
            Filter::Sql(sql) | Filter::Lane(sql) => {
                out.push(if matches!(self, Filter::Sql(_)) { b'S' } else { b'L' });
                out.extend_from_slice(sql.text.as_bytes());
            }
            Filter::Divided {
                of,
                rule,
                keeps_matching,
            } => {
                out.extend([if *keeps_matching { b'+' } else { b'!' }, 0, 0, 0, 0]);
                let start = out.len();
                let has_rule = rule.encode(out);
                let length = u32::try_from(out.len() - start).expect("an expression is shorter than 4 GiB");
                out[start - 4..start].copy_from_slice(&length.to_be_bytes());
                return has_rule && of.encode(out);
            }
            Filter::Kept { of, .. } => return of.encode(out),
            Filter::Retried(_) => return false,
        }
        true
    }

    /// Returns `None` for anything that [`Filter::encode`] of this release does not write.
    #[must_use]
    pub fn decode(stored: &[u8]) -> Option<Filter> {
        let Some((&side @ (b'+' | b'!'), rest)) = stored.split_first() else {
            return decode_undivided(stored);
        };
        let (length, rest) = rest.split_first_chunk()?;
        let (rule, of) = rest.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?)?;
        Some(Filter::Divided {
            of: Arc::new(decode_undivided(of)?),
            rule: Arc::new(decode_undivided(rule)?),
            keeps_matching: side == b'+',
        })
    }
}

fn decode_undivided(stored: &[u8]) -> Option<Filter> {
    let sql = |text| Sql::parse(std::str::from_utf8(text).ok()?).ok();
    let hashes = |&[a, b, c, d, second @ ..]: &[u8; 8]| {
        (
            i32::from_be_bytes([a, b, c, d]),
            NonZeroU32::new(u32::from_be_bytes(second)),
        )
    };
    match stored.split_first()? {
        (b'*', []) => Some(Filter::All),
        (b'-', []) => Some(Filter::Nothing),
        (b'T', rest) if rest.len() % 8 == 0 => {
            Some(Filter::Tags(Tags(rest.as_chunks().0.iter().map(hashes).collect())))
        }
        (b'S', text) => sql(text).map(Filter::Sql),
        (b'L', text) => sql(text).map(Filter::Lane),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_is_the_same_after_it_was_stored() {
        let tags = Filter::parse("TAG", "a").unwrap();
        let divided = Filter::Divided {
            of: Arc::new(tags.clone()),
            rule: Arc::new(Filter::Lane(Sql::parse("lane = 'gray'").unwrap())),
            keeps_matching: false,
        };
        let sql = Filter::parse("SQL92", "n > 1").unwrap();
        for filter in [Filter::All, Filter::Nothing, tags.clone(), sql, divided] {
            let mut stored = Vec::new();
            assert!(filter.encode(&mut stored));
            assert_eq!(Filter::decode(&stored), Some(filter));
        }
        // FNV-1a of "a" is 0xe40c292c.
        assert_eq!(Filter::decode(b"T\0\0\0a\xe4\x0c\x29\x2d"), Some(tags));
        for invalid in [&b""[..], b"?", b"T1", b"S(", b"+\0\0\0\x09*"] {
            assert_eq!(Filter::decode(invalid), None);
        }
    }
}
