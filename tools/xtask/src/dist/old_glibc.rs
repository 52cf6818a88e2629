//! Links against an older glibc than this machine's, so that the programs run on older distributions. Uses Zig's
//! linker, from the Python package `ziglang`, which has the symbols of every glibc version.

use super::{text, write, write_program};
use crate::run;
use std::path::{Path, PathBuf};

/// C code is compiled with this machine's headers. From glibc 2.38 on, they rename the `sscanf` that AWS-LC calls.
const RENAMED_FUNCTIONS: &str = "#include <stdarg.h>
int __isoc99_vsscanf(const char *, const char *, va_list);
int __isoc23_sscanf(const char *text, const char *format, ...) {
    va_list values;
    va_start(values, format);
    int count = __isoc99_vsscanf(text, format, values);
    va_end(values);
    return count;
}
";

/// Writes a `cc`-compatible linker script for this glibc version, and returns its path.
pub(super) fn linker(top: &Path, version: &str) -> Result<PathBuf, String> {
    let tools = top.join("zig");
    let python = tools.join("bin/python3");
    if !run::succeeds(text(&python), &["-m", "ziglang", "version"]) {
        run::check("python3", &["-m", "venv", text(&tools)])?;
        run::check(text(&python), &["-m", "pip", "install", "--quiet", "ziglang"])?;
    }
    let linker = tools.join(format!("cc-{version}"));
    let renamed = tools.join("renamed.c");
    write(&renamed, RENAMED_FUNCTIONS)?;
    let script = format!(
        "#!/bin/sh\nexec {} -m ziglang cc -target {}-linux-gnu.{version} {} \"$@\"\n",
        python.display(),
        std::env::consts::ARCH,
        renamed.display()
    );
    write_program(&linker, script)?;
    Ok(linker)
}
