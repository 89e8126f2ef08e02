//! Controls: systems that break a promise on purpose. A checker that does not see it is no checker.
//!
//! What must hold: the same seed without the control is valid; a release build has no control.

use pennon_raft_store::level::Planted;
use pennon_server::broken::Broken;

/// What is broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Control {
    /// Disks say that data is synced, and a power cut takes it all the same (I9).
    Fsync,
    /// Nodes answer linearizable reads from what they have (I1).
    LocalReads,
    /// Nodes do not know a request again (I9).
    RequestWindow,
    /// Applications take whatever version a node gives them (I6).
    NewerOnly,
    /// Applications take a state for as new as the moment in which a node spoke of it (I5).
    FreshOnReceipt,
    /// Voters keep a leader that sends heartbeats and does no work (I16).
    UselessLeader,
    /// Candidates do not wait for slow disks (I16).
    HastyElections,
    /// A node that lags keeps its clients (I16).
    KeepsClients,
    /// Bytes that arrive excuse the leader, although a kill switch waits (I16).
    TrickleExcuses,
    /// The leader mishandles pending changes (I13).
    Pending(Planted),
}

impl Control {
    /// All of them.
    pub const ALL: [Control; 16] = [
        Control::Fsync,
        Control::LocalReads,
        Control::RequestWindow,
        Control::NewerOnly,
        Control::FreshOnReceipt,
        Control::UselessLeader,
        Control::HastyElections,
        Control::KeepsClients,
        Control::TrickleExcuses,
        Control::Pending(Planted::RepeatsSteps),
        Control::Pending(Planted::SkipsApproval),
        Control::Pending(Planted::IgnoresCancel),
        Control::Pending(Planted::IgnoresKillSwitch),
        Control::Pending(Planted::IgnoresReview),
        Control::Pending(Planted::SuspendsDisables),
        Control::Pending(Planted::ReopensWindows),
    ];

    /// The word for it.
    pub fn as_str(self) -> &'static str {
        match self {
            Control::Fsync => "fsync",
            Control::LocalReads => Broken::LocalReads.as_str(),
            Control::RequestWindow => Broken::RequestWindow.as_str(),
            Control::UselessLeader => Broken::UselessLeader.as_str(),
            Control::HastyElections => Broken::HastyElections.as_str(),
            Control::KeepsClients => Broken::KeepsClients.as_str(),
            Control::TrickleExcuses => Broken::TrickleExcuses.as_str(),
            Control::NewerOnly => "newer-only",
            Control::FreshOnReceipt => "fresh-on-receipt",
            Control::Pending(Planted::RepeatsSteps) => "repeats-steps",
            Control::Pending(Planted::SkipsApproval) => "skips-approval",
            Control::Pending(Planted::IgnoresCancel) => "ignores-cancel",
            Control::Pending(Planted::IgnoresKillSwitch) => "ignores-kill-switch",
            Control::Pending(Planted::IgnoresReview) => "ignores-review",
            Control::Pending(Planted::SuspendsDisables) => "suspends-disables",
            Control::Pending(Planted::ReopensWindows) => "reopens-windows",
            Control::Pending(Planted::SkipsBareCheck) => "skips-bare-check",
            Control::Pending(Planted::ReadsStoredPolicy) => "reads-stored-policy",
        }
    }

    /// The control of this name.
    ///
    /// # Errors
    /// When there is none, or this is a release build; one sentence.
    pub fn named(name: &str) -> Result<Control, String> {
        if !cfg!(debug_assertions) {
            return Err("only a debug build has controls".to_owned());
        }
        let all = Control::ALL.map(Control::as_str).join(", ");
        let named = Control::ALL.into_iter().find(|one| one.as_str() == name);
        named.ok_or(format!("no control is called {name}; there are {all}"))
    }

    /// What nodes are told.
    pub(crate) fn of_nodes(self) -> Option<Broken> {
        match self {
            Control::LocalReads => Some(Broken::LocalReads),
            Control::RequestWindow => Some(Broken::RequestWindow),
            Control::UselessLeader => Some(Broken::UselessLeader),
            Control::HastyElections => Some(Broken::HastyElections),
            Control::KeepsClients => Some(Broken::KeepsClients),
            Control::TrickleExcuses => Some(Broken::TrickleExcuses),
            Control::Fsync | Control::NewerOnly | Control::FreshOnReceipt | Control::Pending(_) => {
                None
            }
        }
    }

    /// What the store is told.
    pub(crate) fn planted(self) -> Option<Planted> {
        match self {
            Control::Pending(planted) => Some(planted),
            _ => None,
        }
    }

    /// What applications are told.
    #[cfg(debug_assertions)]
    pub(crate) fn of_applications(self) -> Option<pennon_client::broken::Broken> {
        use pennon_client::broken::Broken;
        match self {
            Control::NewerOnly => Some(Broken::NewerOnly),
            Control::FreshOnReceipt => Some(Broken::FreshOnReceipt),
            Control::Fsync
            | Control::LocalReads
            | Control::RequestWindow
            | Control::UselessLeader
            | Control::HastyElections
            | Control::KeepsClients
            | Control::TrickleExcuses
            | Control::Pending(_) => None,
        }
    }
}
