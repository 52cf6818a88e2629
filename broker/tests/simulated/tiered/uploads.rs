//! Uploads of single objects.

use super::prefix;
use crate::world::{LIMIT, seed};
use runtime::sim::{Options, Simulation};
use tiered::catalog::ObjectId;

/// An attempt that has timed out may arrive corrupted, after its retry has been verified.
#[test]
fn a_late_upload_does_not_replace_a_verified_object() {
    let simulation = Simulation::new(seed(), Options::default());
    let node = simulation.node("uploader", [10, 0, 0, 1].into());
    simulation.start(node, runtime::signal::terminated);
    let id = ObjectId {
        term: 1,
        number: 1,
        store_id: 1,
        epoch: 1,
    };
    let upload = |bytes: &'static str| {
        let upload = async move { prefix().upload(id, bytes.into()).await };
        simulation.block_on(node, upload, LIMIT).unwrap()
    };
    upload("verified").unwrap();
    let late = upload("verifiex");
    assert_eq!(simulation.objects().into_values().collect::<Vec<_>>(), ["verified"]);
    assert!(late.unwrap_err().is_damage());
}
