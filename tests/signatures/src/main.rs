//! `signatures RELEASED.json CURRENT.json` prints the breaks between two versions of a crate that cargo-semver-checks
//! misses. The files are rustdoc's output. This is not a part of xtask, because every task would wait for its
//! dependencies.
#![expect(clippy::print_stdout, reason = "a command-line tool prints its results")]

mod items;
mod spelling;
#[cfg(test)]
mod tests;

use items::Items;
use spelling::Spelling;

fn main() -> Result<(), String> {
    let [_program, released, current] = &std::env::args().collect::<Vec<String>>()[..] else {
        return Err("usage: signatures RELEASED.json CURRENT.json".to_owned());
    };
    for line in breaks(&Items::read(released)?, &Items::read(current)?) {
        println!("{line}");
    }
    Ok(())
}

fn breaks(released: &Items, current: &Items) -> Vec<String> {
    let [(old, old_required), (new, new_required)] = [released, current].map(|items| {
        let spelling = Spelling::new(&items.types, &released.types);
        (spelling.apply(&items.signatures), spelling.apply(&items.required))
    });
    let mut breaks: Vec<String> = old
        .difference(&new)
        .map(|item| format!("changed or removed: {item}"))
        .collect();
    // cargo-semver-checks takes `engine::archive::Archive` for a sealed trait, to which anything may be added.
    for item in new_required.difference(&old_required) {
        if item
            .rsplit_once("::")
            .is_some_and(|(owner, _name)| released.types.contains_key(owner))
        {
            breaks.push(format!("newly required: {item}"));
        }
    }
    // A field cannot be moved out of a type that implements `Drop`.
    for item in new.difference(&old) {
        if let Some((_impl, owner)) = item.split_once(" core::ops::drop::Drop for ") {
            let owner = owner.split(['<', ' ']).next().unwrap_or(owner);
            let fields = [format!("pub {owner}::"), format!("pub struct {owner}(")];
            if old
                .iter()
                .any(|item| fields.iter().any(|field| item.starts_with(field)))
            {
                breaks.push(format!("added to a type with public fields: {item}"));
            }
        }
    }
    breaks
}
