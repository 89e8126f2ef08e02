//! The commands that need the server's code or the table of commands. The others are in `pennon-cli`.

pub(crate) mod backup;
pub(crate) mod completions;
pub(crate) mod dev;
pub(crate) mod init;
pub(crate) mod recover;
pub(crate) mod relay;
pub(crate) mod schema;
pub(crate) mod serve;
pub(crate) mod tls;
