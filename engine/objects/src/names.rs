//! Converts the names of objects to and from the paths of `object_store`.

use object_store::ListResult;
use object_store::path::Path;
use runtime::objects::{Error, Listed};

pub(crate) fn parse(name: &str) -> Result<Path, Error> {
    Path::parse(name)
        .map_err(|error| Error::Refused(format!("{error}; fix: use another brokerClusterName or brokerName")))
}

pub(crate) fn listed(result: ListResult) -> Vec<Listed> {
    let listed = result.objects.into_iter().map(|object| Listed {
        name: object.location.filename().unwrap_or_default().to_owned(),
        size: object.size,
    });
    listed.collect()
}
