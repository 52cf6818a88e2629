//! Short runs of the storage checks; `cargo xtask crash-states` and `cargo xtask bit-flips` run long ones.

use std::process::Command;

fn assert_passes(arguments: &[&str]) {
    let status = Command::new(env!("CARGO_BIN_EXE_storage-checks"))
        .args(arguments)
        .args(["--jobs", "1"])
        .status();
    assert!(
        status.expect("the checks start").success(),
        "cargo xtask {}",
        arguments.join(" ")
    );
}

#[test]
fn acknowledged_messages_survive_every_crash_state() {
    assert_passes(&["crash-states", "--states", "300"]);
}

#[test]
fn flipped_bits_are_detected_and_never_served() {
    assert_passes(&["bit-flips", "--flips", "100"]);
}
