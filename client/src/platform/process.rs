//! Identifies the process that a freshness proof or a receipt belongs to.
//!
//! A forked child inherits its parent's snapshot but not its stream. Nodes count the parent's
//! receipts only, so the child must not report FRESH on the parent's proof (I5).

pub(crate) use pennon_client_core::platform::process::Process;

#[cfg(unix)]
pub(crate) fn host_name() -> String {
    rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned()
}

#[cfg(not(unix))]
pub(crate) fn host_name() -> String {
    std::env::var("COMPUTERNAME").unwrap_or_else(|_| "unknown".to_owned())
}

pub(crate) fn program_name() -> Option<String> {
    let path = std::env::current_exe().ok()?;
    Some(path.file_stem()?.to_string_lossy().into_owned())
}

/// One client in one process. Nodes keep receipts per instance, so a client id can be reused.
pub(crate) struct Instance {
    process: Process,
    id: u64,
}

impl Instance {
    pub(crate) fn new(id: u64) -> Instance {
        Instance {
            process: Process::default(),
            id,
        }
    }

    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    /// Becomes a new instance if the process has forked, and says so.
    pub(crate) fn renew_after_fork(&mut self) -> bool {
        let forked = self.process.has_forked();
        if forked {
            *self = Instance::new(self.id.wrapping_add(std::process::id().into()));
        }
        forked
    }
}
