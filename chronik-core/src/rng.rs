//! A deterministic random number generator for tests.

pub use chronik_base::rng::Rng;

/// Prints the seed if the test panics.
pub struct Seed(pub u64);

impl Drop for Seed {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the seed was {}", self.0);
        }
    }
}
