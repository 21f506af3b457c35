//! Random numbers. Each thread of a node has one generator. In production, the operating system provides its seed. In the
//! simulator, the seed is derived from the seed of the simulation run.

use std::cell::RefCell;
use std::rc::Rc;

use rand::rngs::StdRng;
use rand::{RngCore, SeedableRng};

/// A shared generator of random numbers. Clones draw from the same sequence.
#[derive(Clone, Debug)]
pub struct Entropy(Rc<RefCell<StdRng>>);

impl Entropy {
    /// A generator seeded by the operating system.
    pub fn from_system() -> Self {
        Self(Rc::new(RefCell::new(StdRng::from_os_rng())))
    }

    /// A generator that gives the same sequence for the same seed.
    pub fn from_seed(seed: u64) -> Self {
        Self(Rc::new(RefCell::new(StdRng::seed_from_u64(seed))))
    }

    /// Fresh random bytes.
    pub fn bytes<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        self.0.borrow_mut().fill_bytes(&mut bytes);
        bytes
    }

    /// A new, independent generator, seeded from this one.
    pub fn fork(&self) -> StdRng {
        StdRng::from_rng(&mut *self.0.borrow_mut())
    }
}

impl From<StdRng> for Entropy {
    fn from(generator: StdRng) -> Self {
        Self(Rc::new(RefCell::new(generator)))
    }
}

impl RngCore for Entropy {
    fn next_u32(&mut self) -> u32 {
        self.0.borrow_mut().next_u32()
    }

    fn next_u64(&mut self) -> u64 {
        self.0.borrow_mut().next_u64()
    }

    fn fill_bytes(&mut self, destination: &mut [u8]) {
        self.0.borrow_mut().fill_bytes(destination);
    }
}
