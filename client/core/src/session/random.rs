//! The session's random numbers. All derive from one kind of draw, so that ports can replay them from a trace.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// Draws are multiples of one millionth, which JSON carries exactly.
const STEPS: u32 = 1_000_000;

#[derive(Debug)]
pub(super) struct Random {
    rng: StdRng,
    #[cfg(test)]
    pub(super) drawn: Vec<f64>,
}

impl Random {
    pub(super) fn new(seed: u64) -> Random {
        Random {
            rng: StdRng::seed_from_u64(seed),
            #[cfg(test)]
            drawn: Vec::new(),
        }
    }

    /// A number in [0, 1).
    pub(super) fn draw(&mut self) -> f64 {
        let draw = f64::from(self.rng.random_range(0..STEPS)) / f64::from(STEPS);
        #[cfg(test)]
        self.drawn.push(draw);
        draw
    }

    /// A number in [`low`, 1).
    pub(super) fn at_least(&mut self, low: f64) -> f64 {
        low + (1.0 - low) * self.draw()
    }

    /// An index below `len`. Draws only if there is a choice.
    pub(super) fn index(&mut self, len: usize) -> usize {
        match len {
            0 | 1 => 0,
            _ => (self.draw() * len as f64) as usize,
        }
    }
}
