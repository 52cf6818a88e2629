//! The macro that defines request and response codes: a newtype over the wire value, with a constant and a name per
//! code.

macro_rules! codes {
    ($(#[$meta:meta])* $name:ident $($code:ident = $value:literal;)*
        $(@extensions $($(#[$doc:meta])* $extension:ident = $number:literal;)*)?) => {
        $(#[$meta])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub i32);

        impl $name {
            $(
                #[doc = concat!("`", stringify!($code), "`, ", stringify!($value), " on the wire.")]
                pub const $code: Self = Self($value);
            )*

            $($(
                $(#[$doc])*
                pub const $extension: Self = Self($number);
            )*)?

            /// Every code of RocketMQ, in the order of the table.
            pub const ALL: &'static [Self] = &[$(Self::$code),*];

            /// RocketMQ's name for this code, or `None` if RocketMQ does not define the code.
            #[must_use]
            pub const fn name(self) -> Option<&'static str> {
                match self.0 {
                    $($value => Some(stringify!($code)),)*
                    _ => None,
                }
            }

            /// The name of a code that only RingMQ defines.
            #[must_use]
            pub fn extension_name(self) -> Option<&'static str> {
                let all: &[(i32, &str)] = &[$($(($number, stringify!($extension)),)*)?];
                all.iter().find(|(number, _name)| *number == self.0).map(|(_number, name)| *name)
            }
        }

        impl core::fmt::Display for $name {
            fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
                match self.name().or(self.extension_name()) {
                    Some(name) => write!(f, "{name}({})", self.0),
                    None => write!(f, "UNKNOWN({})", self.0),
                }
            }
        }

        impl core::fmt::Debug for $name {
            fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
                core::fmt::Display::fmt(self, f)
            }
        }
    };
}

pub(crate) use codes;
