//! What a start makes of a place in the log where no sound batch begins. Whoever asks does the reading; here is only what follows from it.

/// What is known of the place.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    pub(super) position: u64,
    /// Everything below was durable once, by the checkpoint or by seals before the place.
    pub(super) synced: u64,
    /// Its segment is not there, though there are sound seals in later ones.
    pub(super) segment_is_lost: bool,
    /// The highest position that a sound seal behind the place calls durable; `None` while nobody has looked.
    pub(super) called_synced_behind: Option<u64>,
}

/// What it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// A write that a crash ended: the log ends before it, and what it has left is cut.
    Torn,
    /// Damage in what was durable: remembered, never cut, and the log goes on behind it.
    Rot,
    /// That depends on the seals behind the place.
    LookBehind,
}

impl Place {
    pub(super) fn verdict(&self) -> Verdict {
        // A segment's file is durable before anything is written into it: one that is not there was lost.
        if self.position < self.synced || self.segment_is_lost {
            return Verdict::Rot;
        }
        match self.called_synced_behind {
            None => Verdict::LookBehind,
            Some(synced) if synced > self.position => Verdict::Rot,
            Some(_) => Verdict::Torn,
        }
    }

    /// Where the log goes on behind rot: at the next sound batch, if there is one; else after what was durable.
    pub(super) fn goes_on_at(&self, next_sound: Option<u64>) -> u64 {
        next_sound.unwrap_or(self.synced.max(self.called_synced_behind.unwrap_or(0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLACE: Place = Place {
        position: 100,
        synced: 100,
        segment_is_lost: false,
        called_synced_behind: None,
    };

    #[test]
    fn what_was_durable_once_is_never_cut_and_what_was_not_is_no_damage() {
        let table = [
            (
                "below what the checkpoint calls durable",
                Place { synced: 101, ..PLACE },
                Verdict::Rot,
            ),
            (
                "a segment between others is gone",
                Place {
                    segment_is_lost: true,
                    ..PLACE
                },
                Verdict::Rot,
            ),
            ("nothing known says that it was durable", PLACE, Verdict::LookBehind),
            (
                "no seal behind",
                Place {
                    called_synced_behind: Some(0),
                    ..PLACE
                },
                Verdict::Torn,
            ),
            (
                "seals behind that were written in any order",
                Place {
                    called_synced_behind: Some(100),
                    ..PLACE
                },
                Verdict::Torn,
            ),
            (
                "a seal behind that knew it to be durable",
                Place {
                    called_synced_behind: Some(101),
                    ..PLACE
                },
                Verdict::Rot,
            ),
        ];
        for (what, place, expected) in table {
            assert_eq!(place.verdict(), expected, "{what}");
        }
    }

    #[test]
    fn behind_rot_the_log_goes_on_where_no_offset_was_given_out() {
        let rot = Place { synced: 300, ..PLACE };
        let told_by_a_seal = Place {
            called_synced_behind: Some(400),
            ..PLACE
        };
        let table = [
            ("a sound batch follows", rot, Some(200), 200),
            ("nothing sound follows", rot, None, 300),
            ("nothing follows, and a seal knew of more", told_by_a_seal, None, 400),
        ];
        for (what, place, next_sound, expected) in table {
            assert_eq!(place.goes_on_at(next_sound), expected, "{what}");
        }
    }
}
