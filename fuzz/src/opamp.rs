//! Targets for the agent control plane: OpAMP messages and policy definitions.

use tricord_agent_control::{AgentMessage, parse_policy};
use tricord_model::protobuf::put;

use crate::target::{FuzzTarget, text_seeds};

pub(crate) const TARGETS: &[FuzzTarget] = &[
    FuzzTarget::new("opamp", message_seeds, |input| drop(AgentMessage::decode(input))),
    FuzzTarget::new("agent-policy", policy_seeds, fuzz_policy),
];

fn field(number: u32, parts: &[&[u8]]) -> Vec<u8> {
    let mut out = Vec::new();
    put::bytes(number, &parts.concat(), &mut out);
    out
}

fn message_seeds() -> Vec<Vec<u8>> {
    let mut heartbeat = field(1, &[&[7; 16]]);
    put::varint(2, 5, &mut heartbeat);
    put::varint(4, 0x1803, &mut heartbeat);
    let attribute = |list: u32, key: &str| {
        field(list, &[&field(1, &[key.as_bytes()]), &field(2, &[&field(1, &[b"1.2"])])])
    };
    let description = field(3, &[&attribute(1, "service.name"), &attribute(2, "telemetry.sdk.version")]);
    let error = field(3, &[b"out of memory"]);
    let mut status = field(1, &[b"hash"]);
    put::varint(2, 3, &mut status);
    let full_state =
        [heartbeat.clone(), description, field(5, &[&error]), field(7, &[&status, &error]), field(9, &[])]
            .concat();
    AgentMessage::decode(&full_state).unwrap();
    vec![heartbeat, full_state]
}

fn policy_seeds() -> Vec<Vec<u8>> {
    text_seeds(&[
        r#"{"selector": {"service": "a", "min_version": "1.2", "max_version": "v2b0"}, "config": {"body": "x"}}"#,
        r#"{"sampling": {"rate": 0.5, "operations": {"a": 1}}, "rollout": {"percent": 5, "silence_timeout": "1m"}}"#,
    ])
}

/// An accepted policy must be readable after it has been stored.
fn fuzz_policy(input: &[u8]) {
    if let Ok(policy) = parse_policy(input) {
        parse_policy(&serde_json::to_vec(&policy).unwrap()).unwrap();
    }
}
