//! Logs through `tracing`, or through `log` if the application has no subscriber.

pub(crate) fn has_subscriber() -> bool {
    tracing::dispatcher::get_default(|current| !current.is::<tracing::subscriber::NoSubscriber>())
}

/// Takes `warn` or `error`, an optional target, fields as `name = value`, and a format string with its arguments.
macro_rules! emit {
    ($level:ident, target: $target:expr, $($field:ident = $value:expr,)* $format:literal $(, $argument:expr)*) => {
        // Never both: if another crate enables the `log` feature of `tracing`, the line would appear twice.
        if $crate::platform::logging::has_subscriber() {
            tracing::$level!(target: $target, $($field = $value,)* $format $(, $argument)*)
        } else {
            log::$level!(
                target: $target,
                concat!("{}" $(, " ", stringify!($field), "={:?}")*),
                format_args!($format $(, $argument)*)
                $(, $value)*
            )
        }
    };
    ($level:ident, $($rest:tt)+) => {
        $crate::platform::logging::emit!($level, target: module_path!(), $($rest)+)
    };
}

pub(crate) use emit;
