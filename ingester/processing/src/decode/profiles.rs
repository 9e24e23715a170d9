//! Code shared by the decoders of all profile formats.
//!
//! A decoder fills one [`DecodedProfile`] per upload and passes it to a [`ProfileSink`]. `DecodedProfile`
//! enforces the limits and normalizes the labels, so both are the same for every format.

mod decoded;
pub mod folded;
pub mod jfr;
mod labels;
pub mod multipart;
pub mod otlp;
pub mod params;
pub mod pprof;
pub mod push;
pub mod speedscope;

use tricord_model::Labels;
use tricord_profile::{MAX_STACK_DEPTH, ProfileChunk, ProfileId};

use crate::error::Error;

pub use decoded::DecodedProfile;

/// The limits for one upload.
#[derive(Clone, Copy, Debug)]
pub struct ProfileLimits {
    /// Maximum size after decompression.
    pub max_bytes: usize,
    /// Maximum number of samples that differ in type, stack, span or labels.
    pub max_samples: usize,
    /// Maximum number of frames in a stack. It must not exceed [`MAX_STACK_DEPTH`].
    pub max_stack_depth: usize,
    /// Maximum number of distinct sets of sample labels.
    pub max_label_sets: usize,
}

impl Default for ProfileLimits {
    fn default() -> Self {
        Self {
            max_bytes: 16 << 20,
            max_samples: 250_000,
            max_stack_depth: MAX_STACK_DEPTH,
            max_label_sets: 1000,
        }
    }
}

impl ProfileLimits {
    /// Returns the error for an upload that exceeds `max_bytes`.
    pub fn size_error(self) -> Error {
        Error::TooLarge(format!(
            "profile exceeds the limit of {} bytes after decompression; upload shorter profiles or raise \
             ingester.max_profile_bytes",
            self.max_bytes
        ))
    }

    fn check_size(self, bytes: usize) -> Result<(), Error> {
        if bytes > self.max_bytes { Err(self.size_error()) } else { Ok(()) }
    }

    fn check_stack_depth(self, depth: usize) -> Result<(), Error> {
        let limit = self.max_stack_depth.min(MAX_STACK_DEPTH);
        if depth > limit {
            return Err(Error::TooLarge(format!(
                "profile has a stack that exceeds the limit of {limit} frames \
                 (ingester.max_profile_stack_depth); limit the stack depth in the profiler"
            )));
        }
        Ok(())
    }
}

/// The properties that all profiles of an upload share.
#[derive(Clone, Debug)]
pub struct ProfileUpload {
    /// The labels as the client sent them, including the service.
    pub labels: Labels,
    /// The start in milliseconds since the Unix epoch.
    pub time_ms: i64,
    /// The duration in nanoseconds; 0 if unknown.
    pub duration_ns: u64,
    /// The ID that identifies retries of the upload.
    pub id: ProfileId,
    /// The sampling frequency, for formats that count samples instead of measuring time.
    pub sample_rate_hz: u32,
}

/// Destination for decoded uploads.
pub trait ProfileSink {
    /// Adds an upload.
    ///
    /// # Errors
    /// [`Error::TooLarge`] if the uploads of the request are too large in total. The request must then fail.
    fn push_profile(&mut self, profile: DecodedProfile) -> Result<(), Error>;
    /// Counts one rejected profile. The request continues.
    fn reject_profile(&mut self, reason: String);
}

/// A sink that keeps its input in memory, for tests and fuzzing.
#[derive(Debug, Default)]
pub struct CollectedProfiles {
    /// One chunk per upload.
    pub chunks: Vec<ProfileChunk>,
    /// One reason per rejected profile.
    pub rejected: Vec<String>,
}

impl ProfileSink for CollectedProfiles {
    fn push_profile(&mut self, profile: DecodedProfile) -> Result<(), Error> {
        self.chunks.push(profile.finish());
        Ok(())
    }

    fn reject_profile(&mut self, reason: String) {
        self.rejected.push(reason);
    }
}

#[cfg(test)]
pub(crate) mod tests;
