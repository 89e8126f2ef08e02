//! Operating system services: clocks, process identity and text files.

pub(crate) mod clock;
pub(crate) mod process;
pub(crate) mod text_file;
