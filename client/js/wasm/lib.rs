//! The exports of the WebAssembly module. One instance is one client; it has no imports.
//!
//! JavaScript writes a request to [`input`], calls a function, and reads the result at [`output`]. Evaluations use a
//! compact encoding (`subject.rs`); everything else is JSON (`messages.rs`). Times are milliseconds.

#![allow(unsafe_code, reason = "no_mangle, and ASCII as text")]

mod clock;
mod connection;
mod flags;
mod host;
mod messages;
mod subject;

use std::cell::RefCell;
use std::collections::VecDeque;

use pennon_client_core::evaluation::Getter;
use pennon_client_core::exposures::outcome_attributes;
use pennon_client_core::platform::clock::Clock;
use pennon_evaluator::Subject;

use crate::clock::HostClock;
use crate::flags::{Flags, WARNINGS};
use crate::host::Host;

/// Buffers that grew beyond this are freed after use.
const BUFFER_KEPT_MAX: usize = 1 << 20;

#[derive(Default)]
struct Instance {
    input: Vec<u8>,
    output: Vec<u8>,
    host: Option<Host>,
    /// See [`keep_subject`].
    kept_subject: Option<Subject>,
}

thread_local! {
    static INSTANCE: RefCell<Instance> = RefCell::default();
}

/// Grows the input buffer to at least `len` bytes, keeps its content, and returns its address.
#[unsafe(no_mangle)]
pub extern "C" fn input(len: usize) -> *mut u8 {
    INSTANCE.with_borrow_mut(|instance| {
        instance.input.resize(len.max(instance.input.len()), 0);
        instance.input.as_mut_ptr()
    })
}

/// The address of the last result.
#[unsafe(no_mangle)]
pub extern "C" fn output() -> *const u8 {
    INSTANCE.with_borrow(|instance| instance.output.as_ptr())
}

/// Handles a JSON message that is followed by a payload. Returns the length of the reply.
#[unsafe(no_mangle)]
pub extern "C" fn call(len: usize, payload_len: usize, now: f64, unix: f64) -> usize {
    clock::set(now, unix);
    INSTANCE.with_borrow_mut(|instance| {
        let (message, payload) = instance.input[..len + payload_len].split_at(len);
        instance.output = host::handle(&mut instance.host, message, payload);
        if instance.input.len() > BUFFER_KEPT_MAX {
            instance.input = Vec::new();
        }
        instance.output.len()
    })
}

/// Encodes the cache file. Returns its length, or 0 if there is nothing to cache.
#[unsafe(no_mangle)]
pub extern "C" fn cache() -> usize {
    INSTANCE.with_borrow_mut(|instance| {
        let bytes = instance.host.as_ref().and_then(Host::encode_cache);
        instance.output = bytes.unwrap_or_default();
        instance.output.len()
    })
}

/// Keeps the subject of the input, for the evaluations whose input ends after the flag key.
#[unsafe(no_mangle)]
pub extern "C" fn keep_subject(len: usize) {
    INSTANCE.with_borrow_mut(|instance| {
        let mut reader = subject::Reader(&instance.input[..len]);
        let _flag = reader.text();
        instance.kept_subject = reader.text().map(|key| Subject::borrowed(key, reader));
    });
}

/// Evaluates a flag on a pinned snapshot, or with `pin` 0 on the current one. Returns 0 for the caller's default, -1 for
/// `false`, -2 for `true`, -3 for the default with a [`warning`], or the length of a JSON value.
#[unsafe(no_mangle)]
pub extern "C" fn value(len: usize, now: f64, unix: f64, pin: u32, getter: u32) -> isize {
    with_subject(len, now, unix, |flags, flag, subject, output| {
        let getter = Getter::numbered(getter);
        let default = getter.boolean_default();
        let encoded = flags.page(pin).read_value(flag, subject, default, |value| {
            let value = getter.accept(value)?;
            Some(match value.as_bool() {
                Some(value) => -1 - isize::from(value),
                None => write(output, value.as_json()),
            })
        });
        match encoded {
            Some(encoded) => encoded,
            None if WARNINGS.with_borrow(VecDeque::is_empty) => 0,
            None => -3,
        }
    })
}

/// Evaluates a flag, and with `record` records an exposure in any case. Returns the length of the details.
#[unsafe(no_mangle)]
pub extern "C" fn details(
    len: usize,
    now: f64,
    unix: f64,
    pin: u32,
    getter: u32,
    record: u32,
) -> isize {
    with_subject(len, now, unix, |flags, flag, subject, output| {
        write(
            output,
            &flags.details(pin, flag, subject, Getter::numbered(getter), record != 0),
        )
    })
}

/// Returns the length of the last evaluation's next warning, or 0.
#[unsafe(no_mangle)]
pub extern "C" fn warning() -> isize {
    let Some(warning) = WARNINGS.with_borrow_mut(VecDeque::pop_front) else {
        return 0;
    };
    INSTANCE.with_borrow_mut(|instance| write(&mut instance.output, &warning))
}

/// Evaluates all flags. Returns the length of the list.
#[unsafe(no_mangle)]
pub extern "C" fn all_flags(len: usize, now: f64, unix: f64, pin: u32) -> isize {
    with_subject(len, now, unix, |flags, _, subject, output| {
        write(output, &flags.all(pin, subject))
    })
}

/// Returns the length of what a browser would get. The input has its application, or nothing, in place of a flag.
#[unsafe(no_mangle)]
pub extern "C" fn browser_flags(len: usize, now: f64, unix: f64, pin: u32) -> isize {
    with_subject(len, now, unix, |flags, application, subject, output| {
        let application = Some(application).filter(|name| !name.is_empty());
        write(output, &flags.page(pin).browser_flags(subject, application))
    })
}

/// Returns the length of a warning about lost events if one is due, or else -1 if the queue is filling, or else 0.
#[unsafe(no_mangle)]
pub extern "C" fn check_queue() -> isize {
    INSTANCE.with_borrow_mut(|instance| {
        let Some(host) = &mut instance.host else {
            return 0;
        };
        match host.flags.loss_warning(HostClock.now()) {
            Some(warning) => write(&mut instance.output, &warning),
            None => -isize::from(host.flags.recorder.is_filling()),
        }
    })
}

/// Records an outcome. The metric takes the place of the flag, and its attributes that of the subject's. Its id is the text
/// after those `len` bytes.
#[unsafe(no_mangle)]
pub extern "C" fn track(len: usize, now: f64, unix: f64, has_value: u32, value: f64) -> isize {
    let id = INSTANCE.with_borrow(|instance| {
        let mut reader = subject::Reader(&instance.input[len..]);
        reader.text().unwrap_or_default().to_owned()
    });
    with_subject(len, now, unix, |flags, metric, subject, _| {
        let value = (has_value != 0).then_some(value);
        flags
            .recorder
            .track_once(metric, subject, &id, value, outcome_attributes(subject));
        0
    })
}

#[inline(always)]
fn with_subject(
    len: usize,
    now: f64,
    unix: f64,
    run: impl FnOnce(&Flags, &str, &Subject, &mut Vec<u8>) -> isize,
) -> isize {
    clock::set(now, unix);
    INSTANCE.with_borrow_mut(|instance| {
        let mut reader = subject::Reader(&instance.input[..len]);
        let (Some(host), Some(flag)) = (&instance.host, reader.text()) else {
            return 0;
        };
        let given;
        let subject = match (reader.text(), &instance.kept_subject) {
            (Some(key), _) => {
                given = Subject::borrowed(key, reader);
                &given
            }
            (None, Some(kept)) => kept,
            (None, None) => return 0,
        };
        run(&host.flags, flag, subject, &mut instance.output)
    })
}

fn write(output: &mut Vec<u8>, text: &str) -> isize {
    output.clear();
    output.extend_from_slice(text.as_bytes());
    output.len() as isize
}
