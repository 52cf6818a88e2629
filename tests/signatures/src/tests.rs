//! Compares small crates through the real rustdoc, so these tests also fail if a new toolchain changes its format.

use super::*;
use std::process::Command;

/// Each case is a module, with its released and its current source.
fn breaks_of(cases: &[[&str; 2]]) -> Vec<String> {
    let [released, current] = [0, 1].map(|version| {
        let directory = tempfile::tempdir().unwrap();
        let module = |(number, case): (usize, &[&str; 2])| format!("pub mod case{number} {{ {} }}", case[version]);
        let source = directory.path().join("sample.rs");
        std::fs::write(&source, cases.iter().enumerate().map(module).collect::<String>()).unwrap();
        let output = Command::new("rustdoc")
            .env("RUSTC_BOOTSTRAP", "1")
            .args(["-Zunstable-options", "--output-format=json", "--edition=2024", "-o"])
            .args([directory.path(), &source])
            .output()
            .unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Items::read(directory.path().join("sample.json").to_str().unwrap()).unwrap()
    });
    breaks(&released, &current)
}

#[test]
fn a_change_that_callers_cannot_notice_is_no_break() {
    const OLD: &str = "pub struct A { pub x: u8 } pub fn f(a: A) {}";
    let found = breaks_of(&[
        [
            OLD,
            "pub mod m { pub struct A { pub x: u8 } } pub use m::A; pub fn f(b: A) {}",
        ],
        [OLD, "pub struct B { pub x: u8 } pub use B as A; pub fn f(a: B) {}"],
        [
            OLD,
            "pub struct B { pub x: u8 } #[deprecated] pub type A = B; pub fn f(a: B) {}",
        ],
        ["pub fn f() {}", "pub const fn f() {} pub fn g() {}"],
        ["#[non_exhaustive] pub struct A(u8);", "pub struct A { x: u8 }"],
        [
            "pub async fn f() -> u8 { 0 }",
            "pub fn f() -> impl Future<Output = u8> { async { 0 } }",
        ],
        [
            "pub trait T { fn f(); }",
            "pub trait T { fn f() {} fn g() {} const C: u8 = 0; } pub trait U { fn f(); }",
        ],
        [
            "pub struct A(u8);",
            "pub struct A(u8); impl Drop for A { fn drop(&mut self) {} }",
        ],
    ]);
    assert_eq!(found, [""; 0]);
}

#[test]
fn each_change_that_breaks_a_caller_is_reported() {
    let cases = [
        ["pub struct A { pub x: u8 }", "pub struct A { pub x: u16 }"],
        ["pub struct A(pub u8);", "pub struct A(pub u16);"],
        ["pub enum A { B(u8) }", "pub enum A { B(u16) }"],
        [
            "pub const MAX: u8 = 0;",
            "pub const MAX: u16 = 0; pub mod m { pub const MAX: u8 = 0; }",
        ],
        ["pub fn f() {}", "pub async fn f() {}"],
        [
            "pub fn f(a: std::rc::Weak<u8>) {}",
            "pub fn f(a: std::sync::Weak<u8>) {}",
        ],
        [
            "pub struct Ab; pub fn f(a: Ab) {}",
            "pub struct Ab; pub mod m { pub struct Ab; } pub fn f(a: m::Ab) {}",
        ],
        [
            "pub struct B; pub struct C; pub type A = B;",
            "pub struct B; pub struct C; pub type A = C;",
        ],
        ["#[derive(Default)] pub struct A;", "pub struct A;"],
        ["pub trait T {}", "pub trait T { fn f(); }"],
        ["pub trait T {}", "pub trait T { type A; }"],
        ["pub trait T { fn f() {} }", "pub trait T { fn f(); }"],
        [
            "pub struct A { pub x: String }",
            "pub struct A { pub x: String } impl Drop for A { fn drop(&mut self) {} }",
        ],
    ];
    let found = breaks_of(&cases).join("\n");
    for (number, case) in cases.iter().enumerate() {
        assert!(
            found.contains(&format!("case{number}::")),
            "{case:?} is not in:\n{found}"
        );
    }
}
