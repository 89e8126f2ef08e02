//! The reason of a write. It comes from pagers, chats and forms, and must never be why a kill switch is refused.

/// The longest reason that is stored, in bytes.
pub const REASON_LEN_MAX: usize = 1_000;

/// Any text as the history stores it: on one line, and cut to [`REASON_LEN_MAX`]. An empty one is none.
pub fn clean_reason(text: &str) -> Option<String> {
    let line = text.replace("\r\n", " ").replace(char::is_control, " ");
    let line = line.trim_start();
    let line = line[..line.floor_char_boundary(REASON_LEN_MAX)].trim_end();
    if line.is_empty() {
        return None;
    }
    Some(line.to_owned())
}
