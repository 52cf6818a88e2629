//! The releases of the published clients that have a [driver](crate::harness::Driver), and the builds of those drivers.

use super::{CPP_WHEEL, Client, LATER_CPP_WHEEL, NODE_GRPC, PYTHON_GRPC, build_once};
use crate::harness::{clients_dir, workspace};
use std::path::{Path, PathBuf};
use std::process::Command;

/// How a client connects and consumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    RemotingPush,
    GrpcPush,
    GrpcSimple,
}

/// A release of a published client.
#[derive(Clone, Copy, Debug)]
pub struct Library {
    pub name: &'static str,
    pub version: &'static str,
    pub mode: Mode,
    build: fn(&str) -> Client,
}

impl Library {
    /// Every release in docs/reference/clients.md that sends and consumes.
    #[must_use]
    pub fn all() -> Vec<Library> {
        type Family = (&'static str, &'static [&'static str], Mode, fn(&str) -> Client);
        use Mode::{GrpcPush, GrpcSimple, RemotingPush};
        let families: [Family; 14] = [
            ("Java", &["5.5.1"], RemotingPush, |_| remoting(Client::java("JSON"))),
            ("Java", &["5.1.4"], RemotingPush, |v| remoting(Client::old_java(v))),
            ("Java", &["4.9.8", "4.7.1", "4.4.0", "4.2.0"], RemotingPush, |v| {
                remoting(Client::old_java_on_jdk_8(v))
            }),
            ("Spring Boot", &["2.3.6"], RemotingPush, |v| {
                java(Client::spring(v), "SpringRemoting", "25")
            }),
            ("Go", &["2.1.2"], RemotingPush, |_| with_flag(Client::go())),
            ("C++", &["0.4.4"], RemotingPush, |_| cpp("venv", CPP_WHEEL)),
            ("C++", &["0.5.0rc2"], RemotingPush, |_| {
                cpp("venv-later", LATER_CPP_WHEEL)
            }),
            ("Rust", &["1.0.0"], RemotingPush, |_| with_flag(Client::rust())),
            ("Java gRPC", &["5.2.2"], GrpcPush, |_| {
                java(Client::java_grpc(), "Grpc", "25")
            }),
            ("Java gRPC", &["5.1.0", "5.0.8", "5.0.7", "5.0.5"], GrpcPush, |v| {
                java(Client::old_java_grpc(v), "Grpc", "25")
            }),
            ("Spring Boot gRPC", &["2.3.1"], GrpcPush, |v| {
                java(Client::spring_grpc(v), "SpringGrpc", "25")
            }),
            ("Python gRPC", &["5.1.2"], GrpcPush, |v| {
                assert!(PYTHON_GRPC.ends_with(v), "{PYTHON_GRPC} is installed");
                script(Client::python_grpc(), "python_grpc.py")
            }),
            ("Node.js gRPC", &["1.0.8"], GrpcPush, |v| {
                assert!(NODE_GRPC.ends_with(v), "{NODE_GRPC} is installed");
                script(Client::node_grpc(), "node.cjs")
            }),
            ("Rust gRPC", &["5.0.0"], GrpcSimple, |_| with_flag(Client::rust_grpc())),
        ];
        let releases = |(name, versions, mode, build): Family| {
            versions.iter().map(move |version| Library {
                name,
                version,
                mode,
                build,
            })
        };
        families.into_iter().flat_map(releases).collect()
    }

    /// Builds the program for [`crate::harness::Driver::start`].
    #[must_use]
    pub fn driver(&self) -> Client {
        let mut client = (self.build)(self.version);
        // The clients write their logs and offsets there.
        let home = clients_dir().join("home").display().to_string();
        client.environment.extend([("HOME", home.clone()), ("TMPDIR", home)]);
        client
    }
}

fn sources() -> PathBuf {
    workspace().join("tests/clients/drivers")
}

fn with_flag(mut client: Client) -> Client {
    client.leading.push("--driver".to_owned());
    client
}

/// Runs another script with the interpreter and the packages of `client`.
fn script(mut client: Client, name: &str) -> Client {
    client.leading = vec![sources().join(name).display().to_string()];
    client
}

fn cpp(folder: &str, wheel: &str) -> Client {
    let mut client = script(Client::cpp_of(folder, wheel), "../cpp/cpp_driver.py");
    let modules = sources().display().to_string();
    let variables = [("PYTHONPATH", modules), ("PYTHONDONTWRITEBYTECODE", "1".to_owned())];
    client.environment.extend(variables);
    client
}

fn remoting(client: Client) -> Client {
    java(client, "Remoting", "8")
}

/// Compiles `class` for the Java release `release`, and runs it with the JVM and the libraries of `client`.
fn java(mut client: Client, class: &str, release: &str) -> Client {
    let option = client.leading.iter().position(|word| word == "-cp");
    let at = option.expect("a Java program has a class path") + 1;
    let class_path = client.leading[at].clone();
    let (jar, _libraries) = class_path.split_once(':').expect("the jar comes before the libraries");
    let classes = Path::new(jar).with_file_name("driver");
    let made = classes.join(format!("{class}.class"));
    build_once("Java driver", &[&sources(), Path::new(jar)], &made, || {
        let mut javac = Command::new("javac");
        javac.args(["-proc:none", "--release", release, "-cp", &class_path]);
        javac.arg("-sourcepath").arg(sources()).arg("-d").arg(&classes);
        javac.arg(sources().join(format!("{class}.java")));
        vec![javac]
    });
    client.leading.truncate(at);
    let class_path = format!("{}:{class_path}", classes.display());
    client.leading.extend([class_path, class.to_owned()]);
    client
}
