//! Kahan-Neumaier summation, for sums within one series or histogram.

/// A running sum and its accumulated rounding error.
#[derive(Clone, Copy, Debug, Default)]
pub struct KahanSum {
    /// The rounded sum.
    pub sum: f64,
    /// The accumulated rounding error.
    pub error: f64,
}

impl KahanSum {
    /// Adds a value.
    #[inline]
    pub fn add(&mut self, value: f64) {
        let total = self.sum + value;
        if total.is_infinite() {
            self.error = 0.0;
        } else if self.sum.abs() >= value.abs() {
            self.error += (self.sum - total) + value;
        } else {
            self.error += (value - total) + self.sum;
        }
        self.sum = total;
    }

    /// Returns the sum, corrected by the rounding error.
    #[inline]
    pub fn value(self) -> f64 {
        if self.sum.is_infinite() { self.sum } else { self.sum + self.error }
    }
}
