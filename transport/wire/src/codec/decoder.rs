//! Connects rmp-serde's decoder to the types that it decodes, without compiling it again for each.
//!
//! rmp-serde ignores serde's hints and calls every method of a visitor. Used directly, it makes the
//! compiler generate its whole parser for each type, and each struct also as a list and as a list
//! of bytes. That was two thirds of Gantry's code. Here rmp-serde only ever sees one visitor,
//! [`Forward`], which passes each [`Value`] to a [`Receiver`]. A `Value` follows the hints, so a
//! type is compiled only in the form that the encoder writes.

use std::fmt;
use std::marker::PhantomData;

use serde::de::value::BorrowedStrDeserializer;
use serde::de::{
    DeserializeSeed, Deserializer, EnumAccess, Error as _, Expected, MapAccess, SeqAccess,
    Unexpected, VariantAccess, Visitor,
};

use super::Mismatch as Error;

/// Decodes the first value in `bytes`.
pub(super) fn from_slice<'de, T: serde::Deserialize<'de>>(bytes: &'de [u8]) -> Result<T, Error> {
    decode_required(&mut Root(bytes), PhantomData)
}

/// A value as rmp-serde has read it. The content of a list or a map is still unread.
enum Value<'a, 'de> {
    Nil,
    Bool(bool),
    Unsigned(u64),
    Signed(i64),
    Float(f64),
    Str(&'de str),
    Bytes(&'de [u8]),
    List(&'a mut dyn Elements<'de>),
    Map(&'a mut dyn Elements<'de>),
}

/// Receives a value while rmp-serde is positioned at its content.
trait Receiver<'de> {
    fn receive(&mut self, value: Value<'_, 'de>) -> Result<(), Error>;
}

/// The unread items of a list, or the unread keys and values of a map in turn.
trait Elements<'de> {
    /// Passes the next element to `receiver`, or does nothing if there is none.
    fn read_next(&mut self, receiver: &mut dyn Receiver<'de>) -> Result<(), Error>;

    /// Reads the next key as the name of a field or a variant. Half of all elements are such names,
    /// and they need no receiver.
    fn read_name(&mut self) -> Result<Option<&'de str>, Error> {
        Err(Error::custom("only a map has names"))
    }

    /// The number of unread items or entries.
    fn n_left(&self) -> Option<usize>;
}

/// Decodes the value that it receives.
struct Slot<'de, S: DeserializeSeed<'de>> {
    seed: Option<S>,
    decoded: Option<S::Value>,
}

impl<'de, S: DeserializeSeed<'de>> Receiver<'de> for Slot<'de, S> {
    fn receive(&mut self, value: Value<'_, 'de>) -> Result<(), Error> {
        if let Some(seed) = self.seed.take() {
            self.decoded = Some(seed.deserialize(value)?);
        }
        Ok(())
    }
}

fn decode_next<'de, S: DeserializeSeed<'de>>(
    elements: &mut dyn Elements<'de>,
    seed: S,
) -> Result<Option<S::Value>, Error> {
    let mut slot = Slot { seed: Some(seed), decoded: None };
    elements.read_next(&mut slot)?;
    Ok(slot.decoded)
}

fn decode_required<'de, S: DeserializeSeed<'de>>(
    elements: &mut dyn Elements<'de>,
    seed: S,
) -> Result<S::Value, Error> {
    let mut slot = Slot { seed: Some(seed), decoded: None };
    elements.read_next(&mut slot)?;
    match slot.decoded {
        Some(decoded) => Ok(decoded),
        None => Err(Error::custom("a value is missing")),
    }
}

// ---- from rmp-serde to a `Value` ------------------------------------------------------------

/// The only visitor that rmp-serde is compiled for.
struct Forward<'a, 'de>(&'a mut dyn Receiver<'de>);

impl<'de> Forward<'_, 'de> {
    fn pass<E: serde::de::Error>(self, value: Value<'_, 'de>) -> Result<(), E> {
        self.0.receive(value).map_err(E::custom)
    }
}

impl<'de> DeserializeSeed<'de> for Forward<'_, 'de> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Forward<'_, 'de> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value that is not of an extension type")
    }

    fn visit_unit<E: serde::de::Error>(self) -> Result<(), E> {
        self.pass(Value::Nil)
    }

    fn visit_bool<E: serde::de::Error>(self, flag: bool) -> Result<(), E> {
        self.pass(Value::Bool(flag))
    }

    fn visit_u64<E: serde::de::Error>(self, number: u64) -> Result<(), E> {
        self.pass(Value::Unsigned(number))
    }

    fn visit_i64<E: serde::de::Error>(self, number: i64) -> Result<(), E> {
        self.pass(Value::Signed(number))
    }

    fn visit_f64<E: serde::de::Error>(self, number: f64) -> Result<(), E> {
        self.pass(Value::Float(number))
    }

    fn visit_borrowed_str<E: serde::de::Error>(self, text: &'de str) -> Result<(), E> {
        self.pass(Value::Str(text))
    }

    fn visit_borrowed_bytes<E: serde::de::Error>(self, bytes: &'de [u8]) -> Result<(), E> {
        self.pass(Value::Bytes(bytes))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<(), A::Error> {
        self.pass(Value::List(&mut UnreadList(items)))
    }

    fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<(), A::Error> {
        self.pass(Value::Map(&mut UnreadMap { entries, is_key_next: true }))
    }
}

/// A whole message, as the source of its outermost value.
struct Root<'de>(&'de [u8]);

impl<'de> Elements<'de> for Root<'de> {
    fn read_next(&mut self, receiver: &mut dyn Receiver<'de>) -> Result<(), Error> {
        let mut decoder = rmp_serde::Deserializer::from_read_ref(self.0);
        Forward(receiver).deserialize(&mut decoder).map_err(Error::custom)
    }

    fn n_left(&self) -> Option<usize> {
        None
    }
}

struct UnreadList<A>(A);

impl<'de, A: SeqAccess<'de>> Elements<'de> for UnreadList<A> {
    fn read_next(&mut self, receiver: &mut dyn Receiver<'de>) -> Result<(), Error> {
        self.0.next_element_seed(Forward(receiver)).map(drop).map_err(Error::custom)
    }

    fn n_left(&self) -> Option<usize> {
        self.0.size_hint()
    }
}

struct UnreadMap<A> {
    entries: A,
    is_key_next: bool,
}

impl<'de, A: MapAccess<'de>> Elements<'de> for UnreadMap<A> {
    fn read_next(&mut self, receiver: &mut dyn Receiver<'de>) -> Result<(), Error> {
        if self.is_key_next {
            let key = self.entries.next_key_seed(Forward(receiver)).map_err(Error::custom)?;
            self.is_key_next = key.is_none();
            Ok(())
        } else {
            self.is_key_next = true;
            self.entries.next_value_seed(Forward(receiver)).map_err(Error::custom)
        }
    }

    fn read_name(&mut self) -> Result<Option<&'de str>, Error> {
        let name = self.entries.next_key().map_err(Error::custom)?;
        self.is_key_next = name.is_none();
        Ok(name)
    }

    fn n_left(&self) -> Option<usize> {
        self.entries.size_hint()
    }
}

// ---- from a `Value` to its type -------------------------------------------------------------

impl Value<'_, '_> {
    #[cold]
    fn mismatch(&self, expected: &dyn Expected) -> Error {
        let found = match *self {
            Self::Nil => Unexpected::Unit,
            Self::Bool(flag) => Unexpected::Bool(flag),
            Self::Unsigned(number) => Unexpected::Unsigned(number),
            Self::Signed(number) => Unexpected::Signed(number),
            Self::Float(number) => Unexpected::Float(number),
            Self::Str(text) => Unexpected::Str(text),
            Self::Bytes(bytes) => Unexpected::Bytes(bytes),
            Self::List(_) => Unexpected::Seq,
            Self::Map(_) => Unexpected::Map,
        };
        Error::invalid_type(found, expected)
    }

    /// rmp-serde writes an integer of 128 bits as a byte string.
    fn to_wide_integer(&self) -> Option<[u8; 16]> {
        match *self {
            Self::Bytes(bytes) => bytes.try_into().ok(),
            _ => None,
        }
    }
}

impl<'de> Deserializer<'de> for Value<'_, 'de> {
    type Error = Error;

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self {
            Self::Nil => visitor.visit_unit(),
            Self::Bool(flag) => visitor.visit_bool(flag),
            Self::Unsigned(number) => visitor.visit_u64(number),
            Self::Signed(number) => visitor.visit_i64(number),
            Self::Float(number) => visitor.visit_f64(number),
            Self::Str(text) => visitor.visit_borrowed_str(text),
            Self::Bytes(bytes) => visitor.visit_borrowed_bytes(bytes),
            Self::List(items) => visitor.visit_seq(Items(items)),
            Self::Map(entries) => visitor.visit_map(Entries(entries)),
        }
    }

    // Few types have visitors for these, so following the hint would save nothing.
    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit
        identifier ignored_any
    }

    fn deserialize_i128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.to_wide_integer() {
            Some(bytes) => visitor.visit_i128(i128::from_be_bytes(bytes)),
            None => self.deserialize_any(visitor),
        }
    }

    fn deserialize_u128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.to_wide_integer() {
            Some(bytes) => visitor.visit_u128(u128::from_be_bytes(bytes)),
            None => self.deserialize_any(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self {
            Self::Nil => visitor.visit_none(),
            value => visitor.visit_some(value),
        }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self {
            // rmp-serde writes an empty list, and refuses a list whose items were not all read.
            Self::Nil | Self::List(_) => visitor.visit_unit(),
            other => Err(other.mismatch(&visitor)),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self {
            Self::List(items) => visitor.visit_seq(Items(items)),
            other => Err(other.mismatch(&visitor)),
        }
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _len: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self {
            Self::Map(entries) => visitor.visit_map(Entries(entries)),
            other => Err(other.mismatch(&visitor)),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self {
            Self::Map(entries) => visitor.visit_map(Fields(entries)),
            other => Err(other.mismatch(&visitor)),
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let variant = Variant::read(self, &visitor)?;
        visitor.visit_enum(variant)
    }
}

struct Items<'a, 'de>(&'a mut dyn Elements<'de>);

impl<'de> SeqAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        decode_next(self.0, seed)
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.n_left()
    }
}

/// The entries of a map, whose keys may be of any type.
struct Entries<'a, 'de>(&'a mut dyn Elements<'de>);

impl<'de> MapAccess<'de> for Entries<'_, 'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        decode_next(self.0, seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        decode_required(self.0, seed)
    }

    fn size_hint(&self) -> Option<usize> {
        self.0.n_left()
    }
}

/// The fields of a struct. Their keys are names, so the lookups by number and by bytes, which serde
/// derives too, are never compiled.
struct Fields<'a, 'de>(&'a mut dyn Elements<'de>);

impl<'de> MapAccess<'de> for Fields<'_, 'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        match self.0.read_name()? {
            Some(name) => seed.deserialize(BorrowedStrDeserializer::new(name)).map(Some),
            None => Ok(None),
        }
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        decode_required(self.0, seed)
    }
}

/// A variant of an enum: its name alone, or a map from its name to its content.
struct Variant<'a, 'de> {
    name: &'de str,
    content: Option<&'a mut dyn Elements<'de>>,
}

impl<'a, 'de> Variant<'a, 'de> {
    fn read(value: Value<'a, 'de>, expected: &dyn Expected) -> Result<Self, Error> {
        match value {
            Value::Str(name) => Ok(Self { name, content: None }),
            // rmp-serde refuses a second entry, because it stays unread.
            Value::Map(entries) => match entries.read_name()? {
                Some(name) => Ok(Self { name, content: Some(entries) }),
                None => Err(Error::invalid_length(0, expected)),
            },
            other => Err(other.mismatch(expected)),
        }
    }

    fn into_content(self) -> Result<&'a mut dyn Elements<'de>, Error> {
        let name = self.name;
        self.content.ok_or_else(|| Error::custom(format_args!("variant `{name}` has no content")))
    }
}

impl<'de> EnumAccess<'de> for Variant<'_, 'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        let variant = seed.deserialize(BorrowedStrDeserializer::new(self.name))?;
        Ok((variant, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_, 'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        match self.content {
            Some(content) => decode_required(content, PhantomData),
            None => Ok(()),
        }
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        decode_required(self.into_content()?, seed)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _len: usize, visitor: V) -> Result<V::Value, Error> {
        decode_required(self.into_content()?, AsTuple(visitor))
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        decode_required(self.into_content()?, AsStruct(visitor))
    }
}

/// The content of a tuple variant.
struct AsTuple<V>(V);

impl<'de, V: Visitor<'de>> DeserializeSeed<'de> for AsTuple<V> {
    type Value = V::Value;

    fn deserialize<D: Deserializer<'de>>(self, content: D) -> Result<V::Value, D::Error> {
        content.deserialize_seq(self.0)
    }
}

/// The content of a struct variant.
struct AsStruct<V>(V);

impl<'de, V: Visitor<'de>> DeserializeSeed<'de> for AsStruct<V> {
    type Value = V::Value;

    fn deserialize<D: Deserializer<'de>>(self, content: D) -> Result<V::Value, D::Error> {
        content.deserialize_struct("", &[], self.0)
    }
}
