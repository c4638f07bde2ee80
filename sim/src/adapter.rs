//! Defines a released type as a subset of the type with its name in the module `full`.
//!
//! `From<&Released>` widens a value. `narrow` is the reverse, and drops whatever the released type cannot hold.

pub(crate) const TOO_NEW: &str = "it has a fault or setting that this API lacks; use `detcd-sim replay`";

macro_rules! subset {
    (#[$derive:meta] enum $name:ident { $($variant:ident $({ $($field:ident: $type:ty),* })?,)* }) => {
        #[$derive]
        pub enum $name { $($variant $({ $($field: $type),* })?,)* }

        impl From<&$name> for full::$name {
            fn from(released: &$name) -> Self {
                match released.clone() { $($name::$variant { $($($field),*)? } => Self::$variant { $($($field),*)? },)* }
            }
        }

        impl $name {
            pub(crate) fn narrow(full: full::$name) -> Option<Self> {
                match full {
                    $(full::$name::$variant { $($($field),*)? } => Some(Self::$variant { $($($field),*)? }),)*
                    _ => None,
                }
            }
        }
    };
    (
        #[$derive:meta] struct $name:ident { $($field:ident: $type:ty,)* }
        nested { $($nested:ident: $subset:ty),* } omitted { $($omitted:ident),* }
    ) => {
        #[$derive]
        pub struct $name { $(pub $field: $type,)* $(pub $nested: $subset,)* }

        impl From<&$name> for full::$name {
            fn from(released: &$name) -> Self {
                Self { $($field: released.$field.clone(),)* $($nested: (&released.$nested).into(),)* $($omitted: Default::default(),)* }
            }
        }

        impl $name {
            pub(crate) fn narrow(full: full::$name) -> Self {
                Self { $($field: full.$field,)* $($nested: <$subset>::narrow(full.$nested),)* }
            }
        }
    };
}

/// Uses the full type's format. Reading fails if it would drop something.
macro_rules! serde_as_full {
    ($($name:ident),*) => {$(
        impl $name {
            fn narrow_exactly(full: &full::$name) -> Result<Self, &'static str> {
                let narrowed = Option::<Self>::from(Self::narrow(full.clone()));
                narrowed.filter(|narrowed| *full == full::$name::from(narrowed)).ok_or($crate::adapter::TOO_NEW)
            }
        }

        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                full::$name::from(self).serialize(serializer)
            }
        }

        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                Self::narrow_exactly(&full::$name::deserialize(deserializer)?).map_err(serde::de::Error::custom)
            }
        }
    )*};
}

/// Defines methods that call those of the full type.
macro_rules! delegate {
    ($name:ident: $(fn $method:ident(&self $(, $argument:ident: $type:ty)*) -> $output:ty;)*) => {
        impl $name {$(
            pub fn $method(&self $(, $argument: $type)*) -> $output {
                full::$name::from(self).$method($($argument),*)
            }
        )*}
    };
}
