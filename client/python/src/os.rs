//! The system interfaces that have no safe wrapper. No other module has unsafe code.

#![allow(unsafe_code)]

use pyo3::ffi::{PyObject, PyObject_CallObject};
use pyo3::prelude::*;
use pyo3::types::PyTuple;

/// Gives the calling thread, and the threads that it starts, an empty descriptor table of their own.
///
/// Returns false before Linux 5.9, under a seccomp filter that denies the call, and on other systems. The thread must
/// own no descriptor yet. Its later descriptors must never be used or closed by a thread outside the table.
#[cfg(unix)]
pub(crate) fn unshare_descriptors() -> bool {
    #[cfg(target_os = "linux")]
    {
        let (first, last) = (0_u32, u32::MAX);
        // SAFETY: the call takes no pointer, and closes descriptors only in the new table.
        unsafe {
            libc::syscall(
                libc::SYS_close_range,
                first,
                last,
                libc::CLOSE_RANGE_UNSHARE,
            ) == 0
        }
    }
    #[cfg(not(target_os = "linux"))]
    false
}

/// Makes SIGTERM also set an alarm that ends the process, unless Python's handler cancels it.
///
/// A Python handler runs only between bytecodes. Without the alarm it would keep a worker alive for as long as that
/// is busy in a C extension. `signal.signal` removes this.
#[pyfunction]
pub(crate) fn limit_sigterm_delay() {
    #[cfg(unix)]
    {
        const DELAY_MAX_SECONDS: u32 = 2;

        extern "C" fn handle(signal: libc::c_int) {
            // SAFETY: POSIX and CPython document all three as safe in a signal handler.
            unsafe {
                libc::signal(libc::SIGALRM, libc::SIG_DFL);
                libc::alarm(DELAY_MAX_SECONDS);
                pyo3::ffi::PyErr_SetInterruptEx(signal);
            }
        }

        // SAFETY: a zeroed `sigaction` is valid, and CPython never unloads an extension module.
        // It lacks SA_RESTART, so that a blocked system call returns to the interpreter.
        unsafe {
            let mut action: libc::sigaction = std::mem::zeroed();
            action.sa_sigaction = handle as *const () as libc::sighandler_t;
            libc::sigaction(libc::SIGTERM, &action, std::ptr::null_mut());
        }
    }
}

/// Calls a method or a module's function. Use it in place of `call_method`, because on a daemon thread any Python
/// code may still be running when the interpreter shuts down.
///
/// Before 3.14, Python ends such a thread with `pthread_exit`, whose unwinding aborts the process when it passes Rust's
/// frames. The thread sleeps here instead, as it does in later versions.
pub(crate) fn call_until_shutdown<'py>(
    owner: &Bound<'py, PyAny>,
    name: &str,
    arguments: impl IntoPyObject<'py, Output = Bound<'py, PyTuple>>,
) -> PyResult<Bound<'py, PyAny>> {
    type Declared = unsafe extern "C" fn(*mut PyObject, *mut PyObject) -> *mut PyObject;
    type Unwinding = unsafe extern "C-unwind" fn(*mut PyObject, *mut PyObject) -> *mut PyObject;

    struct SleepOnDrop;

    impl Drop for SleepOnDrop {
        fn drop(&mut self) {
            loop {
                std::thread::park();
            }
        }
    }

    let function = owner.getattr(name)?;
    let arguments = arguments.into_pyobject(owner.py()).map_err(Into::into)?;
    // If the optimizer saw the declaration, it would assume that nothing unwinds, and remove the guard.
    let declared: Declared = std::hint::black_box(PyObject_CallObject);
    // SAFETY: the two types differ only in whether a call may unwind. The thread is attached, both objects are alive,
    // and the result is a new reference or null.
    unsafe {
        let call = std::mem::transmute::<Declared, Unwinding>(declared);
        let guard = SleepOnDrop;
        let result = call(function.as_ptr(), arguments.as_ptr());
        std::mem::forget(guard);
        Bound::from_owned_ptr_or_err(function.py(), result)
    }
}
