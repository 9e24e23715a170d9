//! RPC handlers for the settings of tenants that are part of the shard map: limits, write relabeling rules and tokens.

use tricord_auth::audit_detail;
use tricord_metadata_client::convert;
use tricord_model::Tenant;
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind};

use super::MetadataMember;
use super::requests::credential_change;
use crate::state::{CommandReply, MetadataCommand};

impl MetadataMember {
    pub(super) async fn update_limits(
        &self,
        request: pb::SetLimitsRequest,
    ) -> Result<pb::SetLimitsResponse, Error> {
        let group = self.require_leader()?;
        audit_detail("tenant", &request.tenant);
        let tenant = Tenant::new(&request.tenant)?;
        if tenant == Tenant::self_monitoring() {
            return Err(Error::new(
                ErrorKind::Invalid,
                "cannot set limits for Tricord's self-monitoring tenant",
            ));
        }

        let limits = convert::limits_from_proto(&request.limits.unwrap_or_default());
        let command =
            MetadataCommand::Limits { tenant: request.tenant.clone(), limits, clear: request.clear };
        group.write(command).await?;

        let state = self.state();
        let limits = state.limits.get(&request.tenant).map(convert::limits_to_proto);
        Ok(pb::SetLimitsResponse { limits })
    }

    pub(super) async fn update_write_rules(
        &self,
        request: pb::SetWriteRulesRequest,
    ) -> Result<pb::SetWriteRulesResponse, Error> {
        let group = self.require_leader()?;
        let pb::SetWriteRulesRequest { tenant, text, expected } = request;
        if Tenant::new(&tenant)? == Tenant::self_monitoring() {
            let message = "cannot set write relabeling rules for Tricord's self-monitoring tenant";
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        match group.write(MetadataCommand::WriteRules { tenant, text, expected }).await? {
            CommandReply::Revision(revision) => {
                Ok(pb::SetWriteRulesResponse { revision, map_version: self.state().version })
            }
            _ => Err(Error::internal("unexpected reply to a change of write relabeling rules")),
        }
    }

    pub(super) async fn update_credential(
        &self,
        request: pb::SetCredentialRequest,
    ) -> Result<pb::SetCredentialResponse, Error> {
        let group = self.require_leader()?;
        let pb::SetCredentialRequest { name, tenants, rights, remove, .. } = &request;
        // `withdraw` is omitted, because an operator may have passed the secret instead of its ID.
        let revokes = *remove || !request.withdraw.is_empty();
        audit_detail("token", &format!("{name} tenants={tenants:?} rights={rights:?} revokes={revokes}"));

        let name = request.name.clone();
        group.write(MetadataCommand::Credential(credential_change(request)?)).await?;
        let state = self.state();
        let credential =
            state.credentials.get(&name).map(|credential| convert::credential_to_proto(&name, credential));
        Ok(pb::SetCredentialResponse { credential })
    }
}
