//! The macro that declares messages with both a protobuf and a JSON encoding.

/// Declares messages. Each field lists its number, its name, its Rust type and, in brackets, its prost
/// attributes.
///
/// If a field has a different name in JSON, that name follows in parentheses. An enum field ends with
/// `in NAMES`, which lists the names of its values.
macro_rules! messages {
    ($($message:ident { $(
        $tag:tt $field:ident $(($json:literal))? : $type:ty [$($prost:tt)+] $(in $names:ident)?
    ),* $(,)? })*) => { $(
        #[derive(Clone, PartialEq, prost::Message)]
        pub struct $message { $(
            #[prost($($prost)+, tag = $tag)]
            pub $field: $type,
        )* }

        #[allow(unused_mut, unused_variables, reason = "a message may have no fields")]
        impl Json for $message {
            fn is_left_out(&self) -> bool {
                false
            }

            fn write(&self, out: &mut Vec<u8>, _: Names) {
                let mut object = Object::open(out);
                $(object.add([$($json,)? stringify!($field)][0], &self.$field, messages!(@names $($names)?));)*
                object.close();
            }

            fn read(value: Value, _: Names) -> Result<Self, String> {
                let mut message = Self::default();
                for (name, value) in fields_of(value)? {
                    $(if is_same_name(&name, [$($json,)? stringify!($field)][0]) {
                        message.$field = read_field(&name, value, messages!(@names $($names)?))?;
                        continue;
                    })*
                }
                Ok(message)
            }
        }
    )* };
    (@names) => { &[] };
    (@names $names:ident) => { $names };
}
