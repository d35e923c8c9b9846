//! The only source of randomness, so that the simulation can replay a run from its seed.

/// Fills `bytes` with random numbers of the operating system.
#[cfg(not(polylock_simulation))]
pub(crate) fn fill(bytes: &mut [u8]) -> Result<(), getrandom::Error> {
    getrandom::fill(bytes)
}

/// Fills `bytes` from the generator of this thread, which the simulation has seeded.
#[cfg(polylock_simulation)]
pub(crate) fn fill(bytes: &mut [u8]) -> Result<(), getrandom::Error> {
    fastrand::fill(bytes);
    Ok(())
}

/// Returns a random number between 0 and 1, for adding jitter to delays.
#[must_use]
pub fn random_part() -> f64 {
    let mut bytes = [0; 4];
    // A failure only disables the jitter, which is harmless.
    let _ = fill(&mut bytes);
    f64::from(u32::from_le_bytes(bytes)) / (f64::from(u32::MAX) + 1.0)
}
