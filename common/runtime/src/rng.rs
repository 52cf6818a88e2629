//! Random numbers. Only [`secure_token`] is suitable for secrets.

#[cfg(feature = "sim")]
use crate::world::simulated;
use std::cell::RefCell;

thread_local! {
    static RNG: RefCell<fastrand::Rng> = RefCell::new(fastrand::Rng::new());
}

/// A uniformly random number.
#[must_use]
pub fn random_u64() -> u64 {
    #[cfg(feature = "sim")]
    if let Some(here) = simulated() {
        return here.random(|rng| rng.u64(..));
    }
    RNG.with_borrow_mut(|rng| rng.u64(..))
}

/// Returns a cryptographically secure token of 32 hexadecimal digits.
///
/// # Errors
/// Any error from getrandom(2), which does not fail once the system has booted.
pub fn secure_token() -> std::io::Result<String> {
    let mut bytes = [0_u8; 16];
    if crate::world::is_simulated() {
        bytes = (u128::from(random_u64()) << 64 | u128::from(random_u64())).to_be_bytes();
    } else {
        let count = rustix::rand::getrandom(&mut bytes, rustix::rand::GetRandomFlags::empty())?;
        if count < bytes.len() {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(format!("{:032x}", u128::from_be_bytes(bytes)))
}

/// A random number below `bound`; 0 when `bound` is 0.
#[must_use]
pub fn random_below(bound: u64) -> u64 {
    if bound == 0 {
        return 0;
    }
    #[cfg(feature = "sim")]
    if let Some(here) = simulated() {
        return here.random(|rng| rng.u64(..bound));
    }
    RNG.with_borrow_mut(|rng| rng.u64(..bound))
}
