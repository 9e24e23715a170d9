//! Profile chunks: profiles with their own symbols, as they are sent to data nodes and stored in the WAL.
//!
//! An encoded chunk is a version byte, the [`Symbols`], the number of profiles, and for each profile its
//! header, spans and rows.

use tricord_model::codec::{CodecError, Reader, Writer};

use crate::interner::{SymbolInterner, SymbolRemap};
use crate::profile::Profile;
use crate::symbols::Symbols;

/// Maximum size of an encoded chunk in a write. Decoding allocates memory in proportion to this size.
pub const MAX_CHUNK_BYTES: usize = 32 << 20;

const VERSION: u8 = 1;

/// Profiles with the symbols that their rows refer to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProfileChunk {
    /// The stacks of all profiles.
    pub symbols: Symbols,
    /// The profiles, which may belong to different services.
    pub profiles: Vec<Profile>,
}

impl ProfileChunk {
    /// Encodes the chunk. The caller must check the result against [`MAX_CHUNK_BYTES`].
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![VERSION];
        self.write(&mut Writer::new(&mut bytes));
        bytes
    }

    /// Decodes the output of [`ProfileChunk::encode`]. In the result, every ID is in range, every total is
    /// correct, and every profile has a type and a service.
    ///
    /// # Errors
    /// [`CodecError`] if the input is malformed, exceeds a limit or has a newer version.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        if bytes.len() > MAX_CHUNK_BYTES {
            return Err(CodecError::Invalid("profile chunk exceeds the limit of 32 MiB"));
        }
        let input = &mut Reader::new(bytes);
        if input.u8()? != VERSION {
            return Err(CodecError::Invalid("unsupported profile chunk version"));
        }
        let chunk = Self::read(input)?;
        if input.is_empty() { Ok(chunk) } else { Err(CodecError::Invalid("trailing bytes after profiles")) }
    }

    /// Returns the estimated memory usage in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.symbols.memory_bytes() + self.profiles.iter().map(Profile::memory_bytes).sum::<usize>()
    }

    pub(crate) fn write(&self, out: &mut Writer<'_>) {
        self.symbols.encode(out);
        out.u64(self.profiles.len() as u64);
        self.profiles.iter().for_each(|profile| profile.encode(out));
    }

    pub(crate) fn read(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let symbols = Symbols::decode(input)?;
        let mut profiles = Vec::new();
        for _ in 0..input.count(1)? {
            profiles.push(Profile::decode(input, symbols.stack_count())?);
        }
        Ok(Self { symbols, profiles })
    }
}

/// Collects profiles from several symbol tables into a chunk that has only the symbols they use.
#[derive(Clone, Debug, Default)]
pub struct ChunkBuilder {
    interner: SymbolInterner,
    profiles: Vec<Profile>,
}

impl ChunkBuilder {
    /// Adds profiles whose rows refer to `symbols`.
    pub fn add(&mut self, symbols: &Symbols, profiles: impl IntoIterator<Item = Profile>) {
        let mut remap = SymbolRemap::new(symbols);
        for mut profile in profiles {
            profile.renumber(&mut remap, &mut self.interner);
            self.profiles.push(profile);
        }
    }

    /// Returns the symbols of the profiles added so far.
    #[must_use]
    pub fn symbols(&self) -> &Symbols {
        self.interner.symbols()
    }

    /// Returns the chunk.
    #[must_use]
    pub fn finish(self) -> ProfileChunk {
        ProfileChunk { symbols: self.interner.into_symbols(), profiles: self.profiles }
    }
}
