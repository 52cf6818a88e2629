//! The way from other threads to a running broker's figures.
//!
//! The questions outlive the broker: one that starts again within its process answers them from then on.

use crate::core::Core;
use crate::metrics::{Figures, Wanted, figures};
use auth::Credentials;
use protocol::access::Access;
use runtime::sync::{Semaphore, mpsc, oneshot};
use shard::context::PerCore;
use shard::control::Control;
use std::fmt;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// Questions that may wait; who asks more waits itself.
const WAITING_MAX: usize = 8;
/// A core that does not answer for so long stands still.
const STANDSTILL: Duration = Duration::from_secs(5);

enum Question {
    Health(oneshot::Sender<Health>),
    Figures(Wanted, oneshot::Sender<Figures>),
    SignIn(
        Box<Credentials>,
        IpAddr,
        Option<Access>,
        oneshot::Sender<Result<(), String>>,
    ),
}

/// How a broker is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Health {
    /// It opens its store, waits for its master, or stops.
    Away,
    /// It serves. What keeps it from taking or delivering messages, if anything does.
    Serves(Vec<String>),
    /// It does not answer, and why.
    StandsStill(String),
}

/// Asks a broker, from any thread.
#[derive(Clone, Default)]
pub struct Questions(Arc<Mutex<Option<mpsc::Sender<Question>>>>);

impl fmt::Debug for Questions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Questions")
    }
}

impl Questions {
    /// How the broker is.
    pub async fn health(&self) -> Health {
        match runtime::timeout(2 * STANDSTILL, self.ask(Question::Health)).await {
            Ok(Some(health)) => health,
            Ok(None) => Health::Away,
            Err(_late) => Health::StandsStill(format!("core 0 has not answered for {} s", 2 * STANDSTILL.as_secs())),
        }
    }

    /// What it has counted; nothing while it does not serve.
    pub async fn figures(&self, wanted: Wanted) -> Option<Figures> {
        self.ask(|answer| Question::Figures(wanted, answer)).await
    }

    /// Whether a user with this name and password may sign in from that address, and has the permission.
    ///
    /// # Errors
    /// Why not.
    pub async fn sign_in(&self, credentials: Credentials, peer: IpAddr, access: Option<Access>) -> Result<(), String> {
        let said = self
            .ask(|answer| Question::SignIn(Box::new(credentials), peer, access, answer))
            .await;
        said.unwrap_or_else(|| Err("the broker does not serve yet".to_owned()))
    }

    async fn ask<T>(&self, question: impl FnOnce(oneshot::Sender<T>) -> Question) -> Option<T> {
        let (answer, answered) = oneshot::channel();
        let ask = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()?;
        ask.send(question(answer)).await.ok()?;
        drop(ask);
        answered.await.ok()
    }

    /// Answers as long as the broker runs; on core 0.
    pub(crate) async fn answer(self, core: Rc<Core>, control: Rc<Control>) {
        let (ask, mut asked) = mpsc::channel(WAITING_MAX);
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(ask);
        // One gathering at a time: many who ask cost the cores no more than one.
        let turn = Rc::new(Semaphore::new(1));
        while let Some(question) = asked.recv().await {
            let (core, control, turn) = (Rc::clone(&core), Rc::clone(&control), Rc::clone(&turn));
            runtime::spawn(async move {
                match question {
                    // Who asked may have gone away.
                    Question::Health(answer) => drop(answer.send(health(&core).await)),
                    Question::SignIn(credentials, peer, access, answer) => {
                        drop(answer.send(sign_in(&core, &credentials, peer, access)))
                    }
                    Question::Figures(wanted, answer) => {
                        let _turn = turn.acquire().await;
                        if !answer.is_closed() {
                            drop(answer.send(figures::gather(&core, &control, &wanted).await));
                        }
                    }
                }
            });
        }
    }
}

/// Asks every core; one that stands still is named.
async fn health(core: &Rc<Core>) -> Health {
    let asked: Vec<_> = (0..core.map.cores())
        .map(|other| {
            let core = Rc::clone(core);
            runtime::spawn(async move {
                let said = core.call(other, |core| async move { troubles_of(&core) });
                runtime::timeout(STANDSTILL, said).await
            })
        })
        .collect();
    let mut troubles = Vec::new();
    for (other, said) in asked.into_iter().enumerate() {
        match said.await {
            Some(Ok(Some(found))) => troubles.extend(found),
            Some(Ok(None)) => return Health::Away,
            _ => {
                return Health::StandsStill(format!("core {other} has not answered for {} s", STANDSTILL.as_secs()));
            }
        }
    }
    Health::Serves(troubles)
}

fn troubles_of(core: &Core) -> Vec<String> {
    let mut troubles = Vec::new();
    if core.index == 0 && core.replica.is_fenced() {
        troubles.push("this broker is fenced: another live broker has its identity".to_owned());
    }
    for shard in core.own_shards() {
        if shard.copying.conflicts.get() {
            troubles.push(format!(
                "shard {} has stopped replicating: it refuses to truncate its log",
                shard.id.get()
            ));
        }
        let stalls = shard.stalls.report().into_iter();
        troubles.extend(stalls.map(|stall| format!("shard {}: {stall}", shard.id.get())));
        let stats = shard.stats();
        if let Some(reason) = stats.fenced {
            troubles.push(format!("shard {} takes no messages: {reason}", shard.id.get()));
        } else if let Some(error) = shard.engine.unavailable() {
            troubles.push(format!("shard {} is unavailable: {error}", shard.id.get()));
        } else if stats.disk_full {
            troubles.push(format!("shard {} takes no messages: its disk is full", shard.id.get()));
        }
    }
    troubles
}

fn sign_in(core: &Core, credentials: &Credentials, peer: IpAddr, access: Option<Access>) -> Result<(), String> {
    let (guard, rights) = (&core.settings().guard, &core.tables.borrow().rights);
    let principal = guard.sign_in(rights, credentials, peer);
    let principal = principal.map_err(|_refusal| "there is no enabled user with this name and password")?;
    let allowed = guard.authorize(rights, &principal, access.unwrap_or(Access::Open), &());
    allowed.map_err(|refusal| refusal.to_string())
}
