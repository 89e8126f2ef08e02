//! The syntax that declares API types.
//!
//! | Field | Meaning |
//! |-|-|
//! | `name: T` | always present; an `Option` is `null` when empty |
//! | `name?: T` | an `Option<T>` that is omitted when empty |
//! | `name: T as "S"` | documented with the schema of `S` |
//! | `name: T [range(max = 9)]` | with further `schemars` attributes |

/// Declares serde types that can gain fields, and registers their schemas.
macro_rules! api_types {
    ($($(#[$meta:meta])* struct $name:ident $fields:tt)*) => {
        exhaustive_api_types! { $($(#[$meta])* #[derive(Default)] #[non_exhaustive] struct $name $fields)* }
        register!($($name)*);
    };
}

/// Declares serde types that callers may construct. To add a field, flatten the type into a new one.
macro_rules! exhaustive_api_types {
    ($($(#[$meta:meta])* struct $name:ident { $($fields:tt)* })*) => {$(
        declare! {
            [
                #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
                #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
                $(#[$meta])* pub struct $name
            ] [] $($fields)*
        }
    )*};
}

/// Declares types that only have a schema, and registers it.
#[cfg(feature = "schema")]
macro_rules! schema_types {
    ($($(#[$meta:meta])* struct $name:ident { $($fields:tt)* })*) => {
        $(declare! { [#[derive(schemars::JsonSchema)] $(#[$meta])* pub(crate) struct $name] [] $($fields)* })*
        register!($($name)*);
    };
}

macro_rules! register {
    ($($name:ident)*) => {
        #[cfg(feature = "schema")]
        pub(super) fn register(generator: &mut schemars::SchemaGenerator) {
            $(generator.subschema_for::<$name>();)*
        }
    };
}

/// Expands one field at a time: `[head] [finished fields] remaining fields`.
macro_rules! declare {
    ([$($head:tt)*] [$($done:tt)*]) => { $($head)* { $($done)* } };
    ($head:tt $done:tt $(#[$meta:meta])* $field:ident?: $ty:ty $(as $with:tt)? $([$($more:tt)*])?, $($rest:tt)*) => {
        declare! {
            $head $done $(#[$meta])*
            #[serde(skip_serializing_if = "Option::is_none")]
            #[cfg_attr(feature = "schema", schemars(transform = crate::api::schema::not_null))]
            $field: Option<$ty> $(as $with)? $([$($more)*])?, $($rest)*
        }
    };
    ($head:tt [$($done:tt)*] $(#[$meta:meta])* $field:ident: $ty:ty $(as $with:tt)? $([$($more:tt)*])?, $($rest:tt)*) => {
        declare! {
            $head [
                $($done)* $(#[$meta])*
                $(#[cfg_attr(feature = "schema", schemars(with = $with))])?
                $(#[cfg_attr(feature = "schema", schemars($($more)*))])?
                pub $field: $ty,
            ] $($rest)*
        }
    };
}
