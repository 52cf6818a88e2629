//! `cargo xtask dist`: builds the release archive and the Debian package, with profile-guided optimization (PGO).
//!
//! The programs are built with instrumentation, run under load, and rebuilt with the recorded profile
//! (<https://doc.rust-lang.org/rustc/profile-guided-optimization.html>). A profile is valid only for the exact source,
//! so it is generated on each run and is not checked in.

mod files;
mod old_glibc;
mod package;
mod training;

use crate::run;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The programs in the archive. All belong to the package `ringmq`.
const PROGRAMS: [&str; 9] = [
    "mqbroker",
    "mqnamesrv",
    "mqproxy",
    "mqcontroller",
    "ringmq",
    "mqadmin",
    "mqstore",
    "mqbench",
    "mqshutdown",
];

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Skip profile-guided optimization: the build takes half the time, but the broker uses more CPU per message.
    #[arg(long)]
    no_profile: bool,
    /// Do not create the archive or the Debian package.
    #[arg(long)]
    no_archive: bool,
    /// Programs to build.
    #[arg(long, value_delimiter = ',', value_parser = PROGRAMS, default_values = PROGRAMS)]
    only: Vec<String>,
    /// Package the programs in this directory instead of building them.
    #[arg(long, value_name = "DIR")]
    programs: Option<PathBuf>,
    /// Oldest glibc to support: RHEL 8 has 2.28 and Debian 11 has 2.31. `own` links against this machine's version.
    #[arg(long, value_name = "VERSION", default_value = "2.28")]
    glibc: String,
}

/// The output directory (`target/dist`) and the target triple of a build.
struct Builder {
    top: PathBuf,
    host: String,
}

pub(crate) fn run(options: &Options) -> Result<(), String> {
    let builder = Builder {
        top: run::target().join("dist"),
        host: host()?,
    };
    let built = match &options.programs {
        Some(programs) => std::path::absolute(programs).map_err(|error| format!("{}: {error}", programs.display()))?,
        None => builder.build_optimized(options)?,
    };
    let name = format!("ringmq-{}-{}", env!("CARGO_PKG_VERSION"), builder.host);
    let folder = builder.top.join(&name);
    files::gather(&folder, &built, &options.only)?;
    println!("programs: {}", folder.join("bin").display());
    if options.no_archive {
        return Ok(());
    }
    let archive = format!("{name}.tar.gz");
    run::check(
        "tar",
        &[
            "-C",
            text(&builder.top),
            "-czf",
            text(&builder.top.join(&archive)),
            &name,
        ],
    )?;
    let mut artifacts = vec![archive];
    artifacts.extend(package::deb(&builder.top, &folder)?);
    checksums(&builder.top, &artifacts)?;
    for file in &artifacts {
        println!("made: {}", builder.top.join(file).display());
    }
    Ok(())
}

/// Writes `SHA256SUMS` in the format of `sha256sum --check`.
fn checksums(folder: &Path, files: &[String]) -> Result<(), String> {
    let mut command = Command::new("sha256sum");
    let output = command.current_dir(folder).args(files).output();
    let output = output.map_err(|error| format!("cannot run sha256sum: {error}"))?;
    write(&folder.join("SHA256SUMS"), &output.stdout)
}

impl Builder {
    /// Builds the programs and returns their directory.
    fn build_optimized(&self, options: &Options) -> Result<PathBuf, String> {
        let flags = if options.no_profile {
            String::new()
        } else {
            format!("-Cprofile-use={}", self.make_profile()?.display())
        };
        let linker = match options.glibc.as_str() {
            "own" => None,
            // Without an archive, the programs run only on this machine.
            _ if options.no_archive => None,
            version => Some(old_glibc::linker(&self.top, version)?),
        };
        self.build("build", &options.only, &flags, linker.as_deref())
    }

    /// Builds instrumented programs, runs the training load, and merges the raw profiles.
    fn make_profile(&self) -> Result<PathBuf, String> {
        let profdata = profdata()?;
        let counts = self.top.join("counts");
        recreate_directory(&counts)?;
        let instrumented = ["mqbroker", "mqnamesrv", "mqbench"].map(str::to_owned);
        let flags = format!("-Cprofile-generate={}", counts.display());
        let programs = self.build("counting", &instrumented, &flags, None)?;
        let data = self.top.join("training");
        recreate_directory(&data)?;
        let trained = training::run(&programs, &data);
        remove(&data)?;
        trained?;
        let profile = self.top.join("ringmq.profdata");
        run::check(text(&profdata), &["merge", "--output", text(&profile), text(&counts)])?;
        Ok(profile)
    }

    /// Builds programs in a dedicated target directory, which later runs reuse. Returns the directory of the programs.
    fn build(&self, folder: &str, programs: &[String], flags: &str, linker: Option<&Path>) -> Result<PathBuf, String> {
        let target = self.top.join(folder);
        // With --target, RUSTFLAGS does not apply to build scripts and macros.
        let mut arguments = vec!["build", "--release", "--target", &self.host, "--package", "ringmq"];
        for program in programs {
            arguments.extend(["--bin", program]);
        }
        let linker_key = format!(
            "CARGO_TARGET_{}_LINKER",
            self.host.replace('-', "_").to_ascii_uppercase()
        );
        let mut variables = vec![("RUSTFLAGS", flags), ("CARGO_TARGET_DIR", text(&target))];
        variables.extend(linker.map(|linker| (linker_key.as_str(), text(linker))));
        run::check_with("cargo", &arguments, &variables)?;
        Ok(target.join(&self.host).join("release"))
    }
}

/// Returns the compiler's host target triple.
fn host() -> Result<String, String> {
    let version = output_of(Command::new("rustc").arg("-vV"))?;
    let host = version.lines().find_map(|line| line.strip_prefix("host: "));
    host.map(str::to_owned)
        .ok_or_else(|| format!("rustc -vV printed no host triple: {version}"))
}

/// Returns the toolchain's `llvm-profdata`, installing it if needed. Other versions may not read its raw profiles.
fn profdata() -> Result<PathBuf, String> {
    let libraries = output_of(Command::new("rustc").args(["--print", "target-libdir"]))?;
    let tool = Path::new(libraries.trim()).with_file_name("bin").join("llvm-profdata");
    if !tool.exists() {
        run::check("rustup", &["component", "add", "llvm-tools"])?;
    }
    if tool.exists() {
        Ok(tool)
    } else {
        Err(format!(
            "{} does not exist; run `rustup component add llvm-tools`, or pass --no-profile",
            tool.display()
        ))
    }
}

fn output_of(command: &mut Command) -> Result<String, String> {
    let output = command
        .current_dir(run::workspace())
        .output()
        .map_err(|error| format!("cannot run {}: {error}", command.get_program().display()))?;
    String::from_utf8(output.stdout).map_err(|error| format!("{}: {error}", command.get_program().display()))
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap_or_default()
}

fn create_directory(folder: &Path) -> Result<(), String> {
    fs::create_dir_all(folder).map_err(|error| format!("cannot create {}: {error}", folder.display()))
}

fn remove(folder: &Path) -> Result<(), String> {
    match fs::remove_dir_all(folder) {
        Err(error) if folder.exists() => Err(format!("cannot remove {}: {error}", folder.display())),
        _removed => Ok(()),
    }
}

fn recreate_directory(folder: &Path) -> Result<(), String> {
    remove(folder)?;
    create_directory(folder)
}

fn copy(from: &Path, to: &Path) -> Result<(), String> {
    fs::copy(from, to).map_err(|error| format!("cannot copy {} to {}: {error}", from.display(), to.display()))?;
    Ok(())
}

fn write(path: &Path, contents: impl AsRef<[u8]>) -> Result<(), String> {
    if let Some(folder) = path.parent() {
        create_directory(folder)?;
    }
    fs::write(path, contents).map_err(|error| format!("cannot write {}: {error}", path.display()))
}

/// Writes an executable file.
fn write_program(path: &Path, contents: impl AsRef<[u8]>) -> Result<(), String> {
    use std::os::unix::fs::PermissionsExt as _;
    write(path, contents)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o755))
        .map_err(|error| format!("cannot make {} executable: {error}", path.display()))
}

/// Copies a directory recursively.
fn copy_all(from: &Path, to: &Path) -> Result<(), String> {
    create_directory(to)?;
    for entry in fs::read_dir(from).map_err(|error| format!("cannot list {}: {error}", from.display()))? {
        let entry = entry.map_err(|error| format!("cannot list {}: {error}", from.display()))?;
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() {
            copy_all(&from, &to)?;
        } else {
            copy(&from, &to)?;
        }
    }
    Ok(())
}
