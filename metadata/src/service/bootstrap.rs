//! Cluster creation and the assignment of member identities.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use tricord_metadata_client::convert;
use tricord_routing::{FORMAT_LEVEL, PREVIOUS_FORMAT_LEVEL};
use tricord_wire::proto::metadata::raft_request::Kind;
use tricord_wire::proto::metadata::{InitRequest, RaftRequest};
use tricord_wire::{Error, ErrorKind};

use super::MetadataMember;
use super::identify::{PeerIdentity, unreachable_error};
use crate::config::validate_bootstrap;
use crate::raft::{MemberIdentity, MetaKey, RaftGroup};
use crate::state::{BootstrapParams, RecoveryParams};

/// Timeout for assigning an identity to another member.
const ASSIGN_IDENTITY_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the first election and the bootstrap command.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(20);
/// Interval between attempts to create the cluster automatically.
const CREATE_RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl MetadataMember {
    /// Rejoins the Raft group if an identity is stored on disk.
    pub(super) async fn resume(&self) -> Result<(), Error> {
        match self.disk.get::<MemberIdentity>(MetaKey::Identity)? {
            Some(identity) => self.open_group(identity).await.map(|_| ()),
            None => Ok(()),
        }
    }

    async fn open_group(&self, identity: MemberIdentity) -> Result<Arc<RaftGroup>, Error> {
        tracing::info!(
            member = identity.member,
            cluster = identity.bootstrap.cluster_id,
            "starting metadata member"
        );

        let group = RaftGroup::open(
            self.disk.clone(),
            identity,
            self.timing(),
            self.dialer.clone(),
            self.states.clone(),
        )
        .await?;
        let group = Arc::new(group);

        let local = group.members().into_iter().find(|(member, ..)| *member == group.identity().member);
        if let Some((member, stored_address, _)) =
            local.filter(|(_, address, _)| *address != self.config.advertise)
            && !group.other_members().is_empty()
        {
            let advertise = &self.config.advertise;
            tracing::warn!(
                member,
                stored_address,
                advertise,
                "the advertised address differs from this member's address in the Raft membership"
            );
        }

        *self.group.write() = Some(group.clone());
        self.wake.notify_one();
        Ok(group)
    }

    /// Stores `identity` permanently and opens the Raft group. Succeeds without changes if the member already
    /// has this identity. If `identity` belongs to a recovery and this member's cluster is unused, that
    /// cluster is discarded.
    pub(super) async fn adopt_identity(&self, identity: MemberIdentity) -> Result<Arc<RaftGroup>, Error> {
        if let Some(group) = self.group() {
            let local = group.identity();
            if (local.member, &local.bootstrap.cluster_id)
                == (identity.member, &identity.bootstrap.cluster_id)
            {
                return Ok(group);
            }

            if identity.recovery.is_some() && self.is_cluster_unused() {
                self.discard_cluster(&group, &identity).await?;
                return self.open_group(identity).await;
            }

            let message = format!(
                "{} is already member {} of cluster {}",
                self.config.advertise, local.member, local.bootstrap.cluster_id
            );
            return Err(Error::new(ErrorKind::Conflict, message));
        }

        self.disk.put(MetaKey::Identity, &identity, true)?;
        self.open_group(identity).await
    }

    /// Creates a cluster whose only member is this one, unless a cluster exists.
    pub(super) async fn bootstrap_single_member(&self) -> Result<(), Error> {
        let _guard = self.membership_lock.lock().await;
        let group = match (self.group(), &self.config.data_node_cluster) {
            // The other members may need this one for a quorum, and it serves RPCs only after it has started.
            (Some(group), _) if !group.other_members().is_empty() => return Ok(()),
            (Some(group), _) => group,
            (None, Some(cluster_id)) => {
                let message = format!(
                    "the data directory belongs to cluster {cluster_id}, but has no metadata member; set \
                     --metadata HOST:PORT,… to the addresses of that cluster's members"
                );
                return Err(Error::new(ErrorKind::Invalid, message));
            }
            (None, None) => {
                let bootstrap = self.config.bootstrap_params(uuid::Uuid::new_v4().to_string());
                self.adopt_identity(MemberIdentity::initial(0, &bootstrap, None)).await?
            }
        };
        group.initialize().await?;
        self.wait_bootstrapped().await.map(|_| ())
    }

    /// Returns true if this member must create the cluster or complete an interrupted creation.
    pub(super) fn should_create_cluster(&self) -> bool {
        self.config.create_among.first() == Some(&self.config.advertise) && !self.identity_response().born
    }

    /// Creates the cluster as soon as all initial members respond. An existing cluster is not changed.
    pub(super) async fn create_cluster_with_retry(self: Arc<Self>) {
        let members = self.config.create_among.clone();
        let shards = self.config.shards;
        let replicas = self.config.replicas;
        let min_insync = self.config.min_insync;
        let request = InitRequest { members, shards, replicas, min_insync, recover: None };

        loop {
            match self.bootstrap_cluster(request.clone()).await {
                // The leader loop logs the new cluster.
                Ok(_) => return,
                Err(error) if matches!(error.kind, ErrorKind::Conflict | ErrorKind::Invalid) => {
                    return tracing::warn!(%error, "not creating a cluster");
                }
                Err(error) => tracing::debug!(%error, "cannot create the cluster yet"),
            }

            tokio::select! {
                () = self.shutdown.cancelled() => return,
                () = tokio::time::sleep(CREATE_RETRY_INTERVAL) => {}
            }
        }
    }

    /// Implements `tricord cluster init` and returns the cluster ID. Running it again resumes an interrupted
    /// attempt. It queries the identity of every listed member before it writes anything, because one of them
    /// may belong to a cluster whose data this member has lost.
    pub(super) async fn bootstrap_cluster(&self, request: InitRequest) -> Result<String, Error> {
        let _guard = self.membership_lock.lock().await;

        let recovery = request.recover.map(convert::map_from_proto).transpose()?;
        let mut recovery =
            recovery.map(|map| RecoveryParams::from_map(map, request.members.len())).transpose()?;
        let mut bootstrap = BootstrapParams {
            cluster_id: uuid::Uuid::new_v4().to_string(),
            shards: request.shards,
            replicas: request.replicas,
            min_insync: request.min_insync,
            members: request.members,
            derives_instances: true,
            format_level: None,
        };
        if let Some(recovery) = &recovery {
            bootstrap.cluster_id.clone_from(&recovery.cluster_id);
        }
        validate_bootstrap(&bootstrap)?;

        let local_index = bootstrap.members.iter().position(|member| *member == self.config.advertise);
        let Some(local_index) = local_index else {
            let message = format!(
                "the member list {:?} does not include {}, which received this request",
                bootstrap.members, self.config.advertise
            );
            return Err(Error::new(ErrorKind::Invalid, message));
        };

        let replaces_cluster = recovery.is_some() && self.is_cluster_unused();
        if let Some(group) = self.group().filter(|_| !replaces_cluster) {
            let existing = group.identity();
            self.check_not_bootstrapped(&group, &bootstrap, recovery.as_ref())?;
            (bootstrap, recovery) = (existing.bootstrap.clone(), existing.recovery.clone());
        }

        let lowest_level = self.check_peer_identities(&bootstrap, recovery.as_ref(), local_index).await?;
        if self.group().is_none() && recovery.is_none() && lowest_level == FORMAT_LEVEL {
            bootstrap.format_level = Some(FORMAT_LEVEL);
        }

        let identity = |index| MemberIdentity::initial(index, &bootstrap, recovery.as_ref());
        let group = self.adopt_identity(identity(local_index)).await?;
        for (index, address) in
            bootstrap.members.iter().enumerate().filter(|(index, _)| *index != local_index)
        {
            self.assign_identity(address, &identity(index)).await?;
        }

        group.initialize().await?;
        self.wait_bootstrapped().await
    }

    /// Returns the highest format level that all listed members support. Fails if one of them is unreachable, runs a release that
    /// is too old, or belongs to another cluster.
    async fn check_peer_identities(
        &self,
        bootstrap: &BootstrapParams,
        recovery: Option<&RecoveryParams>,
        local_index: usize,
    ) -> Result<u32, Error> {
        if self.group().is_none() {
            self.wait_for_foreign_calls(bootstrap.members.len() == 1).await;
        }

        let identity = |index| MemberIdentity::initial(index, bootstrap, recovery);
        let cluster_level = recovery.map_or(bootstrap.format_level, |recovery| recovery.import_format_level);
        let cluster_level = cluster_level.unwrap_or(PREVIOUS_FORMAT_LEVEL);
        // During a recovery, calls from processes of the recovered cluster are expected.
        let is_being_recovered =
            |caller_cluster: &str| recovery.is_some() && caller_cluster == bootstrap.cluster_id;

        let others = bootstrap.members.iter().enumerate().filter(|(index, _)| *index != local_index);
        let requests = others.map(|(index, address)| async move {
            (index, address, self.identify(address, cluster_level).await)
        });
        let responses = futures::future::join_all(requests).await;

        for (index, address, response) in &responses {
            let Ok((peer, _)) = response else { continue };
            let message = match peer {
                PeerIdentity::Member { member, cluster_id, .. }
                    if (*member, cluster_id) == (identity(*index).member, &bootstrap.cluster_id) =>
                {
                    continue;
                }
                PeerIdentity::Member { unused: true, .. } if recovery.is_some() => continue,
                PeerIdentity::Member { member, cluster_id, bootstrapped: true, .. } => {
                    let hint = self.lost_disk_hint().map(|hint| format!("; {hint}")).unwrap_or_default();
                    format!("cluster {cluster_id} already exists: {address} is member {member} of it{hint}")
                }
                PeerIdentity::Member { cluster_id, .. } => format!(
                    "{address} reports an unfinished earlier attempt to create cluster {cluster_id}; \
                     repeat it with the same member listed first, or empty the metadata directories"
                ),
                PeerIdentity::LostDisk(cluster_id) if !is_being_recovered(cluster_id) => format!(
                    "cluster {cluster_id} already exists and expects a member at {address}, whose \
                     directory is empty; run `tricord cluster replace` or `tricord cluster join`"
                ),
                PeerIdentity::LostDisk(_) | PeerIdentity::Empty => continue,
            };
            return Err(Error::new(ErrorKind::Conflict, message));
        }

        if self.group().is_none()
            && let Some((caller_cluster, hint)) = self.calling_cluster().zip(self.lost_disk_hint())
            && !is_being_recovered(&caller_cluster)
        {
            return Err(Error::new(
                ErrorKind::Conflict,
                format!("cluster {caller_cluster} already exists: {hint}"),
            ));
        }
        responses
            .into_iter()
            .try_fold(FORMAT_LEVEL, |lowest, (.., response)| response.map(|(_, level)| level.min(lowest)))
    }

    fn check_not_bootstrapped(
        &self,
        group: &RaftGroup,
        requested_params: &BootstrapParams,
        requested_recovery: Option<&RecoveryParams>,
    ) -> Result<(), Error> {
        let MemberIdentity { bootstrap: existing, recovery, .. } = group.identity();
        if self.state().is_bootstrapped() || !group.members().is_empty() {
            return Err(Error::new(
                ErrorKind::Conflict,
                format!("cluster {} already exists", existing.cluster_id),
            ));
        }

        let requested_params = BootstrapParams {
            cluster_id: existing.cluster_id.clone(),
            derives_instances: existing.derives_instances,
            format_level: existing.format_level,
            ..requested_params.clone()
        };
        // Compare the shards too: if the old group was running in the meantime, the in-sync sets may have
        // changed.
        let existing_shards = recovery.as_ref().map(|params| &params.shards);
        let requested_shards = requested_recovery.map(|params| &params.shards);
        if requested_params != *existing || requested_shards != existing_shards {
            let message = "an unfinished earlier attempt to create the cluster used different settings; repeat it \
                 with those settings, or empty the metadata directories";
            return Err(Error::new(ErrorKind::Conflict, message));
        }
        Ok(())
    }

    /// Sends the process at `address` its member identity.
    pub(super) async fn assign_identity(
        &self,
        address: &str,
        identity: &MemberIdentity,
    ) -> Result<(), Error> {
        let request = RaftRequest {
            kind: Kind::Identify.into(),
            cluster_id: identity.bootstrap.cluster_id.clone(),
            to_member: identity.member,
            body: serde_json::to_vec(identity).map_err(Error::internal)?.into(),
            ..Default::default()
        };

        let client = self.dialer.metadata(address)?;
        match timeout(ASSIGN_IDENTITY_TIMEOUT, client.raft(request)).await {
            Ok(Ok(response)) if response.member == identity.member => Ok(()),
            Ok(Ok(response)) => Err(Error::new(
                ErrorKind::Conflict,
                format!("{address} responded as member {}", response.member),
            )),
            Ok(Err(error)) if error.kind == ErrorKind::Conflict => Err(error),
            Ok(Err(error)) => Err(unreachable_error(address, &error.message)),
            Err(_) => Err(unreachable_error(address, "request timed out")),
        }
    }

    async fn wait_bootstrapped(&self) -> Result<String, Error> {
        let mut states = self.states.subscribe();
        self.wake.notify_one();
        match timeout(BOOTSTRAP_TIMEOUT, states.wait_for(|state| state.is_bootstrapped())).await {
            Ok(Ok(state)) => Ok(state.cluster_id.clone()),
            _ => {
                let message = "timeout waiting for the members to elect a leader; check that they can reach each \
                     other, then retry";
                Err(Error::new(ErrorKind::Timeout, message))
            }
        }
    }
}
