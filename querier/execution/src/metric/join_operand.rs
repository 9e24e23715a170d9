//! The operand of a join that the proxy has sent with a fragment.

use std::sync::OnceLock;

use tricord_fragment::{Partial, PartialBody};
use tricord_promql::ast::{Expr, ExprKind};
use tricord_promql::eval::BroadcastOperand;

use crate::{Error, invalid};

/// An operand that the first worker decodes, so that the thread of the request is not blocked.
pub(super) struct EncodedOperand {
    /// Empty if the fragment has no operand.
    encoded: Vec<u8>,
    decoded: OnceLock<Result<BroadcastOperand, String>>,
}

impl EncodedOperand {
    pub(super) fn new(encoded: Vec<u8>) -> Self {
        Self { encoded, decoded: OnceLock::new() }
    }

    /// Returns the operand of the join at the root of `expr`, if there is one.
    pub(super) fn get(&self, expr: &Expr) -> Result<Option<&BroadcastOperand>, Error> {
        if self.encoded.is_empty() {
            return Ok(None);
        }

        let decoded = self.decoded.get_or_init(|| self.decode(expr));
        decoded.as_ref().map(Some).map_err(|reason| invalid(format!("invalid operand of a join: {reason}")))
    }

    fn decode(&self, expr: &Expr) -> Result<BroadcastOperand, String> {
        let partial = Partial::decode(&self.encoded).map_err(|error| error.to_string())?;
        let matching = match &expr.kind {
            ExprKind::Binary(binary) => binary.matching.as_ref(),
            _ => None,
        };

        match (partial.body, matching) {
            (PartialBody::Columns(columns), Some(matching)) => Ok(BroadcastOperand::new(columns, matching)),
            _ => Err("expected columns and a binary operator".to_owned()),
        }
    }
}
