//! Admits the requests of a name server or controller: those of the accounts in its configuration, and those of the brokers' users
//! according to their permissions.

use super::{Denied, Refusals, UserCache, UserSource};
use auth::{Credentials, Guard, Principal, Question, Refusal, Rights};

/// The access control of one server.
#[derive(Debug, Default)]
pub struct Gate {
    guard: Guard,
    configured: Rights,
    users: UserCache,
    refusals: Refusals,
}

impl Gate {
    /// `accounts` are super users. The server signs its own requests with the first.
    #[must_use]
    pub fn new(authentication: bool, accounts: &[Credentials]) -> Gate {
        let mut configured = Rights::default();
        for account in accounts.iter().rev() {
            configured.set(&account.operator()).expect("a super user has no rules");
        }
        let guard = Guard {
            authentication,
            authorization: true,
            server: accounts.first().cloned().map(Credentials::for_server),
            ..Guard::default()
        };
        Gate {
            guard,
            configured,
            ..Gate::default()
        }
    }

    /// Whether authentication is disabled.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.guard.is_open()
    }

    /// The credentials for this server's own requests.
    #[must_use]
    pub fn credentials(&self) -> Option<Credentials> {
        self.guard.server.clone()
    }

    /// Admits a request that needs no broker's help.
    ///
    /// # Errors
    /// It is not signed by a configured account. [`Gate::admit`] may still accept it.
    pub fn admit_configured(&self, question: Question<'_>) -> Result<Principal, Refusal> {
        self.guard.admit(&self.configured, question)
    }

    /// Admits a request. With `any_user`, every authenticated user may send it.
    ///
    /// # Errors
    /// It must not be served. A refusal is logged.
    pub async fn admit(
        &self,
        source: &impl UserSource,
        question: Question<'_>,
        any_user: bool,
    ) -> Result<Principal, Denied> {
        let admitted = match self.admit_configured(question) {
            Err(Refusal::Signature { user }) => {
                let user = question
                    .frame
                    .ext()
                    .get("AccessKey")
                    .map_or(user.into(), |name| name.into_cow());
                let decide = |rights: &Rights, cluster: &str| {
                    let guard = Guard {
                        authorization: !any_user,
                        cluster: cluster.to_owned(),
                        ..self.guard.clone()
                    };
                    guard.admit(rights, question)
                };
                self.users.decide(source, &user, decide).await
            }
            decided => decided.map_err(Denied::from),
        };
        if let Err(Denied::Refused(refusal)) = &admitted {
            self.note_refusal(refusal, question);
        }
        admitted
    }

    /// Logs a refusal.
    pub fn note_refusal(&self, refusal: &Refusal, question: Question<'_>) {
        self.refusals
            .note(refusal, question.frame.request_code(), question.peer);
    }
}
