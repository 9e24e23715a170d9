//! Group commit for proposals and registrations. The loss of a zone causes a proposal for every shard, and
//! each Raft entry costs a disk sync and a copy of the state. The commands that arrive while one entry is being
//! committed therefore share the next entry.

use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};
use tricord_runtime::GaugeGuard;
use tricord_wire::{Error, ErrorKind};

use super::MetadataMember;
use crate::state::{CommandReply, MetadataCommand};

/// Maximum number of commands in a Raft entry.
const MAX_BATCH_COMMANDS: usize = 512;
/// Maximum number of waiting commands. It allows two for each shard of the largest cluster.
pub(super) const MAX_QUEUED_COMMANDS: usize = 8192;

/// A command that waits for its batch.
pub(super) struct QueuedCommand {
    command: MetadataCommand,
    reply: oneshot::Sender<Result<CommandReply, Error>>,
    _queue_gauge: GaugeGuard,
}

impl MetadataMember {
    /// Like [`RaftGroup::write`](crate::raft::RaftGroup::write), but the command may share a Raft entry with others.
    pub(super) async fn write_batched(&self, command: MetadataCommand) -> Result<CommandReply, Error> {
        let stopping = || Error::new(ErrorKind::Unavailable, "this metadata member is shutting down");
        let (reply, receiver) = oneshot::channel();
        let queued =
            QueuedCommand { command, reply, _queue_gauge: GaugeGuard::new(&self.metrics.commands_queued) };
        self.command_queue.try_send(queued).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => Error::new(
                ErrorKind::Overloaded,
                "too many changes are waiting for the Raft log; retry later",
            ),
            mpsc::error::TrySendError::Closed(_) => stopping(),
        })?;
        receiver.await.map_err(|_| stopping())?
    }

    /// Commits the queued commands until shutdown.
    pub(super) async fn run_batch_writer(self: Arc<Self>, mut queue: mpsc::Receiver<QueuedCommand>) {
        loop {
            let mut batch = Vec::new();
            tokio::select! {
                () = self.shutdown.cancelled() => return,
                _ = queue.recv_many(&mut batch, MAX_BATCH_COMMANDS) => {}
            }

            // A caller that has timed out retries with a new command.
            let waiting = batch.into_iter().filter(|queued| !queued.reply.is_closed());
            let (commands, senders): (Vec<_>, Vec<_>) =
                waiting.map(|queued| (queued.command, queued.reply)).unzip();
            if commands.is_empty() {
                continue;
            }

            let results: Vec<_> = match self.write_batch(commands).await {
                Ok(replies) => replies.into_iter().map(CommandReply::into_result).collect(),
                Err(error) => vec![Err(error); senders.len()],
            };
            for (sender, result) in senders.into_iter().zip(results) {
                let _ = sender.send(result);
            }
        }
    }

    async fn write_batch(&self, commands: Vec<MetadataCommand>) -> Result<Vec<CommandReply>, Error> {
        let group = self.require_leader()?;
        match group.write(MetadataCommand::Batch(commands)).await? {
            CommandReply::Batch(replies) => Ok(replies),
            _ => Err(Error::internal("unexpected reply to a batch of commands")),
        }
    }
}
