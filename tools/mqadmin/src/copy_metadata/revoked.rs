//! Finds the users and ACLs that one master has deleted and another still has, because it missed the deletion.

use super::Master;
use super::tables::Tables;
use crate::context::Context;
use crate::error::Error;

/// Removes the entries that `master` has revoked from `wanted`, and lists them in [`Tables::revoked`].
pub(super) async fn exclude(context: &Context, master: &Master, wanted: &mut Tables) -> Result<(), Error> {
    for name in Vec::from_iter(wanted.users.keys().cloned()) {
        let subject = format!("User:{name}");
        if let Some(user) = master.tables.users.get(&name) {
            // A deleted ACL leaves only a user without rules. Rules grant nothing to a super user.
            let is_revoked = user.user_type.as_deref() != Some("Super") && !master.tables.acls.contains_key(&subject);
            if is_revoked && wanted.acls.remove(&subject).is_some() {
                wanted.revoked.push(format!("ACL {subject} ({})", master.name));
            }
        } else if super::users::state(context, master, &name)
            .await?
            .supersedes_configuration
        {
            wanted.users.remove(&name);
            wanted.acls.remove(&subject);
            wanted.revoked.push(format!("user {name} ({})", master.name));
        }
    }
    Ok(())
}
