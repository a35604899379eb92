//! The methods of builders that only set a field.

/// Defines a public method for each line `name(arguments) => field = value;`, which returns the builder.
macro_rules! setters {
    ($($(#[$doc:meta])* $name:ident($($argument:ident: $kind:ty),+) => $($field:ident).+ = $value:expr;)+) => {$(
        $(#[$doc])*
        pub fn $name(mut self, $($argument: $kind),+) -> Self {
            self.$($field).+ = $value;
            self
        }
    )+};
}
pub(crate) use setters;
