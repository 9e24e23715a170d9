//! Reader for Thrift's binary and compact protocols.
//!
//! It is written by hand so that every list element is charged to the request's [`DecodeBudget`]. Generated
//! Thrift code allocates a list by its declared length.

use tricord_ingest_types::{DecodeBudget, Error};
use tricord_model::codec::{CodecError, Reader};

use super::convert::STRUCT_COST_FACTOR;

/// The nesting limit for the values of unknown fields.
const MAX_SKIP_DEPTH: u32 = 16;
const COMPACT_PROTOCOL_ID: u8 = 0x82;
const COMPACT_TRUE: u8 = 1;

/// The type of a field or of a list's elements. A set is read as a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ThriftType {
    Bool,
    Byte,
    I16,
    I32,
    I64,
    Double,
    Binary,
    List,
    Map,
    Struct,
}

/// A cursor over a Thrift message. Every value takes at least one byte, so the input bounds all loops.
pub(super) struct ThriftReader<'a> {
    input: Reader<'a>,
    is_compact: bool,
    /// The value of the current boolean field, which the compact protocol stores in the field's header.
    header_bool: Option<bool>,
    budget: &'a mut DecodeBudget,
}

fn invalid(reason: impl std::fmt::Display) -> Error {
    Error::Invalid(format!("invalid Jaeger Thrift message: {reason}"))
}

impl<'a> ThriftReader<'a> {
    /// Creates a reader for a struct in the binary protocol.
    pub(super) fn new(input: &'a [u8], budget: &'a mut DecodeBudget) -> Self {
        Self { input: Reader::new(input), is_compact: false, header_bool: None, budget }
    }

    /// Reads the header of a call, switches to its protocol, and returns the method name.
    pub(super) fn read_call_header(&mut self) -> Result<&'a [u8], Error> {
        match self.read_array()? {
            [COMPACT_PROTOCOL_ID, _] => {
                self.is_compact = true;
                let _sequence = self.read_length()?;
                self.read_binary()
            }
            [0x80, 0x01] => {
                let _call_type: [u8; 2] = self.read_array()?;
                let method = self.read_binary()?;
                let _sequence = self.read_i32()?;
                Ok(method)
            }
            _ => Err(invalid("expected a call in the compact or binary protocol")),
        }
    }

    /// Calls `visit` with the ID and type of each field. It must read or skip the field's value.
    pub(super) fn read_struct(
        &mut self,
        mut visit: impl FnMut(&mut Self, (i16, ThriftType)) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut id = 0i16;
        loop {
            let header = self.read_byte()?;
            if header == 0 {
                return Ok(());
            }
            let delta = header >> 4;
            let field_type = self.parse_type(header)?;
            id = if self.is_compact && delta > 0 { id.wrapping_add(delta.into()) } else { self.read_i16()? };
            if self.is_compact && field_type == ThriftType::Bool {
                self.header_bool = Some(header & 0x0f == COMPACT_TRUE);
            }
            visit(self, (id, field_type))?;
        }
    }

    /// Reads a list of structs.
    pub(super) fn read_list<T>(&mut self, read: fn(&mut Self) -> Result<T, Error>) -> Result<Vec<T>, Error> {
        let (element_type, length) = self.read_list_header()?;
        if element_type != ThriftType::Struct {
            return Err(invalid("expected a list of structs"));
        }
        self.budget.charge(length.saturating_mul(size_of::<T>() * STRUCT_COST_FACTOR))?;
        (0..length).map(|_| read(self)).collect()
    }

    pub(super) fn read_bool(&mut self) -> Result<bool, Error> {
        self.header_bool.take().map_or_else(|| Ok(self.read_byte()? == 1), Ok)
    }

    fn read_i16(&mut self) -> Result<i16, Error> {
        Ok(if self.is_compact { self.read_i64()? as i16 } else { i16::from_be_bytes(self.read_array()?) })
    }

    pub(super) fn read_i32(&mut self) -> Result<i32, Error> {
        Ok(if self.is_compact { self.read_i64()? as i32 } else { i32::from_be_bytes(self.read_array()?) })
    }

    pub(super) fn read_i64(&mut self) -> Result<i64, Error> {
        if self.is_compact {
            self.input.i64().map_err(invalid)
        } else {
            self.read_array().map(i64::from_be_bytes)
        }
    }

    pub(super) fn read_double(&mut self) -> Result<f64, Error> {
        let bytes = self.read_array()?;
        Ok(if self.is_compact { f64::from_le_bytes(bytes) } else { f64::from_be_bytes(bytes) })
    }

    pub(super) fn read_binary(&mut self) -> Result<&'a [u8], Error> {
        let length = self.read_length()?;
        self.input.raw(length).map_err(invalid)
    }

    /// Reads a string, and replaces invalid UTF-8.
    pub(super) fn read_string(&mut self) -> Result<String, Error> {
        Ok(String::from_utf8_lossy(self.read_binary()?).into_owned())
    }

    pub(super) fn skip(&mut self, value_type: ThriftType) -> Result<(), Error> {
        self.skip_nested(value_type, 0)
    }

    fn skip_nested(&mut self, value_type: ThriftType, depth: u32) -> Result<(), Error> {
        if depth > MAX_SKIP_DEPTH {
            return Err(invalid(format!("values are nested deeper than {MAX_SKIP_DEPTH} levels")));
        }

        match value_type {
            ThriftType::Bool => self.read_bool().map(drop),
            ThriftType::Byte => self.read_byte().map(drop),
            ThriftType::I16 => self.read_i16().map(drop),
            ThriftType::I32 => self.read_i32().map(drop),
            ThriftType::I64 => self.read_i64().map(drop),
            ThriftType::Double => self.read_double().map(drop),
            ThriftType::Binary => self.read_binary().map(drop),
            ThriftType::Struct => {
                self.read_struct(|reader, (_, field_type)| reader.skip_nested(field_type, depth + 1))
            }
            ThriftType::List => {
                let (element_type, length) = self.read_list_header()?;
                (0..length).try_for_each(|_| self.skip_nested(element_type, depth + 1))
            }
            ThriftType::Map => {
                let (codes, length) = self.read_map_header()?;
                for code in (0..length).flat_map(|_| codes) {
                    self.skip_nested(self.parse_type(code)?, depth + 1)?;
                }
                Ok(())
            }
        }
    }

    fn read_list_header(&mut self) -> Result<(ThriftType, usize), Error> {
        let header = self.read_byte()?;
        let short_length = usize::from(header >> 4);
        let length = if self.is_compact && short_length < 15 { short_length } else { self.read_length()? };
        if length > self.input.rest().len() {
            return Err(invalid(CodecError::Truncated));
        }
        Ok((self.parse_type(header)?, length))
    }

    /// Returns the type codes of the keys and the values, and the number of entries.
    fn read_map_header(&mut self) -> Result<([u8; 2], usize), Error> {
        if !self.is_compact {
            return Ok((self.read_array()?, self.read_length()?));
        }
        let length = self.read_length()?;
        let codes = if length == 0 { 0 } else { self.read_byte()? };
        Ok(([codes >> 4, codes], length))
    }

    /// Parses a type code. The compact protocol has its own numbering, and uses only the low four bits.
    fn parse_type(&self, code: u8) -> Result<ThriftType, Error> {
        Ok(match (self.is_compact, if self.is_compact { code & 0x0f } else { code }) {
            (true, COMPACT_TRUE) | (_, 2) => ThriftType::Bool,
            (_, 3) => ThriftType::Byte,
            (true, 4) | (false, 6) => ThriftType::I16,
            (true, 5) | (false, 8) => ThriftType::I32,
            (true, 6) | (false, 10) => ThriftType::I64,
            (true, 7) | (false, 4) => ThriftType::Double,
            (true, 8) | (false, 11) => ThriftType::Binary,
            (true, 9 | 10) | (false, 14 | 15) => ThriftType::List,
            (true, 11) | (false, 13) => ThriftType::Map,
            (_, 12) => ThriftType::Struct,
            (_, unknown) => return Err(invalid(format!("unknown type {unknown}"))),
        })
    }

    fn read_length(&mut self) -> Result<usize, Error> {
        let length = if self.is_compact {
            self.input.u32().map_err(invalid)?
        } else {
            u32::from_be_bytes(self.read_array()?)
        };
        Ok(length as usize)
    }

    fn read_byte(&mut self) -> Result<u8, Error> {
        self.input.u8().map_err(invalid)
    }

    fn read_array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        <[u8; N]>::try_from(self.input.raw(N).map_err(invalid)?).map_err(invalid)
    }
}
