//! User and ACL commands.

use super::args::BrokerSelector;
use super::context::Context;
use super::error::Error;
use super::outcomes::Outcomes;
use super::registry::{Entry, Run};
use clap::Args;
use protocol::body::access::{AclInfo, PolicyEntryInfo, PolicyInfo, UserInfo};
use std::io::Write;

pub(super) const COMMANDS: &[Entry] = &[
    Entry::new::<CreateUser>(
        ("createUser", "user create"),
        "Create a user",
        &[
            "-c DefaultCluster -u shop -p PASSWORD",
            "-c DefaultCluster -u root -p PASSWORD -t Super",
        ],
    ),
    Entry::new::<UpdateUser>(
        ("updateUser", "user update"),
        "Change a user's password, type or status",
        &[
            "-c DefaultCluster -u shop -p PASSWORD",
            "-c DefaultCluster -u shop -p PASSWORD --keep-old-password",
            "-c DefaultCluster -u shop -s disable",
        ],
    ),
    Entry::new::<DeleteUser>(
        ("deleteUser", "user delete"),
        "Delete a user and its ACL rules",
        &["-c DefaultCluster -u shop", "-b 127.0.0.1:10911 -u shop"],
    ),
    Entry::new::<GetUser>(
        ("getUser", "user show"),
        "Show a user",
        &["-c DefaultCluster -u shop", "-b 127.0.0.1:10911 -u shop"],
    ),
    Entry::new::<ListUser>(
        ("listUser", "user list"),
        "List users",
        &["-c DefaultCluster", "-c DefaultCluster -f sho"],
    ),
    Entry::new::<CopyUser>(
        ("copyUser", "user copy"),
        "Copy users from one broker to another",
        &[
            "-f 10.0.0.1:10911 -t 10.0.0.2:10911",
            "-f 10.0.0.1:10911 -t 10.0.0.2:10911 -u shop,billing",
        ],
    ),
    Entry::new::<CreateAcl>(
        ("createAcl", "acl set"),
        "Add ACL rules for a user, replacing those for the same resources",
        &[
            "-c DefaultCluster -s User:shop -r Topic:orders*,Group:shop -a Pub,Sub,Get -d Allow",
            "-c DefaultCluster -s User:shop -r 'Topic:*' -a Pub -i 10.0.0.0/8 -d Deny",
        ],
    ),
    Entry::new::<UpdateAcl>(
        ("updateAcl", "acl update"),
        "Update a user's ACL rules",
        &[
            "-c DefaultCluster -s User:shop -r Topic:orders* -a Sub -d Allow",
            "-b 127.0.0.1:10911 -s User:shop -r Group:shop* -a Sub -d Deny",
        ],
    ),
    Entry::new::<DeleteAcl>(
        ("deleteAcl", "acl delete"),
        "Delete a user's ACL rules for one resource or for all",
        &[
            "-c DefaultCluster -s User:shop -r Topic:orders*",
            "-c DefaultCluster -s User:shop",
        ],
    ),
    Entry::new::<GetAcl>(
        ("getAcl", "acl show"),
        "Show a user's ACL rules",
        &["-c DefaultCluster -s User:shop", "-b 127.0.0.1:10911 -s User:shop"],
    ),
    Entry::new::<ListAcl>(
        ("listAcl", "acl list"),
        "List ACL rules",
        &["-c DefaultCluster", "-c DefaultCluster -r Topic:orders"],
    ),
    Entry::new::<CopyAcl>(
        ("copyAcl", "acl copy"),
        "Copy ACL rules from one broker to another",
        &[
            "-f 10.0.0.1:10911 -t 10.0.0.2:10911",
            "-f 10.0.0.1:10911 -t 10.0.0.2:10911 -s User:shop",
        ],
    ),
];

/// Sends a request to every master and reports each success.
async fn send_to_masters(
    context: &Context,
    out: &mut dyn Write,
    of: &BrokerSelector,
    done: &str,
    send: impl AsyncFn(String) -> Result<(), client::Error>,
) -> Result<(), Error> {
    let mut outcomes = Outcomes::default();
    for master in context.masters(&of.target()?).await? {
        let result = send(master.clone()).await;
        if outcomes.record(&master, result).is_some() {
            writeln!(out, "{done} to {master} success.")?;
        }
    }
    outcomes.finish()
}

/// Returns the first master of the selected brokers. One is enough, because all masters have the same users.
async fn one_master(context: &Context, of: &BrokerSelector) -> Result<String, Error> {
    let masters = context.masters(&of.target()?).await?;
    let first = masters.into_iter().next();
    first.ok_or_else(|| Error::other("no master found", "start a master"))
}

#[derive(Debug, Args)]
pub(super) struct CreateUser {
    #[command(flatten)]
    of: BrokerSelector,
    /// User name
    #[arg(short, long, value_name = "NAME")]
    username: String,
    /// Password
    #[arg(short, long, value_name = "PASSWORD")]
    password: String,
    /// Super (all permissions) or Normal
    #[arg(short = 't', long = "userType", value_name = "TYPE")]
    user_type: Option<String>,
}

impl Run for CreateUser {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let user = UserInfo {
            username: Some(self.username.clone()),
            password: Some(self.password.clone()),
            user_type: self.user_type.clone(),
            user_status: None,
        };
        let send = async |broker: String| context.admin.create_user(&broker, &user).await;
        send_to_masters(context, out, &self.of, "create user", send).await
    }
}

#[derive(Debug, Args)]
#[group(id = "change", required = true, multiple = true, args = ["password", "user_type", "user_status", "drop_old_password"])]
pub(super) struct UpdateUser {
    #[command(flatten)]
    of: BrokerSelector,
    /// User name
    #[arg(short, long, value_name = "NAME")]
    username: String,
    /// New password
    #[arg(short, long, value_name = "PASSWORD")]
    password: Option<String>,
    /// Super (all permissions) or Normal
    #[arg(short = 't', long = "userType", value_name = "TYPE")]
    user_type: Option<String>,
    /// enable or disable
    #[arg(short = 's', long = "userStatus", value_name = "STATUS")]
    user_status: Option<String>,
    /// Keep the previous password valid until --drop-old-password
    #[arg(long, requires = "password")]
    keep_old_password: bool,
    /// Finish a password rotation, so that only the current password is valid
    #[arg(long, conflicts_with = "keep_old_password")]
    drop_old_password: bool,
}

impl Run for UpdateUser {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let user = UserInfo {
            username: Some(self.username.clone()),
            password: self.password.clone(),
            user_type: self.user_type.clone(),
            user_status: self.user_status.clone(),
        };
        let send = async |broker: String| match (self.keep_old_password, self.drop_old_password) {
            (false, false) => context.admin.update_user(&broker, &user).await,
            (keep, _drop) => context.admin.rotate_password(&broker, &user, keep).await,
        };
        send_to_masters(context, out, &self.of, "update user", send).await
    }
}

#[derive(Debug, Args)]
pub(super) struct DeleteUser {
    #[command(flatten)]
    of: BrokerSelector,
    /// User name
    #[arg(short, long, value_name = "NAME")]
    username: String,
}

impl Run for DeleteUser {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let send = async |broker: String| context.admin.delete_user(&broker, &self.username).await;
        send_to_masters(context, out, &self.of, "delete user", send).await
    }
}

#[derive(Debug, Args)]
pub(super) struct GetUser {
    #[command(flatten)]
    of: BrokerSelector,
    /// User name
    #[arg(short, long, value_name = "NAME")]
    username: String,
}

impl Run for GetUser {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let broker = one_master(context, &self.of).await?;
        let user = context.admin.user(&broker, &self.username).await?;
        let user = user.ok_or_else(|| {
            Error::other(
                format!("user {} does not exist", self.username),
                "`mqadmin user list` lists the users",
            )
        })?;
        print_users(context, out, &[user])
    }
}

#[derive(Debug, Args)]
pub(super) struct ListUser {
    #[command(flatten)]
    of: BrokerSelector,
    /// Only users whose name contains this text
    #[arg(short, long, value_name = "TEXT")]
    filter: Option<String>,
}

impl Run for ListUser {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let broker = one_master(context, &self.of).await?;
        let users = context.admin.users(&broker, self.filter.as_deref()).await?;
        print_users(context, out, &users)
    }
}

/// Prints users without passwords, because terminals are often shared or recorded.
fn print_users(context: &Context, out: &mut dyn Write, users: &[UserInfo]) -> Result<(), Error> {
    let hidden: Vec<UserInfo> = users
        .iter()
        .map(|user| UserInfo {
            password: None,
            ..user.clone()
        })
        .collect();
    if context.wants_document() {
        return context.document(out, &hidden);
    }
    heading!(
        context,
        out,
        "{:<16}  {:<22}  {:<22}  {:<22}",
        "#UserName",
        "#Password",
        "#UserType",
        "#UserStatus"
    )?;
    for user in &hidden {
        let text = |value: &Option<String>| value.clone().unwrap_or_default();
        let (name, kind, status) = (text(&user.username), text(&user.user_type), text(&user.user_status));
        writeln!(out, "{name:<16}  {:<22}  {kind:<22}  {status:<22}", "******")?;
    }
    Ok(())
}

#[derive(Debug, Args)]
pub(super) struct CopyUser {
    /// Source broker
    #[arg(short, long = "fromBroker", value_name = "HOST:PORT")]
    from_broker: String,
    /// Destination broker
    #[arg(short, long = "toBroker", value_name = "HOST:PORT")]
    to_broker: String,
    /// Comma-separated user names (default: all)
    #[arg(short, long, value_name = "NAMES", value_delimiter = ',')]
    username: Vec<String>,
}

impl Run for CopyUser {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let (from, to) = (self.from_broker.trim(), self.to_broker.trim());
        let admin = &context.admin;
        for user in admin.users(from, None).await? {
            let name = user.username.clone().unwrap_or_default();
            if !self.username.is_empty() && !self.username.contains(&name) {
                continue;
            }
            if user.password.is_none() {
                let cause = format!("{from} did not return the password of {name}");
                return Err(Error::other(
                    cause,
                    "authenticate as a super user (accessKey and secretKey in conf/tools.yml)",
                ));
            }
            if admin.user(to, &name).await?.is_some() {
                admin.update_user(to, &user).await?;
            } else {
                admin.create_user(to, &user).await?;
            }
            writeln!(out, "copy user of {name} from {from} to {to} success.")?;
        }
        Ok(())
    }
}

#[derive(Debug, Args)]
struct AclRules {
    #[command(flatten)]
    of: BrokerSelector,
    /// Subject, as User:NAME
    #[arg(short, long, value_name = "SUBJECT")]
    subject: String,
    /// Comma-separated resources: Topic:NAME, Group:NAME or Cluster:NAME; a trailing * matches a prefix
    #[arg(short, long, value_name = "RESOURCES", required = true, value_delimiter = ',')]
    resources: Vec<String>,
    /// All, or a comma-separated list of Pub, Sub, Create, Update, Delete, Get, List
    #[arg(short, long, value_name = "ACTIONS", required = true, value_delimiter = ',')]
    actions: Vec<String>,
    /// Comma-separated source addresses or networks that the rules apply to
    #[arg(short = 'i', long = "sourceIp", value_name = "ADDRESSES", value_delimiter = ',')]
    source_ip: Vec<String>,
    /// Allow or Deny
    #[arg(short, long, value_name = "DECISION")]
    decision: String,
}

impl AclRules {
    async fn set(&self, context: &Context, out: &mut dyn Write, done: &str) -> Result<(), Error> {
        // Older brokers accept such a rule, which then matches no address.
        if !self.source_ip.is_empty() && self.source_ip.iter().all(|address| address.trim().is_empty()) {
            return Err(Error::other(
                "sourceIp is blank",
                "list the source addresses, or omit sourceIp to match any address",
            ));
        }
        let entry = |resource: &String| PolicyEntryInfo {
            resource: Some(resource.trim().to_owned()),
            actions: self.actions.clone(),
            source_ips: (!self.source_ip.is_empty()).then(|| self.source_ip.clone()),
            decision: Some(self.decision.clone()),
        };
        let acl = AclInfo {
            subject: Some(self.subject.trim().to_owned()),
            policies: vec![PolicyInfo {
                policy_type: None,
                entries: self.resources.iter().map(entry).collect(),
            }],
        };
        let send = async |broker: String| context.admin.set_acl(&broker, &acl).await;
        send_to_masters(context, out, &self.of, done, send).await
    }
}

#[derive(Debug, Args)]
pub(super) struct CreateAcl {
    #[command(flatten)]
    rules: AclRules,
}

impl Run for CreateAcl {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        self.rules.set(context, out, "create acl").await
    }
}

#[derive(Debug, Args)]
pub(super) struct UpdateAcl {
    #[command(flatten)]
    rules: AclRules,
}

impl Run for UpdateAcl {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        self.rules.set(context, out, "update acl").await
    }
}

#[derive(Debug, Args)]
pub(super) struct DeleteAcl {
    #[command(flatten)]
    of: BrokerSelector,
    /// Subject, as User:NAME
    #[arg(short, long, value_name = "SUBJECT")]
    subject: String,
    /// Only the rules for this resource
    #[arg(short, long = "resources", value_name = "RESOURCE")]
    resource: Option<String>,
}

impl Run for DeleteAcl {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let resource = self.resource.as_deref();
        let send = async |broker: String| context.admin.delete_acl(&broker, &self.subject, resource).await;
        send_to_masters(context, out, &self.of, "delete acl", send).await
    }
}

#[derive(Debug, Args)]
pub(super) struct GetAcl {
    #[command(flatten)]
    of: BrokerSelector,
    /// Subject, as User:NAME
    #[arg(short, long, value_name = "SUBJECT")]
    subject: String,
}

impl Run for GetAcl {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let broker = one_master(context, &self.of).await?;
        let acl = context.admin.acl(&broker, &self.subject).await?;
        print_acls(context, out, &Vec::from_iter(acl))
    }
}

#[derive(Debug, Args)]
pub(super) struct ListAcl {
    #[command(flatten)]
    of: BrokerSelector,
    /// Only subjects whose name contains this text
    #[arg(short, long, value_name = "TEXT")]
    subject: Option<String>,
    /// Only resources whose name contains this text
    #[arg(short, long, value_name = "TEXT")]
    resource: Option<String>,
}

impl Run for ListAcl {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let broker = one_master(context, &self.of).await?;
        let (subject, resource) = (self.subject.as_deref(), self.resource.as_deref());
        let acls = context.admin.acls(&broker, subject, resource).await?;
        print_acls(context, out, &acls)
    }
}

fn print_acls(context: &Context, out: &mut dyn Write, acls: &[AclInfo]) -> Result<(), Error> {
    if context.wants_document() {
        return context.document(out, &acls);
    }
    heading!(
        context,
        out,
        "{:<16}  {:<10}  {:<22}  {:<20}  {:<24}  {:<10}",
        "#Subject",
        "#PolicyType",
        "#Resource",
        "#Actions",
        "#SourceIp",
        "#Decision"
    )?;
    for acl in acls {
        for policy in &acl.policies {
            for entry in &policy.entries {
                let text = |value: &Option<String>| value.clone().unwrap_or_default();
                let sources = entry
                    .source_ips
                    .as_ref()
                    .map_or("null".to_owned(), |ips| format!("[{}]", ips.join(", ")));
                writeln!(
                    out,
                    "{:<16}  {:<10}  {:<22}  {:<20}  {sources:<24}  {:<10}",
                    text(&acl.subject),
                    text(&policy.policy_type),
                    text(&entry.resource),
                    format!("[{}]", entry.actions.join(", ")),
                    text(&entry.decision)
                )?;
            }
        }
    }
    Ok(())
}

#[derive(Debug, Args)]
pub(super) struct CopyAcl {
    /// Source broker
    #[arg(short, long = "fromBroker", value_name = "HOST:PORT")]
    from_broker: String,
    /// Destination broker
    #[arg(short, long = "toBroker", value_name = "HOST:PORT")]
    to_broker: String,
    /// Comma-separated subjects (User:NAME) (default: all)
    #[arg(short, long, value_name = "SUBJECTS", value_delimiter = ',')]
    subjects: Vec<String>,
}

impl Run for CopyAcl {
    async fn run(&self, context: &Context, out: &mut dyn Write) -> Result<(), Error> {
        let (from, to) = (self.from_broker.trim(), self.to_broker.trim());
        for acl in context.admin.acls(from, None, None).await? {
            let subject = acl.subject.clone().unwrap_or_default();
            if self.subjects.is_empty() || self.subjects.contains(&subject) {
                context.admin.set_acl(to, &acl).await?;
                writeln!(out, "copy acl of {subject} from {from} to {to} success.")?;
            }
        }
        Ok(())
    }
}
