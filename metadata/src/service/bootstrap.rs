//! Cluster creation and the assignment of member identities.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use tricord_metadata_client::convert;
use tricord_wire::proto::metadata::raft_request::Kind;
use tricord_wire::proto::metadata::{InitRequest, RaftRequest};
use tricord_wire::{Error, ErrorKind};

use super::Member;
use super::who::{Who, unreachable};
use crate::config::check_bootstrap;
use crate::raft::{Group, Identity, Key};
use crate::state::{Bootstrap, Recovery};

/// Timeout for assigning an identity to another member.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the first election and the bootstrap command.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(20);
/// Interval between attempts to create the cluster automatically.
const CREATE_INTERVAL: Duration = Duration::from_secs(1);

impl Member {
    /// Rejoins the Raft group if an identity is stored on disk.
    pub(super) async fn resume(&self) -> Result<(), Error> {
        match self.disk.get::<Identity>(Key::Identity)? {
            Some(identity) => self.open_group(identity).await.map(|_| ()),
            None => Ok(()),
        }
    }

    async fn open_group(&self, identity: Identity) -> Result<Arc<Group>, Error> {
        tracing::info!(
            member = identity.member,
            cluster = identity.bootstrap.cluster_id,
            "metadata member starts"
        );
        let group =
            Group::open(self.disk.clone(), identity, self.timing(), self.dial.clone(), self.states.clone())
                .await?;
        let group = Arc::new(group);
        let own = group.members().into_iter().find(|(member, ..)| *member == group.identity().member);
        if let Some((member, known, _)) = own.filter(|(_, known, _)| *known != self.config.advertise) {
            let advertise = &self.config.advertise;
            tracing::warn!(member, known, advertise, "the other members know this one under another address");
        }
        *self.group.write() = Some(group.clone());
        self.wake.notify_one();
        Ok(group)
    }

    /// Stores `identity` permanently and opens the Raft group. Succeeds without changes if the member already
    /// has this identity. An identity for a recovery replaces an unused cluster.
    pub(super) async fn adopt(&self, identity: Identity) -> Result<Arc<Group>, Error> {
        if let Some(group) = self.group() {
            let own = group.identity();
            if (own.member, &own.bootstrap.cluster_id) == (identity.member, &identity.bootstrap.cluster_id) {
                return Ok(group);
            }
            if identity.recovery.is_some() && self.is_cluster_unused() {
                self.discard_cluster(&group, &identity).await?;
                return self.open_group(identity).await;
            }
            let text = format!(
                "{} is member {} of cluster {} already",
                self.config.advertise, own.member, own.bootstrap.cluster_id
            );
            return Err(Error::new(ErrorKind::Conflict, text));
        }
        self.disk.put(Key::Identity, &identity, true)?;
        self.open_group(identity).await
    }

    /// Creates a cluster whose only member is this one, unless a cluster exists.
    pub(super) async fn bootstrap_alone(&self) -> Result<(), Error> {
        let _one = self.changing.lock().await;
        let group = match self.group() {
            Some(group) => group,
            None => {
                let bootstrap = self.config.bootstrap(uuid::Uuid::new_v4().to_string());
                self.adopt(Identity::first(0, &bootstrap, None)).await?
            }
        };
        group.initialize().await?;
        self.wait_bootstrapped().await.map(|_| ())
    }

    /// Returns true if this member must create the cluster or complete an interrupted creation.
    pub(super) fn creates(&self) -> bool {
        self.config.create_among.first() == Some(&self.config.advertise) && !self.say_who().born
    }

    /// Creates the cluster as soon as all initial members respond. An existing cluster is not changed.
    pub(super) async fn create(self: Arc<Self>) {
        let members = self.config.create_among.clone();
        let (shards, replicas, min_insync) =
            (self.config.shards, self.config.replicas, self.config.min_insync);
        let request = InitRequest { members, shards, replicas, min_insync, recover: None };
        loop {
            match self.bootstrap_cluster(request.clone()).await {
                // The leader loop logs the new cluster.
                Ok(_) => return,
                Err(error) if error.kind == ErrorKind::Conflict => {
                    return tracing::warn!(%error, "no cluster is created");
                }
                Err(error) => tracing::debug!(%error, "the cluster is not created yet"),
            }
            tokio::select! {
                () = self.shutdown.cancelled() => return,
                () = tokio::time::sleep(CREATE_INTERVAL) => {}
            }
        }
    }

    /// Implements `tricord cluster init` and returns the cluster ID. Running it again resumes an interrupted
    /// attempt. It queries the identity of every listed member before it writes anything, because one of them
    /// may belong to a cluster whose data this member has lost.
    pub(super) async fn bootstrap_cluster(&self, request: InitRequest) -> Result<String, Error> {
        let _one = self.changing.lock().await;
        let recovery = request.recover.map(convert::map_from_proto).transpose()?;
        let mut recovery = recovery.map(|map| Recovery::of(map, request.members.len())).transpose()?;
        let mut bootstrap = Bootstrap {
            cluster_id: uuid::Uuid::new_v4().to_string(),
            shards: request.shards,
            replicas: request.replicas,
            min_insync: request.min_insync,
            members: request.members,
        };
        if let Some(recovery) = &recovery {
            bootstrap.cluster_id.clone_from(&recovery.cluster_id);
        }
        check_bootstrap(&bootstrap)?;
        let own = bootstrap.members.iter().position(|member| *member == self.config.advertise);
        let Some(own) = own else {
            let text =
                format!("the members {:?} lack the asked one, {}", bootstrap.members, self.config.advertise);
            return Err(Error::new(ErrorKind::Invalid, text));
        };
        let replaces_cluster = recovery.is_some() && self.is_cluster_unused();
        if let Some(group) = self.group().filter(|_| !replaces_cluster) {
            let known = group.identity();
            self.check_not_bootstrapped(&group, &bootstrap, recovery.as_ref())?;
            (bootstrap, recovery) = (known.bootstrap.clone(), known.recovery.clone());
        }
        let identity = |index| Identity::first(index, &bootstrap, recovery.as_ref());
        self.ask_all(&identity, own).await?;
        let group = self.adopt(identity(own)).await?;
        for (index, address) in bootstrap.members.iter().enumerate().filter(|(index, _)| *index != own) {
            self.identify(address, &identity(index)).await?;
        }
        group.initialize().await?;
        self.wait_bootstrapped().await
    }

    /// Fails if a listed member is unreachable or belongs to another cluster. `identity` returns the intended
    /// identity of the member at an index.
    async fn ask_all(&self, identity: &impl Fn(usize) -> Identity, own: usize) -> Result<(), Error> {
        if self.group().is_none() {
            self.listen_first(identity(own).bootstrap.members.len() == 1).await;
        }
        let Identity { bootstrap, recovery, .. } = identity(own);
        // During a recovery, calls from processes of the recovered cluster are expected.
        let is_meant = |called: &str| recovery.is_some() && called == bootstrap.cluster_id;
        let others = bootstrap.members.iter().enumerate().filter(|(index, _)| *index != own);
        let asked = others.map(|(index, address)| async move { (index, address, self.who(address).await) });
        let answers = futures::future::join_all(asked).await;
        for (index, address, who) in &answers {
            let text = match who {
                Ok(Who::Member { member, cluster_id, .. })
                    if (*member, cluster_id) == (identity(*index).member, &bootstrap.cluster_id) =>
                {
                    continue;
                }
                Ok(Who::Member { unused: true, .. }) if recovery.is_some() => continue,
                Ok(Who::Member { member, cluster_id, born: true, .. }) => {
                    let lost = self.lost().map(|lost| format!("; {lost}")).unwrap_or_default();
                    format!("cluster {cluster_id} exists already: {address} is member {member} of it{lost}")
                }
                Ok(Who::Member { cluster_id, .. }) => format!(
                    "the creation of cluster {cluster_id} began earlier and did not end, as {address} knows: name the member \
                     first through which it began, or empty the metadata directories"
                ),
                Ok(Who::Lost(cluster_id)) if !is_meant(cluster_id) => format!(
                    "cluster {cluster_id} exists already, and counts on {address}, whose directory is empty: run `tricord \
                     cluster replace`"
                ),
                Ok(Who::Lost(_) | Who::Nobody) | Err(_) => continue,
            };
            return Err(Error::new(ErrorKind::Conflict, text));
        }
        if self.group().is_none()
            && let Some((called, lost)) = self.wanted_by().zip(self.lost())
            && !is_meant(&called)
        {
            return Err(Error::new(ErrorKind::Conflict, format!("a cluster exists already: {lost}")));
        }
        answers.into_iter().try_for_each(|(.., who)| who.map(|_| ()))
    }

    fn check_not_bootstrapped(
        &self,
        group: &Group,
        wanted: &Bootstrap,
        recovers: Option<&Recovery>,
    ) -> Result<(), Error> {
        let Identity { bootstrap: known, recovery, .. } = group.identity();
        if self.state().is_bootstrapped() || !group.members().is_empty() {
            return Err(Error::new(
                ErrorKind::Conflict,
                format!("cluster {} exists already", known.cluster_id),
            ));
        }
        let wanted = Bootstrap { cluster_id: known.cluster_id.clone(), ..wanted.clone() };
        // Compare the shards too: if the old group was running in the meantime, the in-sync sets may have
        // changed.
        let (begun, asked) = (recovery.as_ref().map(|it| &it.shards), recovers.map(|it| &it.shards));
        if wanted != *known || asked != begun {
            let text = "the creation of a cluster with other settings began earlier; repeat that one, or empty the metadata directories";
            return Err(Error::new(ErrorKind::Conflict, text));
        }
        Ok(())
    }

    /// Sends the process at `address` its member identity.
    pub(super) async fn identify(&self, address: &str, identity: &Identity) -> Result<(), Error> {
        let request = RaftRequest {
            kind: Kind::Identify.into(),
            cluster_id: identity.bootstrap.cluster_id.clone(),
            to_member: identity.member,
            body: serde_json::to_vec(identity).map_err(Error::internal)?.into(),
        };
        let client = self.dial.metadata(address)?;
        match timeout(IDENTIFY_TIMEOUT, client.raft(request)).await {
            Ok(Ok(answer)) if answer.member == identity.member => Ok(()),
            Ok(Ok(answer)) => {
                Err(Error::new(ErrorKind::Conflict, format!("{address} answers as member {}", answer.member)))
            }
            Ok(Err(error)) if error.kind == ErrorKind::Conflict => Err(error),
            Ok(Err(error)) => Err(unreachable(address, &error.message)),
            Err(_) => Err(unreachable(address, "no answer in time")),
        }
    }

    async fn wait_bootstrapped(&self) -> Result<String, Error> {
        let mut states = self.states.subscribe();
        self.wake.notify_one();
        match timeout(BOOTSTRAP_TIMEOUT, states.wait_for(|state| state.is_bootstrapped())).await {
            Ok(Ok(state)) => Ok(state.cluster_id.clone()),
            _ => {
                let text =
                    "the members elected no leader in time; see that they reach each other, then try again";
                Err(Error::new(ErrorKind::Timeout, text))
            }
        }
    }
}
