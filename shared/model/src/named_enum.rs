//! Declares an enum together with the names of its variants.

/// Declares an enum whose variants have the form `Variant = "name"`, with `ALL`, `as_str` and `from_name`.
///
/// The name becomes the first paragraph of the variant's documentation, and so also of a derived JSON schema's
/// description. It does not affect Serde.
#[macro_export]
macro_rules! named_enum {
    (
        $(#[$attribute:meta])*
        $visibility:vis enum $name:ident {
            $($(#[$variant_attribute:meta])* $variant:ident = $text:literal,)*
        }
    ) => {
        $(#[$attribute])*
        $visibility enum $name {
            $(#[doc = concat!(" `", $text, "`\n\n")] $(#[$variant_attribute])* $variant,)*
        }

        #[allow(dead_code, reason = "a private enum may use only some of these items")]
        impl $name {
            /// All variants, in declaration order.
            $visibility const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// Returns the variant's name.
            #[must_use]
            $visibility fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)*
                }
            }

            /// Looks up a variant by its case-sensitive name.
            #[must_use]
            $visibility fn from_name(name: &str) -> Option<Self> {
                match name {
                    $($text => Some(Self::$variant),)*
                    _ => None,
                }
            }
        }
    };
}
