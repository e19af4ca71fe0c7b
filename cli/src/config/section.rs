//! Derives the reader, the values in effect and the rows of a section from its entries in [the table](super::table).
//!
//! An entry begins with `"key" => field: Form`, where the [form](super::form) reads and prints the value. Then follow:
//!
//! | part | meaning |
//! |---|---|
//! | `given` | optional: the flag or variable that overrides the file |
//! | `default` | the value if nothing sets it. It may use the section's parameters, and earlier fields |
//! | `page` | the cells of its row in docs/reference/settings.md |
//!
//! Before the entries, `sections` lists nested sections, and `with` further fields of the values in effect.

/// The keys of a section, as one file sets them.
pub(super) trait Keys {
    /// Each key with the cells of its row in the reference.
    #[cfg(test)]
    const PAGE: &[(&str, &[&str])];

    /// Marks the keys as those of a project's file.
    fn of_project(self) -> Self;

    /// Adds the remembered flags whose keys count. They replace values of the file, but not those of variables.
    fn add_remembered(&mut self, chosen: &Self, counts: &dyn Fn(&str) -> bool);
}

/// Defines the two types of a section: its keys in a file, and its values in effect.
macro_rules! section {
    (@given) => { None };
    (@given $given:expr) => { $given };
    (
        $(#[$doc:meta])*
        $prefix:literal: $keys:ident => $settings:ident($($parameter:ident: $parameter_type:ty),*);
        $(sections { $($nested:ident: $nested_type:ty),* })?
        $(with { $($extra:ident: $extra_type:ty),* })?
        $($key:literal => $field:ident: $form:ident {
            $(given: $given:expr,)?
            default: $default:expr,
            page: $page:expr,
        })*
    ) => {
        #[derive(Clone, Default, Debug)]
        pub(super) struct $keys {
            $(pub(super) $field: Key<<form::$form as Form>::Value>,)*
            $($(pub(super) $nested: $nested_type,)*)?
        }

        impl<'de> serde::Deserialize<'de> for $keys {
            fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                #[derive(serde::Deserialize)]
                #[serde(deny_unknown_fields)]
                struct Written {
                    $(#[serde(rename = $key)] $field: Option<Checked<form::$form>>,)*
                    $($(#[serde(default)] $nested: $nested_type,)*)?
                }
                let written: Written = super::syntax::table(from)?;
                Ok(Self {
                    $($field: written.$field.map(|checked| checked.0),)*
                    $($($nested: written.$nested,)*)?
                })
            }
        }

        impl Keys for $keys {
            #[cfg(test)]
            const PAGE: &[(&str, &[&str])] = &[$((concat!($prefix, $key), &$page)),*];

            fn of_project(mut self) -> Self {
                $(self.$field = self.$field.map(Setting::of_project);)*
                self
            }

            fn add_remembered(&mut self, chosen: &Self, counts: &dyn Fn(&str) -> bool) {
                $(if let Some(setting) = &chosen.$field
                    && counts(concat!($prefix, $key))
                    && !matches!(self.$field, Some(Setting { origin: Origin::Environment(_), .. }))
                {
                    self.$field = Some(Setting { origin: Origin::Remembered, ..setting.clone() });
                })*
            }
        }

        $(#[$doc])*
        #[derive(Clone, Debug)]
        pub(crate) struct $settings {
            $(pub(crate) $field: Setting<<form::$form as Form>::Value>,)*
            $($(pub(crate) $extra: $extra_type,)*)?
        }

        impl $settings {
            /// Takes each value from its flag or variable, else from the file, else from its default.
            pub(super) fn resolve(
                keys: &$keys,
                $($parameter: $parameter_type,)*
                $($($extra: $extra_type,)*)?
            ) -> Self {
                $(let $field = Setting::pick(section!(@given $($given)?), &keys.$field, || $default);)*
                Self { $($field,)* $($($extra,)*)? }
            }

            /// Returns the values as a file could set them.
            pub(crate) fn rows(&self) -> Vec<Row> {
                vec![$(Row {
                    key: concat!($prefix, $key),
                    value: form::$form::write(&self.$field.value),
                    origin: self.$field.origin,
                    is_size: form::$form::IS_SIZE,
                }),*]
            }
        }
    };
}
pub(super) use section;
