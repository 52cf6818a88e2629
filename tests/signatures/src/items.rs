//! Reads the public items of a crate from rustdoc's JSON.

use regex::Regex;
use serde_json::Value;
use std::collections::{BTreeMap, HashSet};

/// Each public path of a type or trait, with the id of its definition.
pub(crate) type Types = BTreeMap<String, u32>;

#[derive(Debug, Default)]
pub(crate) struct Items {
    pub(crate) signatures: Vec<String>,
    pub(crate) types: Types,
    /// `TRAIT::NAME` for each item of a trait that has no default.
    pub(crate) required: Vec<String>,
}

impl Items {
    pub(crate) fn read(file: &str) -> Result<Items, String> {
        Items::parse(file).map_err(|error| format!("failed to read {file}: {error}"))
    }

    fn parse(file: &str) -> Result<Items, Box<dyn std::error::Error>> {
        let api = public_api::Builder::from_rustdoc_json(file)
            .omit_blanket_impls(true)
            .omit_auto_trait_impls(true)
            .build()?;
        let json: Value = serde_json::from_slice(&std::fs::read(file)?)?;
        let definition = Regex::new(r"pub (?:struct|enum|(?:unsafe )?trait) (\w+(?:::\w+)+)")?;
        let alias = Regex::new(r"^pub type ([a-z0-9_:]+\w+)(<.*>|) = ([\w:]+)(<.*>|)$")?;
        let is_trait_impl = |text: &str| text.starts_with("impl") && text.contains(" for ");
        let trait_impls = api.items().filter(|item| is_trait_impl(&item.to_string()));
        let trait_impls: HashSet<_> = trait_impls.map(|item| Some(item.id())).collect();

        let mut items = Items::default();
        for item in api.items() {
            let signature = item.to_string();
            if let Some(found) = definition.captures(&signature) {
                items.types.insert(found[1].to_owned(), item.id().0);
                let names = required_names(&json["index"], item.id().0);
                items
                    .required
                    .extend(names.map(|name| format!("{}::{name}", &found[1])));
            }
            // A trait determines the signatures of its methods, however an implementation spells them.
            if !trait_impls.contains(&item.parent_id()) || signature.starts_with("pub type ") {
                items.signatures.push(signature);
            }
        }
        for found in items
            .signatures
            .iter()
            .filter_map(|signature| alias.captures(signature))
        {
            let (_signature, [path, parameters, target, arguments]) = found.extract();
            if let Some(&id) = items.types.get(target).filter(|_id| parameters == arguments) {
                items.types.insert(path.to_owned(), id);
            }
        }
        Ok(items)
    }
}

/// The crate `public-api` does not tell whether an item of a trait has a default.
fn required_names(index: &Value, id: u32) -> impl Iterator<Item = &str> {
    let members = index[id.to_string()]["inner"]["trait"]["items"].as_array();
    members.into_iter().flatten().filter_map(|member| {
        let member = &index[member.to_string()];
        let inner = &member["inner"];
        let has_default = inner["function"]["has_body"] == true || !inner["assoc_const"]["value"].is_null();
        member["name"].as_str().filter(|_name| !has_default)
    })
}
