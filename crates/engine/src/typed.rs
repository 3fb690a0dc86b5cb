//! Typed access to an object's value: `as_list`, `as_hash_mut` and so on, one pair of functions for each value type.

use redoubt_keyspace::object::{Object, ValueMut, ValueRef};
use redoubt_keyspace::value_types;
use redoubt_values::{Hash, List, Set, SortedSet, Stream};

use super::error::{CommandError, WRONG_TYPE};

macro_rules! accessors {
    ($($(#[$doc:meta])* $Type:ident = $number:literal, $name:literal, $get:ident, $get_mut:ident;)+) => {$(
        #[doc = concat!("The ", $name, " in an object; a value of another type is an error.")]
        pub fn $get(object: &Object) -> Result<&$Type, CommandError> {
            match object.value() {
                ValueRef::$Type(value) => Ok(value),
                _ => Err(WRONG_TYPE),
            }
        }

        #[doc = concat!("The ", $name, " in an opened object.")]
        pub fn $get_mut(object: &mut Object) -> Result<&mut $Type, CommandError> {
            match object.value_mut() {
                ValueMut::$Type(value) => Ok(value),
                _ => Err(WRONG_TYPE),
            }
        }
    )+};
}

value_types!(accessors);
