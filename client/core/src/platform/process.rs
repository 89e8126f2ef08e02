//! Fork detection. On platforms without `fork` it detects nothing.

/// The process in which this value was created.
#[derive(Clone, Debug, Default)]
pub struct Process(forkguard::Guard);

impl Process {
    /// Whether the caller runs in a fork of that process. Costs one atomic load.
    #[inline]
    pub fn has_forked(&self) -> bool {
        self.0.clone().detected_fork()
    }
}
