//! Macros for the node's crates.

/// A struct expression for a `#[non_exhaustive]` API type. Omitted fields have their defaults.
#[macro_export]
macro_rules! build {
    ($($path:ident)::+ { $($field:ident $(: $value:expr)?),* $(,)? }) => {{
        let mut built = $($path)::+::default();
        $(built.$field = $crate::build!(@value $field $($value)?);)*
        built
    }};
    (@value $field:ident) => { $field };
    (@value $field:ident $value:expr) => { $value };
}
