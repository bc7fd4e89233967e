//! The `section!` macro, which declares each key of a section with its documentation, type and default.
//!
//! It generates the struct (`deny_unknown_fields`), its `Default`, and the key table. `config print` writes the
//! reference file from that table, and the loader uses it to suggest corrections.

/// A key of a section.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KeyDoc {
    /// The key's name in its section.
    pub name: &'static str,
    /// The key's purpose, unit, range and effect, one entry per line.
    pub doc: &'static [&'static str],
}

/// A section as the reference prints it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SectionDoc {
    /// The section's description, one entry per line.
    pub doc: &'static [&'static str],
    /// The keys in the order in which they are printed.
    pub keys: &'static [KeyDoc],
}

/// Declares a section. Every key has a doc comment, a type and a default. After the keys, `section NAME: TYPE` adds a
/// subsection. Further attributes of the struct begin with a `derive`.
macro_rules! section {
    (
        $(#[doc = $section_doc:literal])*
        $( #[derive($derive:ident)] $(#[$attribute:meta])* )?
        pub struct $name:ident {
            $( $(#[doc = $doc:literal])* pub $(($scope:tt))? $key:ident: $kind:ty = $default:expr, )*
            $( section $below:ident: $section:ty, )*
        }
    ) => {
        $(#[doc = $section_doc])*
        #[derive(Debug, Clone, PartialEq, serde::Serialize, serde::Deserialize)]
        #[serde(deny_unknown_fields, default)]
        $( #[derive($derive)] $(#[$attribute])* )?
        pub struct $name {
            $( $(#[doc = $doc])* pub $(($scope))? $key: $kind, )*
            $( #[doc = "A subsection."] pub $below: $section, )*
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $( $key: $default, )* $( $below: <$section as Default>::default(), )* }
            }
        }

        impl $name {
            pub(crate) const REFERENCE: $crate::section::SectionDoc = $crate::section::SectionDoc {
                doc: &[$($section_doc,)*],
                keys: &[$( $crate::section::KeyDoc { name: stringify!($key), doc: &[$($doc,)*] }, )*],
            };
        }
    };
}

pub(crate) use section;
