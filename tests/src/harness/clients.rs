//! Clients in other languages: built once with their own package managers into the target directory, then run against a
//! cluster.
//!
//! Each prints `PASS name (ms)` or `FAIL name: reason` for each scenario and ends with `TOTAL passed=N failed=M ms=T`.

pub(super) mod libraries;

use super::{Process, clients_dir, lock, workspace};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::time::{Duration, SystemTime};

const BUILD_LIMIT: Duration = Duration::from_secs(900);
const RUN_LIMIT: Duration = Duration::from_secs(400);

/// The wheel that contains the C++ client library.
const CPP_WHEEL: &str = "rocketmq==0.4.4";
/// A newer C++ library, which supports transactions. Later versions of this package have no wheel with the library.
const LATER_CPP_WHEEL: &str = "rocketmq-client-python==0.5.0rc2";
const PYTHON_GRPC: &str = "rocketmq-python-client==5.1.2";
const NODE_GRPC: &str = "rocketmq-client-nodejs@1.0.8";
/// Drives the installed browser; it does not download one.
const PLAYWRIGHT: &str = "playwright-core@1.66.1";

/// conda-forge's package; Debian has no JDK 8.
const JDK_8: &str = "openjdk=8.0.472";

/// JVM options for runs of seconds. The C1 compiler alone halves their CPU time.
pub const SHORT_RUN: [&str; 2] = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"];

/// The major version of `javac`. Debian's Maven comes with only a Java runtime.
static JDK_VERSION: LazyLock<Option<u32>> = LazyLock::new(|| {
    let printed = String::from_utf8(Command::new("javac").arg("--version").output().ok()?.stdout).ok()?;
    printed
        .split(|c: char| !c.is_ascii_digit())
        .find_map(|number| number.parse().ok())
});

/// The results of one client run.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Report {
    pub passed: Vec<String>,
    pub failed: Vec<String>,
    /// Whether the run ended with a matching `TOTAL` line.
    pub complete: bool,
}

impl Report {
    fn of(lines: &[String]) -> Report {
        let mut report = Report::default();
        for line in lines {
            if let Some(rest) = line.strip_prefix("PASS ") {
                report.passed.push(rest.to_owned());
            } else if let Some(rest) = line.strip_prefix("FAIL ") {
                report.failed.push(rest.to_owned());
            } else if let Some(rest) = line.strip_prefix("TOTAL ") {
                let counts = format!("passed={} failed={} ", report.passed.len(), report.failed.len());
                report.complete = rest.starts_with(&counts);
            }
        }
        report
    }

    /// Panics unless all scenarios passed and at least `least` ran, so that an empty run cannot pass.
    pub fn assert_all_passed(&self, least: usize) {
        assert!(
            self.failed.is_empty(),
            "{} failed:\n{}",
            self.failed.len(),
            self.failed.join("\n")
        );
        assert!(
            self.complete,
            "the run was aborted after {} scenarios: {:?}",
            self.passed.len(),
            self.passed
        );
        assert!(
            self.passed.len() >= least,
            "{} scenarios ran, expected at least {least}: {:?}",
            self.passed.len(),
            self.passed
        );
    }
}

/// A client program, built and ready to run.
#[derive(Clone, Debug)]
pub struct Client {
    name: &'static str,
    program: PathBuf,
    leading: Vec<String>,
    environment: Vec<(&'static str, String)>,
}

impl Client {
    /// The scenarios in Java; `serializer` is the client's own setting for headers, JSON or ROCKETMQ.
    pub fn java(serializer: &str) -> Client {
        Client::java_scenarios("all", serializer)
    }

    /// The Java scenarios whose names match one of the space-separated patterns, such as `push*`.
    pub fn java_scenarios(names: &str, serializer: &str) -> Client {
        let arguments: Vec<&str> = names.split(' ').chain(["--serializer", serializer]).collect();
        Client::java_program("ringmq.interop.Main", &arguments)
    }

    /// The published mqadmin, driven by the table in `tests/clients/mqadmin`.
    pub fn mqadmin() -> Client {
        share_message_body_directory();
        let table = workspace().join("tests/clients/mqadmin/commands.txt");
        Client::java_program("ringmq.interop.Mqadmin", &[&table.display().to_string()])
    }

    /// The sender of the kill loops, which records what it sends and reads.
    pub fn load(topic: &str, recording: &Path) -> Client {
        let recording = recording.display().to_string();
        Client::java_program("ringmq.interop.Load", &["--topic", topic, "--recording", &recording])
    }

    /// Clients that keep running while the queues of a static topic are moved.
    pub fn static_topics() -> Client {
        Client::java_program("ringmq.interop.StaticTopics", &[])
    }

    /// Producers and a push consumer with the client's own retries.
    pub fn scene(topic: &str) -> Client {
        Client::java_program("ringmq.interop.Scene", &["--topic", topic])
    }

    /// Plain, ordered and request-reply clients with default settings, which count their failed sends.
    pub fn defaults() -> Client {
        Client::java_program("ringmq.interop.Defaults", &[])
    }

    /// Scenarios in which a cluster with authentication must deny access.
    pub fn unauthorized(topic: &str) -> Client {
        Client::java_program("ringmq.interop.Strangers", &["--topic", topic])
    }

    /// The published mqadmin with the given arguments.
    pub fn mqadmin_command(arguments: &[&str]) -> Client {
        Client::java_program("org.apache.rocketmq.tools.command.MQAdminStartup", arguments)
    }

    /// Scenarios with an older version of the Java remoting client. They need the topic `old`.
    pub fn old_java(version: &str) -> Client {
        let mut client = Client::old_java_scenarios(version);
        // The Netty of 4.x predates Java's modules.
        client
            .leading
            .insert(0, "--add-opens=java.base/java.nio=ALL-UNNAMED".to_owned());
        client
    }

    /// Like [`Client::old_java`], but on JDK 8.
    pub fn old_java_on_jdk_8(version: &str) -> Client {
        Client {
            program: jdk_8().join("bin/java"),
            ..Client::old_java_scenarios(version)
        }
    }

    fn old_java_scenarios(version: &str) -> Client {
        let class = if version.starts_with("4.2.") { "Main42" } else { "Main" };
        let properties = [("rocketmq.version", version), ("main.class", class)];
        let name = format!("java-{version}");
        let out = maven(
            "older Java client",
            "tests/clients/old_java",
            &name,
            "old.jar",
            &properties,
        );
        Client::java_class(&out, "old.jar", &format!("ringmq.old.{class}"), &[])
    }

    /// A Spring Boot application with the starter for the remoting protocol.
    pub fn spring(version: &str) -> Client {
        Client::spring_with("remoting", "rocketmq-spring-boot-starter", version)
    }

    /// A Spring Boot application with the starter for gRPC.
    pub fn spring_grpc(version: &str) -> Client {
        Client::spring_with("grpc", "rocketmq-v5-client-spring-boot-starter", version)
    }

    fn spring_with(protocol: &str, artifact: &str, version: &str) -> Client {
        let properties = [
            ("starter.protocol", protocol),
            ("starter.artifact", artifact),
            ("starter.version", version),
        ];
        let name = format!("spring-{protocol}-{version}");
        let out = maven(
            "Spring Boot application",
            "tests/clients/spring",
            &name,
            "spring.jar",
            &properties,
        );
        Client::java_class(
            &out,
            "spring.jar",
            &format!("ringmq.spring.{protocol}.Application"),
            &[],
        )
    }

    /// The same program, signing its requests.
    pub fn signed(mut self, name: &str, password: &str) -> Client {
        let variables = [("RINGMQ_ACCESS_KEY", name), ("RINGMQ_SECRET_KEY", password)];
        self.environment
            .extend(variables.map(|(variable, value)| (variable, value.to_owned())));
        self
    }

    /// The same program with an environment variable.
    pub fn variable(mut self, name: &'static str, value: &str) -> Client {
        self.environment.push((name, value.to_owned()));
        self
    }

    /// The same Java program with a system property.
    pub fn property(mut self, name: &str, value: &str) -> Client {
        self.leading.insert(0, format!("-D{name}={value}"));
        self
    }

    /// Runs the program through a wrapper command, such as one that enters another host. An empty prefix changes
    /// nothing.
    pub fn within(mut self, prefix: &[String]) -> Client {
        let Some((first, rest)) = prefix.split_first() else {
            return self;
        };
        let mut leading = rest.to_vec();
        leading.push(self.program.display().to_string());
        leading.append(&mut self.leading);
        Client {
            program: first.into(),
            leading,
            ..self
        }
    }

    /// The published gRPC client for Java. Each scenario needs an existing topic that is named after it.
    pub fn java_grpc() -> Client {
        let out = build_maven("Java gRPC client", "tests/clients/grpc", "grpc", "grpc.jar");
        Client::java_class(&out, "grpc.jar", "ringmq.grpc.Main", &[])
    }

    /// Healthy and faulty consumers: those for remoting, and those for gRPC.
    pub fn lagging() -> [Client; 2] {
        let out = build_maven("Java gRPC client", "tests/clients/grpc", "grpc", "grpc.jar");
        [
            Client::java_program("ringmq.interop.Lagging", &[]),
            Client::java_class(&out, "grpc.jar", "ringmq.grpc.Lagging", &[]),
        ]
    }

    /// A producer and a push consumer in each client, by name. The one for Java 4.9 uses the VIP channel.
    pub fn members() -> [(&'static str, Client); 4] {
        Client::in_each_language("Member")
    }

    /// An orderly consumer in each client, which fails one message for ever.
    pub fn blocked() -> [(&'static str, Client); 4] {
        Client::in_each_language("Blocked")
    }

    fn in_each_language(program: &str) -> [(&'static str, Client); 4] {
        let [class, grpc_class] = ["interop", "grpc"].map(|package| format!("ringmq.{package}.{program}"));
        let old = Client::java_4_program(&class).property("com.rocketmq.sendMessageWithVIPChannel", "true");
        let mut go = Client::go();
        go.leading.push(format!("--{}", program.to_lowercase()));
        let out = build_maven("Java gRPC client", "tests/clients/grpc", "grpc", "grpc.jar");
        [
            ("java4", old),
            ("java5", Client::java_program(&class, &[])),
            ("go", go),
            ("grpc", Client::java_class(&out, "grpc.jar", &grpc_class, &[])),
        ]
    }

    /// The push consumers that a [`super::Recorder`] runs, by name.
    pub fn recorders() -> [(&'static str, Client); 4] {
        const CLASS: &str = "ringmq.interop.Recorder";
        let mut go = Client::go();
        go.leading.push("--delivery".to_owned());
        let out = build_maven("Java gRPC client", "tests/clients/grpc", "grpc", "grpc.jar");
        [
            ("java4", Client::java_4_program(CLASS)),
            ("java5", Client::java_program(CLASS, &[])),
            ("go", go),
            (
                "grpc",
                Client::java_class(&out, "grpc.jar", "ringmq.grpc.Delivery", &[]),
            ),
        ]
    }

    /// A program of `tests/clients/java` with the libraries of 4.9.
    fn java_4_program(class: &str) -> Client {
        let mut old = Client::old_java("4.9.8");
        // The class path and the main class come last.
        old.leading.pop();
        *old.leading.last_mut().expect("a class path") += &format!(":{}/interop.jar", build_java().display());
        old.leading.push(class.to_owned());
        old
    }

    /// Remoting producers that choose the queue by a key, by name.
    pub fn keyed() -> [(&'static str, Client); 2] {
        let mut go = Client::go();
        go.leading.push("--keyed".to_owned());
        [("java", Client::java_program("ringmq.interop.Keyed", &[])), ("go", go)]
    }

    /// Many gRPC consumers of one broadcasting group, and their producer.
    pub fn broadcast() -> Client {
        let out = build_maven("Java gRPC client", "tests/clients/grpc", "grpc", "grpc.jar");
        Client::java_class(&out, "grpc.jar", "ringmq.grpc.Broadcast", &[])
    }

    /// An older gRPC client for Java, with the scenarios that every version supports.
    pub fn old_java_grpc(version: &str) -> Client {
        let properties = [("rocketmq.version", version), ("main.class", "Scenarios")];
        let name = format!("grpc-{version}");
        let out = maven(
            "older Java gRPC client",
            "tests/clients/grpc",
            &name,
            "grpc.jar",
            &properties,
        );
        Client::java_class(&out, "grpc.jar", "ringmq.grpc.Scenarios", &[])
    }

    fn java_program(class: &str, arguments: &[&str]) -> Client {
        Client::java_class(&build_java(), "interop.jar", class, arguments)
    }

    fn java_class(out: &Path, jar: &str, class: &str, arguments: &[&str]) -> Client {
        let home = clients_dir().join("home");
        fs::create_dir_all(&home).unwrap_or_else(|e| panic!("cannot create {}: {e}", home.display()));
        let classpath = format!("{}/{jar}:{}/lib/*", out.display(), out.display());
        let mut leading: Vec<String> = SHORT_RUN.map(str::to_owned).to_vec();
        leading.push("-Xmx768m".to_owned());
        leading.push(format!("-Duser.home={}", home.display()));
        leading.extend(["-cp".to_owned(), classpath, class.to_owned()]);
        leading.extend(arguments.iter().map(|a| (*a).to_owned()));
        Client {
            name: "java",
            program: "java".into(),
            leading,
            environment: Vec::new(),
        }
    }

    pub fn go() -> Client {
        let sources = workspace().join("tests/clients/go");
        let program = clients_dir().join("ringmq-go-clients");
        build_once("Go clients", &[&sources], &program, || {
            let mut go = Command::new("go");
            go.current_dir(&sources).arg("build").arg("-o").arg(&program).arg(".");
            vec![go]
        });
        Client {
            name: "go",
            program,
            leading: Vec::new(),
            environment: Vec::new(),
        }
    }

    pub fn rust() -> Client {
        Client::rust_program("Rust client", "tests/clients/rust", "rust_client")
    }

    /// The published gRPC client for Rust.
    pub fn rust_grpc() -> Client {
        Client::rust_program("Rust gRPC client", "tests/clients/grpc/rust_client", "grpc_client")
    }

    fn rust_program(what: &'static str, module: &str, name: &'static str) -> Client {
        let sources = workspace().join(module);
        let target = clients_dir().join(name);
        let program = target.join("debug").join(name);
        let shared = workspace().join("tests/clients/drivers/driver.rs");
        build_once(what, &[&sources, &shared], &program, || {
            let mut cargo = Command::new("cargo");
            cargo
                .args(["build", "--quiet", "--locked", "--manifest-path"])
                .arg(sources.join("Cargo.toml"))
                .env("CARGO_TARGET_DIR", &target);
            vec![cargo]
        });
        Client {
            name,
            program,
            leading: Vec::new(),
            environment: Vec::new(),
        }
    }

    pub fn cpp() -> Client {
        Client::cpp_of("venv", CPP_WHEEL)
    }

    pub fn later_cpp() -> Client {
        Client::cpp_of("venv-later", LATER_CPP_WHEEL)
    }

    fn cpp_of(folder: &str, wheel: &str) -> Client {
        let script = workspace().join("tests/clients/cpp/clients.py");
        let venv = python_with("C++ client", &script, folder, wheel);
        let library = find_dir(&venv.join("lib"), "rocketmq").join(".libs");
        Client {
            name: "cpp",
            program: venv.join("bin/python"),
            leading: vec![script.display().to_string()],
            environment: vec![
                ("LD_LIBRARY_PATH", library.display().to_string()),
                ("HOME", clients_dir().join("home").display().to_string()),
            ],
        }
    }

    /// The published gRPC client for Python.
    pub fn python_grpc() -> Client {
        Client::python_grpc_script("clients.py")
    }

    /// Another script that uses the packages of the Python gRPC client.
    pub fn python_grpc_script(name: &str) -> Client {
        let script = workspace().join("tests/clients/grpc").join(name);
        let venv = python_with("Python gRPC client", &script, "venv-grpc", PYTHON_GRPC);
        Client {
            name: "python",
            program: venv.join("bin/python"),
            leading: vec![script.display().to_string()],
            environment: vec![
                ("HOME", clients_dir().join("home").display().to_string()),
                ("PYTHONDONTWRITEBYTECODE", "1".to_owned()),
            ],
        }
    }

    /// The published gRPC client for Node.js.
    pub fn node_grpc() -> Client {
        Client::node("node", "tests/clients/grpc/clients.cjs", NODE_GRPC)
    }

    /// Chromium, which visits every page of the console.
    pub fn browser() -> Client {
        skip::unless_installed("chromium");
        Client::node("browser", "tests/clients/browser/pages.cjs", PLAYWRIGHT)
    }

    /// Checks the dashboard and the alert rules against Prometheus; needs no npm package.
    pub fn panels() -> Client {
        Client {
            name: "panels",
            program: "node".into(),
            leading: vec![
                workspace()
                    .join("tests/deploy/monitoring/panels.cjs")
                    .display()
                    .to_string(),
            ],
            environment: Vec::new(),
        }
    }

    /// A Node.js script with one npm package, which is installed in the directory `name`.
    fn node(name: &'static str, script: &str, package: &str) -> Client {
        let script = workspace().join(script);
        let packages = clients_dir().join(name);
        let stamp = packages.join("installed");
        build_once(name, &[&script], &stamp, || {
            let mut install = Command::new("npm");
            install
                .args(["install", "--no-audit", "--no-fund", "--silent", package, "--prefix"])
                .arg(&packages);
            let mut mark = Command::new("touch");
            mark.arg(&stamp);
            vec![install, mark]
        });
        Client {
            name,
            program: "node".into(),
            leading: vec![script.display().to_string()],
            environment: vec![
                ("NODE_PATH", packages.join("node_modules").display().to_string()),
                ("HOME", clients_dir().join("home").display().to_string()),
            ],
        }
    }

    /// Starts the client against a cluster.
    pub fn start(&self, namesrv: &str) -> Process {
        self.start_with(&["--namesrv", namesrv])
    }

    /// Starts the client with these arguments.
    pub fn start_with(&self, arguments: &[&str]) -> Process {
        let home = clients_dir().join("home");
        fs::create_dir_all(&home).unwrap_or_else(|e| panic!("cannot create {}: {e}", home.display()));
        let mut command = Command::new(&self.program);
        command
            .args(&self.leading)
            .args(arguments)
            .envs(self.environment.iter().map(|(k, v)| (k, v)))
            // Some of mqadmin's commands write files where they run.
            .current_dir(home);
        Process::start(self.name, &mut command)
    }

    /// Runs the client to completion against a cluster.
    pub fn run(&self, namesrv: &str) -> Report {
        self.run_with(&["--namesrv", namesrv])
    }

    /// Runs the client to completion with these arguments.
    pub fn run_with(&self, arguments: &[&str]) -> Report {
        let (status, lines) = self.start_with(arguments).finish(RUN_LIMIT);
        let report = Report::of(&lines);
        assert!(
            report.complete,
            "{} exited with {status} before its TOTAL line; its output:\n{}",
            self.name,
            lines.join("\n")
        );
        report
    }
}

/// Apache's `queryMsg*` commands write each message body to a file that is named after the message id, in a directory
/// that no option changes. Giving it the mode of `/tmp` keeps the first user from locking out the others.
fn share_message_body_directory() {
    use rustix::fs::{Access, Mode, OFlags};
    use rustix::io::Errno;
    const BODIES: &str = "/tmp/rocketmq/msgbodys";
    let shared = Mode::from_raw_mode(0o1777);
    let mut parent = rustix::fs::open("/tmp", OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty()).expect("/tmp exists");
    for name in ["rocketmq", "msgbodys"] {
        match rustix::fs::mkdirat(&parent, name, shared) {
            Ok(()) | Err(Errno::EXIST) => {}
            Err(error) => panic!("cannot create {BODIES}: {error}; fix: remove /tmp/rocketmq as its owner"),
        }
        // Root must not change the mode of a directory that another user's symbolic link points to.
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        parent = rustix::fs::openat(&parent, name, flags, Mode::empty())
            .unwrap_or_else(|error| panic!("cannot open {BODIES}: {error}; fix: remove /tmp/rocketmq as its owner"));
        // The umask applies to mkdir. Only the owner and root may change the mode.
        match rustix::fs::fchmod(&parent, shared) {
            Ok(()) | Err(Errno::PERM) => {}
            Err(error) => panic!("cannot change the mode of {BODIES}: {error}"),
        }
    }
    rustix::fs::access(BODIES, Access::WRITE_OK)
        .unwrap_or_else(|error| panic!("cannot write to {BODIES}: {error}; fix: remove /tmp/rocketmq as its owner"));
}

/// Creates a Python virtual environment with a package from PyPI.
fn python_with(what: &'static str, script: &Path, name: &str, package: &str) -> PathBuf {
    let has_venv = Command::new("python3").args(["-c", "import ensurepip"]).output();
    if !has_venv.is_ok_and(|output| output.status.success()) {
        skip::because("python3 with the venv module is not installed");
    }
    let venv = clients_dir().join(name);
    let stamp = venv.join("installed");
    build_once(what, &[script], &stamp, || {
        let mut make = Command::new("python3");
        make.arg("-m").arg("venv").arg(&venv);
        let mut install = Command::new(venv.join("bin/pip"));
        install.args([
            "install",
            "--quiet",
            "--no-compile",
            "--disable-pip-version-check",
            package,
        ]);
        let mut mark = Command::new("touch");
        mark.arg(&stamp);
        vec![make, install, mark]
    });
    venv
}

/// Returns the directory of a JDK 8: the one in `RINGMQ_JDK8`, or else one that micromamba installs.
fn jdk_8() -> PathBuf {
    if let Some(home) = std::env::var_os("RINGMQ_JDK8") {
        return home.into();
    }
    let home = clients_dir().join(JDK_8.replace('=', "-"));
    let stamp = home.join("installed");
    build_once(
        "JDK 8",
        &[&workspace().join("tests/clients/old_java/pom.xml")],
        &stamp,
        || {
            let mut install = Command::new("micromamba");
            install
                .args([
                    "create",
                    "--quiet",
                    "--yes",
                    "--override-channels",
                    "--channel",
                    "conda-forge",
                    JDK_8,
                    "--prefix",
                ])
                .arg(&home);
            let mut mark = Command::new("touch");
            mark.arg(&stamp);
            vec![install, mark]
        },
    );
    home
}

fn build_java() -> PathBuf {
    build_maven("Java clients", "tests/clients/java", "java", "interop.jar")
}

/// Builds a Maven module. Returns the directory that contains its jar and its dependencies (`lib/`).
pub fn build_maven(what: &'static str, module: &str, name: &str, jar: &str) -> PathBuf {
    maven(what, module, name, jar, &[])
}

fn maven(what: &'static str, module: &str, name: &str, jar: &str, properties: &[(&str, &str)]) -> PathBuf {
    if JDK_VERSION.is_none_or(|version| version < 25) {
        skip::because("javac 25 or later is not installed");
    }
    let sources = workspace().join(module);
    let out = clients_dir().join(name);
    build_once(what, &[&sources, &parent_module(&sources)], &out.join(jar), || {
        let mut maven = Command::new("mvn");
        maven
            .args(["-q", "-B", "-f"])
            .arg(sources.join("pom.xml"))
            .arg(format!("-Dbuild.dir={}", out.display()))
            // The tests install nothing outside the target directory.
            .arg(format!("-Dmaven.repo.local={}", clients_dir().join("maven").display()))
            .args(properties.iter().map(|(name, value)| format!("-D{name}={value}")))
            .arg("package");
        if std::env::var_os("MAVEN_OPTS").is_none() {
            maven.env("MAVEN_OPTS", SHORT_RUN.join(" "));
        }
        vec![maven]
    });
    out
}

/// The directory of a Maven module's parent, which has shared sources; or the module's own, if it has no parent.
fn parent_module(module: &Path) -> PathBuf {
    let pom = fs::read_to_string(module.join("pom.xml")).expect("a Maven module has a pom.xml");
    let parent = pom
        .split_once("<relativePath>")
        .and_then(|(_, rest)| rest.split('<').next());
    module.join(parent.unwrap_or_default())
}

/// Runs the commands unless `made` is newer than every source.
fn build_once(what: &'static str, sources: &[&Path], made: &Path, commands: impl FnOnce() -> Vec<Command>) {
    let commands = commands();
    // One lock per package manager, shared by all test processes. Maven writes its jar before it has copied the
    // dependencies, so the check needs the lock too.
    let manager = commands.first().expect("a build has a command").get_program();
    let _one_at_a_time = lock(&manager.to_string_lossy());
    if modified(made).is_some_and(|made| sources.iter().all(|source| newest(source) <= made)) {
        return;
    }
    for mut command in commands {
        let (status, lines) = Process::start(what, &mut command).finish(BUILD_LIMIT);
        assert!(
            status.success(),
            "{what}: {command:?} exited with {status}:\n{}",
            lines.join("\n")
        );
    }
}

fn modified(path: &Path) -> Option<SystemTime> {
    fs::metadata(path).and_then(|m| m.modified()).ok()
}

/// The latest modification time under a path, excluding `target` directories.
fn newest(path: &Path) -> SystemTime {
    if !path.is_dir() {
        return modified(path).unwrap_or_else(|| panic!("{} does not exist", path.display()));
    }
    let entries = fs::read_dir(path).unwrap_or_else(|e| panic!("cannot read {}: {e}", path.display()));
    entries
        .map(|entry| entry.unwrap_or_else(|e| panic!("cannot read {}: {e}", path.display())))
        .filter(|entry| entry.file_name() != "target")
        .map(|entry| newest(&entry.path()))
        .max()
        .unwrap_or(SystemTime::UNIX_EPOCH)
}

/// The first directory with this name below `under`.
fn find_dir(under: &Path, name: &str) -> PathBuf {
    let mut waiting = vec![under.to_path_buf()];
    while let Some(dir) = waiting.pop() {
        let entries = fs::read_dir(&dir).unwrap_or_else(|e| panic!("cannot read {}: {e}", dir.display()));
        for entry in entries.flatten().filter(|e| e.path().is_dir()) {
            if entry.file_name() == name {
                return entry.path();
            }
            waiting.push(entry.path());
        }
    }
    panic!("no directory {name} under {}", under.display());
}

#[cfg(test)]
mod unit {
    use super::{Report, parent_module, workspace};

    fn report(text: &str) -> Report {
        Report::of(&text.lines().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn the_shared_java_sources_are_among_the_sources_of_both_drivers() {
        let apache = workspace().join("tests/apache");
        for module in ["conformance", "migration"].map(|name| apache.join(name)) {
            assert!(parent_module(&module).join("src/main/java/ringmq/common").is_dir());
        }
        assert_eq!(parent_module(&apache.join("migration/v4")), apache.join("migration/v4"));
    }

    #[test]
    fn a_run_that_passed_is_counted() {
        let report = report("noise\nPASS a (3)\nPASS b (4)\nTOTAL passed=2 failed=0 ms=7");
        assert_eq!(report.passed, ["a (3)", "b (4)"]);
        report.assert_all_passed(2);
    }

    #[test]
    #[should_panic(expected = "b: why")]
    fn a_failed_scenario_fails_the_test_with_its_reason() {
        report("PASS a (3)\nFAIL b: why\nTOTAL passed=1 failed=1 ms=7").assert_all_passed(1);
    }

    #[test]
    #[should_panic(expected = "was aborted")]
    fn a_run_without_its_last_line_fails_the_test() {
        report("PASS a (3)").assert_all_passed(1);
    }

    #[test]
    #[should_panic(expected = "at least 5")]
    fn a_run_of_too_few_scenarios_fails_the_test() {
        report("PASS a (3)\nTOTAL passed=1 failed=0 ms=7").assert_all_passed(5);
    }
}
