//! Operating system services: clocks, logging, process identity and text files.

pub(crate) mod clock;
pub(crate) mod logging;
pub(crate) mod process;
pub(crate) mod text_file;
