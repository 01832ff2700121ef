//! Connects rmp-serde's encoder to the types that it encodes, without compiling it again for each.
//!
//! rmp-serde hands nested values to four different serializers, so used directly it makes the
//! compiler generate up to four encoders for each type. Here it writes the scalars and the headers
//! of containers, and nested values come back to the [`Encoder`]. The tests check that the bytes
//! are the same.

use std::fmt::Display;
use std::io::{self, Write};

use rmp_serde::config::{DefaultConfig, StructMapConfig};
use serde::ser::{self, Serialize, Serializer};

use super::{CodecError, SCRATCH_BYTES_MAX};

/// rmp-serde's error, boxed so that a result fits in a register.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub(super) struct Error(Box<rmp_serde::encode::Error>);

impl ser::Error for Error {
    fn custom<T: Display>(message: T) -> Self {
        rmp_serde::encode::Error::custom(message).into()
    }
}

impl From<rmp_serde::encode::Error> for Error {
    #[cold]
    fn from(error: rmp_serde::encode::Error) -> Self {
        Self(Box::new(error))
    }
}

/// The one serializer that messages, files and hashes share.
pub(super) struct Encoder<'w> {
    inner: rmp_serde::Serializer<Vec<u8>, StructMapConfig<DefaultConfig>>,
    /// Gets the content of the buffer whenever that is full.
    writer: Option<&'w mut dyn Write>,
}

impl<'w> Encoder<'w> {
    pub(super) fn new(buffer: Vec<u8>, writer: Option<&'w mut dyn Write>) -> Self {
        Self { inner: rmp_serde::Serializer::new(buffer).with_struct_map(), writer }
    }

    /// Returns the buffer, given the result of serializing a value.
    pub(super) fn finish(mut self, written: Result<(), Error>) -> Result<Vec<u8>, CodecError> {
        written.map_err(|error| CodecError::Encode(*error.0))?;
        self.drain().map_err(CodecError::Write)?;
        Ok(self.inner.into_inner())
    }

    fn drain(&mut self) -> io::Result<()> {
        let Some(writer) = &mut self.writer else { return Ok(()) };
        writer.write_all(self.inner.get_ref())?;
        self.inner.get_mut().clear();
        Ok(())
    }

    // rmp-serde writes the header when a struct begins, and nothing when it ends.
    fn write_header(&mut self, kind: Kind, len: usize) -> Result<(), Error> {
        match kind {
            Kind::List => self.inner.serialize_tuple_struct("", len).map(drop)?,
            Kind::Map => self.inner.serialize_struct("", len).map(drop)?,
        }
        Ok(())
    }

    fn begin(&mut self, kind: Kind, len: usize) -> Result<Fixed<'_, 'w>, Error> {
        self.write_header(kind, len)?;
        Ok(Fixed(self))
    }

    fn begin_variant(&mut self, variant: &str) -> Result<(), Error> {
        self.write_header(Kind::Map, 1)?;
        self.serialize_str(variant)
    }

    fn begin_counted(&mut self, kind: Kind, len: Option<usize>) -> Result<Counted<'_, 'w>, Error> {
        let outer = match len {
            Some(len) => self.write_header(kind, len).map(|()| None)?,
            None => Some(Box::new(std::mem::replace(self, Self::new(Vec::new(), None)))),
        };
        Ok(Counted { encoder: self, kind, len: 0, outer })
    }
}

#[derive(Clone, Copy)]
enum Kind {
    List,
    Map,
}

macro_rules! forward_scalars {
    ($($method:ident($type:ty))*) => { $(
        fn $method(self, value: $type) -> Result<(), Error> {
            Ok(self.inner.$method(value)?)
        }
    )* };
}

impl<'a, 'w> Serializer for &'a mut Encoder<'w> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Counted<'a, 'w>;
    type SerializeMap = Counted<'a, 'w>;
    type SerializeTuple = Fixed<'a, 'w>;
    type SerializeTupleStruct = Fixed<'a, 'w>;
    type SerializeTupleVariant = Fixed<'a, 'w>;
    type SerializeStruct = Fixed<'a, 'w>;
    type SerializeStructVariant = Fixed<'a, 'w>;

    fn is_human_readable(&self) -> bool {
        false
    }

    forward_scalars! {
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64)
        serialize_i128(i128) serialize_u128(u128) serialize_f32(f32) serialize_f64(f64)
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8])
        serialize_unit_struct(&'static str)
    }

    fn serialize_unit(self) -> Result<(), Error> {
        Ok(self.inner.serialize_unit()?)
    }

    fn serialize_none(self) -> Result<(), Error> {
        Ok(self.inner.serialize_none()?)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Error> {
        value.serialize(self)
    }

    fn serialize_newtype_struct<T>(self, _name: &str, value: &T) -> Result<(), Error>
    where
        T: Serialize + ?Sized,
    {
        value.serialize(self)
    }

    fn serialize_unit_variant(self, _name: &str, _: u32, variant: &str) -> Result<(), Error> {
        self.serialize_str(variant)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _name: &str,
        _index: u32,
        variant: &str,
        value: &T,
    ) -> Result<(), Error> {
        self.begin_variant(variant)?;
        value.serialize(self)
    }

    fn serialize_tuple_variant(
        self,
        _name: &str,
        _index: u32,
        variant: &str,
        len: usize,
    ) -> Result<Fixed<'a, 'w>, Error> {
        self.begin_variant(variant)?;
        self.begin(Kind::List, len)
    }

    fn serialize_struct_variant(
        self,
        _name: &str,
        _index: u32,
        variant: &str,
        len: usize,
    ) -> Result<Fixed<'a, 'w>, Error> {
        self.begin_variant(variant)?;
        self.begin(Kind::Map, len)
    }

    fn serialize_tuple(self, len: usize) -> Result<Fixed<'a, 'w>, Error> {
        self.begin(Kind::List, len)
    }

    fn serialize_tuple_struct(self, _name: &str, len: usize) -> Result<Fixed<'a, 'w>, Error> {
        self.begin(Kind::List, len)
    }

    fn serialize_struct(self, _name: &str, len: usize) -> Result<Fixed<'a, 'w>, Error> {
        self.begin(Kind::Map, len)
    }

    fn serialize_seq(self, len: Option<usize>) -> Result<Counted<'a, 'w>, Error> {
        self.begin_counted(Kind::List, len)
    }

    fn serialize_map(self, len: Option<usize>) -> Result<Counted<'a, 'w>, Error> {
        self.begin_counted(Kind::Map, len)
    }
}

/// A tuple or a struct, whose header has been written.
pub(super) struct Fixed<'a, 'w>(&'a mut Encoder<'w>);

macro_rules! impl_for_fixed {
    ($($trait:ident::$method:ident($($name:ident)?))*) => { $(
        impl ser::$trait for Fixed<'_, '_> {
            type Ok = ();
            type Error = Error;

            fn $method<T>(&mut self, $($name: &'static str,)? value: &T) -> Result<(), Error>
            where
                T: Serialize + ?Sized,
            {
                $(self.0.serialize_str($name)?;)?
                value.serialize(&mut *self.0)
            }

            fn end(self) -> Result<(), Error> {
                Ok(())
            }
        }
    )* };
}

impl_for_fixed! {
    SerializeTuple::serialize_element()
    SerializeTupleStruct::serialize_field()
    SerializeTupleVariant::serialize_field()
    SerializeStruct::serialize_field(name)
    SerializeStructVariant::serialize_field(name)
}

/// A list or a map. If its length is unknown at first, as for a struct with flattened fields, its
/// content goes to an encoder of its own until the header can be written.
pub(super) struct Counted<'a, 'w> {
    encoder: &'a mut Encoder<'w>,
    kind: Kind,
    /// The number of items or entries so far.
    len: usize,
    /// The encoder that waits for the header.
    outer: Option<Box<Encoder<'w>>>,
}

impl Counted<'_, '_> {
    /// Only lists and maps make a value large, so the buffer is drained between their elements.
    fn begin_element(&mut self) -> Result<(), Error> {
        self.len += 1;
        if self.encoder.inner.get_ref().len() >= SCRATCH_BYTES_MAX {
            self.encoder.drain().map_err(<Error as ser::Error>::custom)?;
        }
        Ok(())
    }

    fn finish(self) -> Result<(), Error> {
        let Some(outer) = self.outer else { return Ok(()) };
        let content = std::mem::replace(self.encoder, *outer);
        self.encoder.write_header(self.kind, self.len)?;
        self.encoder.inner.get_mut().extend_from_slice(content.inner.get_ref());
        Ok(())
    }
}

impl ser::SerializeSeq for Counted<'_, '_> {
    type Ok = ();
    type Error = Error;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, item: &T) -> Result<(), Error> {
        self.begin_element()?;
        item.serialize(&mut *self.encoder)
    }

    fn end(self) -> Result<(), Error> {
        self.finish()
    }
}

impl ser::SerializeMap for Counted<'_, '_> {
    type Ok = ();
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Error> {
        self.begin_element()?;
        key.serialize(&mut *self.encoder)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
        value.serialize(&mut *self.encoder)
    }

    fn end(self) -> Result<(), Error> {
        self.finish()
    }
}
