//! Prints a server's notices about a configuration update, such as a key that has no effect.

use std::io::{self, Write};

pub(super) fn print<'a>(out: &mut dyn Write, notices: impl IntoIterator<Item = &'a String>) -> io::Result<()> {
    let mut notices = notices.into_iter();
    notices.try_for_each(|notice| writeln!(out, "warning: the update succeeded, but {notice}"))
}
