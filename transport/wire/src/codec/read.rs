//! A compact MessagePack deserializer.
//!
//! The compiler generates a decoder for each deserialized type. `rmp-serde` accepts every
//! MessagePack form wherever a value is expected, and that code was 54 % of what the compiler
//! generated for `gantry-commands`. Here, non-generic code parses the bytes, and each type accepts
//! only what the encoder writes for it.
//!
//! Only [`decode`](super::decode) may use this module, after `check_structure` has limited the
//! depth and the element count. Positional records, extension types and integers wider than 64 bits
//! are not supported.

use std::fmt;

use serde::de::{self, DeserializeSeed, Expected, Unexpected, Visitor};

/// The input does not decode to the expected type.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ReadError(Box<str>);

impl de::Error for ReadError {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self(message.to_string().into())
    }
}

/// An element: a scalar, or the head of a container with its number of elements.
#[derive(Clone, Copy, Debug)]
enum Element<'de> {
    Nil,
    Bool(bool),
    Unsigned(u64),
    Signed(i64),
    Float(f64),
    Text(&'de str),
    Bytes(&'de [u8]),
    List(usize),
    Map(usize),
}

impl Element<'_> {
    #[cold]
    fn type_error(self, expected: &dyn Expected) -> ReadError {
        let found = match self {
            Self::Nil => Unexpected::Unit,
            Self::Bool(value) => Unexpected::Bool(value),
            Self::Unsigned(value) => Unexpected::Unsigned(value),
            Self::Signed(value) => Unexpected::Signed(value),
            Self::Float(value) => Unexpected::Float(value),
            Self::Text(value) => Unexpected::Str(value),
            Self::Bytes(value) => Unexpected::Bytes(value),
            Self::List(_) => Unexpected::Seq,
            Self::Map(_) => Unexpected::Map,
        };
        de::Error::invalid_type(found, expected)
    }
}

/// Reads elements one after the other.
pub(super) struct Reader<'de> {
    rest: &'de [u8],
}

impl<'de> Reader<'de> {
    pub(super) fn new(bytes: &'de [u8]) -> Self {
        Self { rest: bytes }
    }

    fn take(&mut self, n_bytes: usize) -> Result<&'de [u8], ReadError> {
        let (taken, rest) = self.rest.split_at_checked(n_bytes).ok_or_else(truncated)?;
        self.rest = rest;
        Ok(taken)
    }

    fn number<const N: usize>(&mut self) -> Result<[u8; N], ReadError> {
        let (taken, rest) = self.rest.split_first_chunk().ok_or_else(truncated)?;
        self.rest = rest;
        Ok(*taken)
    }

    /// Reads a big-endian length of 1, 2 or 4 bytes.
    fn length(&mut self, n_bytes: usize) -> Result<usize, ReadError> {
        let bytes = self.take(n_bytes)?;
        Ok(bytes.iter().fold(0, |length, byte| length << 8 | usize::from(*byte)))
    }

    fn text(&mut self, n_bytes: usize) -> Result<Element<'de>, ReadError> {
        let text = std::str::from_utf8(self.take(n_bytes)?);
        text.map(Element::Text).map_err(|_| ReadError("a text is not valid UTF-8".into()))
    }

    fn element(&mut self) -> Result<Element<'de>, ReadError> {
        let [marker] = self.number()?;
        Ok(match marker {
            0x00..=0x7f => Element::Unsigned(marker.into()),
            0x80..=0x8f => Element::Map((marker & 0x0f).into()),
            0x90..=0x9f => Element::List((marker & 0x0f).into()),
            0xa0..=0xbf => self.text((marker & 0x1f).into())?,
            0xc0 => Element::Nil,
            0xc2 | 0xc3 => Element::Bool(marker == 0xc3),
            0xc4..=0xc6 => {
                let n_bytes = self.length(1 << (marker - 0xc4))?;
                Element::Bytes(self.take(n_bytes)?)
            }
            0xca => Element::Float(f32::from_be_bytes(self.number()?).into()),
            0xcb => Element::Float(f64::from_be_bytes(self.number()?)),
            0xcc => Element::Unsigned(u8::from_be_bytes(self.number()?).into()),
            0xcd => Element::Unsigned(u16::from_be_bytes(self.number()?).into()),
            0xce => Element::Unsigned(u32::from_be_bytes(self.number()?).into()),
            0xcf => Element::Unsigned(u64::from_be_bytes(self.number()?)),
            0xd0 => Element::Signed(i8::from_be_bytes(self.number()?).into()),
            0xd1 => Element::Signed(i16::from_be_bytes(self.number()?).into()),
            0xd2 => Element::Signed(i32::from_be_bytes(self.number()?).into()),
            0xd3 => Element::Signed(i64::from_be_bytes(self.number()?)),
            0xd9..=0xdb => {
                let n_bytes = self.length(1 << (marker - 0xd9))?;
                self.text(n_bytes)?
            }
            0xdc | 0xdd => Element::List(self.length(2 << (marker - 0xdc))?),
            0xde | 0xdf => Element::Map(self.length(2 << (marker - 0xde))?),
            0xe0..=0xff => Element::Signed(marker.cast_signed().into()),
            0xc1 | 0xc7..=0xc9 | 0xd4..=0xd8 => {
                return Err(ReadError(format!("unexpected marker {marker:#04x}").into()));
            }
        })
    }

    /// Skips one value, including its children.
    fn skip(&mut self) -> Result<(), ReadError> {
        let mut n_left = 1_usize;
        while n_left > 0 {
            n_left -= 1;
            n_left += match self.element()? {
                Element::List(n) => n,
                Element::Map(n) => 2 * n,
                _ => 0,
            };
        }
        Ok(())
    }

    fn text_value<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value, ReadError> {
        match self.element()? {
            Element::Text(value) => visitor.visit_borrowed_str(value),
            other => Err(other.type_error(&visitor)),
        }
    }

    fn bytes_value<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value, ReadError> {
        match self.element()? {
            Element::Bytes(value) => visitor.visit_borrowed_bytes(value),
            other => Err(other.type_error(&visitor)),
        }
    }

    fn number_value<V: Visitor<'de>>(&mut self, visitor: V) -> Result<V::Value, ReadError> {
        match self.element()? {
            Element::Unsigned(value) => visitor.visit_u64(value),
            Element::Signed(value) => visitor.visit_i64(value),
            Element::Float(value) => visitor.visit_f64(value),
            other => Err(other.type_error(&visitor)),
        }
    }

    fn list<V: Visitor<'de>>(&mut self, n: usize, visitor: V) -> Result<V::Value, ReadError> {
        let mut elements = Elements { reader: self, n_left: n };
        let value = visitor.visit_seq(&mut elements)?;
        elements.ensure_all_read()?;
        Ok(value)
    }

    fn map<V: Visitor<'de>>(&mut self, n: usize, visitor: V) -> Result<V::Value, ReadError> {
        let mut elements = Elements { reader: self, n_left: n };
        let value = visitor.visit_map(&mut elements)?;
        elements.ensure_all_read()?;
        Ok(value)
    }
}

#[cold]
fn truncated() -> ReadError {
    ReadError("the bytes end inside a value".into())
}

/// Implements several methods of [`de::Deserializer`] by forwarding them to one function.
macro_rules! forward_to {
    ($target:ident: $($method:ident)*) => { $(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
            self.$target(visitor)
        }
    )* };
}

impl<'de> de::Deserializer<'de> for &mut Reader<'de> {
    type Error = ReadError;

    fn is_human_readable(&self) -> bool {
        false
    }

    forward_to! { number_value:
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64
        deserialize_f32 deserialize_f64
    }
    forward_to! { text_value:
        deserialize_char deserialize_str deserialize_string deserialize_identifier
    }
    forward_to! { bytes_value: deserialize_bytes deserialize_byte_buf }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        match self.element()? {
            Element::Bool(value) => visitor.visit_bool(value),
            other => Err(other.type_error(&visitor)),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        match self.element()? {
            Element::List(n) => self.list(n, visitor),
            other => Err(other.type_error(&visitor)),
        }
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        match self.element()? {
            Element::Map(n) => self.map(n, visitor),
            other => Err(other.type_error(&visitor)),
        }
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        match self.element()? {
            Element::Nil => visitor.visit_unit(),
            Element::Bool(value) => visitor.visit_bool(value),
            Element::Unsigned(value) => visitor.visit_u64(value),
            Element::Signed(value) => visitor.visit_i64(value),
            Element::Float(value) => visitor.visit_f64(value),
            Element::Text(value) => visitor.visit_borrowed_str(value),
            Element::Bytes(value) => visitor.visit_borrowed_bytes(value),
            Element::List(n) => self.list(n, visitor),
            Element::Map(n) => self.map(n, visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        match self.rest.split_first() {
            Some((0xc0, rest)) => {
                self.rest = rest;
                visitor.visit_none()
            }
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        match self.element()? {
            // The encoder writes a struct without fields as an empty list.
            Element::Nil | Element::List(0) => visitor.visit_unit(),
            other => Err(other.type_error(&visitor)),
        }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, ReadError> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, ReadError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        _len: usize,
        visitor: V,
    ) -> Result<V::Value, ReadError> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _len: usize,
        visitor: V,
    ) -> Result<V::Value, ReadError> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ReadError> {
        self.deserialize_map(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ReadError> {
        // A variant is either its name, or a one-entry map from its name to its content.
        let has_content = match self.rest.first() {
            Some(0x81) => {
                self.rest = &self.rest[1..];
                true
            }
            _ => false,
        };
        visitor.visit_enum(Variant { reader: self, has_content })
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ReadError> {
        self.skip()?;
        visitor.visit_unit()
    }
}

/// The elements of a list or a map.
struct Elements<'a, 'de> {
    reader: &'a mut Reader<'de>,
    n_left: usize,
}

impl Elements<'_, '_> {
    fn ensure_all_read(&self) -> Result<(), ReadError> {
        match self.n_left {
            0 => Ok(()),
            n => Err(ReadError(format!("{n} elements too many").into())),
        }
    }
}

impl<'de> de::SeqAccess<'de> for &mut Elements<'_, 'de> {
    type Error = ReadError;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, ReadError> {
        let Some(n_left) = self.n_left.checked_sub(1) else { return Ok(None) };
        self.n_left = n_left;
        seed.deserialize(&mut *self.reader).map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.n_left)
    }
}

impl<'de> de::MapAccess<'de> for &mut Elements<'_, 'de> {
    type Error = ReadError;

    fn next_key_seed<K: DeserializeSeed<'de>>(
        &mut self,
        seed: K,
    ) -> Result<Option<K::Value>, ReadError> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, ReadError> {
        seed.deserialize(&mut *self.reader)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.n_left)
    }
}

/// A variant of an enum, whose name comes next.
struct Variant<'a, 'de> {
    reader: &'a mut Reader<'de>,
    has_content: bool,
}

impl<'a, 'de> Variant<'a, 'de> {
    fn content(self) -> Result<&'a mut Reader<'de>, ReadError> {
        if self.has_content {
            Ok(self.reader)
        } else {
            Err(ReadError("a variant lacks its content".into()))
        }
    }
}

impl<'de> de::EnumAccess<'de> for Variant<'_, 'de> {
    type Error = ReadError;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self), ReadError> {
        let name = seed.deserialize(&mut *self.reader)?;
        Ok((name, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_, 'de> {
    type Error = ReadError;

    fn unit_variant(self) -> Result<(), ReadError> {
        if self.has_content { de::Deserialize::deserialize(self.reader) } else { Ok(()) }
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, ReadError> {
        seed.deserialize(self.content()?)
    }

    fn tuple_variant<V: Visitor<'de>>(
        self,
        _len: usize,
        visitor: V,
    ) -> Result<V::Value, ReadError> {
        de::Deserializer::deserialize_seq(self.content()?, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ReadError> {
        de::Deserializer::deserialize_map(self.content()?, visitor)
    }
}
