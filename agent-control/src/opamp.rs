//! The fields of OpAMP's `AgentToServer` and `ServerToAgent` messages that Tricord uses.

use bytes::Bytes;
use tricord_api::types::agents::{AgentConfigFile, AgentIdentity, ConfigStatus};
use tricord_engine::{Error, ErrorKind};
use tricord_model::protobuf::{self, ProtoFields, WireError, put};

/// Maximum size of an agent's message, before and after decompression.
pub const MAX_MESSAGE_BYTES: usize = 512 << 10;
/// Longer attributes, hashes and errors are truncated.
const MAX_TEXT_BYTES: usize = 256;
/// A UUID, or the text of a ULID in early versions of the protocol.
const UID_LENGTHS: [usize; 2] = [16, 26];
const ACCEPTS_REMOTE_CONFIG: u64 = 2;
const REPORTS_REMOTE_CONFIG: u64 = 0x1000;
/// `AcceptsStatus` and `OffersRemoteConfig`.
const SERVER_CAPABILITIES: u64 = 3;
const REPORT_FULL_STATE: u64 = 1;
/// The last health report of the Collector's supervisor, which sends no `agent_disconnect` over HTTP.
const SUPERVISOR_SHUTDOWN_ERROR: &str = "Supervisor is shutdown";

#[derive(Clone, Debug)]
pub(crate) struct ConfigReport {
    pub(crate) hash: String,
    pub(crate) status: ConfigStatus,
    pub(crate) error: String,
}

/// A message from an agent. Agents omit the parts that have not changed.
#[derive(Clone, Debug, Default)]
pub struct AgentMessage {
    pub(crate) uid: Bytes,
    /// `None` in a [keepalive](Self::to_keepalive).
    pub(crate) sequence: Option<u64>,
    pub(crate) identity: Option<AgentIdentity>,
    pub(crate) host: String,
    pub(crate) accepts_config: Option<bool>,
    pub(crate) omits_status: Option<bool>,
    pub(crate) health: Option<Result<(), String>>,
    pub(crate) config: Option<ConfigReport>,
    pub(crate) is_disconnecting: bool,
}

fn truncate(bytes: &[u8]) -> String {
    String::from_utf8_lossy(&bytes[..bytes.len().min(MAX_TEXT_BYTES)]).into_owned()
}

/// Returns the first of `keys` that is an identifying or non-identifying attribute of a description.
fn find_attribute(description: &[u8], keys: &[&str]) -> String {
    let value = keys.iter().find_map(|key| {
        protobuf::attribute_text(description, 1, key)
            .or_else(|| protobuf::attribute_text(description, 2, key))
    });
    truncate(value.unwrap_or_default().as_bytes())
}

fn decode_identity(description: &[u8]) -> AgentIdentity {
    let find = |keys: &[&str]| find_attribute(description, keys);
    AgentIdentity {
        service: find(&["service.name"]),
        instance: find(&["service.instance.id"]),
        environment: find(&["deployment.environment.name", "deployment.environment"]),
        // The service version is that of the agent only in a standalone agent, such as a collector.
        version: find(&["telemetry.distro.version", "telemetry.sdk.version", "service.version"]),
    }
}

fn decode_config_report(report: &[u8]) -> ConfigReport {
    let status = match protobuf::number(report, 2) {
        1 => ConfigStatus::Applied,
        3 => ConfigStatus::Failed,
        _ => ConfigStatus::Pending,
    };
    ConfigReport {
        hash: truncate(protobuf::bytes(report, 1)),
        status,
        error: truncate(protobuf::bytes(report, 3)),
    }
}

impl AgentMessage {
    /// Decodes an `AgentToServer` message.
    ///
    /// # Errors
    /// [`Error::BadData`] if the message is malformed or has no valid instance UID.
    pub fn decode(encoded: &[u8]) -> Result<Self, Error> {
        let invalid = |reason: String| Error::BadData(format!("invalid OpAMP message: {reason}"));
        let mut message = Self::decode_fields(encoded).map_err(|error| invalid(error.to_string()))?;
        if !UID_LENGTHS.contains(&message.uid.len()) {
            return Err(invalid(format!("instance_uid has {} bytes instead of 16", message.uid.len())));
        }
        if let Some(identity) = message.identity.as_mut().filter(|identity| identity.instance.is_empty()) {
            identity.instance = hex::encode(&message.uid);
        }
        Ok(message)
    }

    fn decode_fields(encoded: &[u8]) -> Result<Self, WireError> {
        let mut message = Self { sequence: Some(0), ..Self::default() };
        let mut fields = ProtoFields(encoded);
        while let Some((number, value)) = fields.try_next()? {
            match number {
                1 => message.uid = Bytes::copy_from_slice(value.try_bytes(number)?),
                2 => message.sequence = Some(value.try_varint(number)?),
                3 => {
                    let description = value.try_bytes(number)?;
                    message.identity = Some(decode_identity(description));
                    message.host = find_attribute(description, &["host.name"]);
                }
                4 => {
                    let capabilities = value.try_varint(number)?;
                    message.accepts_config = Some(capabilities & ACCEPTS_REMOTE_CONFIG != 0);
                    message.omits_status = Some(capabilities & REPORTS_REMOTE_CONFIG == 0);
                }
                5 => {
                    let health = value.try_bytes(number)?;
                    message.health = Some(match protobuf::number(health, 1) {
                        0 => Err(truncate(protobuf::bytes(health, 3))),
                        _ => Ok(()),
                    });
                    message.is_disconnecting |= protobuf::text(health, 3) == SUPERVISOR_SHUTDOWN_ERROR;
                }
                7 => message.config = Some(decode_config_report(value.try_bytes(number)?)),
                9 => message.is_disconnecting = true,
                _ => {}
            }
        }
        Ok(message)
    }

    /// Returns a message that reports only that the agent's connection is still open.
    #[must_use]
    pub fn to_keepalive(&self) -> Self {
        Self { uid: self.uid.clone(), is_disconnecting: self.is_disconnecting, ..Self::default() }
    }
}

#[derive(Debug)]
pub(crate) struct ConfigOffer {
    pub(crate) hash: String,
    pub(crate) file: AgentConfigFile,
}

impl ConfigOffer {
    fn encode(&self) -> Vec<u8> {
        let mut file = Vec::new();
        put::bytes(1, self.file.body.as_bytes(), &mut file);
        put::bytes(2, self.file.content_type.as_bytes(), &mut file);

        let mut entry = Vec::new();
        put::bytes(1, self.file.name.as_bytes(), &mut entry);
        put::bytes(2, &file, &mut entry);

        let mut map = Vec::new();
        put::bytes(1, &entry, &mut map);

        let mut out = Vec::new();
        put::bytes(1, &map, &mut out);
        put::bytes(2, self.hash.as_bytes(), &mut out);
        out
    }
}

/// The response to an [`AgentMessage`].
#[derive(Debug)]
pub struct ServerMessage {
    pub(crate) uid: Bytes,
    pub(crate) offer: Option<ConfigOffer>,
    pub(crate) needs_full_state: bool,
}

impl ServerMessage {
    /// Returns whether the message requires no action from the agent.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.offer.is_none() && !self.needs_full_state
    }

    /// Encodes a `ServerToAgent` message.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        put::bytes(1, &self.uid, &mut out);
        if let Some(offer) = &self.offer {
            put::bytes(3, &offer.encode(), &mut out);
        }
        if self.needs_full_state {
            put::varint(6, REPORT_FULL_STATE, &mut out);
        }
        put::varint(7, SERVER_CAPABILITIES, &mut out);
        out
    }
}

/// Encodes a `ServerToAgent` message with an error of type `BadRequest` or `Unavailable`.
#[must_use]
pub fn encode_error(error: &Error) -> Vec<u8> {
    let error_type = if error.kind() == ErrorKind::BadData { 1 } else { 2 };
    let mut response = Vec::new();
    put::varint(1, error_type, &mut response);
    put::bytes(2, error.to_string().as_bytes(), &mut response);

    let mut out = Vec::new();
    put::bytes(2, &response, &mut out);
    out
}
