//! Decodes OTLP profiles (`v1development`, as of OTLP 1.10 and 1.11). The protocol is experimental.
//!
//! Each `Profile` message has one sample type and becomes one upload. All of them refer to the request's
//! dictionary, which is indexed once and read in place. An invalid profile is rejected on its own; a malformed
//! envelope or an exceeded [`ExpansionBudget`] fails the request.

mod dictionary;
mod samples;

use tricord_model::LabelsBuilder;
use tricord_model::protobuf::for_each_message;
use tricord_profile::{ProfileId, ProfileType, SERVICE_LABEL, UNKNOWN_SERVICE};

use self::dictionary::{Attribute, Dictionary, for_each_varint, parse_id, read_fields};
use self::samples::{SampleDecoder, push_attribute};
use super::{DecodedProfile, ProfileLimits, ProfileSink, ProfileUpload};
use crate::decode::expansion_budget::ExpansionBudget;
use crate::error::Error;

/// The budget that each profile is charged, in addition to its labels and samples.
const PROFILE_OVERHEAD_BYTES: usize = 1024;

/// Decodes an `ExportProfilesServiceRequest`. Profiles without a time get `now_ms`.
///
/// # Errors
/// [`Error::Invalid`] if the request is malformed outside of a profile, and [`Error::TooLarge`] if the request
/// as a whole exceeds a limit.
pub fn decode(
    request: &[u8],
    now_ms: i64,
    limits: ProfileLimits,
    sink: &mut dyn ProfileSink,
) -> Result<(), Error> {
    limits.check_size(request.len())?;
    let mut budget = ExpansionBudget::new(limits.max_bytes);
    let dictionary = Dictionary::parse(request, &mut budget)?;
    let request_id = ProfileId::from_content(&[request]);
    let mut decoder = RequestDecoder { dictionary, budget, limits, now_ms, request_id, profile_count: 0 };

    for_each_message(request, 1, |resource_profiles| {
        let [resource] = read_fields(resource_profiles)?;
        let attributes = decoder.resource_attributes(resource.bytes());
        decoder.budget.check()?;

        for_each_message(resource_profiles, 2, |scope_profiles| {
            for_each_message(scope_profiles, 2, |profile| {
                decoder.budget.charge_bytes(PROFILE_OVERHEAD_BYTES)?;
                let decoded = match &attributes {
                    Ok(attributes) => decoder.decode_profile(profile, attributes),
                    Err(error) => Err(error.clone()),
                };
                decoder.budget.check()?;

                match decoded {
                    Ok(decoded) => sink.push_profile(decoded)?,
                    Err(error) => sink.reject_profile(error.to_string()),
                }
                Ok(())
            })
        })
    })
}

struct RequestDecoder<'a> {
    dictionary: Dictionary<'a>,
    budget: ExpansionBudget,
    limits: ProfileLimits,
    now_ms: i64,
    /// A hash of the request. With `profile_count`, it identifies a profile without an ID across retries.
    request_id: ProfileId,
    profile_count: u64,
}

impl<'a> RequestDecoder<'a> {
    fn resource_attributes(&mut self, resource: &'a [u8]) -> Result<Vec<Attribute<'a>>, Error> {
        let mut attributes = Vec::new();
        for_each_message(resource, 1, |pair| {
            push_attribute(&mut attributes, self.dictionary.scalar_attribute(pair, &mut self.budget)?)
        })?;
        Ok(attributes)
    }

    fn decode_profile(
        &mut self,
        message: &[u8],
        resource: &[Attribute<'a>],
    ) -> Result<DecodedProfile, Error> {
        self.profile_count += 1;
        let [sample_type, _, time_ns, duration_ns, period_type, period, id] = read_fields(message)?;
        let (profile_type, scale) =
            self.profile_type(sample_type.bytes(), period_type.bytes(), period.number())?;
        let time_ms = match time_ns.number() {
            0 => self.now_ms,
            time_ns => (time_ns / 1_000_000).cast_signed(),
        };

        let mut id = ProfileId(parse_id(id.bytes(), "profile")?);
        if id == ProfileId::default() {
            let position = self.profile_count.to_le_bytes();
            let time = time_ms.to_le_bytes();
            id = ProfileId::from_content(&[
                self.request_id.0.as_slice(),
                position.as_slice(),
                time.as_slice(),
            ]);
        }

        let labels = self.profile_labels(message, resource)?.finish();
        // The sample rate is not used, because `scale` converts counts.
        let upload =
            ProfileUpload { labels, time_ms, duration_ns: duration_ns.number(), id, sample_rate_hz: 100 };
        let mut profile = DecodedProfile::new(upload, self.limits);
        let type_index = profile.add_type(profile_type)?;

        let mut samples =
            SampleDecoder::new(&self.dictionary, &mut self.budget, &mut profile, self.limits.max_stack_depth);
        let result = for_each_message(message, 2, |sample| samples.add_sample(sample, type_index, scale));
        // The work for a rejected profile counts too.
        self.budget.charge_bytes(profile.work_bytes())?;
        result.map(|()| profile)
    }

    /// Returns the type of a profile, and the factor that converts its values to the type's unit.
    fn profile_type(
        &mut self,
        sample_type: &[u8],
        period_type: &[u8],
        period: u64,
    ) -> Result<(ProfileType, u64), Error> {
        let (name, unit) = self.dictionary.value_type(sample_type, &mut self.budget)?;
        let (period_name, period_unit) = self.dictionary.value_type(period_type, &mut self.budget)?;
        let sample_type = (&*name, &*unit);
        let period_type = (&*period_name, &*period_unit);

        match (sample_type, period_type) {
            (("", _), _) => Err(Error::Invalid("profile has no sample type".to_owned())),
            // The eBPF profiler counts CPU samples.
            (("samples", "count"), ("cpu", "nanoseconds")) if period.cast_signed() > 0 => {
                Ok((ProfileType::cpu(), period))
            }
            (("off_cpu", _), _) => Ok((ProfileType::derive("off_cpu", sample_type, period_type, false), 1)),
            _ => Ok((ProfileType::derive("", sample_type, period_type, name == "wall"), 1)),
        }
    }

    /// Returns the attributes of the resource and of the profile, which take precedence, with a service.
    fn profile_labels(&mut self, message: &[u8], resource: &[Attribute<'a>]) -> Result<LabelsBuilder, Error> {
        let mut attributes = Vec::new();
        for_each_varint(message, 11, |index| {
            push_attribute(&mut attributes, self.dictionary.string_attribute(index, &mut self.budget)?)
        })?;

        let mut labels = LabelsBuilder::new();
        for (key, value) in resource.iter().chain(&attributes) {
            self.budget.charge_bytes(size_of::<Attribute<'_>>() + key.len() + value.len())?;
            let key: &str = key;
            labels.set(if key == "service.name" { SERVICE_LABEL } else { key }, value);
        }

        if labels.get(SERVICE_LABEL).is_none() {
            // The default of the OpenTelemetry semantic conventions.
            let service = match labels.get("process.executable.name") {
                Some(executable) => format!("{UNKNOWN_SERVICE}:{executable}"),
                None => UNKNOWN_SERVICE.to_owned(),
            };
            labels.set(SERVICE_LABEL, &service);
        }
        Ok(labels)
    }
}
