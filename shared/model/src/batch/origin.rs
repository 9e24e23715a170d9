//! The origins of a batch's series. They travel beside the encoded batch, so that release 0.3.0 ignores them.

/// The label that separates an OTLP input from the others that translate to the same series.
pub const COLLISION_LABEL: &str = "otel_collision";

/// Size of a run: the index of its first series and the fields of its origin, all little-endian.
const RUN_BYTES: usize = 28;

/// Hashes of the OTLP input from which a series was translated. They are equal on all ingesters, and become the value
/// of [`COLLISION_LABEL`], so changing them changes the identity of series.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// The resource's attributes.
    pub resource: u64,
    /// The names of the scope and the metric, and the parts of the point's attributes that labels lose.
    pub names: u32,
    /// The properties that an upgrade of the sender can change, such as the scope's version and the unit.
    pub details: u32,
    /// The start time of a data point whose sample is stored without one, such as a gauge's, or else 0.
    pub start_ms: i64,
}

impl Origin {
    /// The origin of a series that is not checked for collisions.
    pub const NONE: Self = Self { resource: 0, names: 0, details: 0, start_ms: 0 };

    /// Decodes the output of an [`OriginWriter`]. Yields the origin of each series, and never ends.
    pub fn decode_all(encoded: &[u8]) -> impl Iterator<Item = Self> + use<'_> {
        let mut runs = encoded.as_chunks::<RUN_BYTES>().0.iter().peekable();
        let mut current = Self::NONE;

        (0u32..).map(move |index| {
            if let Some(run) = runs.next_if(|run| run[..4] == index.to_le_bytes()) {
                current = Self {
                    resource: u64::from_le_bytes(field_at(run, 4)),
                    names: u32::from_le_bytes(field_at(run, 12)),
                    details: u32::from_le_bytes(field_at(run, 16)),
                    start_ms: i64::from_le_bytes(field_at(run, 20)),
                };
            }
            current
        })
    }
}

#[inline]
fn field_at<const N: usize>(run: &[u8; RUN_BYTES], offset: usize) -> [u8; N] {
    std::array::from_fn(|index| run[offset + index])
}

/// Run-length encoder for the origins of a batch's series.
#[derive(Debug, Default)]
pub struct OriginWriter {
    encoded: Vec<u8>,
    current: Origin,
}

impl OriginWriter {
    /// Sets the origin of the series at `index` and of the following ones. Indexes must ascend.
    #[inline]
    pub fn push(&mut self, index: u32, origin: Origin) {
        if origin != self.current {
            self.current = origin;
            self.encoded.extend(index.to_le_bytes());
            self.encoded.extend(origin.resource.to_le_bytes());
            self.encoded.extend(origin.names.to_le_bytes());
            self.encoded.extend(origin.details.to_le_bytes());
            self.encoded.extend(origin.start_ms.to_le_bytes());
        }
    }

    /// Returns the encoded origins.
    #[must_use]
    pub fn finish(self) -> Vec<u8> {
        self.encoded
    }
}
