//! The macros that use the table of plain settings to define structs and to fill them.

/// Defines a struct that describes a VM. Its body consists of ordinary fields in braces, and of groups of plain
/// settings in one of these forms:
///
/// | form | for |
/// |---|---|
/// | `stored(GROUP)` | records in the log and the state |
/// | `changed(GROUP)` | a change in the log: a value if it changes |
/// | `requested(GROUP)` | requests of the API that create a VM: missing values are the defaults |
/// | `updated(GROUP)` | requests of the API that change a VM, and documents: missing values stay as they are |
/// | `answered(GROUP)` | answers of the API |
/// | `required(GROUP)` | answers of the API, for settings that every answer contains |
#[macro_export]
macro_rules! vm_struct {
    // Start: get the table.
    ($(#[$meta:meta])* $vis:vis struct $name:ident { $($parts:tt)* }) => {
        $crate::vm_settings! { ($crate::vm_struct) { @parts [$(#[$meta])* $vis struct $name] [] $($parts)* } }
    };
    // Ordinary fields.
    ({ @parts $head:tt [$($done:tt)*] { $($fields:tt)* } $($parts:tt)* } $($table:tt)*) => {
        $crate::vm_struct! { { @parts $head [$($done)* $($fields)*] $($parts)* } $($table)* }
    };
    // A group: find its rows.
    ({ @parts $head:tt $done:tt $form:ident(upkeep) $($parts:tt)* } upkeep $rows:tt $($table:tt)*) => {
        $crate::vm_struct! { @$form $head $done $rows { $($parts)* } { upkeep $rows $($table)* } }
    };
    ({ @parts $head:tt $done:tt $form:ident(restart) $($parts:tt)* } upkeep $u:tt restart $rows:tt $($table:tt)*) => {
        $crate::vm_struct! { @$form $head $done $rows { $($parts)* } { upkeep $u restart $rows $($table)* } }
    };
    ({ @parts $head:tt $done:tt $form:ident(hardware) $($parts:tt)* } upkeep $u:tt restart $r:tt hardware $rows:tt) => {
        $crate::vm_struct! { @$form $head $done $rows { $($parts)* } { upkeep $u restart $r hardware $rows } }
    };
    // Its fields, in the given form.
    (@stored $head:tt [$($done:tt)*] { $($(#[$doc:meta])* $name:ident {
        type: $type:ty, json: $json:ident, default: $default:expr, takes: $takes:ident, scoped: $scoped:expr,
        missing: $missing:tt, omitted: $omitted:tt, $(optional: $level:ident,)?
    })* } { $($parts:tt)* } { $($table:tt)* }) => {
        $crate::vm_struct! { { @parts $head [$($done)* $(
            $(#[$doc])*
            $(
                #[doc = concat!("\n\nIt needs the feature level `", stringify!($level), "`.")]
                #[serde(default = $missing, skip_serializing_if = $omitted)]
            )?
            pub $name: $type,
        )*] $($parts)* } $($table)* }
    };
    (@changed $head:tt [$($done:tt)*] { $($(#[$doc:meta])* $name:ident {
        type: $type:ty, json: $json:ident, default: $default:expr, takes: $takes:ident, scoped: $scoped:expr,
        missing: $missing:tt, omitted: $omitted:tt, $(optional: $level:ident,)?
    })* } { $($parts:tt)* } { $($table:tt)* }) => {
        $crate::vm_struct! { { @parts $head [$($done)* $(
            $(#[$doc])*
            $(
                #[doc = concat!("\n\nIt needs the feature level `", stringify!($level), "`.")]
                #[serde(skip_serializing_if = "Option::is_none")]
            )?
            pub $name: Option<$type>,
        )*] $($parts)* } $($table)* }
    };
    (@requested $head:tt [$($done:tt)*] { $($(#[$doc:meta])* $name:ident {
        type: $type:ty, json: $json:ident, default: $default:expr, takes: $takes:ident, scoped: $scoped:expr,
        missing: $missing:tt, omitted: $omitted:tt, $($rest:tt)*
    })* } { $($parts:tt)* } { $($table:tt)* }) => {
        $crate::vm_struct! { { @parts $head [$($done)* $(
            $(#[$doc])*
            #[serde(default = $missing, skip_serializing_if = $omitted)]
            #[schema(value_type = $json)]
            pub $name: $type,
        )*] $($parts)* } $($table)* }
    };
    (@updated $head:tt [$($done:tt)*] { $($(#[$doc:meta])* $name:ident {
        type: $type:ty, json: $json:ident, $($rest:tt)*
    })* } { $($parts:tt)* } { $($table:tt)* }) => {
        $crate::vm_struct! { { @parts $head [$($done)* $(
            $(#[$doc])*
            #[serde(default, skip_serializing_if = "Option::is_none")]
            #[schema(value_type = Option<$json>)]
            pub $name: Option<$type>,
        )*] $($parts)* } $($table)* }
    };
    (@answered $head:tt [$($done:tt)*] { $($(#[$doc:meta])* $name:ident {
        type: $type:ty, json: $json:ident, default: $default:expr, takes: $takes:ident, scoped: $scoped:expr,
        missing: $missing:tt, $($rest:tt)*
    })* } { $($parts:tt)* } { $($table:tt)* }) => {
        $crate::vm_struct! { { @parts $head [$($done)* $(
            $(#[$doc])*
            #[serde(default = $missing, skip_serializing_if = "waifud_model::settings::is_blank")]
            #[schema(value_type = $json)]
            pub $name: $type,
        )*] $($parts)* } $($table)* }
    };
    (@required $head:tt [$($done:tt)*] { $($(#[$doc:meta])* $name:ident {
        type: $type:ty, json: $json:ident, $($rest:tt)*
    })* } { $($parts:tt)* } { $($table:tt)* }) => {
        $crate::vm_struct! { { @parts $head [$($done)* $(
            $(#[$doc])*
            #[schema(value_type = $json)]
            pub $name: $type,
        )*] $($parts)* } $($table)* }
    };
    // End: all parts are fields.
    ({ @parts [$($head:tt)*] [$($done:tt)*] } $($table:tt)*) => {
        $($head)* { $($done)* }
    };
}

/// Calls the macro `$then` with `$with` and the names of the plain settings in a group: `upkeep`, `restart`,
/// `general` (these two) or `hardware`; or in `all`.
#[macro_export]
macro_rules! vm_setting_names {
    ($then:tt $with:tt $group:ident) => {
        $crate::vm_settings! { ($crate::vm_setting_names) { $then $with $group } }
    };
    ({ $then:tt $with:tt $group:ident }
        upkeep { $($(#[$u_doc:meta])* $u:ident $u_row:tt)* }
        restart { $($(#[$r_doc:meta])* $r:ident $r_row:tt)* }
        hardware { $($(#[$h_doc:meta])* $h:ident $h_row:tt)* }
    ) => {
        $crate::vm_setting_names! { @$group $then $with [$($u)*] [$($r)*] [$($h)*] }
    };
    (@upkeep ($($then:tt)+) $with:tt [$($u:ident)*] $r:tt $h:tt) => { $($then)+! { $with $($u)* } };
    (@restart ($($then:tt)+) $with:tt $u:tt [$($r:ident)*] $h:tt) => { $($then)+! { $with $($r)* } };
    (@general ($($then:tt)+) $with:tt [$($u:ident)*] [$($r:ident)*] $h:tt) => { $($then)+! { $with $($r)* $($u)* } };
    (@hardware ($($then:tt)+) $with:tt $u:tt $r:tt [$($h:ident)*]) => { $($then)+! { $with $($h)* } };
    (@all ($($then:tt)+) $with:tt [$($u:ident)*] [$($r:ident)*] [$($h:ident)*]) => {
        $($then)+! { $with $($r)* $($u)* $($h)* }
    };
}

/// Makes a value of a struct with plain settings: the fields that are given, and those of a group of settings.
///
/// The settings are copied (`copied GROUP from VALUE`), or have their defaults (`default GROUP`), or are `None`
/// (`none GROUP`).
#[macro_export]
macro_rules! vm_value {
    ($type:ident { $($fields:tt)* } copied $group:ident from $from:expr) => {
        $crate::vm_setting_names! { ($crate::vm_value) { @copied $type { $($fields)* } $from } $group }
    };
    ($type:ident { $($fields:tt)* } $form:ident $group:ident) => {
        $crate::vm_setting_names! { ($crate::vm_value) { @$form $type { $($fields)* } } $group }
    };
    ({ @copied $type:ident { $($fields:tt)* } $from:expr } $($name:ident)*) => {
        $type { $($fields)* $($name: Clone::clone(&$from.$name),)* }
    };
    ({ @default $type:ident { $($fields:tt)* } } $($name:ident)*) => {
        $type { $($fields)* $($name: $crate::settings::default::$name(),)* }
    };
    ({ @none $type:ident { $($fields:tt)* } } $($name:ident)*) => {
        $type { $($fields)* $($name: None,)* }
    };
}
