//! Zig's C toolchain, from the Python package `ziglang`. It has the symbols of every glibc version, so that the programs
//! run on older distributions than this machine's, and it compiles and links for other architectures.

use super::{architecture, text, write, write_program};
use crate::run;
use std::path::{Path, PathBuf};

/// Pinned, because the linker options that Zig accepts change between its releases.
const PACKAGE: &str = "ziglang==0.17.1";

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

/// Removes the arguments that Zig rejects: Rust's target triple, which the `cc` crate passes, and rustc's workaround for
/// an erratum of early Cortex-A53 cores.
const FILTER_ARGUMENTS: &str = r#"for word; do
    shift
    case $word in --target=* | -Wl,--fix-cortex-a53-843419) ;; *) set -- "$@" "$word" ;; esac
done"#;

/// Scripts that replace `cc` and `ar` for one target and glibc version.
pub(super) struct Zig {
    pub(super) linker: PathBuf,
    pub(super) compiler: PathBuf,
    pub(super) archiver: PathBuf,
}

impl Zig {
    pub(super) fn install(top: &Path, target: &str, glibc: &str) -> Result<Zig, String> {
        let tools = top.join("zig");
        let python = tools.join("bin/python3");
        run::install_python(text(&tools), &[PACKAGE])?;
        let renamed = tools.join("renamed.c");
        write(&renamed, RENAMED_FUNCTIONS)?;
        let system = format!("{}-linux-gnu.{glibc}", architecture(target));
        let script = |name: &str, body: String| {
            let path = tools.join(format!("{name}-{system}"));
            write_program(&path, format!("#!/bin/sh\n{FILTER_ARGUMENTS}\n{body} \"$@\"\n")).map(|()| path)
        };
        let zig = format!("exec {} -m ziglang", python.display());
        Ok(Zig {
            linker: script("link", format!("{zig} cc -target {system} {}", renamed.display()))?,
            compiler: script("cc", format!("{zig} cc -target {system}"))?,
            archiver: script("ar", format!("{zig} ar"))?,
        })
    }
}
