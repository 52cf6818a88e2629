//! Tests of memory shares and their reservations.

use super::*;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

const MIB: usize = 1 << 20;

type Waiter<'a> = Pin<Box<dyn Future<Output = Reservation> + 'a>>;

fn poll(waiter: &mut Waiter<'_>) -> Option<Reservation> {
    match waiter.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(reservation) => Some(reservation),
        Poll::Pending => None,
    }
}

fn waiting(share: &Arc<Share>, bytes: usize) -> Waiter<'_> {
    let mut waiter: Waiter<'_> = Box::pin(share.reserve(bytes));
    assert!(poll(&mut waiter).is_none());
    waiter
}

#[test]
fn the_largest_holders_are_refused_first() {
    let share = Share::new(64 * MIB);
    let largest = share.account(usize::MAX);
    let mut held: Vec<_> = std::iter::from_fn(|| largest.try_reserve(MIB)).collect();
    assert_eq!(share.used(), 48 * MIB);
    for (size, used_mib) in [(4 * MIB, 52), (MIB, 56), (64 << 10, 60), (4 << 10, 64)] {
        held.extend(std::iter::from_fn(|| share.account(usize::MAX).try_reserve(size)));
        assert_eq!(share.used(), used_mib * MIB);
    }
    drop(held);
    assert_eq!((share.used(), largest.used(), share.peak()), (0, 0, 64 * MIB));
}

#[test]
fn accounts_take_turns_and_are_not_overtaken() {
    let share = Share::new(16 * MIB);
    let [busy, other, late] = std::array::from_fn(|_| share.account(usize::MAX));
    let full = share.try_reserve(16 * MIB);
    let [mut first, mut second, mut third] = [&busy, &busy, &other].map(|account| waiting(account, 8 * MIB));
    drop(full);
    assert!(late.try_reserve(8 * MIB).is_none() && late.try_reserve(100).is_some());
    drop(poll(&mut first).unwrap());
    assert!(poll(&mut second).is_none());
    drop(poll(&mut third).unwrap());
    drop(poll(&mut second).unwrap());
    assert!(!share.is_scarce());
}

/// Each holder renews its oldest reservation as soon as it has released it, as a consumer of a backlog does.
#[test]
fn any_number_of_busy_holders_cannot_starve_a_larger_request() {
    for (holders, size, wanted) in [
        (48, 64 << 10, MIB),
        (40, 800 << 10, 4 * MIB),
        (2000, 16 << 10, MIB / 2),
        (2000, 16 << 10, 40 * MIB),
    ] {
        let share = Share::new(32 * MIB);
        let accounts: Vec<_> = (0..holders).map(|_holder| share.account(usize::MAX)).collect();
        let turns = accounts.iter().cycle();
        let mut held: std::collections::VecDeque<_> = turns.map_while(|one| one.try_reserve(size)).collect();
        let large = share.account(usize::MAX);
        let mut waiter = waiting(&large, wanted);
        let is_served = (0..held.len()).any(|_turn| {
            let account = Arc::clone(held.pop_front().unwrap().share());
            held.extend(account.try_reserve(size));
            assert!(
                share.account(usize::MAX).try_reserve(1000).is_some(),
                "a small request passes"
            );
            poll(&mut waiter).is_some()
        });
        assert!(is_served, "{holders} holders of {size} bytes");
        drop(held);
        assert_eq!(share.overtaking.load(SeqCst), 0);
    }
}

#[test]
fn a_higher_limit_serves_a_waiter() {
    let share = Share::new(16 * MIB);
    let _full = share.try_reserve(16 * MIB);
    let mut waiter = waiting(&share, MIB);
    share.set_limit(17 * MIB);
    assert!(poll(&mut waiter).is_some());
}

#[test]
fn a_holder_that_releases_nothing_does_not_block_the_queue() {
    let share = Share::new(16 * MIB);
    let frozen = share.account(4 * MIB);
    let _held = frozen.try_reserve(4 * MIB).unwrap();
    let _more = waiting(&frozen, MIB);
    assert!(share.account(4 * MIB).try_reserve(MIB).is_some());
}

#[test]
fn a_cancelled_wait_leaves_the_queue() {
    let share = Share::new(16 * MIB);
    let _half = share.try_reserve(8 * MIB);
    let (large, mut small) = (waiting(&share, 9 * MIB), waiting(&share, MIB));
    drop(large);
    assert!(poll(&mut small).is_some() && !share.is_awaited());
}

#[test]
fn an_amount_above_the_limit_is_admitted_alone() {
    let share = Share::new(MIB);
    let first = share.account(MIB).try_reserve(4 * MIB).unwrap();
    assert!(share.try_reserve(1).is_none());
    let slice = attach(Bytes::from_static(b"body"), first).slice(1..);
    assert_eq!(share.used(), 4 * MIB);
    drop(slice);
    assert!(share.try_reserve(4 * MIB).is_some());
}

#[test]
fn no_wakeup_is_lost_between_threads() {
    let share = Share::new(16 * MIB);
    let account = share.account(usize::MAX);
    std::thread::scope(|scope| {
        for account in [&account, &account, &share.account(MIB), &share].map(Arc::clone) {
            scope.spawn(move || {
                let event_loop = tokio::runtime::Builder::new_current_thread().build().unwrap();
                (0..20_000).for_each(|_| drop(event_loop.block_on(account.reserve(9 * MIB))));
            });
        }
    });
    assert_eq!((share.used(), share.peak()), (0, 9 * MIB));
}
